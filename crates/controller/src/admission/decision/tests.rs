use portcullis_base::clock::Timestamp;
use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_settings::choices::SourceKind;
use portcullis_store::Event;
use portcullis_store::grants::GrantChange;
use portcullis_store::objects::ObjectName;
use portcullis_tls::tickets::Tickets;
use serde_json::{Value, json};

use super::*;

const NOW: Timestamp = Timestamp::from_unix(1_900_000_000);

/// A cluster with a Service and an Ingress for `a.example.com/old`.
struct World {
    store: Store,
    compiled: Compiled,
    auditor: Auditor,
    settings: Arc<Settings>,
}

impl World {
    fn new() -> Self {
        Self::with(Settings {
            source: SourceKind::Kubernetes,
            ..Settings::default()
        })
    }

    fn with(settings: Settings) -> Self {
        let settings = Arc::new(settings);
        let tickets = Tickets::new(settings.ssl_session_timeout).unwrap();
        let compiled = Compiled::empty(&settings, &tickets, NOW).unwrap();
        let mut world = Self {
            store: Store::new(),
            compiled,
            auditor: Auditor::default(),
            settings,
        };
        let service = json!({
            "metadata": { "namespace": "shop", "name": "web" },
            "spec": { "ports": [{ "port": 80 }] },
        });
        world.apply("v1", "Service", &service);
        world.apply(
            API_VERSION,
            "Ingress",
            &ingress("old", "a.example.com", "/old", "2026-01-01T00:00:00Z"),
        );
        world
    }

    fn apply(&mut self, api_version: &str, kind: &str, object: &Value) {
        let (text, mut diagnostics) = (object.to_string(), Diagnostics::new());
        let element: Element = serde_json::from_str(&text).unwrap();
        let Some(object) = Object::decode(api_version, kind, &element, &mut diagnostics).sound()
        else {
            panic!("{:?}", diagnostics.into_list())
        };
        self.store.apply(Event::Apply(object));
        let changes = self.store.take_changes();
        let next = compile(&self.store, &changes, &self.settings, &self.compiled, NOW);
        self.compiled = self.auditor.judge(&self.store, &changes, next, NOW);
    }

    fn judge(&mut self, before: Option<&Value>, object: &Value) -> AdmissionDecision {
        let kind = match object["kind"].as_str() {
            Some("Secret") => json!({ "version": "v1", "kind": "Secret" }),
            _ => json!({ "group": "networking.k8s.io", "version": "v1", "kind": "Ingress" }),
        };
        let review = json!({
            "apiVersion": "admission.k8s.io/v1",
            "kind": "AdmissionReview",
            "request": {
                "uid": "1",
                "kind": kind,
                "operation": if before.is_some() { "UPDATE" } else { "CREATE" },
                "object": object,
                "oldObject": before,
            },
        });
        let text = review.to_string();
        let mut review = Review::parse(text.as_bytes()).unwrap();
        let candidate =
            AdmissionCandidate::take(&mut review, &AnnotationOptions::new(&self.settings));
        candidate
            .map(|it| {
                judge(
                    it,
                    &mut self.store,
                    (&self.compiled, &self.auditor),
                    &self.settings,
                    NOW,
                )
            })
            .unwrap_or_default()
    }
}

fn ingress(name: &str, host: &str, path: &str, created: &str) -> Value {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    json!({
        "metadata": { "namespace": "shop", "name": name, "creationTimestamp": created },
        "spec": {
            "ingressClassName": "portcullis",
            "rules": [{ "host": host, "http": { "paths": [{ "path": path, "pathType": "Prefix", "backend": backend }] } }],
        },
    })
}

const LATER: &str = "2026-06-01T00:00:00Z";

#[test]
fn a_conflicting_path_is_denied_and_names_the_owner() {
    let mut world = World::new();
    let decision = world.judge(None, &ingress("new", "a.example.com", "/old", LATER));
    assert_eq!(
        decision.refusals,
        [
            "spec.rules[0].http.paths[0].path: Path \"/old\" of host a.example.com belongs to the older \
          Ingress shop/old: change the path or the host."
        ]
    );
    let free = world.judge(None, &ingress("new", "a.example.com", "/new", LATER));
    assert_eq!(free.refusals, [""; 0]);
}

#[test]
fn an_older_ingress_cannot_take_over_a_path() {
    let mut world = World::new();
    let oldest = ingress("oldest", "b.example.com", "/", "2025-01-01T00:00:00Z");
    world.apply(API_VERSION, "Ingress", &oldest);
    let moved = ingress("oldest", "a.example.com", "/old", "2025-01-01T00:00:00Z");
    let decision = world.judge(Some(&oldest), &moved);
    assert_eq!(
        decision.refusals,
        [
            "Ingress shop/old: spec.rules[0].http.paths[0].path: Path \"/old\" of host a.example.com belongs to \
          the older Ingress shop/oldest: change the path or the host."
        ]
    );
}

#[test]
fn an_invalid_regular_expression_is_denied() {
    let mut world = World::new();
    let regex = |path: &str| {
        let mut regex = ingress("regex", "a.example.com", path, LATER);
        regex["metadata"]["annotations"] = json!({ "portcullis.dev/use-regex": "true" });
        regex
    };
    let decision = world.judge(None, &regex("/(?<!new)"));
    assert!(
        decision.refusals.len() == 1 && decision.refusals[0].contains("look-around"),
        "{decision:?}"
    );
    assert_eq!(world.judge(None, &regex("/new.*")).refusals, [""; 0]);
    world.apply(
        API_VERSION,
        "Ingress",
        &ingress("odd", "a.example.com", "/odd(", LATER),
    );
    let decision = world.judge(None, &regex("/new.*"));
    assert!(
        decision.refusals.len() == 1 && decision.refusals[0].contains("Ingress shop/odd: "),
        "{decision:?}"
    );
}

#[test]
fn existing_problems_do_not_block_updates() {
    let mut world = World::new();
    let mut loser = ingress("loser", "a.example.com", "/old", LATER);
    loser["metadata"]["annotations"] = json!({ "portcullis.dev/proxy-body-size": "huge" });
    world.apply(API_VERSION, "Ingress", &loser);
    let mut labelled = loser.clone();
    labelled["metadata"]["labels"] = json!({ "team": "shop" });
    let decision = world.judge(Some(&loser), &labelled);
    assert_eq!(decision.refusals, [""; 0]);
    assert!(
        decision
            .warnings
            .iter()
            .any(|warning| warning.contains("older Ingress shop/old")),
        "{decision:?}"
    );
    assert!(
        decision
            .warnings
            .iter()
            .any(|warning| warning.contains("proxy-body-size")),
        "{decision:?}"
    );
}

#[test]
fn invalid_values_are_denied() {
    let mut world = World::new();
    let mut odd = ingress("new", "c.example.com", "/", LATER);
    odd["metadata"]["annotations"] =
        json!({ "nginx.ingress.kubernetes.io/ssl-redirect": "perhaps" });
    let decision = world.judge(None, &odd);
    assert_eq!(decision.refusals.len(), 1);
    assert!(
        decision.refusals[0].contains("ssl-redirect must be"),
        "{decision:?}"
    );

    let mut two = ingress("new", "c.example.com", "/", LATER);
    two["spec"]["rules"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "host": "a..b" }));
    let decision = world.judge(None, &two);
    assert!(
        decision
            .refusals
            .iter()
            .any(|refusal| refusal.contains("a..b")),
        "{decision:?}"
    );
}

/// Returns the stored Ingress `old` with these annotations.
fn annotated(annotations: &[(&str, &str)]) -> Value {
    let mut edited = ingress("old", "a.example.com", "/old", "2026-01-01T00:00:00Z");
    for (name, value) in annotations {
        edited["metadata"]["annotations"][format!("nginx.ingress.kubernetes.io/{name}")] =
            json!(value);
    }
    edited
}

#[test]
fn an_edit_that_closes_its_own_routes_is_denied() {
    let mut world = World::new();
    let empty = json!({ "metadata": { "namespace": "shop", "name": "empty" } });
    world.apply("v1", "Secret", &empty);

    let mut admitted = Vec::new();
    for annotations in [
        &[("configuration-snippet", "more_set_headers \"X-Team: shop\"")][..],
        &[("server-snippet", "content_by_lua_block { ngx.exit(403) }")],
        &[("whitelist-source-ranges", "10.0.0.0/8")],
        &[("ip-whitelist", "10.0.0.0/8")],
        &[("auth-type", "basic"), ("auth-secret", "empty")],
        &[("auth-tls-secret", "shop/empty")],
        &[("auth-tls-match-cn", "CN=ann")],
    ] {
        let decision = world.judge(Some(&annotated(&[])), &annotated(annotations));
        if !decision.refusals.concat().contains("Requests get") {
            admitted.push((annotations, decision));
        }
    }
    assert!(admitted.is_empty(), "{admitted:#?}");
}

#[test]
fn routes_that_wait_for_another_object_are_allowed() {
    let backend = |service: Value| {
        let mut edited = annotated(&[]);
        edited["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"] = service;
        edited
    };
    let mut world = World::new();
    for edited in [
        annotated(&[("auth-type", "basic"), ("auth-secret", "late")]),
        annotated(&[("auth-tls-secret", "shop/late")]),
        annotated(&[
            ("backend-protocol", "HTTPS"),
            ("proxy-ssl-secret", "shop/late"),
        ]),
        annotated(&[("custom-headers", "shop/late")]),
        annotated(&[("auth-url", "http://late.shop.svc.cluster.local/")]),
        annotated(&[("auth-url", "https://$host/oauth2/auth")]),
        annotated(&[("auth-url", "https://$host/old/auth")]),
        backend(json!({ "name": "late", "port": { "number": 80 } })),
        backend(json!({ "name": "web", "port": { "number": 8080 } })),
    ] {
        let decision = world.judge(Some(&annotated(&[])), &edited);
        assert_eq!(decision.refusals, [""; 0], "{edited}");

        // The Service `web` has no endpoints, which causes a warning of its own.
        let mut warnings = decision.warnings.iter();
        let is_reported = warnings.any(|warning| !warning.contains("EndpointSlice"));
        assert!(is_reported, "{edited}: {decision:?}");
    }
}

#[test]
fn a_closed_ingress_can_be_edited_and_repaired_in_steps() {
    let snippet = |text| ("configuration-snippet", text);
    let mistakes = snippet("first_mistake on; second_mistake on;");
    let broken = annotated(&[mistakes]);
    let mut world = World::new();
    world.apply(API_VERSION, "Ingress", &broken);

    let mut deleted = broken.clone();
    deleted["metadata"]["deletionTimestamp"] = LATER.into();
    for edited in [
        deleted,
        annotated(&[mistakes, ("proxy-body-size", "1m")]),
        annotated(&[snippet("second_mistake on;")]),
        annotated(&[]),
    ] {
        let decision = world.judge(Some(&broken), &edited);
        assert_eq!(decision.refusals, [""; 0], "{edited}");
    }

    let worse = annotated(&[mistakes, ("server-snippet", "third_mistake on;")]);
    assert_eq!(world.judge(Some(&broken), &worse).refusals.len(), 1);
}

#[test]
fn an_old_error_may_move_to_another_index() {
    let with_paths = |paths: &[&str]| {
        let mut edited = annotated(&[]);
        let list = &mut edited["spec"]["rules"][0]["http"]["paths"];
        let path = |path: &&str| json!({ "path": path, "pathType": "Prefix", "backend": list[0]["backend"] });
        *list = paths.iter().map(path).collect();
        edited
    };
    let broken = with_paths(&["/a%zz"]);
    let mut world = World::new();
    world.apply(API_VERSION, "Ingress", &broken);

    let moved = world.judge(Some(&broken), &with_paths(&["/new", "/a%zz"]));
    assert_eq!(moved.refusals, [""; 0]);
    let added = world.judge(Some(&broken), &with_paths(&["/b%zz", "/a%zz"]));
    assert_eq!(added.refusals.len(), 1, "{added:?}");
}

#[test]
fn a_variable_of_the_host_is_valid() {
    let mut world = World::new();
    let mut reader = ingress("reader", "a.example.com", "/reader", LATER);
    reader["metadata"]["annotations"] = json!({ "portcullis.dev/upstream-hash-by": "$team" });
    let refusals = world.judge(None, &reader).refusals;
    assert!(
        matches!(&refusals[..], [only] if only.contains("variable \"$team\"")),
        "{refusals:?}"
    );
    let mut setter = ingress("setter", "a.example.com", "/setter", LATER);
    setter["metadata"]["annotations"] = json!({ "portcullis.dev/server-snippet": "set $team a;" });
    world.apply(API_VERSION, "Ingress", &setter);
    assert_eq!(world.judge(None, &reader).refusals, [""; 0]);
}

#[test]
fn missing_objects_are_warnings() {
    let mut world = World::new();
    let mut early = ingress("new", "d.example.com", "/", LATER);
    early["spec"]["tls"] = json!([{ "hosts": ["d.example.com"], "secretName": "late" }]);
    early["metadata"]["annotations"] = json!({ "portcullis.dev/ssl-redirct": "true" });
    let decision = world.judge(None, &early);
    assert_eq!(decision.refusals, [""; 0]);
    let has = |part: &str| {
        decision
            .warnings
            .iter()
            .any(|warning| warning.contains(part))
    };
    assert!(has("the Secret shop/late does not exist"), "{decision:?}");
    assert!(has("did you mean ssl-redirect?"), "{decision:?}");
}

#[test]
fn service_scaled_to_zero_causes_no_warning() {
    let mut world = World::new();
    let new = ingress("new", "d.example.com", "/", LATER);
    let labels = json!({ "kubernetes.io/service-name": "web" });
    let mut slice = json!({
        "metadata": { "namespace": "shop", "name": "web-0", "labels": labels },
        "addressType": "IPv4", "ports": null, "endpoints": null,
    });
    world.apply("discovery.k8s.io/v1", "EndpointSlice", &slice);
    assert_eq!(world.judge(None, &new), AdmissionDecision::default());

    // With pods, a slice without the port is a mistake.
    slice["endpoints"] = json!([{ "addresses": ["10.0.0.1"] }]);
    world.apply("discovery.k8s.io/v1", "EndpointSlice", &slice);
    let warnings = world.judge(None, &new).warnings.concat();
    assert!(warnings.contains("has a port without a name"), "{warnings}");
}

#[test]
fn ingresses_of_other_controllers_are_allowed() {
    let mut world = World::new();
    let mut foreign = ingress("new", "a.example.com", "/old", LATER);
    foreign["spec"]["ingressClassName"] = "other".into();
    assert_eq!(world.judge(None, &foreign), AdmissionDecision::default());
    let mut elsewhere = ingress("new", "a.example.com", "/old", LATER);
    elsewhere["metadata"]["namespace"] = "elsewhere".into();
    let only = Settings {
        source: SourceKind::Kubernetes,
        watch_namespace: Some("shop".into()),
        ..Settings::default()
    };
    assert_eq!(
        World::with(only).judge(None, &elsewhere),
        AdmissionDecision::default()
    );
    assert!(!world.judge(None, &elsewhere).refusals.is_empty());
}

#[test]
fn a_review_does_not_change_the_store() {
    let mut world = World::new();
    let old = world
        .store
        .routes_of(&ObjectName::new("shop", "old"))
        .unwrap()
        .clone();
    let (revision, hosts) = (world.compiled.snapshot.revision, world.store.hosts());
    let diagnostics = |world: &World| world.compiled.report.all().cloned().collect::<Vec<_>>();
    let before = diagnostics(&world);
    world.judge(None, &ingress("new", "e.example.com", "/", LATER));
    let update = ingress("old", "f.example.com", "/", "2026-01-01T00:00:00Z");
    world.judge(
        Some(&ingress("old", "a.example.com", "/old", LATER)),
        &update,
    );

    assert!(world.store.take_changes().is_empty());
    assert_eq!(world.store.hosts(), hosts);
    assert_eq!(world.store.routes().count(), 1);
    assert_eq!(
        *world
            .store
            .routes_of(&ObjectName::new("shop", "old"))
            .unwrap(),
        old
    );
    assert_eq!(
        (world.compiled.snapshot.revision, diagnostics(&world)),
        (revision, before)
    );

    // Pending changes stay pending.
    world
        .store
        .apply(Event::Delete(Kind::Ingress, ObjectName::new("shop", "old")));
    world.judge(None, &ingress("new", "e.example.com", "/", LATER));
    assert!(
        world
            .store
            .take_changes()
            .ingresses
            .contains(&ObjectName::new("shop", "old"))
    );
}

#[test]
fn ingress_over_budget_is_denied_and_not_stored() {
    let mut world = World::new();
    let mut large = ingress("old", "a.example.com", "/old", LATER);
    let paths = &mut large["spec"]["rules"][0]["http"]["paths"];
    let path = |number| json!({ "path": format!("/{number}/[a-z]{{4000}}"), "pathType": "Prefix", "backend": paths[0]["backend"] });
    *paths = (0..1000).map(path).collect();
    let refusals = world.judge(None, &large).refusals;
    assert!(
        matches!(&refusals[..], [only] if only.contains("limit of 48 MiB")),
        "{refusals:?}"
    );
    let name = ObjectName::new("shop", "old");
    assert_eq!(world.store.refusal(&(Kind::Ingress, name.clone())), None);
    assert_eq!(world.store.routes_of(&name).unwrap().rules().count(), 1);
    assert!(world.store.take_changes().is_empty());
}

#[test]
fn an_ingress_with_too_many_entries_is_denied() {
    let mut large = ingress("large", "c.example.com", "/", LATER);
    large["spec"]["rules"] = json!(vec![json!({}); 100_001]);
    let refusals = World::new().judge(None, &large).refusals;
    assert!(
        matches!(&refusals[..], [only] if only.contains("limit of 100000 entries")),
        "{refusals:?}"
    );
}

#[test]
fn secret_review_hides_other_namespaces_and_stores_nothing() {
    const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
    let root = Authority::new("root");
    let (first, second) = (root.intermediate("first"), root.intermediate("second"));
    let issue = |ca: &Authority| {
        ca.leaf(&["b.example.com"])
            .valid(NOW - 999, NOW + 999_999)
            .issue()
    };
    let secret = |pair: PemPair| {
        let data = json!({ "tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem });
        json!({ "kind": "Secret", "metadata": { "namespace": "shop", "name": "tls" }, "stringData": data })
    };
    let mut world = World::new();
    let class = json!({ "metadata": { "name": "own" }, "spec": { "controllerName": world.settings.gateway_controller } });
    let from = json!([{ "group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "platform" }]);
    let grant = json!({ "metadata": { "namespace": "shop", "name": "all" }, "spec": { "from": from, "to": [{ "group": "", "kind": "Secret" }] } });
    let tls = json!({ "certificateRefs": [{ "namespace": "shop", "name": "tls" }] });
    let listeners = json!([{ "name": "hidden", "hostname": "b.example.com", "port": 443, "protocol": "HTTPS", "tls": tls }]);
    let gateway = json!({ "metadata": { "namespace": "platform", "name": "hidden" }, "spec": { "gatewayClassName": "own", "listeners": listeners } });
    world.apply(GATEWAY_API, "GatewayClass", &class);
    world.apply(
        "gateway.networking.k8s.io/v1beta1",
        "ReferenceGrant",
        &grant,
    );
    world.apply(GATEWAY_API, "Gateway", &gateway);
    world.apply("v1", "Secret", &secret(issue(&first)));

    let broken = PemPair {
        key_pem: String::new(),
        ..issue(&first)
    };
    for (pair, words) in [
        (issue(&second), None),
        (
            issue(&Authority::new("(STAGING) root")),
            Some("staging CA, which no client trusts: the previous certificate stays"),
        ),
        (
            issue(&Authority::new("other").intermediate("new")),
            Some("is served, but it leads to another root"),
        ),
        (
            issue(&first).without_chain(),
            Some("which the gateway adds"),
        ),
        // The first review did not supply it.
        (
            issue(&second).without_chain(),
            Some(
                "lacks its intermediate certificate, or has another root than its predecessor: the previous",
            ),
        ),
        (broken, Some("The last good certificate stays in use")),
    ] {
        let AdmissionDecision { refusals, warnings } = world.judge(None, &secret(pair));
        let text = warnings.concat();
        assert!(
            refusals.is_empty() && words.map_or(text.is_empty(), |words| text.contains(words)),
            "{words:?}: {text}"
        );
        assert!(
            !text.contains("platform") && !text.contains("hidden"),
            "{text}"
        );
        assert!(world.store.take_changes().is_empty());
    }

    // The API server keeps 256 characters of a warning.
    let staging = issue(&Authority::new("(STAGING) root").intermediate("(STAGING) issuing"));
    let serial = format!("accept-certificate={}", staging.parse().serial);
    let warnings = world.judge(None, &secret(staging)).warnings;
    let way_out = &warnings[0];
    assert!(
        way_out.contains(&serial) && way_out.contains("accept-issuer=") && way_out.len() <= 256,
        "{warnings:?}"
    );
}

#[test]
fn a_missing_grant_is_a_warning_with_its_commands() {
    let mut world = World::new();
    world.store.change_grants(GrantChange::Required);
    let mut new = ingress("new", "b.example.com", "/", "2026-01-02T00:00:00Z");
    new["spec"]["tls"] = json!([{ "hosts": ["b.example.com"], "secretName": "tls" }]);

    for (answer, expected) in [
        (None, "may not be granted"),
        (Some(false), "is not granted"),
    ] {
        let secret = ObjectName::new("shop", "tls");
        world.store.change_grants(GrantChange::Name(secret, answer));
        let AdmissionDecision { refusals, warnings } = world.judge(None, &new);
        assert!(refusals.is_empty());

        let at = warnings
            .iter()
            .position(|warning| warning.contains(expected))
            .unwrap();
        assert!(warnings[at + 1].starts_with("kubectl -n shop create role "));
        assert!(warnings[at + 2].starts_with("kubectl -n shop create rolebinding "));
    }
}
