//! Different rules for one host's routes, on Ingresses and on HTTPRoutes.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use serde_json::{Map, Value, json};

use super::setup::{A, B, Edge, Plan, ca, client};

/// Annotations without the prefix `auth-tls-`, such as `secret=ca verify-client=off`.
type Rule<'a> = &'a str;

const EXEMPT: Rule<'_> = "scope=paths verify-client=off";

#[derive(Clone, Copy, Debug)]
enum Api {
    Ingress,
    Gateway,
}

const GATEWAY: &str = "---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: portcullis
  listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: tls}]}}]
";

impl Api {
    /// Returns one object for each path, the oldest first.
    fn host(self, host: &str, paths: &[(&str, Rule<'_>)]) -> String {
        let objects = paths.iter().enumerate().map(|(age, (path, rule))| {
            let metadata = json!({
                "name": format!("{host}-{age}"),
                "creationTimestamp": format!("202{age}-01-01T00:00:00Z"),
                "annotations": annotations(rule),
            });
            format!("---\n{}\n", self.object(&metadata, host, path))
        });
        objects.collect()
    }

    fn object(self, metadata: &Value, host: &str, path: &str) -> Value {
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        match self {
            Self::Ingress => json!({
                "apiVersion": "networking.k8s.io/v1",
                "kind": "Ingress",
                "metadata": metadata,
                "spec": { "rules": [{
                    "host": host,
                    "http": { "paths": [{ "path": path, "pathType": "Prefix", "backend": backend }] },
                }] },
            }),
            Self::Gateway => json!({
                "apiVersion": "gateway.networking.k8s.io/v1",
                "kind": "HTTPRoute",
                "metadata": metadata,
                "spec": {
                    "parentRefs": [{ "name": "edge" }],
                    "hostnames": [host],
                    "rules": [{
                        "matches": [{ "path": { "value": path } }],
                        "backendRefs": [{ "name": "web", "port": 80 }],
                    }],
                },
            }),
        }
    }
}

/// Converts a rule to annotations. The part after ` | ` is a `configuration-snippet`.
fn annotations(rule: Rule<'_>) -> Map<String, Value> {
    let (options, snippet) = rule.split_once(" | ").unwrap_or((rule, ""));
    let mut all = Map::new();
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=').unwrap();
        all.insert(format!("portcullis.dev/auth-tls-{name}"), value.into());
    }
    if !snippet.is_empty() {
        all.insert(
            "portcullis.dev/configuration-snippet".into(),
            snippet.into(),
        );
    }
    all
}

/// The CAs `ca` and `other`, and their clients.
struct Clients {
    roots: [Authority; 2],
    guest: PemPair,
    boss: PemPair,
    partner: PemPair,
}

impl Clients {
    fn new() -> Self {
        let roots = [Authority::new("ca"), Authority::new("other")];
        Self {
            guest: client(&roots[0], "guest"),
            boss: client(&roots[0], "boss"),
            partner: client(&roots[1], "partner"),
            roots,
        }
    }

    fn plan(&self, backend: &Backend, api: Api) -> Plan {
        let plan = Edge::before(backend)
            .authorities(&self.roots[0].pem())
            .manifest(ca("other", &self.roots[1].pem(), None));
        match api {
            Api::Ingress => plan,
            Api::Gateway => plan.manifest(GATEWAY),
        }
    }

    /// Opens four connections: without a certificate, and as the guest, the boss and the partner.
    fn connect(&self, edge: &Edge, host: &str) -> [Client; 4] {
        [
            edge.gateway.tls_client(host),
            edge.connect_as(host, &self.guest),
            edge.connect_as(host, &self.boss),
            edge.connect_as(host, &self.partner),
        ]
    }
}

fn statuses(clients: &mut [Client; 4], host: &str, path: &str) -> [u16; 4] {
    clients
        .each_mut()
        .map(|client| client.get(host, path).status)
}

#[test]
fn each_route_has_its_own_rule_on_a_shared_connection() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let paths = [
        ("/", "secret=ca", [400, 200, 200, 400]),
        ("/plain", "", [400, 200, 200, 400]),
        ("/admin", "match-cn=^CN=boss$", [400, 403, 200, 400]),
        ("/partners", "secret=other", [400, 400, 400, 200]),
        ("/health", EXEMPT, [200; 4]),
        // Only the scope exempts a route.
        (
            "/status",
            "secret=ca verify-client=off",
            [400, 200, 200, 400],
        ),
        (
            "/typo",
            "scope=path verify-client=off",
            [400, 200, 200, 400],
        ),
        (
            "/typo2",
            "scope=paths verify-client=of",
            [400, 200, 200, 400],
        ),
        ("/broken", "secret=missing", [403; 4]),
    ];

    for api in [Api::Ingress, Api::Gateway] {
        let site = api.host(A, &paths.map(|(path, rule, _)| (path, rule)));
        let edge = clients.plan(&backend, api).manifest(site).start();
        let mut connections = clients.connect(&edge, A);

        // The second round uses the results that the connections have cached.
        for (path, _, expected) in paths.iter().chain(&paths) {
            let found = statuses(&mut connections, A, path);
            assert_eq!(found, *expected, "{api:?} {path}");
        }
    }
}

#[test]
fn a_rule_for_one_path_leaves_the_others_open() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let echo = " | proxy_set_header X-Subject <$ssl_client_s_dn>;";
    for api in [Api::Ingress, Api::Gateway] {
        let site = api.host(A, &[("/admin", "scope=paths secret=ca"), ("/", echo)]);
        let edge = clients.plan(&backend, api).manifest(site).start();
        let mut connections = clients.connect(&edge, A);
        assert_eq!(
            statuses(&mut connections, A, "/admin"),
            [400, 200, 200, 400]
        );
        assert_eq!(statuses(&mut connections, A, "/"), [200; 4]);
        assert!(!edge.reasons().contains(&"ClientAuthConflict".into()));

        // The open route has not verified the certificate, so its backend gets no information about
        // it.
        let request = backend.requests().pop().unwrap();
        assert_eq!(request.field("x-subject"), Some("<>"));
        assert_eq!(request.field("ssl-client-subject-dn"), None);
    }
}

/// Which of the four [`Clients`] each rule allows, according to the manual.
const RULES: [(Rule<'_>, [bool; 4]); 6] = [
    ("secret=ca", [false, true, true, false]),
    ("secret=ca match-cn=^CN=boss$", [false, false, true, false]),
    ("secret=other", [false, false, false, true]),
    (
        "secret=ca verify-client=optional",
        [true, true, true, false],
    ),
    ("secret=ca verify-client=off", [true; 4]),
    (EXEMPT, [true; 4]),
];

#[test]
fn no_order_of_routes_weakens_a_rule() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let mut hosts = Vec::new();
    for first in RULES {
        for second in RULES {
            for third in RULES {
                hosts.push((format!("h{}.example", hosts.len()), [first, second, third]));
            }
        }
    }
    let mut site = String::new();
    for (host, [(a, _), (b, _), (c, _)]) in &hosts {
        site += &Api::Ingress.host(host, &[("/0", a), ("/1", b), ("/2", c), ("/plain", "")]);
    }
    let edge = clients.plan(&backend, Api::Ingress).manifest(site).start();

    for (host, rules) in &hosts {
        let mut connections = clients.connect(&edge, host);
        let mut admitted = |path: &str| statuses(&mut connections, host, path).map(|it| it == 200);

        let requires_certificate = |(_, lets_in): &(Rule<'_>, [bool; 4])| !lets_in[0];
        let oldest = rules.iter().find(|(rule, _)| *rule != EXEMPT);
        for (age, (rule, lets_in)) in rules.iter().enumerate() {
            let found = admitted(&format!("/{age}"));
            let about = format!("/{age} of {rules:?} admits {found:?}");
            assert!(
                found.iter().zip(lets_in).all(|(is, may)| !is || *may),
                "{about}"
            );

            if *rule == EXEMPT {
                assert_eq!(found, [true; 4], "{about}");
            } else if oldest.is_some_and(requires_certificate) {
                assert!(!found[0], "{about}");
            }
        }

        let is_open = admitted("/plain")[0];
        assert_eq!(
            is_open,
            !rules.iter().any(requires_certificate),
            "{rules:?}"
        );
    }
}

#[test]
fn optional_rule_on_the_root_path_stays_the_host_rule() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let paths = [
        ("/", "secret=ca verify-client=optional"),
        ("/admin", "verify-client=on"),
        ("/typo", "verify-client=true"),
        ("/blog", ""),
    ];
    for api in [Api::Ingress, Api::Gateway] {
        let edge = clients
            .plan(&backend, api)
            .manifest(api.host(A, &paths))
            .start();
        let found = paths.map(|(path, _)| edge.gateway.tls_client(A).get(A, path).status);
        assert_eq!(found, [200, 400, 400, 200], "{api:?}");
    }
}

#[test]
fn exempt_route_cannot_reach_a_guarded_path() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let rewriting = format!("{EXEMPT} | rewrite ^/go(/.*)$ $1 last;");
    let paths = [
        ("/orders", "secret=ca"),
        ("/files", ""),
        ("/answer", " | return 200 secret;"),
        ("/go", rewriting.as_str()),
        ("/", EXEMPT),
    ];

    for api in [Api::Ingress, Api::Gateway] {
        let edge = clients
            .plan(&backend, api)
            .manifest(api.host(A, &paths))
            .start();
        let anonymous = |path| edge.gateway.tls_client(A).get(A, path).status;
        let certified = |path| edge.connect_as(A, &clients.guest).get(A, path).status;

        assert_eq!(
            ["/", "/go/public", "/a;b"].map(anonymous),
            [200; 3],
            "{api:?}"
        );
        for path in ["/go/orders", "/go/files", "/go/answer"] {
            assert_eq!(
                [anonymous(path), certified(path)],
                [400, 200],
                "{api:?} {path}"
            );
        }
        // A backend could read these as a path that requires a certificate.
        for path in ["/orders;x", "/files;x", "/files%2Fa"] {
            assert_eq!(anonymous(path), 400, "{api:?} {path}");
        }
    }
}

#[test]
fn host_snippet_does_not_answer_on_an_exempt_route() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let site = Api::Ingress.host(A, &[("/api", "secret=ca"), ("/", EXEMPT)]);
    let snippet = r#""portcullis.dev/server-snippet":"location /internal { return 200 secret; }","#;
    let site = site.replacen(
        r#""annotations":{"#,
        &format!(r#""annotations":{{{snippet}"#),
        1,
    );
    let edge = clients.plan(&backend, Api::Ingress).manifest(site).start();

    let mut connections = clients.connect(&edge, A);
    assert_eq!(statuses(&mut connections, A, "/"), [200; 4]);
    assert_eq!(
        statuses(&mut connections, A, "/internal"),
        [400, 200, 200, 400]
    );
}

#[test]
fn path_options_keep_the_names_the_host_allows() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let paths = [
        ("/", "secret=ca match-cn=^CN=boss$"),
        ("/headers", "scope=paths client-cert-headers=certificate"),
        ("/guests", "scope=paths match-cn=^CN=guest$"),
    ];
    let plan = clients.plan(&backend, Api::Ingress);
    let edge = plan.manifest(Api::Ingress.host(A, &paths)).start();

    let mut connections = clients.connect(&edge, A);
    assert_eq!(
        statuses(&mut connections, A, "/headers"),
        [400, 403, 200, 400]
    );
    assert_eq!(
        statuses(&mut connections, A, "/guests"),
        [400, 200, 403, 400]
    );
}

#[test]
fn a_misspelled_rule_closes_all_that_it_would_cover() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let cases = [
        ("secrte=ca", [503, 503]),
        ("secret=ca match-uri=spiffe://a/b", [503, 503]),
        ("scope=paths secret=ca match-uri=spiffe://a/b", [503, 200]),
        ("secret=ca verify-dept=2", [200, 200]),
    ];
    for api in [Api::Ingress, Api::Gateway] {
        let mut plan = clients
            .plan(&backend, api)
            .setting("allow-snippet-annotations: false");
        for (index, (rule, _)) in cases.iter().enumerate() {
            let host = format!("h{index}.example");
            plan = plan.manifest(api.host(&host, &[("/own", rule), ("/", "")]));
        }
        let edge = plan.start();

        for (index, (rule, expected)) in cases.iter().enumerate() {
            let host = format!("h{index}.example");
            let mut guest = edge.connect_as(&host, &clients.guest);
            let found = ["/own", "/"].map(|path| guest.get(&host, path).status);
            assert_eq!(found, *expected, "{api:?} {rule}");
        }
    }
}

#[test]
fn guarded_route_needs_a_certificate_request_in_handshake() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let open = Api::Ingress.host(A, &[("/", "")]) + &Api::Ingress.host(B, &[("/", "")]);
    let edge = clients.plan(&backend, Api::Ingress).manifest(open).start();
    let mut earlier = edge.connect_as(A, &clients.guest);
    assert_eq!(earlier.get(A, "/admin").status, 200);

    let admin = Api::Ingress.host(A, &[("/admin", "scope=paths secret=ca")]);
    edge.gateway
        .write("admin.yaml", &admin.replace("-0", "-admin"));
    eventually("the rule applies", || {
        edge.gateway.tls_client(A).get(A, "/admin").status == 400
    });
    assert_eq!(earlier.get(A, "/admin").status, 421);
    earlier.assert_closed();
    assert_eq!(
        edge.connect_as(B, &clients.guest).get(A, "/admin").status,
        421
    );
    assert_eq!(edge.gateway.client().get(A, "/admin").status, 308);
    assert_eq!(edge.gateway.client().get(A, "/").status, 200);
}

#[test]
fn guest_can_tighten_but_not_lift_the_owner_rule() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let owner = Api::Ingress.host(A, &[("/", "secret=ca")]);
    let paths = [
        ("/unused", ""),
        ("/open", EXEMPT),
        ("/boss", "scope=paths match-cn=^CN=boss$"),
    ];
    let guest = Api::Ingress.host(A, &paths).replace("\"2020", "\"2025");
    let guest = guest + &crate::fixtures::manifests::service("web", &[backend.address()]);
    let guest = guest
        .replace("namespace: default", "namespace: guest")
        .replace("\"metadata\":{", "\"metadata\":{\"namespace\":\"guest\",");
    let plan = clients.plan(&backend, Api::Ingress);
    let edge = plan.manifest(owner).manifest(guest).start();

    let mut connections = clients.connect(&edge, A);
    assert_eq!(statuses(&mut connections, A, "/"), [400, 200, 200, 400]);
    assert_eq!(statuses(&mut connections, A, "/open"), [400, 200, 200, 400]);
    assert_eq!(statuses(&mut connections, A, "/boss"), [400, 403, 200, 400]);
}

#[test]
fn route_can_tighten_but_not_lift_the_listener_rule() {
    let (clients, backend) = (Clients::new(), Backend::echo());
    let paths = [
        ("/", ""),
        ("/admin", "match-cn=^CN=boss$"),
        ("/health", EXEMPT),
    ];
    let start = |mode: &str| {
        let references = "caCertificateRefs: [{kind: Secret, name: ca}]";
        let frontend = format!(
            "  tls: {{frontend: {{default: {{validation: {{mode: {mode}, {references}}}}}}}}}\n"
        );
        let plan = clients.plan(&backend, Api::Ingress);
        let plan = plan.manifest(GATEWAY.to_owned() + &frontend);
        plan.manifest(Api::Gateway.host(A, &paths)).start()
    };

    let edge = start("AllowInsecureFallback");
    let mut connections = clients.connect(&edge, A);
    assert_eq!(statuses(&mut connections, A, "/"), [200; 4]);
    assert_eq!(
        statuses(&mut connections, A, "/admin"),
        [400, 403, 200, 400]
    );

    let edge = start("AllowValidOnly");
    let admin = |pair| edge.connect_as(A, pair).get(A, "/admin").status;
    assert_eq!([admin(&clients.guest), admin(&clients.boss)], [403, 200]);
    assert!(edge.reasons().contains(&"ClientAuthConflict".into()));
}
