"""Two replicas in operation: rotations, `kubectl portcullis`, and commands inside a pod."""

import json
import re
from typing import Any, ClassVar

from harness import shop
from harness.cases import Case, report
from harness.certificates import HOST
from harness.clients import BALANCER, lossless_load
from harness.commands import attempt, get, run
from harness.release import Release, cut_off, replacing
from harness.waiting import DEADLINE, eventually

# Neither the namespace of the Secret, nor the defaults of the manual.
NAMESPACE = "edge"
ADMIN_PORT = 10999
WAIT = f"kubectl portcullis certs wait shop-tls --timeout {DEADLINE}"


class Replicas(Case):
    release: ClassVar[Release]

    @classmethod
    def setUpClass(cls) -> None:
        cls.release = Release(NAMESPACE)
        cls.addClassCleanup(cls.release.remove)
        cls.release.install({"controller.metrics.port": ADMIN_PORT})

    def setUp(self) -> None:
        self.release.wait_until_ready(2)

    def rotate(self) -> int:
        """Does not depend on `certs wait`."""
        serial = shop.rotate().serial
        eventually("the new certificate", lambda: self.release.serials() == [serial] * 2)
        return serial

    def assert_all_answer(self, answers: Any) -> None:
        self.assertCountEqual(
            [(it["namespace"], it["pod"], it["ready"], "answer" in it, it.get("error")) for it in answers["replicas"]],
            [(NAMESPACE, pod.name, True, True, None) for pod in self.release.pods()],
        )

    def test_every_pod_presents_the_certificate_after_certs_wait(self) -> None:
        with lossless_load(BALANCER):
            serial = shop.rotate().serial
            run("kubectl portcullis certs wait shop-tls")
            self.assertEqual(self.release.serials(), [serial] * 2)

    def test_the_namespace_of_certs_wait_is_that_of_the_secret(self) -> None:
        self.rotate()
        run(f"{WAIT} -n default")
        self.assert_fails(f"kubectl portcullis certs wait shop-tls --timeout 1 -n {NAMESPACE}", "shop-tls", NAMESPACE)

    def test_a_rotation_is_undone_and_accepted_on_every_pod(self) -> None:
        first, second = self.rotate(), self.rotate()
        run(f"kubectl portcullis certs undo {HOST}")
        self.assertEqual(self.release.serials(), [first] * 2)
        run(f"portcullis certs accept {HOST} --cluster")
        self.assertEqual(self.release.serials(), [second] * 2)

    def test_a_rotation_gets_an_event(self) -> None:
        self.rotate()
        uid = get("ingress shop")["metadata"]["uid"]
        selector = f"involvedObject.uid={uid},type=Normal,reason=CertificateRotated"
        eventually("the Event", lambda: get(f"events --field-selector {selector}")["items"])
        self.assertRegex(run("kubectl describe ingress shop"), r"Normal +CertificateRotated")

    def test_certs_wait_fails_for_an_expired_replacement(self) -> None:
        previous = self.rotate()
        self.addCleanup(self.rotate)
        shop.rotate(expired=True)
        self.assert_fails(WAIT, "CandidateExpired", "expired on 2020-03-01")
        self.assertEqual(self.release.serials(), [previous] * 2)

    def test_a_bad_renewal_and_a_rollout_lose_no_handshake(self) -> None:
        previous = self.rotate()
        self.addCleanup(self.rotate)
        with lossless_load(BALANCER) as load:
            shop.rotate(expired=True)
            eventually("the stored hold", lambda: "keeps it" in attempt("kubectl portcullis certs").stdout)
            with replacing(self.release.selection):
                run(f"kubectl -n {NAMESPACE} rollout restart deployment/portcullis")
        self.assertEqual(self.release.serials(), [previous] * 2)
        report(f"{len(load.requests())} requests")

        with replacing(self.release.selection):
            run(f"kubectl delete pods {self.release.selection} --wait=false")
        self.assertEqual(self.release.serials(), [previous] * 2)

    def test_replicas_agree(self) -> None:
        self.rotate()
        for command, part in {
            "certs": "default/shop-tls",
            "changes": "Gateway started",
            "handshakes": "Completed TLS handshakes since",
            "hosts": HOST,
            "problems": "No problems",
            "status": "ingresses: listed",
            f"explain {shop.URL}": "default/shop",
        }.items():
            with self.subTest(command):
                self.assertIn(part, run(f"kubectl portcullis {command}"))
                answers = json.loads(run(f"kubectl portcullis {command} --output json"))
                self.assert_all_answer(answers)
                self.assertIs(answers["agree"], True, answers)

    def test_a_replica_that_is_cut_off_is_named(self) -> None:
        previous = self.rotate()
        leader = self.release.leader()
        [follower] = [pod for pod in self.release.pods() if pod.name != leader.name]

        with cut_off(follower):
            serial = shop.rotate().serial
            eventually("the rotation in the leader", lambda: sorted(self.release.serials()) == [previous, serial])
            self.assert_fails("kubectl portcullis certs wait shop-tls --timeout 5", follower.name)
            self.assertRegex(attempt("kubectl portcullis certs").text, f"{follower.name} .* differs")
            answers = json.loads(attempt("kubectl portcullis certs --output json").stdout)
            self.assert_all_answer(answers)
            self.assertIs(answers["agree"], False)

        run(WAIT)
        self.assertEqual(self.release.serials(), [serial] * 2)
        recovered = re.compile("No problems.*All 2 replicas agree", re.DOTALL)
        eventually("all watches and the Lease", lambda: recovered.search(attempt("kubectl portcullis problems").stdout))

    def test_a_missing_right_is_named(self) -> None:
        def grant(role: str, rights: str) -> None:
            run(f"kubectl create clusterrole {role} {rights}")
            run(f"kubectl create clusterrolebinding {role} --clusterrole {role} --user ann")

        grant("reader", "--verb get,list --resource pods")
        eventually("the right to list pods", lambda: attempt("kubectl get pods --all-namespaces --as ann").code == 0)
        self.assert_fails("kubectl portcullis status --as ann", "pods/portforward")

        grant("forwarder", "--verb create,get --resource pods/portforward")
        eventually("the right to be enough", lambda: attempt("kubectl portcullis status --as ann").code == 0)

    def test_status_inside_a_pod_finds_the_admin_port(self) -> None:
        status = run(f"kubectl -n {NAMESPACE} exec deploy/portcullis -- portcullis status")
        self.assertRegex(status, f"{ADMIN_PORT} .* admin-port")

    def test_a_rollout_of_the_backend_loses_no_request(self) -> None:
        with lossless_load(BALANCER) as load, replacing("-l app=shop"):
            run("kubectl rollout restart deployment/shop")
        report(f"{len(load.requests())} requests")
