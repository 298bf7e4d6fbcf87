"""The judge finds the faults of orders that let connections through a real ztunnel. Needs no cluster."""

import ipaddress
import unittest
from collections.abc import Sequence

from envoy.service.discovery.v3 import discovery_pb2

from harness.messages import (
    ADDRESS,
    AUTHORIZATION,
    DENY,
    NAMESPACE_SCOPE,
    SELECTOR_SCOPE,
    Address,
    Authorization,
    Message,
)
from harness.model import Model
from harness.objects import Object
from harness.probes import probes
from harness.verdicts import Verdicts, check_arrivals, check_rest, check_transition

POD = "shop/cart"
IP = "10.1.0.1"
PLAINTEXT: Object = {"matches": [{"not_principals": [{"presence": {}}]}]}
STRICT_GROUPS = [{"rules": [PLAINTEXT]}]
EXCEPTION_GROUPS = [{"rules": [PLAINTEXT, {"matches": [{"not_ports": [9090]}]}]}]

OPEN = Verdicts("none", {POD: frozenset(probes(IP))})
STRICT = Verdicts("strict", {POD: frozenset(probe for probe in probes(IP) if probe.principal)})
EXCEPTION = Verdicts("port", {POD: frozenset(probe for probe in probes(IP) if probe.principal or probe.port == 9090)})


def response(type_url: str, name: str, content: Message) -> Message:
    resource = {"name": name, "resource": {"type_url": type_url, "value": content.SerializeToString()}}
    return discovery_pb2.DeltaDiscoveryResponse(type_url=type_url, resources=[resource])


def workload(*references: str) -> Message:
    uid = f"Kubernetes//Pod/{POD}"
    address = Address(workload={"uid": uid, "namespace": "shop", "name": "cart", "node": "n0"})
    address.workload.addresses.append(ipaddress.ip_address(IP).packed)
    address.workload.authorization_policies.extend(f"shop/{name}" for name in references)
    return response(ADDRESS, uid, address)


def denial(name: str, groups: Sequence[object], scope: int = SELECTOR_SCOPE) -> Message:
    policy = Authorization(namespace="shop", name=name, scope=scope, action=DENY, groups=groups)
    return response(AUTHORIZATION, f"shop/{name}", policy)


def removal(name: str) -> Message:
    return discovery_pb2.DeltaDiscoveryResponse(type_url=AUTHORIZATION, removed_resources=[f"shop/{name}"])


def replay(before: list[Message], old: Verdicts, change: list[Message], new: Verdicts) -> None:
    model = Model("n0")
    for each in before:
        model.apply(each)
    check_rest(model, model.admitted, old)

    for each in change:
        model.apply(each)
        check_transition(model, model.admitted, old, new)
    check_rest(model, model.admitted, new)


class Orders(unittest.TestCase):
    def test_addresses_first_open_a_pod_that_gains_a_port_exception(self) -> None:
        before = [denial("strict", STRICT_GROUPS), workload("strict")]
        with self.assertRaisesRegex(AssertionError, "is open to plaintext"):
            replay(before, STRICT, [workload("port"), denial("port", EXCEPTION_GROUPS)], EXCEPTION)

    def test_policies_first_open_a_pod_that_loses_a_port_exception(self) -> None:
        before = [denial("strict", STRICT_GROUPS), denial("port", EXCEPTION_GROUPS), workload("port")]
        with self.assertRaisesRegex(AssertionError, "is open to plaintext"):
            replay(before, EXCEPTION, [removal("port"), workload("strict")], STRICT)

    def test_removals_last_open_a_pod_whose_policy_gains_a_selector(self) -> None:
        before = [denial("strict", STRICT_GROUPS, NAMESPACE_SCOPE), workload()]
        with self.assertRaisesRegex(AssertionError, "is open to plaintext"):
            replay(before, STRICT, [denial("strict", STRICT_GROUPS), workload("strict")], STRICT)

    def test_a_new_reference_leaves_connections_open(self) -> None:
        change = [denial("strict", STRICT_GROUPS), workload("strict"), denial("strict", STRICT_GROUPS)]
        with self.assertRaisesRegex(AssertionError, "has kept the connections of plaintext"):
            replay([workload()], OPEN, change, STRICT)

    def test_a_pod_before_its_policy_is_open(self) -> None:
        with self.assertRaisesRegex(AssertionError, "is open to plaintext"):
            replay([], Verdicts("strict", {}), [workload("own"), denial("own", STRICT_GROUPS)], STRICT)

    def test_a_pod_that_arrives_before_its_workload_is_open_without_its_policy(self) -> None:
        model = Model("n1")
        model.apply(workload("own"))
        with self.assertRaisesRegex(AssertionError, "has moved to n1, and is open to plaintext"):
            check_arrivals(model, Verdicts("strict", STRICT.allowed, {POD: IP}))

    def test_a_policy_that_denies_everything_for_a_moment_is_found(self) -> None:
        change = [denial("own", [{}]), denial("own", STRICT_GROUPS)]
        with self.assertRaisesRegex(AssertionError, "is closed to cluster.local"):
            replay([denial("own", []), workload("own")], OPEN, change, STRICT)

    def test_a_fixed_reference_passes(self) -> None:
        replay([denial("own", []), workload("own")], OPEN, [denial("own", STRICT_GROUPS)], STRICT)
        replay([denial("own", STRICT_GROUPS), workload("own")], STRICT, [denial("own", EXCEPTION_GROUPS)], EXCEPTION)
