"""The Helm release `portcullis` and its pods."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from . import shop
from .certificates import presented_serial
from .commands import attempt, get, run
from .waiting import DEADLINE, eventually

CHART = "config/helm/portcullis"
WAIT = f"--wait --timeout {DEADLINE}s"
REGISTRY = {"controller.image.registry": "registry.example.com"}
# Shorter than the default, and still enough for kube-proxy on a busy machine.
PRE_STOP = {"controller.preStopSleepSeconds": 5}

Values = dict[str, Any]

HOST_NETWORK: Values = {
    "controller.kind": "DaemonSet",
    "controller.hostNetwork": True,
    "controller.containerPort.http": 80,
    "controller.containerPort.https": 443,
    "controller.service.enabled": False,
}


def flags(values: Values) -> str:
    return " ".join(f"--set-json '{name}={json.dumps(value)}'" for name, value in values.items())


@dataclass(frozen=True)
class Pod:
    name: str
    node: str
    address: str
    is_ready: bool
    is_terminating: bool


def pods(arguments: str) -> list[Pod]:
    """The pods that `kubectl get pods` lists with these arguments, except those that have exited."""
    return [
        Pod(
            name=it["metadata"]["name"],
            node=it["spec"].get("nodeName", ""),
            address=it["status"].get("podIP", ""),
            is_ready=any(c["type"] == "Ready" and c["status"] == "True" for c in it["status"].get("conditions", [])),
            is_terminating="deletionTimestamp" in it["metadata"],
        )
        for it in get(f"pods {arguments}")["items"]
        if it["status"]["phase"] not in ("Succeeded", "Failed")
    ]


@contextlib.contextmanager
def replacing(arguments: str) -> Iterator[None]:
    """Ends when ready pods have replaced all of these. `--wait` and `rollout status` return before the old ones drain."""
    old = {pod.name for pod in pods(arguments)}
    assert old, f"no pods for {arguments}"
    yield

    def is_replaced() -> bool:
        now = pods(arguments)
        return len(now) == len(old) and all(pod.is_ready and pod.name not in old for pod in now)

    eventually(f"the replacement of {sorted(old)}", is_replaced)


@contextlib.contextmanager
def cut_off(pod: Pod) -> Iterator[None]:
    """Drops the packets between the pod and the API server, so that neither gets a reset."""
    rules = [f"INPUT -s {pod.address} -p tcp --dport 6443", f"OUTPUT -d {pod.address} -p tcp --sport 6443"]
    with contextlib.ExitStack() as stack:
        for rule in rules:
            run(f"iptables --wait --insert {rule} -j DROP")
            stack.callback(run, f"iptables --wait --delete {rule} -j DROP")
        yield


class Release:
    """Each has its own namespace, because deleting one is slow."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        self.selection = f"-n {namespace} -l app.kubernetes.io/name=portcullis"
        shop.publish()

    def install(self, values: Values, chart: str = CHART, preset: str | None = None) -> None:
        all_values = flags(REGISTRY | PRE_STOP | values)
        if preset:
            all_values += f" --values {chart}/{preset}"
        run(f"helm install portcullis {chart} --namespace {self.namespace} --create-namespace {WAIT} {all_values}")

    def upgrade(self, values: Values) -> None:
        run(f"helm upgrade portcullis {CHART} -n {self.namespace} --reset-then-reuse-values {WAIT} {flags(values)}")

    def roll_back(self) -> None:
        run(f"helm rollback portcullis -n {self.namespace} {WAIT}")

    def uninstall(self) -> None:
        run(f"helm uninstall portcullis --namespace {self.namespace}")

    def remove(self) -> None:
        """Frees the node for the next test, from any state."""
        attempt(f"helm uninstall portcullis --namespace {self.namespace} --no-hooks")
        run(f"kubectl -n {self.namespace} delete deployments,daemonsets,replicasets --all")
        run(f"kubectl -n {self.namespace} delete pods --all --grace-period 1 --wait=false")
        eventually("the pods to exit", lambda: not self.pods())

    def pods(self) -> list[Pod]:
        return pods(self.selection)

    def wait_until_ready(self, count: int) -> None:
        """Helm does not wait for as many pods as the strategy allows to be unavailable."""
        eventually(f"{count} ready pods", lambda: [pod.is_ready for pod in self.pods()] == [True] * count)

    def leader(self) -> Pod:
        """Waits until one of the pods holds the Lease."""
        lease = f"kubectl -n {self.namespace} get lease portcullis-leader -o jsonpath={{.spec.holderIdentity}}"

        def holder() -> Pod | None:
            identity = attempt(lease).stdout
            return next((pod for pod in self.pods() if pod.name in identity), None)

        return eventually("a leader", holder)

    def serials(self) -> list[int]:
        return [presented_serial(pod.address, 8443) for pod in self.pods()]
