"""Upgrades of the package. Installing it again replaces the program's file, as a new version does."""

import os

from machine import INSTALL, SETTINGS, InstalledPackage, add_settings, attempt, eventually, run, service
from traffic import response_to, visit, visitors

# This is what apt runs after an unattended upgrade.
NEEDRESTART = "needrestart -l -r a"


def supervisor_is_new() -> bool:
    return os.readlink(f"/proc/{service('MainPID')}/exe") == "/usr/bin/portcullis"


class Upgrade(InstalledPackage):
    def test_it_refuses_no_connection_and_leaves_no_previous_program(self) -> None:
        supervisor = service("MainPID")

        with visitors() as results:
            with response_to("/events"):
                run(INSTALL)
                self.assertRegex(run(NEEDRESTART), r"deferred:\s+systemctl restart portcullis")
                self.assertIn("draining", run("portcullis status"))

            eventually("the supervisor runs the new program", supervisor_is_new)
            self.assertNotIn("portcullis", run(NEEDRESTART))

        self.assertEqual(set(results), {"ok"})
        self.assertEqual(service("MainPID"), supervisor)

        # The new supervisor may still bind a low port.
        add_settings("redirect-port: 81")
        eventually("the new port", lambda: run("ss --no-header --listening --tcp sport = :81"))

    def test_it_fails_with_the_reason_if_the_new_program_rejects_the_settings(self) -> None:
        valid = SETTINGS.read_text()
        add_settings("workers: many")

        outcome = attempt(INSTALL)

        self.assertNotEqual(outcome.returncode, 0)
        self.assertRegex(outcome.stdout, "not started: .*workers")
        self.assertEqual(visit(), "ok")

        SETTINGS.write_text(valid)
        run("dpkg --configure portcullis")
        eventually("the supervisor runs the new program", supervisor_is_new)

    def test_the_service_stays_enabled_until_a_purge(self) -> None:
        run("dpkg --remove portcullis")
        self.assertIn("the service is not running", run(INSTALL))
        self.assertEqual(service("UnitFileState"), "enabled")

        run("dpkg --purge portcullis")
        run(INSTALL)
        self.assertEqual(service("UnitFileState"), "disabled")

    def test_it_respects_disabled_restarts_and_a_stopped_service(self) -> None:
        run("systemctl stop portcullis")
        add_settings("restart: off")
        run(INSTALL)
        self.assertEqual(service("ActiveState"), "inactive")

        run("systemctl start portcullis")
        self.assertIn("until you run: systemctl restart portcullis", run(INSTALL))

    def test_it_respects_the_policy_of_the_machine(self) -> None:
        run("echo 'exit 101' | install /dev/stdin /usr/sbin/policy-rc.d")
        self.addCleanup(run, "rm /usr/sbin/policy-rc.d")

        self.assertIn("until you run: systemctl reload portcullis", run(INSTALL))
        self.assertNotIn("SIGHUP", self.journal())
