"""How ztunnel decides on a connection, given the policies that apply."""

import ipaddress
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from .messages import ALLOW, DENY, Message


@dataclass(frozen=True)
class Connection:
    # TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT, or None for plaintext.
    principal: str | None
    source: str
    destination: str
    port: int


def allows(policies: Iterable[Message], connection: Connection) -> bool:
    enforced = [policy for policy in policies if not policy.dry_run]
    if any(_matches(policy, connection) for policy in enforced if policy.action == DENY):
        return False

    allowing = [policy for policy in enforced if policy.action == ALLOW]
    return not allowing or any(_matches(policy, connection) for policy in allowing)


def _matches(policy: Message, connection: Connection) -> bool:
    return any(all(_rule_holds(rule, connection) for rule in group.rules) for group in policy.groups)


def _rule_holds(rule: Message, connection: Connection) -> bool:
    return not rule.matches or any(_match_holds(match, connection) for match in rule.matches)


def _match_holds(match: Message, connection: Connection) -> bool:
    principal = connection.principal
    namespace, account = principal.split("/")[2::2] if principal else ("", "")
    tests: dict[str, Callable[[Message], bool]] = {
        "namespaces": lambda text: _text_matches(text, namespace),
        "principals": lambda text: principal is not None and _text_matches(text, principal),
        "accounts": lambda wanted: principal is not None and (wanted.namespace, wanted.name) == (namespace, account),
        "sources": lambda network: _contains(network, connection.source),
        "destinations": lambda network: _contains(network, connection.destination),
        "ports": lambda port: port == connection.port,
    }

    # Like ztunnel, this ignores unknown fields. A match without known conditions never holds.
    conditions = match.ListFields()
    for field, values in conditions:
        is_listed = any(map(tests[field.name.removeprefix("not_")], values))
        if is_listed == field.name.startswith("not_"):
            return False
    return bool(conditions)


def _text_matches(pattern: Message, text: str) -> bool:
    if pattern.HasField("exact"):
        return bool(text == pattern.exact)
    if pattern.HasField("prefix"):
        return text.startswith(pattern.prefix)
    if pattern.HasField("suffix"):
        return text.endswith(pattern.suffix)

    assert pattern.HasField("presence"), "ztunnel drops a pattern without a kind, which changes the condition"
    return text != ""


def _contains(network: Message, address: str) -> bool:
    return ipaddress.ip_address(address) in ipaddress.ip_network((network.address, network.length), strict=False)
