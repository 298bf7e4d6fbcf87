use portcullis_base::clock::Timestamp;
use portcullis_base::crash_marks::{admit, admit_text, refuse_as_if_crashed};
use portcullis_store::objects::IngressBackend;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

/// Refuses this version of an object in all tests of the process, so its name must be unique.
pub fn refuse(kind: Kind, object: &Value, retry_at: Option<Timestamp>) {
    let element = Element::deserialize(object).unwrap();
    let (_, name) = identify(kind.api_versions()[0], kind.as_str(), &element).unwrap();
    refuse_as_if_crashed(retry_at, || {
        admit(object_version(kind, &name, &element)).unwrap()
    });
}

pub fn refuse_text(text: &str) {
    refuse_as_if_crashed(None, || admit_text(text_version(text)).unwrap());
}

fn decoded(kind: Kind, object: &Value) -> Result<DecodedDocument, Box<UndecodedObject>> {
    decode(
        Provenance::FILE,
        kind.api_versions()[0],
        kind.as_str(),
        &Element::deserialize(object).unwrap(),
        &mut Diagnostics::new(),
    )
}

fn replacement(kind: Kind, object: &Value) -> Object {
    let coverage = abridged_coverage(kind, &Element::deserialize(object).unwrap());
    coverage.unwrap().object().clone()
}

fn with_spec(spec: Value) -> Value {
    json!({ "metadata": { "namespace": "shop", "name": "web" }, "spec": spec })
}

fn closed_paths(object: &Object) -> Vec<String> {
    let Object::Ingress(ingress) = object else {
        panic!("{object:?}")
    };
    let paths = ingress
        .rules
        .iter()
        .flat_map(|rule| rule.paths.iter().map(move |path| (rule, path)));
    let closed = paths.filter(|(_, path)| matches!(path.backend, IngressBackend::Invalid));
    closed
        .map(|(rule, path)| format!("{}{}", rule.host.as_deref().unwrap_or(""), path.path))
        .collect()
}

#[test]
fn a_refusal_outlasts_status_updates_but_not_edits() {
    let object = json!({ "metadata": { "name": "edited", "uid": "1" }, "spec": { "rules": [{ "host": "a.test" }] } });
    refuse(Kind::Ingress, &object, None);
    let is_refused = |change: fn(&mut Value)| {
        let mut object = object.clone();
        change(&mut object);
        decoded(Kind::Ingress, &object).is_err()
    };
    assert!(is_refused(|it| it["status"] = json!({ "loadBalancer": {} })));
    assert!(is_refused(
        |it| it["metadata"]["resourceVersion"] = json!("2")
    ));
    assert!(!is_refused(|it| it["metadata"]["uid"] = json!("2")));
    assert!(!is_refused(
        |it| it["metadata"]["annotations"] = json!({ "a": "b" })
    ));
    assert!(!is_refused(
        |it| it["spec"]["rules"][0]["host"] = json!("b.test")
    ));
}

#[test]
fn a_coverage_that_crashes_too_is_left_out() {
    let object =
        json!({ "metadata": { "name": "twice" }, "spec": { "rules": [{ "host": "a.test" }] } });
    refuse(Kind::Ingress, &object, None);
    assert!(
        decoded(Kind::Ingress, &object)
            .err()
            .unwrap()
            .covers
            .is_some()
    );
    let name = ObjectName::new("default", "twice");
    refuse_as_if_crashed(None, || {
        crash_marks::mark(Kind::Ingress, &name, crash_marks::Blame::Full)
    });
    assert!(
        decoded(Kind::Ingress, &object)
            .err()
            .unwrap()
            .covers
            .is_none()
    );
}

#[test]
fn too_many_paths_are_not_listed() {
    let closed = |count| {
        let paths: Vec<_> = (0..count)
            .map(|at| json!({ "path": format!("/api/v{at}"), "pathType": "Exact" }))
            .collect();
        closed_paths(&replacement(
            Kind::Ingress,
            &with_spec(json!({ "rules": [{ "host": "a.test", "http": { "paths": paths } }] })),
        ))
    };
    assert_eq!(closed(2), ["a.test/api/v0", "a.test/api/v1"]);
    assert_eq!(closed(10_001), [""; 0]);
}

#[test]
fn refused_policies_deny_and_refused_routes_fail() {
    let selected = with_spec(json!({ "selector": { "matchLabels": { "app": "web" } } }));
    let Object::AuthorizationPolicy(policy) = replacement(Kind::AuthorizationPolicy, &selected)
    else {
        panic!()
    };
    assert!(policy.refused && policy.selector["app"] == "web");
    let Object::PeerAuthentication(policy) = replacement(Kind::PeerAuthentication, &selected)
    else {
        panic!()
    };
    assert!(policy.refused && policy.selector["app"] == "web");

    let targeting =
        with_spec(json!({ "targetRefs": [{ "group": "", "kind": "Service", "name": "web" }] }));
    let Object::BackendTlsPolicy(policy) = replacement(Kind::BackendTlsPolicy, &targeting) else {
        panic!()
    };
    assert!(policy.not_understood.is_some() && policy.services().count() == 1);

    let rule = json!({ "matches": [{ "path": { "type": "Exact", "value": "/a" } }], "backendRefs": [{ "name": "web" }] });
    let route = with_spec(
        json!({ "parentRefs": [{ "name": "edge" }], "hostnames": ["a.test"], "rules": [rule, {}] }),
    );
    let Object::GatewayRoute(object) = replacement(Kind::HttpRoute, &route) else {
        panic!()
    };
    assert_eq!(
        (
            object.route.parents.len(),
            object.route.hosts.len(),
            object.route.rules.len()
        ),
        (1, 1, 2)
    );
    assert!(
        object
            .route
            .rules
            .iter()
            .all(|rule| rule.backends.is_empty())
    );
}

#[test]
fn no_host_of_a_refused_ingress_is_left_out() {
    let hosts = |object: &Object| {
        let Object::Ingress(ingress) = object else {
            panic!("{object:?}")
        };
        ingress.rules.len()
    };
    let rules: Vec<_> = (0..30_000)
        .map(|at| json!({ "host": format!("h{at}.test") }))
        .collect();
    assert_eq!(
        hosts(&replacement(
            Kind::Ingress,
            &with_spec(json!({ "rules": rules }))
        )),
        30_000
    );
}

#[test]
fn route_coverage_has_the_same_guards_as_the_store() {
    let auth =
        json!({ "type": "ExternalAuth", "externalAuth": { "backendRef": { "name": "login" } } });
    let rewrite = json!({ "type": "URLRewrite", "urlRewrite": { "path": { "type": "ReplaceFullPath", "replaceFullPath": "/" } } });
    let cases = [
        (
            json!({ "backendRefs": [{ "name": "web", "filters": [auth] }] }),
            true,
        ),
        (json!({ "filters": [{ "type": "BasicAuth" }] }), true),
        (json!({ "filters": [{ "type": "ExtensionRef" }] }), true),
        (json!({ "filters": [rewrite] }), false),
    ];

    for (mut rule, is_guarded) in cases {
        rule["matches"] = json!([{ "path": { "type": "PathPrefix", "value": "/admin" } }]);
        let mut route = with_spec(json!({ "parentRefs": [{ "name": "edge" }], "rules": [rule] }));
        route["apiVersion"] = json!("gateway.networking.k8s.io/v1");
        route["kind"] = json!("HTTPRoute");
        let text = route.to_string();

        let original = decoded(Kind::HttpRoute, &route)
            .ok()
            .unwrap()
            .sound()
            .unwrap();
        let element = Element::deserialize(&route).unwrap();
        let whole = Coverage::read(Kind::HttpRoute, &element, "default", DocumentExtent::Whole);
        let whole = whole.unwrap().object().clone();
        let reduced = replacement(Kind::HttpRoute, &route);

        let found = [original, whole, reduced].map(|object| {
            let Object::GatewayRoute(object) = object else {
                panic!("{text}")
            };
            object
                .route
                .rules
                .iter()
                .any(|rule| rule.filters.guard.is_some())
        });
        assert_eq!(found, [is_guarded; 3], "{text}");
    }
}
