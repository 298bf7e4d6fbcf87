"""Kinds of input. Each function returns the manifests for a size `n`; in a product, both factors grow with it."""

import json
from collections.abc import Callable
from dataclasses import dataclass

from ..objects import (
    GATEWAY_API,
    ISTIO,
    Manifests,
    addresses,
    config_map,
    gateway,
    hosts,
    ingress,
    manifest,
    pair,
    path,
    paths,
    pods,
    policy,
    route,
    route_rule,
    rule,
    rules,
    secret,
    service,
    surroundings,
    tls_secret,
)

Generator = Callable[[int], Manifests]

SETTINGS = {"allow-snippet-annotations": True, "tcp-services-configmap": "a/tcp", "add-headers": "a/all"}
SHA1 = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="


@dataclass(frozen=True)
class Kind:
    name: str
    usual: int
    generate: Generator
    opens_ports: bool
    edit: tuple[str, str] | None
    """A text and its replacement, which `serve` applies once to the running gateway's file."""

    def text(self, n: int) -> str:
        """Objects are compact JSON, as in the API server."""
        parts = [*surroundings(), *self.generate(n)]
        return "\n---\n".join(it if isinstance(it, str) else json.dumps(it, separators=(",", ":")) for it in parts)


KINDS: list[Kind] = []


def kind(
    name: str, usual: int, opens_ports: bool = False, edit: tuple[str, str] | None = None
) -> Callable[[Generator], Generator]:
    def register(generate: Generator) -> Generator:
        KINDS.append(Kind(name, usual, generate, opens_ports, edit))
        return generate

    return register


YAML_INGRESS = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: i, namespace: a}\nspec:\n  rules:\n"
YAML_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata:\n"


@kind("YAML: keys of a mapping", 1000)
def yaml_keys(n: int) -> Manifests:
    return [YAML_MAP + "".join(f"  k{i}: v\n" for i in range(n))]


@kind("YAML: documents", 100)
def yaml_documents(n: int) -> Manifests:
    return [f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: m{i}}}" for i in range(n)]


@kind("YAML: invalid documents", 100)
def yaml_errors(n: int) -> Manifests:
    return ["["] * n


@kind("YAML: nested lists", 100)
def yaml_nesting(n: int) -> Manifests:
    return ["[" * 60 + "a" + "]" * 60] * n


@kind("YAML: uses × paths of an anchor", 30)
def yaml_anchor(n: int) -> Manifests:
    uses = "".join(f"  - {{host: {host}, http: *p}}\n" for host in hosts(n))
    return [f"{YAML_INGRESS}  - http: &p {json.dumps({'paths': paths(n // 10 + 1)})}\n{uses}"]


@kind("YAML: uses × length of an anchor", 100)
def yaml_long_anchor(n: int) -> Manifests:
    return [f'{YAML_MAP}  k: &v "\\t{"x" * 10 * n}"\n' + "".join(f"  k{i}: *v\n" for i in range(n))]


@kind("YAML: documents × nested anchors", 10)
def yaml_nested_anchors(n: int) -> Manifests:
    levels = "".join(f"k{i + 1}: &a{i + 1} [{f'*a{i},' * 8}]\n" for i in range(3))
    return [f"k0: &a0 [x,x,x,x,x,x,x,x]\n{levels}"] * n


@kind("YAML: merges × keys", 30)
def yaml_merges(n: int) -> Manifests:
    keys = ",".join(f"k{i}: v" for i in range(n))
    return [f"- &m {{{keys}}}\n" + "- {<<: *m}\n" * n]


@kind("JSON: values", 10_000)
def json_values(n: int) -> Manifests:
    return [manifest("v1", "ConfigMap", "m", other=[[[0]]] * n)]


@kind("JSON: documents", 1000)
def json_documents(n: int) -> Manifests:
    return ["{}" * n]


@kind("Ingress: paths", 100)
def ingress_paths(n: int) -> Manifests:
    return [ingress([rule(paths(n))])]


@kind("Ingress: pattern paths", 100)
def ingress_patterns(n: int) -> Manifests:
    return [ingress([rule(paths(n, "/api{}/v[0-9]+(/|$)(.*)", "ImplementationSpecific"))], {"use-regex": "true"})]


@kind("Ingress: pattern paths with repetition", 10)
def ingress_large_patterns(n: int) -> Manifests:
    return [ingress([rule(paths(n, "/{}/[a-z]{{4000}}", "ImplementationSpecific"))], {"use-regex": "true"})]


@kind("Namespaces × patterns with repetition", 1)
def namespaces_large_patterns(n: int) -> Manifests:
    forms = [paths(100, f"/{i}/{{}}/[a-z]{{{{4000}}}}", "ImplementationSpecific") for i in range(n)]
    return [ingress([rule(forms[i], host)], {"use-regex": "true"}, "i", f"n{i}") for i, host in enumerate(hosts(n))]


@kind("Ingress: hosts", 100)
def ingress_hosts(n: int) -> Manifests:
    return [ingress(rules(n))]


@kind("Ingress: hosts without paths", 100)
def ingress_bare_hosts(n: int) -> Manifests:
    bare = [{"host": host} for host in hosts(n)]
    return [ingress(bare, {"from-to-www-redirect": "true"}, defaultBackend=path("/")["backend"])]


@kind("Ingresses with hosts without paths", 1)
def ingresses_bare_hosts(n: int) -> Manifests:
    bare = [[{"host": host} for host in hosts(1000, f"h{i}-")] for i in range(n)]
    return [ingress(it, {}, "i", f"n{i}", defaultBackend=path("/")["backend"]) for i, it in enumerate(bare)]


@kind("Ingress: empty rules and paths", 10)
def ingress_empty(n: int) -> Manifests:
    return [ingress([{}] * n + [rule([{}] * n)])]


@kind("Ingress: paths × groups of a rewrite", 10)
def ingress_rewrite(n: int) -> Manifests:
    return [ingress([rule(paths(n))], {"rewrite-target": "/" + "$1" * 10 * n})]


@kind("Ingress: duplicate paths", 100)
def ingress_duplicates(n: int) -> Manifests:
    return [ingress([rule([path("/")] * n)])]


@kind("Ingress: invalid × valid paths", 100)
def ingress_invalid_paths(n: int) -> Manifests:
    invalid = ingress([rule(paths(n, "/{}/%zz"))], {"whitelist-source-range": "127.0.0.1"})
    return [invalid, ingress([rule([path("/"), *paths(n, "/x{}")])], namespace="b")]


@kind("Ingress: paths × aliases", 30)
def ingress_aliases(n: int) -> Manifests:
    return [ingress([rule(paths(n))], {"server-alias": ",".join(hosts(n, "a"))})]


@kind("Ingress: hosts × aliases", 30)
def ingress_hosts_aliases(n: int) -> Manifests:
    return [ingress(rules(n), {"server-alias": ",".join(hosts(n, "a"))})]


@kind("Ingress: paths × aliases of another", 30)
def ingress_foreign_aliases(n: int) -> Manifests:
    aliases = ingress([rule([path("/")])], {"server-alias": ",".join(hosts(n, "a"))})
    return [aliases, ingress([rule(paths(n))], name="more")]


@kind("Ingresses with paths × aliases", 1)
def ingresses_aliases(n: int) -> Manifests:
    aliases = [{"server-alias": ",".join(hosts(200, f"a{i}-"))} for i in range(n)]
    return [ingress([rule(paths(200), host)], aliases[i], f"i{i}") for i, host in enumerate(hosts(n))]


@kind("Ingresses with aliases", 1)
def ingresses_many_aliases(n: int) -> Manifests:
    aliases = [{"server-alias": ",".join(hosts(1000, f"a{i}-"))} for i in range(n)]
    return [ingress([it], aliases[i], "i", f"n{i}") for i, it in enumerate(rules(n))]


@kind("Ingress: paths × canaries", 100)
def ingress_canaries(n: int) -> Manifests:
    canary = ingress([rule(paths(n))], {"canary": "true", "canary-weight": "1"}, "canary")
    return [ingress([rule(paths(n))], {"whitelist-source-range": ",".join(addresses(n))}), canary]


@kind("Ingress: paths × missing Services", 100)
def ingress_services(n: int) -> Manifests:
    return [ingress([rule([path(f"/{i}", f"s{i}") for i in range(n)])])]


@kind("Ingress: hosts × TLS entries", 100)
def ingress_tls(n: int) -> Manifests:
    return [ingress(rules(n), tls=[{"hosts": [host], "secretName": host} for host in hosts(n)])]


@kind("Ingress: hosts × TLS entries without hosts", 30)
def ingress_tls_implied(n: int) -> Manifests:
    return [ingress(rules(n), tls=[{"secretName": host} for host in hosts(n)])]


@kind("Ingress: TLS entries × names of a certificate", 30)
def ingress_names(n: int) -> Manifests:
    return [tls_secret("t", min(n, 1000)), ingress(rules(n), tls=[{"secretName": "t"}] * n)]


@kind("Ingress: TLS entries of one host", 10)
def ingress_tls_of_host(n: int) -> Manifests:
    return [tls_secret("t", 1), ingress(rules(1), tls=[{"hosts": hosts(1), "secretName": "t"}] * n)]


@kind("Ingress: hosts × allowed addresses", 100)
def ingress_allowlist(n: int) -> Manifests:
    return [ingress(rules(n), {"whitelist-source-range": ",".join(addresses(5 * n)[::2])})]


@kind("Ingress: hosts × CORS origins", 100)
def ingress_cors(n: int) -> Manifests:
    origins = ",".join(f"https://{host}" for host in hosts(n))
    return [ingress(rules(n), {"enable-cors": "true", "cors-allow-origin": origins})]


@kind("Ingress: hosts × snippet lines", 30)
def ingress_snippets(n: int) -> Manifests:
    lines = "".join(f"add_header h{i} v;deny {address};" for i, address in enumerate(addresses(n)))
    return [ingress(rules(n), {"server-snippet": lines, "configuration-snippet": lines})]


@kind("Ingress: paths × snippet lines of a guest", 30)
def ingress_guest_snippets(n: int) -> Manifests:
    lines = "".join(f"add_header h{i} v;deny {address};" for i, address in enumerate(addresses(n)))
    return [ingress(rules(1)), ingress([rule(paths(n))], {"server-snippet": lines}, namespace="b")]


@kind("Ingress: paths × length of URLs", 100)
def ingress_urls(n: int) -> Manifests:
    url = "http://h0.test/" + "x" * 4 * n
    return [ingress([rule(paths(n))], {"auth-url": url, "mirror-target": url})]


@kind("Ingress: paths × variables of a URL", 10)
def ingress_variables(n: int) -> Manifests:
    return [ingress([rule(paths(n))], {"auth-url": "http://h0.test/" + "$request_uri" * n})]


@kind("Ingress: hosts × client CAs", 10)
def ingress_client_cas(n: int) -> Manifests:
    authorities = secret("ca", {"ca.crt": pair(1)["tls.crt"] * (n // 10 + 1)})
    return [authorities, ingress(rules(n), {"auth-tls-secret": "ca", "ssl-ciphers": "ECDHE-RSA-AES128-GCM-SHA256"})]


@kind("Ingress: unknown annotations", 10)
def ingress_annotations(n: int) -> Manifests:
    return [ingress(rules(1), {f"{i:x>30}": "x" for i in range(n)})]


@kind("Ingress: misplaced annotations", 10)
def ingress_misplaced(n: int) -> Manifests:
    misplaced = ingress(rules(1))
    misplaced["metadata"]["annotations"] = {f"{i}/auth-url": "x" for i in range(n)}
    return [misplaced]


@kind("Ingresses of one host", 500)
def ingresses(n: int) -> Manifests:
    return [ingress([rule([path(f"/{i}")])], name=f"i{i}", namespace=f"n{i}") for i in range(n)]


@kind("Ingresses × fields of a ConfigMap", 30)
def header_fields(n: int) -> Manifests:
    users = [ingress([it], {"custom-headers": "m"}, f"i{i}") for i, it in enumerate(rules(n))]
    return [config_map("m", {f"h{i}": "v" for i in range(10 * n)}), *users]


@kind("Secret: users in a file", 100)
def users_in_file(n: int) -> Manifests:
    users = secret("u", {"auth": "".join(f"u{i}:{SHA1}\n" for i in range(n))})
    return [users, ingress(rules(1), {"auth-type": "basic", "auth-secret": "u"})]


@kind("Secret: users × hosts", 200, edit=('"u1"', '"v1"'))
def users_of_hosts(n: int) -> Manifests:
    users = secret("u", {f"u{i}": SHA1 for i in range(10 * n)})
    guard = {"auth-type": "basic", "auth-secret": "u", "auth-secret-type": "auth-map"}
    return [users, *(ingress([it], guard, f"i{i}") for i, it in enumerate(rules(n)))]


@kind("Secret: API keys × hosts", 200, edit=('"k1"', '"l1"'))
def keys_of_hosts(n: int) -> Manifests:
    keys = secret("k", {f"k{i}": f"{i:032}" for i in range(10 * n)})
    return [keys, *(ingress([it], {"portcullis.dev/api-key-secret": "k"}, f"i{i}") for i, it in enumerate(rules(n)))]


@kind("Sites: unknown options of one site", 800)
def site_options(n: int) -> Manifests:
    return ["kind: Sites\nsites:\n  h0.test:\n    to: 3000\n" + "".join(f"    o{i}: v\n" for i in range(n))]


@kind("Secret: keys", 100)
def secret_keys(n: int) -> Manifests:
    return [secret("u", {f"{i:05x}": "" for i in range(n)})]


@kind("Secret: certificates of a chain", 3)
def chain(n: int) -> Manifests:
    return [secret("t", pair(1) | {"tls.crt": pair(1)["tls.crt"] * n}), ingress(rules(1), tls=[{"secretName": "t"}])]


@kind("Secret: CAs × revocation lists", 10)
def revocation_lists(n: int) -> Manifests:
    authorities = secret("ca", {"ca.crt": pair(1)["tls.crt"] * n, "ca.crl": pair(1)["ca.crl"] * n})
    return [authorities, ingress(rules(1), {"auth-tls-secret": "ca"})]


@kind("Secret: revoked certificates", 1000)
def revoked(n: int) -> Manifests:
    authorities = secret("ca", {"ca.crt": pair(1, n)["tls.crt"], "ca.crl": pair(1, n)["ca.crl"]})
    return [authorities, ingress(rules(1), {"auth-tls-secret": "ca"})]


@kind("Service: addresses", 2)
def service_addresses(n: int) -> Manifests:
    return [manifest("v1", "Service", "m", spec={"clusterIPs": addresses(n)})]


@kind("Service: ports × endpoints", 10)
def service_ports(n: int) -> Manifests:
    return [*service("m", n, n), ingress([rule([path(f"/{i}", "m", 80 + i) for i in range(n)])])]


@kind("Service: annotations × ports", 10)
def service_annotations(n: int) -> Manifests:
    annotations = {"annotations": {f"{i}/auth-url": "x" for i in range(n)}}
    annotated = manifest("v1", "Service", "m", annotations, spec={})
    return [annotated, ingress([rule([path(f"/{i}", "m", 1 + i) for i in range(n)])])]


@kind("EndpointSlice: endpoints", 100)
def endpoints(n: int) -> Manifests:
    return [*service("m", 1, n), ingress([rule([path("/", "m")])])]


@kind("EndpointSlice: ports of one name × endpoints", 10)
def slice_ports(n: int) -> Manifests:
    return [*service("m", n, n, named=False), ingress([rule([path("/", "m")])])]


@kind("Endpoints × hosts", 100)
def endpoints_of_hosts(n: int) -> Manifests:
    return [*service("m", 1, n), ingress([rule([path("/", "m")], host) for host in hosts(n)])]


@kind("ConfigMap: TCP services", 10, opens_ports=True)
def tcp_services(n: int) -> Manifests:
    return [config_map("tcp", {str(20_000 + i): f"a/s{i}:80" for i in range(n)})]


@kind("HTTPRoute: hostnames × matches", 10)
def route_hostnames(n: int) -> Manifests:
    return [gateway(), route([route_rule(n)], hostnames=hosts(n))]


@kind("HTTPRoute: matches × backends", 10)
def route_backends(n: int) -> Manifests:
    return [gateway(), route([route_rule(n, n)])]


@kind("HTTPRoute: matches × header fields", 10)
def route_headers(n: int) -> Manifests:
    fields = {"set": [{"name": f"h{i}", "value": "x" * 100} for i in range(n)]}
    filters = [{"type": "RequestHeaderModifier", "requestHeaderModifier": fields}]
    return [gateway(), route([route_rule(n, filters=filters)])]


@kind("HTTPRoute: conditions of a match", 10)
def route_conditions(n: int) -> Manifests:
    fields = [{"name": f"h{i}", "value": "v"} for i in range(n)]
    return [gateway(), route([route_rule() | {"matches": [{"headers": fields, "queryParams": fields}]}])]


@kind("HTTPRoute: empty rules", 10)
def route_empty(n: int) -> Manifests:
    return [gateway(), route([{}] * n)]


@kind("Gateway: empty listeners", 10)
def empty_listeners(n: int) -> Manifests:
    return [manifest(GATEWAY_API, "Gateway", "g", spec={"gatewayClassName": "c", "listeners": [{}] * n})]


@kind("AuthorizationPolicy: empty rules", 10)
def policy_empty(n: int) -> Manifests:
    return [policy("p", rules=[{}] * n), *pods(1)]


@kind("HTTPRoute: parents × listeners", 10)
def route_parents(n: int) -> Manifests:
    listeners = gateway({"hostname": host} for host in hosts(n))
    return [listeners, route([route_rule()], parentRefs=[{"name": "g"}] * n)]


@kind("HTTPRoute: listeners × matches", 10)
def route_listeners(n: int) -> Manifests:
    return [gateway({"hostname": host} for host in hosts(n)), route([route_rule(n)])]


@kind("HTTPRoute: all lists", 2)
def route_everything(n: int) -> Manifests:
    listeners = gateway({"hostname": "*." + "w." * i + "test"} for i in range(min(n, 64)))
    rules = [route_rule(n, n, i * n) for i in range(n)]
    return [listeners, route(rules, hostnames=["*.test", *hosts(n)])]


@kind("HTTPRoutes of one host", 100)
def routes(n: int) -> Manifests:
    return [gateway(), *(route([route_rule(first=i)], f"r{i}", hostnames=hosts(1)) for i in range(n))]


@kind("HTTPRoutes with hostnames", 1)
def routes_hostnames(n: int) -> Manifests:
    return [gateway(), *(route([route_rule()], f"r{i}", hostnames=hosts(1000, f"h{i}-")) for i in range(n))]


@kind("HTTPRoutes with 16 hostnames", 10)
def routes_few_hostnames(n: int) -> Manifests:
    return [gateway(), *(route([route_rule()], f"r{i}", hostnames=hosts(16, f"h{i}-")) for i in range(n))]


@kind("HTTPRoutes × listeners", 10)
def routes_listeners(n: int) -> Manifests:
    listeners = gateway({"hostname": host} for host in hosts(min(n, 64)))
    return [listeners, *(route([route_rule(first=i)], f"r{i}") for i in range(n))]


@kind("Namespaces × matches × listeners", 1)
def namespaces_listeners(n: int) -> Manifests:
    allowed = {"allowedRoutes": {"namespaces": {"from": "All"}}}
    listeners = gateway({"hostname": host} | allowed for host in hosts(64))
    routes = [route([route_rule(30, first=30 * i)], parentRefs=[{"name": "g", "namespace": "a"}]) for i in range(n)]
    return [listeners, *(it | {"metadata": {"name": "r", "namespace": f"n{i}"}} for i, it in enumerate(routes))]


@kind("HTTPRoute: hostnames × listeners", 10)
def route_combinations(n: int) -> Manifests:
    listeners = gateway({"hostname": host} for host in hosts(min(n, 64)))
    return [listeners, route([route_rule()], hostnames=hosts(n))]


@kind("HTTPRoute: hostnames × uses of an anchor", 10)
def route_anchor(n: int) -> Manifests:
    rules = f"[&r {json.dumps(route_rule(10))}{', *r' * n}]"
    return [gateway(), "# YAML\n" + json.dumps(route([], hostnames=hosts(n))).replace("[]", rules)]


@kind("Gateway: listeners with certificates", 10)
def listeners(n: int) -> Manifests:
    https = [{"port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": name}]}} for name in ["t", "u"]]
    return [tls_secret("t", 1), gateway(https[i % 2] | {"hostname": host} for i, host in enumerate(hosts(n)))]


@kind("ReferenceGrant: entries × backends", 10)
def grants(n: int) -> Manifests:
    source = {"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "a"}
    spec = {"from": [source], "to": [{"kind": "Service", "name": f"t{i}"} for i in range(n)]}
    grant = manifest(f"{GATEWAY_API}beta1", "ReferenceGrant", "g", {"namespace": "b"}, spec=spec)
    backends = [{"name": f"u{i}", "namespace": "b", "port": 80} for i in range(n)]
    return [grant, gateway(), route([{"backendRefs": backends}])]


@kind("BackendTLSPolicy: targets × CAs", 3)
def backend_tls(n: int) -> Manifests:
    authorities = [{"group": "", "kind": "ConfigMap", "name": "ca"}] * n
    targets = [{"group": "", "kind": "Service", "name": "s"}] * n
    spec = {"targetRefs": targets, "validation": {"hostname": "h.test", "caCertificateRefs": authorities}}
    bundle = config_map("ca", {"ca.crt": pair(1)["tls.crt"] * (n // 10 + 1)})
    return [bundle, manifest(GATEWAY_API, "BackendTLSPolicy", "p", spec=spec), gateway(), route([route_rule()])]


@kind("AuthorizationPolicy: sources × operations", 10)
def policy_terms(n: int) -> Manifests:
    sources = [{"source": {"principals": [f"cluster.local/ns/a/sa/s{i}"]}} for i in range(n)]
    operations = [{"operation": {"ports": [str(1 + i % 65000)]}} for i in range(n)]
    return [policy("p", rules=[{"from": sources, "to": operations}]), *pods(10)]


@kind("AuthorizationPolicy: rules × pods", 30)
def policy_rules(n: int) -> Manifests:
    rules = [{"from": [{"source": {"namespaces": [f"n{i}"]}}]} for i in range(n)]
    return [policy("p", selector={"matchLabels": {"app": "x"}}, rules=rules), *pods(n)]


@kind("AuthorizationPolicy: rules × pods with own policies", 30)
def policy_rules_of_many(n: int) -> Manifests:
    return [*policy_rules(n), *(policy(f"p{i}", selector={"matchLabels": {"id": f"p{i}"}}) for i in range(n))]


@kind("AuthorizationPolicies × pods", 30)
def policies(n: int) -> Manifests:
    labels = [{"app": "x"} if i % 2 else {"id": f"p{i}"} for i in range(n)]
    rules = [{"from": [{"source": {"namespaces": list("abcdefghijklmnop")}}]}]
    return [*(policy(f"p{i}", selector={"matchLabels": it}, rules=rules) for i, it in enumerate(labels)), *pods(n)]


@kind("PeerAuthentication: ports × pods", 10)
def peer_ports(n: int) -> Manifests:
    ports = {str(1 + i): {"mode": "PERMISSIVE"} for i in range(n)}
    spec = {"selector": {"matchLabels": {"app": "x"}}, "portLevelMtls": ports}
    return [manifest(ISTIO, "PeerAuthentication", "p", spec=spec), *pods(n)]
