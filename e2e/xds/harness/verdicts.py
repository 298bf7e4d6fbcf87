"""What may pass a node: at rest, and while one state of the cluster replaces another."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from .model import Model
from .probes import probes
from .rbac import Connection


@dataclass(frozen=True)
class Verdicts:
    """One state of the cluster, as it concerns one node."""

    # The manifests of all policies.
    policies: str
    # For each pod of the node, the probes that these policies allow.
    allowed: dict[str, frozenset[Connection]]
    addresses: dict[str, str] = field(default_factory=dict)


def check_transition(model: Model, pods: Iterable[str], old: Verdicts, new: Verdicts) -> None:
    """Fails if the node treats a connection to one of these pods in a way that neither state does."""
    for pod in pods:
        # Nothing listens in a pod that has left, so policies that came later need not cover it.
        if pod not in new.allowed and old.policies != new.policies:
            continue

        states = [_clients(state.allowed[pod]) for state in (old, new) if pod in state.allowed]
        assert states, f"{model.node} has the pod {pod}, which is in neither state"
        forbidden = _clients(model.passing(pod)) - set.union(*states)
        assert not forbidden, f"{pod} on {model.node} is open to {_describe(forbidden)}"
        refused = set.intersection(*states) - _clients(model.admitted[pod])
        assert not refused, f"{pod} on {model.node} is closed to {_describe(refused)}"


def check_arrivals(model: Model, new: Verdicts) -> None:
    """Fails if a pod that has moved to the node is open under the Workload that it had on its previous node."""
    for pod, allowed in new.allowed.items():
        if pod in model.admitted or f"Kubernetes//Pod/{pod}" not in model.workloads:
            continue

        passing = [probe for probe in probes(new.addresses[pod]) if model.would_admit(pod, probe)]
        forbidden = _clients(passing) - _clients(allowed)
        assert not forbidden, f"{pod} has moved to {model.node}, and is open to {_describe(forbidden)}"


def check_rest(model: Model, pods: Iterable[str], state: Verdicts) -> None:
    """Fails unless the node has the pods of the state, and treats new and open connections as the state does."""
    assert set(pods) == set(state.allowed), f"{model.node} has {sorted(pods)} instead of {sorted(state.allowed)}"
    for pod, allowed in state.allowed.items():
        different = _clients(model.admitted[pod] ^ allowed)
        assert not different, f"{pod} on {model.node} disagrees on {_describe(different)}"
        left_open = _clients(model.passing(pod) - allowed)
        assert not left_open, f"{pod} on {model.node} has kept the connections of {_describe(left_open)}"


def _clients(connections: Iterable[Connection]) -> set[str]:
    """Leaves out the destination, because a pod can return with another address."""
    return {f"{each.principal or 'plaintext'} from {each.source} to port {each.port}" for each in connections}


def _describe(clients: set[str]) -> str:
    return f"{min(clients)} and {len(clients) - 1} more"
