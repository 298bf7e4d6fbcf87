"""The decisions of `portcullis policy evaluate`."""

import dataclasses
import functools
import json
import subprocess
import tempfile

from .objects import Pod
from .probes import TRUST_DOMAIN_ALIAS, probes
from .programs import PORTCULLIS
from .rbac import Connection


@functools.cache
def allowed_probes(manifests: str, pod: Pod) -> frozenset[Connection]:
    connections = probes(pod.address)
    lines = "".join(json.dumps(dataclasses.asdict(connection)) + "\n" for connection in connections)
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        file.write(manifests)
        file.flush()
        command = [PORTCULLIS, "policy", "evaluate", f"--file={file.name}", "--connections=-"]
        command += [f"--trust-domain-alias={TRUST_DOMAIN_ALIAS}", f"--workload={pod.key}", f"--labels=app={pod.app}"]
        result = subprocess.run(command, input=lines, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{result.stderr}\n{manifests}"

    decisions = [json.loads(line)["allowed"] for line in result.stdout.splitlines()]
    return frozenset(connection for connection, allowed in zip(connections, decisions, strict=True) if allowed)
