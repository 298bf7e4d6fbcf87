"""Command lines, written as in the manual."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .waiting import DEADLINE

REPOSITORY = Path(__file__).parents[3]


@dataclass(frozen=True)
class Outcome:
    code: int
    stdout: str
    stderr: str

    @property
    def text(self) -> str:
        return self.stdout + self.stderr


def attempt(line: str, stdin: str = "") -> Outcome:
    """Runs a line of bash in the root of the repository."""
    command = ["bash", "-o", "pipefail", "-c", line]
    # Longer than the timeouts of kubectl and Helm, whose errors say more.
    done = subprocess.run(
        command, cwd=REPOSITORY, input=stdin, capture_output=True, text=True, timeout=2 * DEADLINE, check=False
    )
    stderr = [text for text in done.stderr.splitlines(keepends=True) if "found symbolic link" not in text]
    return Outcome(done.returncode, done.stdout, "".join(stderr))


def run(line: str, stdin: str = "") -> str:
    """The output of a line that must succeed."""
    outcome = attempt(line, stdin)
    if outcome.code != 0:
        raise AssertionError(f"`{line}` exited with {outcome.code}:\n{outcome.text}")
    return outcome.stdout


def get(arguments: str) -> Any:
    return json.loads(run(f"kubectl get {arguments} --output json"))


def inventory() -> set[str]:
    """The objects of the cluster, without Events, as `KIND NAMESPACE/NAME`."""
    resources = [name for name in run("kubectl api-resources --verbs list -o name").split() if "events" not in name]
    # Kubernetes 1.30 returns some empty lists as items.
    items = [it for it in get(f"{','.join(resources)} --all-namespaces")["items"] if "name" in it["metadata"]]
    found = {f"{it['kind']} {it['metadata'].get('namespace', '')}/{it['metadata']['name']}" for it in items}
    # The kubelet creates it some seconds after its start.
    return found - {"Lease kube-node-lease/node1"}
