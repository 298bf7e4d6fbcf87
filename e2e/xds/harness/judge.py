"""Changes the cluster one object at a time, and judges each response that each node gets."""

import functools
import json

from . import markers, oracle
from .case import ClusterCase
from .node import Node, Release
from .objects import Object, Pod
from .programs import Replica
from .verdicts import Verdicts, check_arrivals, check_rest, check_transition

PAIR = ("portcullis_allow_", "portcullis_deny_")


class Judge:
    """One node stays on each replica, and so shows what that replica knows. Two more can leave and return."""

    def __init__(self, case: ClusterCase, pods: list[Pod]) -> None:
        self.pods = {pod.key: pod for pod in pods}
        for pod in pods:
            case.api.apply(pod.manifest())
        # By kind and NAMESPACE/NAME.
        self.policies: dict[tuple[str, str], Object] = {}
        # Counts the changes after which some connection has another verdict.
        self.effective_changes = 0
        self._case = case
        self._history: list[str] = []

        self.residents = [case.add_node("n0"), case.add_node("n1")]
        self.travellers = [case.add_node("n2", Release.V1_30), case.add_node("n3", Release.V1_31)]
        self.nodes = self.residents + self.travellers
        self._markers = markers.Markers(case.api, [node.name for node in self.nodes])
        for node, replica in zip(self.nodes, case.replicas * 2, strict=True):
            case.connect(node, replica)

        # What each node had when it was last at rest, and what it should get.
        self._old = {node.name: self._verdicts(node) for node in self.nodes}
        self._new = dict(self._old)
        self._settle()
        for node in self.nodes:
            node.after_response = functools.partial(self._check_response, node)

    def apply_policy(self, policy: Object) -> None:
        stored = self._case.api.apply(policy)
        # Of several PeerAuthentications, the oldest applies.
        metadata = policy["metadata"] | {"creationTimestamp": stored["metadata"]["creationTimestamp"]}
        self.policies[policy["kind"], f"{metadata['namespace']}/{metadata['name']}"] = policy | {"metadata": metadata}
        self._judge(f"apply {json.dumps(policy)}")

    def apply_invalid_policy(self, policy: Object) -> None:
        """Expects that the previous version stays in effect."""
        self._case.api.apply(policy)
        self._judge(f"apply the invalid {json.dumps(policy)}")

    def delete_policy(self, kind: str, key: str) -> None:
        self._case.api.delete(kind, key)
        del self.policies[kind, key]
        self._judge(f"delete {kind} {key}")

    def apply_pod(self, pod: Pod) -> None:
        """Creates or relabels a pod. On another node or with another address, it replaces the pod of that name."""
        old = self.pods.get(pod.key)
        if old and (old.node, old.address) != (pod.node, pod.address):
            self._case.api.delete("Pod", pod.key)
        self._case.api.apply(pod.manifest())
        self.pods[pod.key] = pod
        self._judge(f"apply {pod}")

    def delete_pod(self, key: str) -> None:
        self._case.api.delete("Pod", key)
        del self.pods[key]
        self._judge(f"delete Pod {key}")

    def disconnect(self, node: Node) -> None:
        node.disconnect()
        self._history.append(f"disconnect {node.name}")

    def reconnect(self, node: Node, replica: Replica) -> None:
        self._history.append(f"connect {node.name} to {replica.name}")
        self._case.connect(node, replica)
        self._settle()

    def _judge(self, change: str) -> None:
        self._history.append(change)
        earlier = self._new
        self._new = {node.name: self._verdicts(node) for node in self.nodes}
        self.effective_changes += any(earlier[name].allowed != state.allowed for name, state in self._new.items())

        # A pod runs whether or not its node has heard of it.
        for node in self.nodes:
            check_arrivals(node.model, self._new[node.name])
        self._settle()

    def _verdicts(self, node: Node) -> Verdicts:
        manifests = "\n---\n".join(map(json.dumps, self.policies.values()))
        local = [pod for pod in self.pods.values() if pod.node == node.name]
        allowed = {pod.key: oracle.allowed_probes(manifests, pod) for pod in local}
        return Verdicts(manifests, allowed, {pod.key: pod.address for pod in local})

    def _settle(self) -> None:
        connected = [node for node in self.nodes if node.stream]
        try:
            # The change must arrive without the help of the markers.
            for node in connected:
                self._case.eventually(functools.partial(self._check_rest, node))

            self._markers.advance()
            for node in connected:
                self._case.eventually(functools.partial(self._markers.check_arrived, node.model))
                self._case.eventually(functools.partial(self._check_rest, node))
                self._old[node.name] = self._new[node.name]
        except (AssertionError, LookupError) as error:
            error.add_note("\n".join(["--- changes", *self._history]))
            raise

    def _check_response(self, node: Node) -> None:
        try:
            check_transition(node.model, _local_pods(node), self._old[node.name], self._new[node.name])
            check_arrivals(node.model, self._new[node.name])
        except AssertionError as error:
            error.add_note(f"--- after this response\n{node.responses[-1]}")
            raise

    def _check_rest(self, node: Node) -> None:
        model = node.model
        assert node.stream and not node.stream.status, f"the stream of {node.name} has ended"
        check_rest(model, _local_pods(node), self._new[node.name])

        placed = {f"{each.namespace}/{each.name}": each.node for each in model.workloads.values()}
        placed = {pod: name for pod, name in placed.items() if _is_judged(pod)}
        assert placed == {pod.key: pod.node for pod in self.pods.values()}, f"{node.name} has the pods {placed}"

        expected = {name for pod in _local_pods(node) for name in pair_of(pod)}
        held = {name for name, policy in model.policies.items() if policy.name.startswith(PAIR) and _is_judged(name)}
        assert held == expected, f"{node.name} has the pairs {sorted(held)} instead of {sorted(expected)}"


def pair_of(pod: str) -> set[str]:
    """The names of the two policies to which a pod refers for life."""
    return {pod.replace("/", f"/{prefix}") for prefix in PAIR}


def _local_pods(node: Node) -> list[str]:
    return [pod for pod in node.model.admitted if _is_judged(pod)]


def _is_judged(key: str) -> bool:
    return key.split("/")[0] in ("shop", "web")
