
use portcullis_base::clock::Timestamp;
use portcullis_base::crash_marks::{admit, admit_text, refuse_as_if_crashed};
use portcullis_store::objects::IngressBackend;
use proptest::prelude::*;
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

fn objects_of_text(text: &str, extent: DocumentExtent) -> Vec<Object> {
    let object = |covered| match covered {
        Covered::Named(coverage) => coverage.object().clone(),
        Covered::Unnamed(unnamed) => unnamed.named(None, "unnamed").unwrap().object().clone(),
    };
    covered_by_text(text, extent)
        .into_iter()
        .map(object)
        .collect()
}

fn of_refused_text(text: &str) -> Vec<Object> {
    objects_of_text(text, DocumentExtent::Abridged)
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
fn an_outline_is_read_from_yaml_and_json() {
    for text in [
        "kind: Ingress\nmetadata:\n  name: web\nspec:\n  rules:\n  - host: a.test\n    http:\n      paths:\n      - path: /a\n",
        r#"{"kind":"Ingress","metadata":{"name":"web"},"spec":{"rules":[{"host":"a.test","http":{"paths":[{"path":"/a"}]}}]}}"#,
    ] {
        assert_eq!(closed_paths(&of_refused_text(text)[0]), ["a.test/a"]);
    }
    let policies =
        of_refused_text("kind: AuthorizationPolicy\nmetadata: {name: p, namespace: shop}");
    let [Object::AuthorizationPolicy(policy)] = &policies[..] else {
        panic!("{policies:?}")
    };
    assert!(
        policy.refused && policy.selector.is_empty() && &*policy.metadata.name.namespace == "shop"
    );
}

#[test]
fn a_stray_bracket_in_a_block_hides_no_path() {
    let text = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata:\n  name: web\nspec:\n  \
                ingressClassName: portcullis\n  rules:\n  - host: a.test\n    http:\n      \
                paths:\n      - path: /admin\n        pathType: Prefix\n";
    for key in ["metadata:", "spec:", "rules:", "http:", "paths:"] {
        for bracket in ["[", "{"] {
            let damaged = text.replace(key, &format!("{key} {bracket}"));
            let objects = objects_of_text(&damaged, DocumentExtent::Whole);
            assert_eq!(closed_paths(&objects[0]), ["a.test/admin"], "{damaged}");
        }
    }
}

#[test]
fn no_host_of_a_refused_ingress_is_left_out() {
    let hosts = |object: &Object| {
        let Object::Ingress(ingress) = object else {
            panic!("{object:?}")
        };
        ingress.rules.len()
    };
    let uses: String = (0..30_000)
        .map(|at| format!(" - {{host: h{at}.test, http: *p}}\n"))
        .collect();
    let text = format!("kind: Ingress\nmetadata: {{name: web}}\nspec:\n rules:\n{uses}");
    assert_eq!(hosts(&of_refused_text(&text)[0]), 30_000);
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

/// Returns the name, parents and hostnames of each coverage.
fn closed_routes(text: &str) -> Vec<String> {
    let describe = |object: Object| {
        let Object::GatewayRoute(object) = object else {
            panic!("{object:?}")
        };
        let route = &object.route;
        let parents = route
            .parents
            .iter()
            .map(|it| format!("{} {:?}", route.parent_key(it).unwrap().1, it.port));
        let all: Vec<_> = parents
            .chain(route.hosts.iter().map(ToString::to_string))
            .collect();
        format!("{}: {}", route.owner.name, all.join(", "))
    };
    of_refused_text(text).into_iter().map(describe).collect()
}

#[test]
fn a_route_is_closed_however_deep_its_rules_are_nested() {
    let rules = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    let yaml = format!(
        "kind: HTTPRoute\nmetadata:\n  labels:\n    name: label\n  name: web\n  namespace: shop\nspec:\n  \
         rules: {rules}\n  parentRefs:\n  - name: edge\n    namespace: admin\n  hostnames:\n  - a.test\n"
    );
    let spec = format!(
        r#""rules":{rules},"parentRefs":[{{"name":"edge","namespace":"admin"}}],"hostnames":["a.test"]"#
    );
    let json = format!(
        r#"{{"kind":"HTTPRoute","metadata":{{"name":"web","namespace":"shop"}},"spec":{{{spec}}}}}"#
    );
    for text in [yaml, json] {
        assert_eq!(closed_routes(&text), ["shop/web: admin/edge None, a.test"]);
    }
}

#[test]
fn routes_are_read_without_expanding_aliases() {
    let levels: String = (0..40)
        .map(|at| format!("m{}: &m{0} {{<<: [*m{at}, *m{at}]}}\n", at + 1))
        .collect();
    let text = format!(
        "m0: &m0 {{hostnames: [a.test, '*.b.test']}}\n{levels}kind: List\nitems:\n\
         - kind: HTTPRoute\n  spec:\n    <<: *m40\n    parentRefs: &edge [{{name: edge, namespace: admin, port: 80}}]\n  \
           metadata: {{name: web, namespace: shop}}\n\
         - {{kind: GRPCRoute, metadata: {{name: api}}, spec: {{<<: *m40, hostnames: [c.test], parentRefs: *edge}}}}\n\
         - {{apiVersion: other.test/v1, kind: HTTPRoute, metadata: {{name: other}}, spec: {{}}}}\n"
    );
    assert_eq!(
        closed_routes(&text),
        [
            "shop/web: admin/edge Some(80), a.test, *.b.test",
            "default/api: admin/edge Some(80), c.test"
        ]
    );
}

#[test]
fn excessive_shared_hostnames_never_close_a_route_partly() {
    let hostnames: String = (0..2000).map(|at| format!("h{at}.test,")).collect();
    let item = |at| format!("- {{metadata: {{name: r{at}}}, spec: {{hostnames: *all}}}}\n");
    let items: String = (0..500).map(item).collect();
    let closed = closed_routes(&format!(
        "kind: HTTPRouteList\nall: &all [{hostnames}]\nitems:\n{items}"
    ));
    assert!((10..100).contains(&closed.len()), "{}", closed.len());
    assert!(closed.iter().all(|route| route.ends_with("h1999.test")));
}

/// Writes `value` in one of several YAML styles, chosen by the bits of `style`.
fn written(value: &Value, indent: usize, style: &mut u128) -> String {
    let mut choose = |count: u128| {
        *style = style.rotate_right(3);
        *style % count
    };
    let (line, way, is_reversed) = (format!("\n{:indent$}", ""), choose(6), choose(2) == 0);
    match value {
        Value::Object(_) | Value::Array(_) if way == 0 && indent > 0 => format!(" {value}"),
        Value::Object(fields) if !fields.is_empty() => {
            let mut entries: Vec<_> = fields
                .iter()
                .map(|(key, it)| format!("{line}{key}:{}", written(it, indent + 2, style)))
                .collect();
            if is_reversed {
                entries.reverse();
            }
            entries.concat()
        }
        Value::Array(items) if !items.is_empty() => items
            .iter()
            .map(|it| format!("{line}-{}", written(it, indent + 2, style)))
            .collect(),
        Value::String(text) if way == 1 => format!(" '{text}' # host: other.test"),
        Value::String(text) if way == 2 => format!(" !!str {text}"),
        Value::String(text) if way == 3 => format!(" >-{line}{text}"),
        Value::String(text) if way == 4 => format!(" {text}"),
        _ => format!(" {value}"),
    }
}

fn documents() -> impl Strategy<Value = (Kind, Value)> {
    let rules = proptest::collection::vec(
        (
            "[a-c]\\.test",
            proptest::collection::vec("/[a-c/.-]{0,4}", 1..4),
        ),
        1..4,
    );
    (any::<bool>(), rules).prop_map(|(is_ingress, rules)| {
        let path = |path| json!({ "path": path, "pathType": "Prefix", "backend": { "service": { "name": "a" } } });
        let rule = |(host, paths): &(_, Vec<_>)| json!({ "host": host, "http": { "paths": paths.iter().cloned().map(path).collect::<Value>() } });
        let hosts: Vec<_> = rules.iter().map(|(host, _)| host).collect();
        let (kind, spec) = match is_ingress {
            true => (Kind::Ingress, json!({ "rules": rules.iter().map(rule).collect::<Value>() })),
            false => (Kind::HttpRoute, json!({ "hostnames": hosts, "parentRefs": [{ "name": "edge", "port": 80 }] })),
        };
        let mut document = with_spec(spec);
        document["kind"] = kind.as_str().into();
        (kind, document)
    })
}

fn covered(object: &Object) -> std::collections::BTreeSet<String> {
    let places = match object {
        Object::GatewayRoute(it) => it
            .route
            .hosts
            .iter()
            .map(|host| format!("{host} {:?}", it.route.parents))
            .collect(),
        ingress => closed_paths(ingress),
    };
    places
        .into_iter()
        .map(|place| format!("{} {place}", object.metadata().name))
        .collect()
}

proptest! {
    #[test]
    fn lenient_coverage_matches_the_parsers((kind, document) in documents(), mut style: u128) {
        let text = written(&document, 0, &mut style);
        prop_assert_eq!(&serde_saphyr::from_str::<Value>(&text).unwrap(), &document);
        prop_assert_eq!(covered(&of_refused_text(&text)[0]), covered(&replacement(kind, &document)), "{}", text);
    }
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
        let salvaged = objects_of_text(&text, DocumentExtent::Whole).remove(0);
        let reduced = replacement(Kind::HttpRoute, &route);
        let unexpanded = of_refused_text(&text).remove(0);

        let found = [original, salvaged, reduced, unexpanded].map(|object| {
            let Object::GatewayRoute(object) = object else {
                panic!("{text}")
            };
            object
                .route
                .rules
                .iter()
                .any(|rule| rule.filters.guard.is_some())
        });
        assert_eq!(found, [is_guarded; 4], "{text}");
    }
}
