#!/usr/bin/env python3
"""Runs the marked examples of the manual as a reader would: examples.py [PAGE…]

Each page gets an empty folder, and a network and processes of its own, so its ports are those of the text.
docs/testing.md describes the marks. Requires root.
"""

import os
import re
import subprocess
import sys
import tempfile
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
PROGRAM = Path(os.environ.get("PORTCULLIS", TARGET / "debug/portcullis")).resolve()
DEADLINE = float(os.environ.get("DEADLINE", "60"))
PAGES_AT_ONCE = 3

MARK = re.compile(r"^ *<!-- (test[a-z ]*?)(?::(.*?))? ?-->\n", re.MULTILINE | re.DOTALL)
BLOCK = re.compile(r"\s*```(\w+)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)


class ExampleError(Exception):
    """An example is malformed, or does not do what its page says."""


def shows(output: str, expected: list[str]) -> bool:
    """Whether `output` has the `expected` lines in this order. Spacing may differ, and `…` stands for any text."""
    remaining = iter(" ".join(line.split()) for line in output.splitlines())
    for line in expected:
        parts = [re.escape(" ".join(part.split())) for part in line.split("…")]
        if any(parts) and not any(re.fullmatch(".*".join(parts), found) for found in remaining):
            return False
    return True


def check_session(session: str) -> None:
    """Repeats each command until it prints what follows it, because the gateway applies files in the background."""
    for entry in re.split(r"^\$ ", session.replace("\\\n", ""), flags=re.MULTILINE)[1:]:
        command, *expected = entry.strip().splitlines()
        end = time.monotonic() + DEADLINE
        while True:
            result = subprocess.run(
                ["bash", "-c", f"exec 2>&1; {command}"], capture_output=True, timeout=DEADLINE, check=False
            )
            output = result.stdout.decode(errors="replace")
            is_right = shows(output, expected) if expected else result.returncode == 0
            if is_right:
                break
            if time.monotonic() > end:
                raise ExampleError(f"$ {entry}\nexited with {result.returncode}, and printed instead:\n{output}")
            time.sleep(0.3)


def run_script(script: str) -> None:
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", script], timeout=DEADLINE, check=True)


def save(content: str) -> None:
    name = re.match(r"# ([\w-][\w./-]*)\n", content)
    if not name:
        raise ExampleError(f"the first line must name a relative file, such as '# site/app.yaml':\n{content}")
    path = Path(name[1])
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content)


def run_block(mark: str, language: str, content: str) -> None:
    if (mark, language) == ("test in the background", "sh"):
        subprocess.Popen(["bash", "-e", "-c", content])
    elif mark != "test":
        raise ExampleError(f"unknown mark '{mark}' for a block of {language}")
    elif language == "sh":
        run_script(content)
    elif language == "console":
        check_session(content)
    else:
        save(content)


def run_page(page: Path) -> None:
    text = page.read_text()
    for mark in MARK.finditer(text):
        if mark[1] == "test after":
            run_page(page.parent / mark[2].strip())
        elif mark[1] == "test setup":
            run_script(textwrap.dedent(mark[2]))
        elif block := BLOCK.match(text, mark.end()):
            run_block(mark[1], block[1], textwrap.dedent(block[2]))
        else:
            raise ExampleError(f"no code block follows {mark[0]}")


def run_isolated(page: Path) -> bool:
    """Runs this script for `page` as the first process of new namespaces, whose end also ends all others."""
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        (home / "bin").mkdir()
        (home / "bin/portcullis").symlink_to(PROGRAM)
        for shared in ("config", "docs"):
            (home / shared).symlink_to(ROOT / shared)
        # As after `portcullis trust`, and without the progress meter that curl shows outside of a terminal.
        (home / ".curlrc").write_text("no-progress-meter\n")
        environment = {
            "CURL_CA_BUNDLE": f"{home}/.local/share/portcullis/local-ca/ca.crt",
            "DEADLINE": str(DEADLINE),
            "HOME": folder,
            "LANG": "C.UTF-8",
            "PATH": f"{home}/bin:{os.environ['PATH']}",
            "TOOLS": str(TARGET.resolve()),
        }

        namespaces = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        command = [*namespaces, sys.executable, __file__, str(page)]
        result = subprocess.run(command, cwd=home, env=environment, input=b"", capture_output=True, check=False)

    if result.returncode != 0:
        print(f"{page.name} FAILED\n{result.stderr.decode(errors='replace')[-5000:]}", flush=True)
    return result.returncode == 0


def main() -> int:
    pages = [Path(argument).resolve() for argument in sys.argv[1:]]
    if os.getpid() == 1 and pages:
        run_script("ip link set lo up")
        run_page(pages[0])
        return 0

    pages = pages or [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
    pages = [page for page in pages if MARK.search(page.read_text())]
    with ThreadPoolExecutor(PAGES_AT_ONCE) as pool:
        passed = sum(pool.map(run_isolated, pages))
    print(f"examples: {passed} passed, {len(pages) - passed} failed")
    return 0 if pages and passed == len(pages) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ExampleError, subprocess.SubprocessError) as error:
        sys.exit(str(error))
