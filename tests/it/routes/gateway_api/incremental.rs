//! An incremental compile has the same result as a complete one, and keeps what did not change.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use portcullis_admin::monitor::hosts::served_hosts;
use portcullis_compile::{Compiled, compile};
use portcullis_settings::Settings;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_store::objects::{Element, Object};
use portcullis_store::{Event, Store};
use portcullis_tls::tickets::Tickets;
use proptest::prelude::*;
use serde_json::Value;

use super::*;
use crate::fixtures::manifests::{secret, service};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Reason;

fn decode(yaml: &str) -> Vec<Object> {
    let decode = |document| {
        let json = serde_saphyr::from_str::<Value>(document)
            .unwrap()
            .to_string();
        let node: Element<'_> = serde_json::from_str(&json).unwrap();
        let (version, kind) = (
            node.get_str("apiVersion").unwrap(),
            node.get_str("kind").unwrap(),
        );
        let Some(object) = Object::decode(version, kind, &node, &mut Default::default()).sound()
        else {
            panic!("{document}")
        };
        object
    };
    format!("\n{yaml}")
        .split("\n---\n")
        .filter(|it| !it.trim().is_empty())
        .map(decode)
        .collect()
}

struct World {
    store: Store,
    compiled: Compiled,
}

impl World {
    fn new(objects: impl IntoIterator<Item = Object>) -> Self {
        let settings = Arc::new(Settings::default());
        let compiled = Compiled::empty(
            &settings,
            &Tickets::new(settings.ssl_session_timeout).unwrap(),
            Timestamp::EPOCH,
        )
        .unwrap();
        let mut world = Self {
            store: Store::new(),
            compiled,
        };
        world.apply(objects.into_iter().map(Event::Apply));
        world
    }

    fn apply(&mut self, events: impl IntoIterator<Item = Event>) {
        events.into_iter().for_each(|event| self.store.apply(event));
        let changes = self.store.take_changes();
        self.compiled = compile(
            &self.store,
            &changes,
            &self.compiled.snapshot.settings,
            &self.compiled,
            Timestamp::EPOCH,
        );
    }

    /// Returns the routes, conditions and diagnostics as text.
    fn view(&self) -> Vec<String> {
        let snapshot = &self.compiled.snapshot;
        let describe = |route: &Arc<Route>| {
            let Route {
                host,
                path,
                owner,
                action,
                policy,
                ..
            } = &**route;
            format!(
                "{host}{path} {owner} {action:?} {:?}",
                policy.backend_tls.as_ref().map(|tls| &tls.name)
            )
        };
        let mut lines: Vec<_> = snapshot
            .clusters
            .0
            .keys()
            .map(ToString::to_string)
            .collect();
        for (key, site) in &snapshot.gateways.0 {
            for listener in site.listeners.values() {
                let id = format!(
                    "{key:?} {} {} {}",
                    site.has_passthrough(),
                    listener.id,
                    listener.tls.is_some()
                );
                let routes = listener.hosts.values().flat_map(|host| host.routes.iter());
                let routes = routes.chain(listener.backends.values().map(|backend| &backend.route));
                lines.extend(routes.map(|route| format!("{id} {}", describe(route))));
                lines.extend(
                    listener
                        .hosts
                        .values()
                        .map(|it| format!("{id} {} {}", it.pattern, it.client_auth.is_some())),
                );
                lines.push(format!(
                    "{id} {:?} {:?}",
                    listener.filters,
                    listener.guards.as_ref().map(describe)
                ));
            }
        }
        for solver in snapshot.solvers.values().flat_map(|solvers| solvers.iter()) {
            let route = describe(&solver.route);
            lines.push(format!("{:?} {:?} {route}", solver.site, solver.listener));
        }
        for host in ["a.example", "b.example"] {
            let found = [SiteKey::Http, SiteKey::Https].map(|site| {
                let listener = snapshot.listener(site, Some(host))?;
                let found = listener.find(Some(host), "/a", &http::Request::new(()).into());
                Some((&listener.id, found.and_then(|it| it.route).map(describe)))
            });
            lines.push(format!("{host} {found:?}"));
        }
        lines.sort();
        // That warning depends on earlier changes.
        lines.extend(
            self.compiled
                .report
                .all()
                .filter(|it| it.reason != Reason::GuardRemoved)
                .map(ToString::to_string),
        );
        lines.push(format!("{:?}", self.compiled.gateway_assessments()));
        lines
    }
}

/// Several versions of a few objects that all affect each other. There are no TLS Secrets, because
/// last good certificates depend on the history by design.
static VERSIONS: LazyLock<Vec<Object>> = LazyLock::new(|| {
    let selector = "{namespaces: {from: Selector, selector: {matchLabels: {edge: a}}}}";
    let ca = "caCertificateRefs: [{kind: ConfigMap, name: ca}]";
    let label = "labels: {acme.cert-manager.io/http01-solver: 'true'}";
    let challenge = "/.well-known/acme-challenge/token";
    let mut yaml = service("web", &[]) + USERS;
    // With the label, the Service turns the challenge of the Ingress `old` into a solver.
    yaml += &service("web", &[]).replace("name: web,", &format!("name: web, {label},"));
    for (host, tls) in [
        ("a.example", "HTTPS"),
        ("'*.example'", "TLS, tls: {mode: Passthrough}"),
        ("null", "HTTPS"),
    ] {
        let auth = "{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: web, port: 80}}}";
        let filters = format!(
            "filters: {{requests: [{}]}}",
            if host == "null" { auth } else { "" }
        );
        let listeners = format!(
            "listeners: [{{name: http, protocol: HTTP, port: 80, hostname: {host}, allowedRoutes: {selector}, {filters}}},
             {{name: tls, port: 443, hostname: {host}, protocol: {tls}}}]"
        );
        let frontend = format!("tls: {{frontend: {{default: {{validation: {{{ca}}}}}}}}}");
        for name in ["edge", "second"] {
            let spec = format!(
                "gatewayClassName: portcullis, allowedListeners: {selector}, {listeners}, {frontend}"
            );
            yaml += &object("Gateway", name, &spec);
            let annotations = "portcullis.dev/apply-to-routes: 'true', portcullis.dev/auth-secret: users, \
                               portcullis.dev/auth-url: 'http://login.default.svc/'";
            yaml += &object(
                "Gateway",
                &format!("{name}, annotations: {{{annotations}}}"),
                &spec,
            );
            yaml += &object(
                "ListenerSet",
                "set",
                &format!("parentRef: {{name: {name}}}, {listeners}"),
            );
        }
        let hosts = if host == "null" { "" } else { host };
        let spec = format!(
            "hostnames: [{hosts}], parentRefs: [{{name: edge, namespace: default}}, {{kind: ListenerSet, name: set}}],
             rules: [{{backendRefs: [{{name: web, namespace: default, port: 80}}]}}]"
        );
        yaml += &object(
            "HTTPRoute",
            "a",
            &spec.replace("rules: [{", &format!("rules: [{{filters: [{auth}], ")),
        );
        for metadata in [
            "a",
            "b, namespace: team",
            "a, annotations: {portcullis.dev/auth-secret: users}",
        ] {
            yaml += &object("HTTPRoute", metadata, &spec);
        }
        yaml += &object("TLSRoute", "a", &spec);
        let matches = format!("rules: [{{matches: [{{path: {{value: {challenge}}}}}], ");
        for name in ["a", "solver", "solver, namespace: team"] {
            let metadata = format!("{name}, {label}");
            yaml += &object("HTTPRoute", &metadata, &spec.replace("rules: [{", &matches));
        }
        // These namespaces have their own Gateways, in any order of age.
        for (namespace, year) in [
            ("team", 2001),
            ("team", 2003),
            ("other", 2002),
            ("other", 2004),
        ] {
            let metadata =
                format!("own, namespace: {namespace}, creationTimestamp: '{year}-01-01T00:00:00Z'");
            let listener = format!("name: http, protocol: HTTP, port: 80, hostname: {host}");
            let listeners = format!(
                "listeners: [{{{listener}, allowedRoutes: {{namespaces: {{from: All}}}}}}]"
            );
            yaml += &object(
                "Gateway",
                &metadata,
                &format!("gatewayClassName: portcullis, {listeners}"),
            );
            let spec = format!(
                "hostnames: [{hosts}], parentRefs: [{{name: own}}, {{name: own, namespace: team}}],
                 rules: [{{matches: [{{path: {{type: RegularExpression, value: '/.*'}}}}, {{}}]}}]"
            );
            yaml += &object("HTTPRoute", &metadata, &spec);
            let snippet = "annotations: {portcullis.dev/server-snippet: 'deny all;'}";
            let spec = format!("hostnames: [{hosts}], parentRefs: [{{name: own}}], rules: [{{}}]");
            yaml += &object("HTTPRoute", &format!("{metadata}, {snippet}"), &spec);
        }
    }
    for (name, pem) in [
        ("b", "invalid".to_owned()),
        ("a", Authority::new("test").pem()),
    ] {
        yaml += &object(
            "BackendTLSPolicy",
            name,
            &format!("targetRefs: [{{name: web}}], validation: {{hostname: {name}, {ca}}}"),
        );
        yaml += &format!(
            "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: ca}}, data: {{ca.crt: {pem:?}}}}}\n"
        );
        for namespace in ["default", "team"] {
            yaml += &format!(
                "---\n{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}, labels: {{edge: {name}}}}}}}\n"
            );
        }
    }
    let ingress = |path| Ingress::new("old", "a.example").path("Prefix", path, "web");
    yaml += &ingress("/").yaml();
    yaml += &ingress("/")
        .own_annotation("prefer-gateway-api", "true")
        .yaml();
    yaml += &ingress(challenge).yaml();
    yaml += &ingress("/")
        .created("2002-06-01T00:00:00Z")
        .yaml()
        .replace("namespace: default", "namespace: team");
    let grant = "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: team}], to: [{kind: Service}]";
    yaml += &object("ReferenceGrant", "team", grant);
    decode(
        &(yaml
            + &object(
                "GatewayClass",
                "portcullis",
                "controllerName: portcullis.dev/gateway-controller",
            )),
    )
});

fn batches() -> impl Strategy<Value = Vec<Vec<(usize, bool)>>> {
    let change = (0..VERSIONS.len(), prop::bool::weighted(0.2));
    prop::collection::vec(prop::collection::vec(change, 1..4), 1..20)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_result_does_not_depend_on_the_history(batches in batches()) {
        let key = |object: &Object| (object.kind(), object.metadata().name.clone());
        let mut current: BTreeMap<_, _> = VERSIONS.iter().map(|it| (key(it), it.clone())).collect();
        let mut world = World::new(current.values().cloned());
        for batch in batches {
            world.apply(batch.into_iter().map(|(version, is_deleted)| {
                let (object, key) = (&VERSIONS[version], key(&VERSIONS[version]));
                if is_deleted {
                    current.remove(&key);
                    return Event::Delete(key.0, key.1);
                }
                current.insert(key, object.clone());
                Event::Apply(object.clone())
            }));
            prop_assert_eq!(world.view(), World::new(current.values().cloned()).view());
        }
    }
}

#[test]
fn unrelated_changes_keep_a_host() {
    let route = |name: &str| {
        format!(
            "---\n{}",
            route(
                name,
                &format!("{name}.example"),
                "2026-01-01T00:00:00Z",
                name
            )
        )
    };
    let mut world = World::new(decode(&format!("{GATEWAY}{}", route("a"))));
    let host = |world: &World| {
        let listener = world
            .compiled
            .snapshot
            .listener(SiteKey::Https, None)
            .unwrap();
        listener
            .hosts
            .covering(Some("a.example"))
            .next()
            .unwrap()
            .clone()
    };
    let before = host(&world);
    for (change, is_kept) in [
        (route("b"), true),
        (service("b", &[]), true),
        (
            secret(
                "edge-tls",
                &Authority::new("test").leaf(&["a.example"]).issue(),
            ),
            true,
        ),
        (
            object("ListenerSet", "set", "parentRef: {name: edge}"),
            true,
        ),
        (object("ReferenceGrant", "grant", ""), true),
        (service("a", &[]), false),
    ] {
        world.apply(decode(&change).into_iter().map(Event::Apply));
        assert_eq!(Arc::ptr_eq(&before, &host(&world)), is_kept, "{change}");
    }
}

#[test]
fn overlapping_https_listeners_have_a_condition() {
    let listeners = [
        ("wide", "*.a.example"),
        ("covered", "x.y.a.example"),
        ("apart", "a.example"),
    ];
    let listeners = listeners.map(|(name, host)| {
        format!("{{name: {name}, protocol: HTTPS, port: 443, hostname: '{host}'}}")
    });
    let world = World::new(decode(&edge(&format!(
        "listeners: [{}]",
        listeners.join(", ")
    ))));
    let listeners = world
        .compiled
        .gateway_assessments()
        .gateways
        .values()
        .flat_map(|it| &it.listeners);
    let overlapping = listeners.filter(|it| {
        it.conditions
            .iter()
            .any(|it| it.name == "OverlappingTLSConfig")
    });
    assert_eq!(
        overlapping.map(|it| &it.name).collect::<Vec<_>>(),
        ["wide", "covered"]
    );
}

#[test]
fn many_matches_for_one_path_do_not_overflow_the_stack() {
    let matches: Vec<_> = (0..50)
        .map(|value| format!("{{headers: [{{name: a, value: v{value}}}]}}"))
        .collect();
    let spec = format!(
        "parentRefs: [{{name: edge}}], rules: [{{matches: [{}]}}]",
        matches.join(", ")
    );
    let routes: String = (0..100)
        .map(|number| object("HTTPRoute", &format!("r{number}"), &spec))
        .collect();
    let snapshot = World::new(decode(&format!("{GATEWAY}{routes}")))
        .compiled
        .snapshot;
    assert_eq!(served_hosts(&snapshot)[0].routes.len(), 5000);
    let small_stack = std::thread::Builder::new().stack_size(128 << 10);
    small_stack
        .spawn(move || drop(snapshot))
        .unwrap()
        .join()
        .unwrap();
}
