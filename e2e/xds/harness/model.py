"""What a ztunnel holds after each response, and which connections pass it.

Two properties make the order of responses matter:

1. ztunnel skips a reference to a policy that it does not have.
2. After a response with policies it judges open connections again, with the references that their Workload had when
   they opened.
"""

import ipaddress
from dataclasses import dataclass

from . import rbac
from .messages import ADDRESS, AUTHORIZATION, MESH_SCOPE, NAMESPACE_SCOPE, Address, Authorization, Message
from .probes import probes
from .rbac import Connection


@dataclass(frozen=True)
class OpenConnection:
    connection: Connection
    references: tuple[str, ...]


class Model:
    """After each response, clients try every probe on each pod of the node, and keep the connections that open."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.versions: dict[str, dict[str, str]] = {ADDRESS: {}, AUTHORIZATION: {}}
        self.workloads: dict[str, Message] = {}
        self.services: dict[str, Message] = {}
        self.policies: dict[str, Message] = {}
        # For each pod of the node, as NAMESPACE/NAME, the probes that the last response left possible.
        self.admitted: dict[str, frozenset[Connection]] = {}
        self._open: dict[str, set[OpenConnection]] = {}

    def apply(self, response: Message) -> None:
        for resource in response.resources:
            assert resource.resource.type_url == response.type_url, resource
            self._insert(resource)
            self.versions[response.type_url][resource.name] = resource.version
        for name in response.removed_resources:
            self._remove(response.type_url, name)

        if response.type_url == AUTHORIZATION:
            self._close_forbidden_connections()
        self._open_connections()

    def passing(self, pod: str) -> set[Connection]:
        """The connections to a pod that are open, old ones as well as new ones."""
        return {opened.connection for opened in self._open[pod]}

    def workload(self, pod: str) -> Message:
        return self.workloads[f"Kubernetes//Pod/{pod}"]

    def would_admit(self, pod: str, connection: Connection) -> bool:
        """ztunnel finds the Workload of a local pod by name, also while that Workload still names another node."""
        references = tuple(self.workload(pod).authorization_policies)
        return rbac.allows(self._policies_for(pod, references), connection)

    def _insert(self, resource: Message) -> None:
        # ztunnel stores an address under the name in its content, and removes it by the name of the resource.
        if resource.resource.type_url == AUTHORIZATION:
            policy = Authorization.FromString(resource.resource.value)
            assert resource.name == f"{policy.namespace}/{policy.name}", resource
            self.policies[resource.name] = policy
        elif (address := Address.FromString(resource.resource.value)).HasField("workload"):
            assert resource.name == address.workload.uid, resource
            self.workloads[resource.name] = address.workload
        else:
            assert resource.name == f"{address.service.namespace}/{address.service.hostname}", resource
            self.services[resource.name] = address.service

    def _remove(self, type_url: str, name: str) -> None:
        self.versions[type_url].pop(name, None)
        for table in [self.policies] if type_url == AUTHORIZATION else [self.workloads, self.services]:
            table.pop(name, None)

    def _policies_for(self, pod: str, references: tuple[str, ...]) -> list[Message]:
        namespace = pod.split("/")[0]
        return [
            policy
            for name, policy in self.policies.items()
            if policy.scope == MESH_SCOPE
            or (policy.scope == NAMESPACE_SCOPE and policy.namespace == namespace)
            or name in references
        ]

    def _close_forbidden_connections(self) -> None:
        for pod, connections in self._open.items():
            self._open[pod] = {
                opened
                for opened in connections
                if rbac.allows(self._policies_for(pod, opened.references), opened.connection)
            }

    def _open_connections(self) -> None:
        earlier = self._open
        self._open = {}
        self.admitted = {}
        for workload in self.workloads.values():
            if workload.node != self.node or not workload.addresses:
                continue

            pod = f"{workload.namespace}/{workload.name}"
            address = str(ipaddress.ip_address(workload.addresses[0]))
            references = tuple(workload.authorization_policies)
            policies = self._policies_for(pod, references)
            self.admitted[pod] = frozenset(probe for probe in probes(address) if rbac.allows(policies, probe))

            # A pod with another address is another pod, and has none of the old connections.
            kept = {opened for opened in earlier.get(pod, ()) if opened.connection.destination == address}
            self._open[pod] = kept | {OpenConnection(probe, references) for probe in self.admitted[pod]}
