"""Random valid policies, whose values tell the probes apart."""

import random

from .objects import ROOT_NAMESPACE, Object, authorization_policy, peer_authentication, selector
from .probes import PORTS, PRINCIPALS, TRUST_DOMAIN_ALIAS

APPS = ("cart", "db")
MODES = ("STRICT", "STRICT", "PERMISSIVE", "DISABLE", "UNSET")

_PORTS = tuple(map(str, PORTS))
_SOURCE_VALUES = {
    "principals": (*PRINCIPALS, "*", "*/sa/front", "cluster.local/ns/shop/*", "partner.*"),
    "namespaces": ("web", "shop", "sh*", "*eb", "*"),
    "ipBlocks": ("10.8.0.0/16", "10.9.0.1", "10.0.0.0/8", "fd00::/8"),
    "serviceAccounts": ("web/front", "shop/batch", "front"),
    # The server expands a suffix against the domains that it knows, so none matches only the foreign domain.
    "trustDomains": ("cluster.local", TRUST_DOMAIN_ALIAS, "partner.test", "part*", "*.example", "*.local", "*"),
}
_SOURCE_FIELDS = (
    ("principals",),
    ("namespaces",),
    ("ipBlocks",),
    ("serviceAccounts",),
    ("trustDomains",),
    ("trustDomains", "principals"),
    ("trustDomains", "namespaces"),
    ("trustDomains", "serviceAccounts"),
    ("namespaces", "ipBlocks"),
)
_CONDITION_VALUES = {
    "source.ip": _SOURCE_VALUES["ipBlocks"],
    "source.namespace": _SOURCE_VALUES["namespaces"],
    "source.principal": _SOURCE_VALUES["principals"],
    "source.trustDomain": _SOURCE_VALUES["trustDomains"],
    "destination.ip": ("10.1.0.0/16", "10.2.0.0/16"),
    "destination.port": _PORTS,
}


class Generator:
    """There are few names, so that many policies replace an earlier one with another scope or action."""

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance

    def authorization_policy(self) -> Object:
        rules = [self._rule() for _ in range(self._chance.choice((0, 1, 1, 1, 2, 2)))]
        action = self._chance.choice(("ALLOW", "DENY"))
        policy = authorization_policy(self._key(), action=action, rules=rules, **self._scope())
        if self._chance.random() < 0.1:
            policy["metadata"]["annotations"] = {"istio.io/dry-run": "true"}
        return policy

    def peer_authentication(self) -> Object:
        spec = self._scope()
        if spec and self._chance.random() < 0.7:
            spec["portLevelMtls"] = {port: self._mode() for port in self._some(_PORTS)}
        return peer_authentication(self._key(), mtls=self._mode(), **spec)

    def _key(self) -> str:
        return f"{self._chance.choice(('shop', 'shop', 'web', ROOT_NAMESPACE))}/{self._chance.choice('ab')}"

    def _scope(self) -> Object:
        return {"selector": selector(self._chance.choice(APPS))} if self._chance.random() < 0.6 else {}

    def _mode(self) -> Object:
        return {"mode": self._chance.choice(MODES)}

    def _rule(self) -> Object:
        rule: Object = {}
        if self._chance.random() < 0.8:
            rule["from"] = [{"source": self._source()} for _ in range(self._chance.randint(1, 2))]
        if self._chance.random() < 0.5:
            rule["to"] = [{"operation": self._condition("ports", _PORTS)}]
        if self._chance.random() < 0.3:
            key = self._chance.choice(list(_CONDITION_VALUES))
            rule["when"] = [{"key": key, **self._condition("values", _CONDITION_VALUES[key])}]
        return rule

    def _source(self) -> Object:
        source: Object = {}
        for field in self._chance.choice(_SOURCE_FIELDS):
            source |= self._condition(field, _SOURCE_VALUES[field])
        return source

    def _condition(self, field: str, values: tuple[str, ...]) -> Object:
        if self._chance.random() < 0.3:
            field = f"not{field[0].upper()}{field[1:]}"
        return {field: self._some(values)}

    def _some(self, values: tuple[str, ...]) -> list[str]:
        return self._chance.sample(values, self._chance.randint(1, 2))
