"""Proof that a node has received all earlier changes, also those without a visible effect.

A replica watches each kind in order, but the kinds independently. So there is a marker of each kind.
"""

import ipaddress
import itertools

from .api import Api
from .model import Model
from .objects import Pod, authorization_policy, peer_authentication, selector, to_port
from .probes import PRINCIPALS, SOURCES
from .rbac import Connection, allows

NAMESPACE = "markers"
APP = "marker"
UNMARKED_PORT = 1
_SERIALS = itertools.count(1)


class Markers:
    def __init__(self, api: Api, nodes: list[str]) -> None:
        self._api = api
        for index, node in enumerate(nodes):
            api.apply(Pod(f"{NAMESPACE}/{node}", node, f"10.200.0.{index + 1}", APP).manifest())

    def advance(self) -> None:
        serial = next(_SERIALS)
        self._address = ipaddress.ip_address("10.201.0.0") + serial
        self._denied_port = 10_000 + serial
        self._strict_port = 20_000 + serial

        self._api.apply(Pod(f"{NAMESPACE}/moving", "elsewhere", str(self._address)).manifest())
        self._api.apply(authorization_policy(f"{NAMESPACE}/port", action="DENY", rules=[to_port(self._denied_port)]))
        ports = {str(self._strict_port): {"mode": "STRICT"}}
        permissive = {"mode": "PERMISSIVE"}
        self._api.apply(
            peer_authentication(f"{NAMESPACE}/port", selector=selector(APP), mtls=permissive, portLevelMtls=ports)
        )

    def check_arrived(self, model: Model) -> None:
        assert self._address.packed in model.workload(f"{NAMESPACE}/moving").addresses, "the pod marker is missing"

        # The policies of the mesh can deny the same ports, so look at those of the markers alone.
        own = [policy for policy in model.policies.values() if policy.namespace == NAMESPACE]
        assert allows(own, Connection(None, SOURCES[0], str(self._address), UNMARKED_PORT)), "all ports are denied"
        for principal, port in ((PRINCIPALS[0], self._denied_port), (None, self._strict_port)):
            connection = Connection(principal, SOURCES[0], str(self._address), port)
            assert not allows(own, connection), f"the policy marker for port {port} is missing on {model.node}"
