"""WsgiDAV and litmus, the conformance suite of WebDAV."""

import json
import os
import re
import subprocess
from collections.abc import Mapping
from typing import ClassVar

from harness.cases import AppTest, repeat_across_rotation_and_restart, through
from harness.certificates import HOST
from harness.front import Proxy
from harness.gateway import Gateway, NginxClass
from harness.nginx import Nginx
from harness.processes import new_folder
from harness.waiting import DEADLINE

# litmus skips the one test of the suite `http` over TLS.
TLS_SUITES = ["basic", "copymove", "props", "locks"]
SUITES = [*TLS_SUITES, "http"]


def litmus(suite: str, url: str) -> list[str]:
    """The report, with the result and the warnings of each test."""
    command = [f"litmus-{suite}", "--htdocs", f"{os.environ['APPS']}/debian/usr/share/litmus/htdocs", f"{url}/"]
    done = subprocess.run(command, cwd=new_folder(), capture_output=True, timeout=DEADLINE, check=False)
    report = (done.stdout + done.stderr).decode(errors="replace").replace(url, "URL")
    return [line.split("\r")[-1] for line in report.split("\n")]


class WsgiDav(AppTest):
    annotations: ClassVar[Mapping[str, str]] = {"ssl-redirect": "false"}
    direct: ClassVar[dict[str, list[str]]]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        config = {
            "host": "127.0.0.1",
            "port": cls.port,
            "provider_mapping": {"/": str(new_folder())},
            "simple_dc": {"user_mapping": {"*": True}},
            "property_manager": True,
            "lock_storage": True,
        }
        file = new_folder() / "wsgidav.json"
        file.write_text(json.dumps(config))
        cls.serve("wsgidav", "--config", file)
        cls.direct = {suite: litmus(suite, f"http://{HOST}:{cls.port}") for suite in SUITES}

    def compare_with_direct_access(self, url: str, suites: list[str]) -> None:
        for suite in suites:
            self.assertEqual(litmus(suite, url), self.direct[suite])

    def test_the_server_passes_most_tests_directly(self) -> None:
        passed = {suite: re.findall(r"(\d+) passed", "".join(report)) for suite, report in self.direct.items()}
        self.assertGreater(sum(int(count) for [count] in passed.values()), 90, self.direct)

    @through(Nginx, NginxClass, Gateway)
    def test_litmus_over_http(self, front: Proxy) -> None:
        self.compare_with_direct_access(front.plain_url, SUITES)

    @through(Nginx, NginxClass, Gateway)
    def test_litmus_over_https(self, front: Proxy) -> None:
        self.compare_with_direct_access(front.url, TLS_SUITES)

    @through(NginxClass)
    def test_litmus_across_rotation_and_restart(self, front: Proxy) -> None:
        repeat_across_rotation_and_restart(front, lambda: self.compare_with_direct_access(front.url, ["locks"]))
