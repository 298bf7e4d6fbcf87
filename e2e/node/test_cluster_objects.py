"""Objects that outlive a release: the root of the workload CA, and the GatewayClass."""

import base64
import contextlib
import os
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.cases import Case, report
from harness.commands import Outcome, attempt, get, inventory, run
from harness.release import CHART, REGISTRY, Values, flags, replacing
from harness.waiting import eventually

ONE_REPLICA: Values = {"controller.replicaCount": 1, "controller.preStopSleepSeconds": 0}

# From "A first Gateway" in docs/gateway-api.md.
GATEWAY_CLASS = """
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: { name: portcullis }
spec: { controllerName: portcullis.dev/gateway-controller }
"""


def stored_root() -> str:
    """Fails if the Secret or its namespace is being deleted."""
    assert get("namespace istio-system")["status"]["phase"] == "Active", "istio-system is being deleted"
    return base64.b64decode(get("secret istio-ca-secret -n istio-system")["data"]["ca-cert.pem"]).decode()


def csr_command(root: str) -> str:
    """Requests a certificate through the Service, and trusts only this root."""
    folder = Path(tempfile.mkdtemp())
    (folder / "root.pem").write_text(root)
    (folder / "token").write_text(run("kubectl create token default --audience istio-ca"))
    address = get("service istio-ca -n istio-system")["spec"]["clusterIP"]
    return (
        f"portcullis ca csr --address {address}:8060 --server-name istio-ca.istio-system.svc"
        f" --token {folder}/token --roots {folder}/root.pem"
    )


@contextlib.contextmanager
def repeating(line: str) -> Iterator[list[Outcome]]:
    """Runs the line before, during and after the block."""
    outcomes = [attempt(line)]
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(0.1):
            outcomes.append(attempt(line))

    with ThreadPoolExecutor() as pool:
        running = pool.submit(repeat)
        try:
            yield outcomes
        finally:
            stop.set()
        running.result()
    outcomes.append(attempt(line))


class WorkloadCa(Case):
    def test_the_root_outlives_every_change_of_the_release(self) -> None:
        release = self.new_release("mesh")
        self.addCleanup(run, "kubectl -n istio-system delete deployments --all")
        self.assert_fails("kubectl get namespace istio-system", "NotFound")
        before = inventory()
        values = ONE_REPLICA | {"ca.enabled": True}
        release.install(values)
        root = stored_root()

        with self.subTest("ca show inside the pod"):
            shown = run("kubectl -n istio-system exec deploy/portcullis-ca -- portcullis ca show")
            serial = int(run("openssl x509 -noout -serial", root).removeprefix("serial="), 16)
            self.assertRegex(shown, f"Signing: .* serial 0*{serial:x}")

        csr = csr_command(root)
        eventually("the Service of the CA", lambda: attempt(csr).code == 0)
        with repeating(csr) as outcomes, replacing("-n istio-system"):
            release.upgrade({"ca.extraArgs.workload-cert-ttl": "2000h"})
        with self.subTest("requests during the rollout"):
            self.assertEqual([it.text for it in outcomes if it.code != 0], [])
        report(f"{len(outcomes)} CSRs")
        self.assertEqual(stored_root(), root)

        with self.subTest("another namespace"):
            move = f"helm upgrade portcullis {CHART} -n mesh --reset-then-reuse-values --set ca.namespace=other"
            self.assert_fails(move, "copy the Secret istio-ca-secret there first")

        release.roll_back()
        self.assertEqual(stored_root(), root)
        self.assertNotIn("2000h", run("kubectl -n istio-system get deployment portcullis-ca -o jsonpath={.spec}"))

        release.uninstall()
        run("kubectl -n istio-system delete pods --all --grace-period 1")
        self.assertEqual(stored_root(), root)
        with self.subTest("objects after the removal"):
            self.assert_only_remain(before, self.documented_remains())

        release.install(values)
        csr = csr_command(root)
        eventually("a certificate of the same root", lambda: attempt(csr).code == 0)
        template = f"helm template portcullis {CHART} --namespace mesh {flags(REGISTRY | values)}"
        # Hooks are already deleted.
        deleted = run(f"{template} | kubectl delete --ignore-not-found --wait=false -f -")
        self.assertIn('deployment.apps "portcullis-ca" deleted', deleted)
        self.assertEqual(stored_root(), root)

    def documented_remains(self) -> set[str]:
        remains = {
            "Lease mesh/portcullis-leader",
            "Secret istio-system/istio-ca-secret",
            "Secret istio-system/portcullis-ca-signer",
            "ConfigMap istio-system/istio-security",
            "Lease istio-system/portcullis-ca-leader",
        }
        for namespace in ["mesh", "istio-system"]:
            remains |= {
                f"Namespace /{namespace}",
                f"ServiceAccount {namespace}/default",
                f"ConfigMap {namespace}/kube-root-ca.crt",
            }
        for namespace in get("namespaces")["items"]:
            remains |= {f"ConfigMap {namespace['metadata']['name']}/istio-ca-{it}" for it in ["root-cert", "crl"]}
        secrets = get("secrets --all-namespaces --field-selector type=istio.io/key-and-cert")["items"]
        return remains | {f"Secret {it['metadata']['namespace']}/{it['metadata']['name']}" for it in secrets}


class GatewayApi(Case):
    def test_an_upgrade_adopts_a_gateway_class_that_was_created_by_hand(self) -> None:
        release = self.new_release("gateway-api")
        release.install(ONE_REPLICA)
        release.wait_until_ready(1)

        documents = (Path(os.environ["TOOLS"]) / "gateway-api.yaml").read_text().split("\n---\n")
        # The CRD of TLSRoute requires Kubernetes 1.31.
        crds = "\n---\n".join(it for it in documents if "\n  name: tlsroutes." not in it)
        run("kubectl apply --server-side -f -", crds)
        self.addCleanup(run, "kubectl delete -f -", crds)
        eventually("the API of GatewayClasses", lambda: attempt("kubectl apply -f -", GATEWAY_CLASS).code == 0)
        uid = get("gatewayclass portcullis")["metadata"]["uid"]

        eventually(
            "the gateway to mark the class",
            lambda: "meta.helm.sh/release-name" in get("gatewayclass portcullis")["metadata"]["annotations"],
        )
        release.upgrade({})
        self.assertIn("kind: GatewayClass", run("helm get manifest portcullis -n gateway-api"))
        self.assertEqual(get("gatewayclass portcullis")["metadata"]["uid"], uid)
