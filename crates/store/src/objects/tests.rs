mod backends;
mod secrets;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_certs::keys::KeyPairError;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;
use crate::Event;

/// Decodes an object, and formats its diagnostics as "reason field".
fn decode(value: &Value) -> (Option<Object>, Vec<String>) {
    let element = Element::deserialize(value).unwrap();
    let mut diagnostics = Diagnostics::new();
    let text = |key| element.get_str(key).unwrap_or_default();
    let object = match Object::decode(text("apiVersion"), text("kind"), &element, &mut diagnostics)
    {
        DecodedDocument::Unknown(unknown) => panic!("{unknown:?}"),
        known => known.sound(),
    };
    let diagnostics = diagnostics
        .into_list()
        .into_iter()
        .map(|it| format!("{} {}", it.reason.as_str(), it.field));
    (object, diagnostics.collect())
}

fn fine(value: &Value) -> Object {
    let (object, diagnostics) = decode(value);
    assert_eq!(diagnostics, [""; 0]);
    object.unwrap()
}

fn ingress(spec: Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "web", "namespace": "shop"}, "spec": spec,
    })
}

fn decode_ingress(spec: Value) -> (Option<Ingress>, Vec<String>) {
    match decode(&ingress(spec)) {
        (Some(Object::Ingress(ingress)), diagnostics) => (Some(ingress), diagnostics),
        (_, diagnostics) => (None, diagnostics),
    }
}

fn config_map(metadata: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
}

#[test]
fn metadata() {
    let object = fine(&config_map(json!({
        "name": "a.b-1", "creationTimestamp": "2024-02-29T13:00:00.5+01:00",
        "labels": {"team": "web"}, "annotations": {"x/y": "z"}, "resourceVersion": "7",
    })));
    let metadata = object.metadata();
    assert_eq!(metadata.name, ObjectName::new("default", "a.b-1"));
    assert_eq!(metadata.created, Some(Timestamp::from_unix(1_709_208_000)));
    assert_eq!(
        (&*metadata.labels["team"], &*metadata.annotations["x/y"]),
        ("web", "z")
    );

    let named = |metadata| {
        decode(&config_map(metadata))
            .0
            .map(|it| it.metadata().name.to_string())
    };
    assert_eq!(
        named(json!({"name": "a", "namespace": "n", "creationTimestamp": null})),
        Some("n/a".into())
    );
    assert_eq!(
        named(json!({"name": "a", "namespace": ""})),
        Some("default/a".into())
    );
    for name in [
        "",
        "A",
        "a/b",
        "-a",
        "a-",
        "a..b",
        "a\nb",
        "../a",
        &"a".repeat(254),
    ] {
        assert_eq!(
            decode(&config_map(json!({"name": name}))).1,
            ["InvalidName metadata.name"],
            "{name}"
        );
    }
    for namespace in ["A", "a.b", "a/b", &"a".repeat(64)] {
        let (object, diagnostics) =
            decode(&config_map(json!({"name": "a", "namespace": namespace})));
        assert!(object.is_none());
        assert_eq!(
            diagnostics,
            ["InvalidName metadata.namespace"],
            "{namespace}"
        );
    }
}

#[test]
fn invalid_metadata_does_not_invalidate_the_object() {
    let (object, diagnostics) = decode(&config_map(json!({
        "name": "a", "creationTimestamp": "yesterday", "labels": [1],
        "annotations": {"nginx.ingress.kubernetes.io/ssl-redirect": false, "b": "1"},
    })));
    let expected = [
        "InvalidTime metadata.creationTimestamp",
        "WrongType metadata.labels",
        "WrongType metadata.annotations[nginx.ingress.kubernetes.io/ssl-redirect]",
    ];
    assert_eq!(diagnostics, expected);
    assert_eq!(object.unwrap().metadata().annotations.len(), 1);
    for metadata in [
        json!(null),
        json!("x"),
        json!([]),
        json!({"name": 7}),
        json!({"name": null}),
    ] {
        let (object, diagnostics) = decode(&config_map(metadata));
        assert!(
            object.is_none() && diagnostics.len() == 1,
            "{diagnostics:?}"
        );
    }
}

#[test]
fn unsupported_versions_are_reported_and_other_groups_ignored() {
    let decode = |api_version, kind| {
        let element = Element::Map(Vec::new());
        let mut diagnostics = Diagnostics::new();
        match Object::decode(api_version, kind, &element, &mut diagnostics) {
            DecodedDocument::Unknown(_) => "unknown",
            _ => diagnostics.into_list()[0].reason.as_str(),
        }
    };
    assert_eq!(decode("v1", "LimitRange"), "unknown");
    assert_eq!(
        decode("security.istio.io/v1beta1", "PeerAuthentication"),
        "MissingField"
    );
    assert_eq!(
        decode("security.istio.io/v1alpha1", "PeerAuthentication"),
        "UnsupportedVersion"
    );
    assert_eq!(decode("serving.knative.dev/v1", "Service"), "unknown");
    assert_eq!(
        decode("extensions/v1beta1", "Ingress"),
        "UnsupportedVersion"
    );
    assert_eq!(
        decode("discovery.k8s.io/v1beta1", "EndpointSlice"),
        "UnsupportedVersion"
    );
    assert_eq!(decode("v1", "Service"), "MissingField");
}

#[test]
fn invalid_objects_are_identified_by_name() {
    let decode = |value: Value| {
        let element = Element::deserialize(&value).unwrap();
        let text = |key| element.get_str(key).unwrap_or_default();
        let mut diagnostics = Diagnostics::new();
        let (version, kind) = (text("apiVersion"), text("kind"));
        let decoded = Object::decode_from(
            Provenance::ApiServer,
            version,
            kind,
            &element,
            &mut diagnostics,
        );
        assert!(decoded.sound().is_none(), "{value} can be used");
        let diagnostics = diagnostics.into_list();
        (diagnostics[0].object.clone(), diagnostics)
    };
    let mut beta = ingress(json!({"rules": [{"host": "a.test"}]}));
    beta["apiVersion"] = json!("networking.k8s.io/v1beta1");
    for (value, field) in [(beta, "apiVersion"), (ingress(json!(null)), "")] {
        let (object, diagnostics) = decode(value);
        let [diagnostic] = &diagnostics[..] else {
            panic!("{diagnostics:?}")
        };
        assert_eq!(diagnostic.field, field);
        assert_eq!(
            object.map(|it| it.to_string().ends_with(" shop/web")),
            Some(true)
        );
        assert!(
            diagnostic
                .message()
                .contains("; the last valid version of the object stays in use, if there is one")
        );
    }
    let (object, diagnostics) =
        decode(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": 7}}));
    assert!(
        object.is_none() && !diagnostics[0].message().contains("stays"),
        "{diagnostics:?}"
    );
}

#[test]
fn decodes_an_ingress() {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let (object, diagnostics) = decode(&ingress(json!({
        "ingressClassName": "portcullis",
        "defaultBackend": {"service": {"name": "fallback", "port": {"name": "http"}}},
        "tls": [{"hosts": ["*.a.test"], "secretName": "tls"}, {}],
        "rules": [
            {"host": "a.test", "http": {"paths": [
                {"path": "/x", "pathType": "Exact", "backend": backend},
                {"pathType": "Prefix", "backend": backend},
            ]}},
            {"host": "", "http": null},
        ],
    })));
    assert_eq!(diagnostics, ["InvalidValue spec.rules[0].http.paths[1]"]);
    let Some(Object::Ingress(ingress)) = object else {
        panic!()
    };
    let web = IngressBackend::Service {
        name: "web".into(),
        port: ServicePortRef::Number(80),
    };
    let path = |index, path: &str, kind| IngressPath {
        index,
        path: path.into(),
        kind,
        backend: web.clone(),
    };
    let fallback = IngressBackend::Service {
        name: "fallback".into(),
        port: ServicePortRef::Name("http".into()),
    };
    assert_eq!(ingress.class.as_deref(), Some("portcullis"));
    assert_eq!(ingress.default_backend, Some(fallback));
    let tls = [
        IngressTls {
            index: 0,
            hosts: vec![TlsHost {
                index: 0,
                host: "*.a.test".into(),
            }],
            secret: TlsSecretName::Named("tls".into()),
        },
        IngressTls {
            index: 1,
            hosts: Vec::new(),
            secret: TlsSecretName::Default,
        },
    ];
    assert_eq!(ingress.tls, tls);
    let paths = vec![
        path(0, "/x", PathType::Exact),
        path(1, "", PathType::Prefix),
    ];
    let rules = [
        IngressRule {
            index: 0,
            host: Some("a.test".into()),
            paths,
        },
        IngressRule {
            index: 1,
            host: Some("".into()),
            paths: Vec::new(),
        },
    ];
    assert_eq!(ingress.rules, rules);
}

#[test]
fn invalid_parts_of_an_ingress_are_ignored() {
    let good = json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    let path = |key: &str, value: Value| {
        let mut path = good.clone();
        path[key] = value;
        path
    };
    let port = |port: Value| path("backend", json!({"service": {"name": "web", "port": port}}));
    let (ingress, diagnostics) = decode_ingress(json!({
        "rulez": [],
        "tls": [{"hosts": ["good.test", "bad host", 7], "secretName": "other/tls"}, "x"],
        "rules": [
            {"host": "good.test", "http": {"paths": [
                good, path("path", json!("x")), path("path", json!("/a//b")), path("path", json!("/a/../b")),
                path("path", json!("/%2Fa")), path("path", json!("/a\n")), path("pathType", json!("Regex")),
                path("backend", json!({})), port(json!({"number": 0})), port(json!({"number": "80"})),
                port(json!({"name": "a b"})), port(json!({})), path("backend", json!(null)), 7,
            ]}},
            {"host": "a.test:80", "http": {"paths": [good]}},
            {"host": "*.*.test", "http": {"paths": [good]}},
            {"host": "a\"; }\n", "http": {"paths": [good]}},
            {"host": 7, "http": {"paths": [good]}},
        ],
    }));
    let ingress = ingress.unwrap();
    assert_eq!(ingress.rules.len(), 1);
    let (valid, invalid): (Vec<_>, Vec<_>) = ingress.rules[0]
        .paths
        .iter()
        .partition(|path| matches!(path.backend, IngressBackend::Service { .. }));
    assert_eq!((valid.len(), invalid.len()), (1, 12), "{invalid:?}");
    let hosts = vec![TlsHost {
        index: 0,
        host: "good.test".into(),
    }];
    let unusable = |index, hosts| IngressTls {
        index,
        hosts,
        secret: TlsSecretName::Unusable,
    };
    assert_eq!(ingress.tls, [unusable(0, hosts), unusable(1, Vec::new())]);
    insta::assert_debug_snapshot!(diagnostics);
}

#[test]
fn ingress_without_valid_rules_is_not_a_catch_all() {
    let (ingress, diagnostics) = decode_ingress(json!({
        "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}},
        "rules": [{"host": "bad host"}],
    }));
    assert!(ingress.is_none());
    assert_eq!(
        diagnostics,
        ["InvalidHost spec.rules[0].host", "NoUsableRule spec.rules"]
    );
    let (without_dash, _) = decode_ingress(json!({
        "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}},
        "rules": {"host": "a.example"},
    }));
    assert!(without_dash.is_none());
    for spec in [
        json!({}),
        json!({"rules": []}),
        json!({"rules": null, "tls": [{"secretName": "tls"}]}),
    ] {
        let (ingress, diagnostics) = decode_ingress(spec);
        assert!(ingress.is_none());
        assert_eq!(diagnostics, ["EmptyIngress spec"]);
    }
}

#[test]
fn invalid_secret_name_requests_no_default_certificate() {
    let secrets = |tls: Value| {
        let (ingress, diagnostics) =
            decode_ingress(json!({"rules": [{"host": "a.test"}], "tls": tls}));
        let secrets: Vec<_> = ingress
            .unwrap()
            .tls
            .into_iter()
            .map(|entry| entry.secret)
            .collect();
        (secrets, diagnostics.len())
    };
    let named = TlsSecretName::Named("tls".into());
    assert_eq!(secrets(json!([{"secretName": "tls"}])), (vec![named], 0));
    for none in [
        json!([{}]),
        json!([{"secretName": ""}]),
        json!([{"secretName": null}]),
    ] {
        assert_eq!(
            secrets(none.clone()),
            (vec![TlsSecretName::Default], 0),
            "{none}"
        );
    }
    for bad in [
        json!([{"secretName": "certs/tls"}]),
        json!([{"secretName": 7}]),
        json!([7]),
        json!({"a": 1}),
    ] {
        assert_eq!(
            secrets(bad.clone()),
            (vec![TlsSecretName::Unusable], 1),
            "{bad}"
        );
    }
}

#[test]
fn valid_items_keep_their_index() {
    let path =
        |path: &str| json!({"path": path, "pathType": "Prefix", "backend": {"resource": {}}});
    let rule = |host: &str| json!({"host": host, "http": {"paths": [7, path("/")]}});
    let hosts = ["*.*.com", "a:80", "10.0.0.1:1", "ünï.com", "a.test"];
    let (ingress, _) = decode_ingress(json!({
        "tls": [7, {"hosts": hosts, "secretName": "tls"}], "rules": hosts.map(rule),
    }));
    let ingress = ingress.unwrap();
    let [rule] = &ingress.rules[..] else {
        panic!("{ingress:?}")
    };
    assert_eq!((rule.index, rule.paths[0].index), (4, 1));
    assert_eq!(
        (ingress.tls[1].index, ingress.tls[1].hosts[0].index),
        (1, 4)
    );
}

#[test]
fn messages_are_short_and_escaped() {
    let hostile = format!("{}\u{1b}[31m\r\n", "x".repeat(1 << 20));
    let element = ingress(
        json!({"rules": [{"host": hostile}, {"host": "\u{1b}[31m\r\n"}], hostile.clone(): 1}),
    );
    let element = Element::deserialize(&element).unwrap();
    let mut diagnostics = Diagnostics::new();
    Object::decode(
        "networking.k8s.io/v1",
        "Ingress",
        &element,
        &mut diagnostics,
    );
    for diagnostic in diagnostics.into_list() {
        let text = diagnostic.to_string();
        assert!(
            text.len() < 400 && !text.contains(['\u{1b}', '\r', '\n']),
            "{text}"
        );
    }
}

#[test]
fn classes() {
    let class = |annotation: Option<&str>| {
        let object = fine(&json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
            "metadata": {"name": "x", "namespace": "ignored",
                "annotations": {"ingressclass.kubernetes.io/is-default-class": annotation}},
            "spec": {"controller": "portcullis.dev/ingress-controller"},
        }));
        let Object::IngressClass(class) = object else {
            panic!()
        };
        (class.metadata.name, class.controller, class.default)
    };
    let name = ObjectName::new("", "x");
    assert_eq!(
        class(None),
        (
            name.clone(),
            "portcullis.dev/ingress-controller".into(),
            false
        )
    );
    assert!(class(Some("true")).2);
    let (object, diagnostics) = decode(
        &json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "x"}}),
    );
    assert!(object.is_none());
    assert_eq!(diagnostics, ["MissingField "]);
}

#[test]
fn a_grant_with_an_empty_name_permits_nothing() {
    let permits = |mut to: Value| {
        to["group"] = json!("");
        to["kind"] = json!("Secret");
        let from =
            json!({ "group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "edge" });
        let (object, _) = decode(&json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "ReferenceGrant",
            "metadata": { "name": "grant" }, "spec": { "from": [from], "to": [to] },
        }));
        let Some(Object::ReferenceGrant(grant)) = object else {
            panic!("no grant");
        };
        let secret = reference_grant::Referent::secret(ObjectName::new("default", "tls"));
        let from = reference_grant::Referrer {
            group: "gateway.networking.k8s.io".into(),
            kind: "Gateway".into(),
            namespace: "edge".into(),
        };
        grant.permits(&from, &secret)
    };

    assert!(permits(json!({})) && permits(json!({ "name": "tls" })));
    assert!(!permits(json!({ "name": "" })));
}

#[test]
fn invalid_entry_does_not_lift_its_restriction() {
    let decoded = |kind: &str, spec: Value| {
        let (object, diagnostics) = decode(&json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": kind,
            "metadata": { "name": "web" }, "spec": spec,
        }));
        assert!(!diagnostics.is_empty(), "{kind}");
        object.unwrap()
    };

    let spec = json!({ "parentRefs": [{ "name": "edge", "port": 70000 }] });
    let Object::GatewayRoute(route) = decoded("HTTPRoute", spec) else {
        panic!("no route");
    };
    assert_eq!(route.route.parents[0].port, Some(0));

    let spec = json!({ "gatewayClassName": "portcullis", "listeners": [{
        "name": "http", "port": 80, "protocol": "HTTP",
        "allowedRoutes": { "kinds": [{ "kind": "" }] },
    }] });
    let Object::Gateway(gateway) = decoded("Gateway", spec) else {
        panic!("no Gateway");
    };
    assert!(!gateway.listeners[0].kinds.is_empty());

    let spec = json!({
        "targetRefs": [{ "group": "", "kind": "Service", "name": "web" }],
        "validation": {
            "hostname": "web.example", "wellKnownCACertificates": "System",
            "subjectAltNames": [{ "type": "URI", "uri": "" }],
        },
    });
    let Object::BackendTlsPolicy(policy) = decoded("BackendTLSPolicy", spec) else {
        panic!("no policy");
    };
    assert!(policy.not_understood.is_some());
}
