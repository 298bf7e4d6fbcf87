"""A gateway without a cluster-wide right on Secrets, as docs/secret-grants.md describes it."""

from harness import shop
from harness.cases import Case, report
from harness.certificates import HOST, issue
from harness.clients import BALANCER, lossless_load
from harness.commands import attempt, run
from harness.release import Release, replacing
from harness.waiting import DEADLINE, eventually

GRANTED = {"rbac.secretAccess": "granted"}
GRANTS = "kubectl portcullis grants"
WAIT = f"kubectl portcullis certs wait shop-tls --timeout {DEADLINE}"


def can_i(release: Release, request: str) -> str:
    account = f"system:serviceaccount:{release.namespace}:portcullis"
    return attempt(f"kubectl auth can-i {request} --as {account}").stdout.strip()


def wait_for_no_problems() -> None:
    eventually("the end of all problems", lambda: "No problems" in attempt("kubectl portcullis problems").stdout)


class SecretGrants(Case):
    def setUp(self) -> None:
        self.addCleanup(run, "kubectl delete roles,rolebindings -A -l portcullis.dev/grant")

    def rotate(self, release: Release) -> int:
        serial = shop.rotate().serial
        run(WAIT)
        self.assertEqual(release.serials(), [serial] * 2)
        return serial

    def test_a_site_is_served_rotated_and_held(self) -> None:
        release = self.new_release("granted")
        default = issue()
        run("kubectl create namespace granted")
        run(f"kubectl -n granted create secret tls default --cert {default.crt} --key {default.key}")
        own_secrets = {
            "controller.admissionWebhooks.enabled": True,
            "controller.sessionTickets.enabled": True,
            "controller.extraArgs.default-ssl-certificate": "granted/default",
        }
        release.install(GRANTED | own_secrets)
        release.wait_until_ready(2)
        self.assertEqual(can_i(release, "list secrets -A"), "no")
        self.assertEqual(release.serials(), [default.serial] * 2)

        run(f"{GRANTS} | kubectl apply -f -")
        eventually("the granted certificate", lambda: default.serial not in release.serials())
        self.assertEqual(can_i(release, "list secrets -n default"), "no")
        self.assertEqual(run(GRANTS), "")

        wait_for_no_problems()
        for command, part in {
            "certs": "default/shop-tls",
            "hosts": HOST,
            "status": "ingresses: listed",
            f"explain {shop.URL}": "default/shop",
        }.items():
            with self.subTest(command):
                self.assertIn(part, run(f"kubectl portcullis {command}"))

        # The admission policy allows the gateway to store its ticket keys and to set up its webhook.
        run("kubectl -n granted get secret portcullis-session-tickets")
        conflict = f"kubectl create ingress late --class portcullis --rule '{HOST}/*=shop:80' --dry-run=server"
        self.assert_fails(conflict, "belongs to the older Ingress default/shop")
        eventually("the address in the Ingress", lambda: BALANCER in run("kubectl get ingress shop"))
        self.assert_fails(
            "kubectl patch validatingwebhookconfiguration portcullis --as system:serviceaccount:granted:portcullis"
            " --dry-run=server --type json -p '[{op: add, path: /webhooks/0/rules/0/resources/-, value: secrets}]'",
            "may not change what its webhook receives",
        )

        with lossless_load(BALANCER) as load:
            serial = self.rotate(release)
            shop.rotate(expired=True)
            eventually("the stored hold", lambda: "keeps it" in attempt("kubectl portcullis certs").stdout)
            with replacing(release.selection):
                run("kubectl -n granted rollout restart deployment/portcullis")
        self.assertEqual(release.serials(), [serial] * 2)
        self.assertEqual(can_i(release, "list secrets -A"), "no")
        report(f"{len(load.requests())} requests")

    def test_a_running_installation_switches_under_load(self) -> None:
        release = self.new_release("switched")
        release.install({})
        release.wait_until_ready(2)
        self.assertEqual(can_i(release, "list secrets -A"), "yes")

        run(f"{GRANTS} | kubectl apply -f -")
        with lossless_load(BALANCER) as load, replacing(release.selection):
            release.upgrade(GRANTED)
        self.assertEqual(can_i(release, "list secrets -A"), "no")
        self.rotate(release)
        report(f"{len(load.requests())} requests")

        # A later grant in the same namespace keeps the earlier one.
        run("kubectl create ingress blog --class portcullis --rule 'blog.example.com/*=shop:80,tls=blog-tls'")
        self.addCleanup(run, "kubectl delete ingress blog")
        eventually("the missing grant", lambda: "blog-tls" in run(GRANTS))
        self.assertNotIn("shop-tls", run(GRANTS))
        run(f"{GRANTS} -o json | kubectl apply -f -")
        eventually("the second grant", lambda: can_i(release, "watch secret/blog-tls") == "yes")
        self.assertEqual(can_i(release, "watch secret/shop-tls"), "yes")

        in_pod = "kubectl -n switched exec deploy/portcullis -- portcullis grants"
        run(f"{in_pod} --all --whole-namespaces | kubectl apply -f -")
        eventually("the grant of the namespace", lambda: can_i(release, "list secrets -n default") == "yes")
