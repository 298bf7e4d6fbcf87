use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_certs::keys::KeyPairError;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;
use crate::Event;

/// Decodes an object; diagnostics as "reason field".
fn decode(value: &Value) -> (Option<Object>, Vec<String>) {
    let element = Element::deserialize(value).unwrap();
    let mut diagnostics = Diagnostics::new();
    let text = |key| element.get_str(key).unwrap_or_default();
    let object = match Object::decode(text("apiVersion"), text("kind"), &element, &mut diagnostics)
    {
        Decoded::Object(object) => Some(object),
        Decoded::Unusable(..) => None,
        Decoded::Unknown(unknown) => panic!("{unknown:?}"),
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
            Decoded::Unknown(_) => "unknown",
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
        match Object::decode(text("apiVersion"), text("kind"), &element, &mut diagnostics) {
            Decoded::Unusable(kind, name) => (
                name.map(|name| ObjectRef::new(kind, &name)),
                diagnostics.into_list(),
            ),
            _ => panic!("{value} can be used"),
        }
    };
    let mut beta = ingress(json!({"rules": [{"host": "a.test"}]}));
    beta["apiVersion"] = json!("networking.k8s.io/v1beta1");
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "FQDN",
        "metadata": {"name": "web", "namespace": "shop"},
    });
    for (value, field) in [
        (beta, "apiVersion"),
        (ingress(json!(null)), ""),
        (slice, "addressType"),
    ] {
        let (object, diagnostics) = decode(value);
        let [diagnostic] = &diagnostics[..] else {
            panic!("{diagnostics:?}")
        };
        assert_eq!(
            (diagnostic.object.as_ref(), &*diagnostic.field),
            (object.as_ref(), field)
        );
        assert_eq!(
            object.map(|it| it.to_string().ends_with(" shop/web")),
            Some(true)
        );
        assert!(
            diagnostic
                .message
                .contains("; the last valid version of the object stays in use, if there is one")
        );
    }
    let (object, diagnostics) =
        decode(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": 7}}));
    assert!(
        object.is_none() && !diagnostics[0].message.contains("stays"),
        "{diagnostics:?}"
    );
}

#[test]
fn an_ingress() {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let object = fine(&ingress(json!({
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
    let Object::Ingress(ingress) = object else {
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
fn an_ingress_without_valid_rules_does_not_match_all_hosts() {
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
fn an_invalid_secret_name_does_not_request_the_default_certificate() {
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
fn services() {
    let service = |spec: Value| {
        decode(
            &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}),
        )
    };
    let (object, diagnostics) = service(json!({"clusterIP": "None", "ports": [
        {"port": 80}, {"name": "h", "port": 81, "targetPort": "web", "appProtocol": "kubernetes.io/h2c"},
        {"port": 53, "protocol": "UDP"}, {"port": 9, "protocol": "SCTP"}, {"port": 70000}, {"name": "none"}, {"port": 82, "targetPort": 8082},
    ]}));
    let Some(Object::Service(it)) = object else {
        panic!()
    };
    assert_eq!(it.kind, ServiceKind::Cluster);
    let port = |name: Option<&str>, port, target| ServicePort {
        name: name.map(Into::into),
        port,
        protocol: if port == 53 {
            PortProtocol::Udp
        } else {
            PortProtocol::Tcp
        },
        target,
        app_protocol: name.map(|_| "kubernetes.io/h2c".into()),
    };
    let expected = [
        port(None, 80, None),
        port(Some("h"), 81, Some(ServicePortRef::Name("web".into()))),
        port(None, 53, None),
        port(None, 82, Some(ServicePortRef::Number(8082))),
    ];
    assert_eq!(it.ports, expected);
    assert_eq!(
        diagnostics,
        [
            "InvalidPort spec.ports[4].port",
            "MissingField spec.ports[5]"
        ]
    );

    for (name, expected) in [
        ("Example.TEST.", "example.test"),
        ("127.0.0.1", "127.0.0.1"),
        ("::1", "::1"),
    ] {
        let (object, diagnostics) = service(json!({"type": "ExternalName", "externalName": name}));
        let Some(Object::Service(it)) = object else {
            panic!("{diagnostics:?}")
        };
        assert_eq!(it.kind, ServiceKind::ExternalName(expected.into()));
    }
    for name in [
        json!("a b"),
        json!("a.test:80"),
        json!(""),
        json!(7),
        json!(null),
    ] {
        let (object, diagnostics) = service(json!({"type": "ExternalName", "externalName": name}));
        assert!(object.is_none() && diagnostics.len() == 1, "{name}");
    }
}

#[test]
fn endpoint_slices() {
    let slice = |kind: &str, endpoints: Value| {
        let (object, diagnostics) = decode(&json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": kind,
            "metadata": {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"name": "", "port": 8080}, {"name": "open"}, {"port": 53, "protocol": "UDP"}],
            "endpoints": endpoints,
        }));
        match object {
            Some(Object::EndpointSlice(slice)) => (Some(slice), diagnostics),
            _ => (None, diagnostics),
        }
    };
    let (it, diagnostics) = slice(
        "IPv4",
        json!([
            {"addresses": ["127.0.0.1", "x", "169.254.1.1"]},
            {"addresses": ["10.0.0.1"], "conditions": {"ready": false, "terminating": true}},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": null, "serving": false}},
            {"addresses": []},
        ]),
    );
    let it = it.unwrap();
    assert_eq!(it.service.as_deref(), Some("web"));
    assert_eq!(
        it.ports[0],
        EndpointPort {
            name: None,
            port: Some(8080),
            protocol: PortProtocol::Tcp,
            app_protocol: None
        }
    );
    assert_eq!((it.ports.len(), it.ports[1].port), (3, None));
    assert_eq!(it.ports[2].protocol, PortProtocol::Udp);
    let states: Vec<_> = it
        .endpoints
        .iter()
        .map(|e| (e.ready, e.serving, e.terminating))
        .collect();
    assert_eq!(
        states,
        [
            (true, true, false),
            (false, false, true),
            (true, false, false)
        ]
    );
    assert_eq!(it.endpoints[0].addresses.len(), 2);
    assert_eq!(
        diagnostics,
        [
            "InvalidAddress endpoints[0].addresses[1]",
            "NoAddress endpoints[3]"
        ]
    );

    let (it, _) = slice("IPv6", json!([{"addresses": ["::1", "fe80::1"]}]));
    assert_eq!(it.unwrap().endpoints[0].addresses.len(), 2);
    let (it, diagnostics) = slice("FQDN", json!([{"addresses": ["a.test"]}]));
    assert!(it.is_none());
    assert_eq!(diagnostics, ["UnsupportedAddressType addressType"]);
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

fn secret(fields: Value) -> (Secret, Vec<String>) {
    let mut value = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "tls"}});
    value
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    match decode(&value) {
        (Some(Object::Secret(secret)), diagnostics) => (secret, diagnostics),
        (_, diagnostics) => panic!("{diagnostics:?}"),
    }
}

#[test]
fn secrets() {
    let key = rcgen::KeyPair::generate().unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["a.test".into()]).unwrap();
    let certificate = parameters.self_signed(&key).unwrap().pem();
    let key = key.serialize_pem();
    let base64 = |text: &str| STANDARD.encode(text);

    let wrapped = base64(&certificate)
        .as_bytes()
        .chunks(76)
        .fold(String::new(), |text, line| {
            text + std::str::from_utf8(line).unwrap() + "\r\n"
        });
    let data = json!({"type": "Opaque", "data": {"tls.crt": wrapped, "tls.key": base64(&key)}});
    let (it, diagnostics) = secret(data.clone());
    assert_eq!(diagnostics, [""; 0]);
    assert_eq!((&*it.kind, it.origin), ("Opaque", SecretOrigin::Object));
    let serial = |secret: &Secret| secret.pair.clone().unwrap().unwrap().serial.clone();

    let (other, _) = secret(json!({"stringData": {"tls.crt": certificate, "tls.key": key}}));
    assert_eq!(serial(&it), serial(&other));
    let (other, _) = secret(json!({
        "data": {"tls.crt": "AAAA", "tls.key": base64(&key)}, "stringData": {"tls.crt": certificate},
    }));
    assert_eq!(serial(&it), serial(&other), "stringData wins");

    let (it, diagnostics) = secret(json!({"stringData": {"tls.crt": certificate}}));
    assert!(it.pair.unwrap().is_err());
    assert_eq!(diagnostics, ["KeyMissing stringData.tls.key"]);
    let (_, diagnostics) =
        secret(json!({"data": {"tls.key": base64(&key)}, "stringData": {"tls.crt": "x"}}));
    assert_eq!(diagnostics, ["CertificateMissing stringData.tls.crt"]);

    let (it, diagnostics) = secret(json!({"data": {"ca.crt": "AAAA"}}));
    assert!(it.pair.is_none() && diagnostics.is_empty());
    let (it, diagnostics) = secret(json!({"data": {"tls.crt": base64(&certificate)}}));
    assert_eq!(it.pair.unwrap().unwrap_err(), KeyPairError::KeyMissing);
    assert_eq!(diagnostics, ["KeyMissing data.tls.key"]);
    for bad in [json!("!"), json!("AAA"), json!(7), json!(["AAAA"])] {
        let (it, diagnostics) = secret(json!({"data": {"tls.crt": bad, "tls.key": base64(&key)}}));
        assert!(matches!(it.pair, Some(Err(_))));
        assert!(diagnostics[0].ends_with(" data.tls.crt"), "{diagnostics:?}");
    }
}

#[test]
fn secret_data_is_neither_kept_nor_printed() {
    let canary = "CANARYCANARY";
    let applied = json!({"kubectl.kubernetes.io/last-applied-configuration": format!("{{\"stringData\":\"{canary}\"}}")});
    let value = json!({
        "apiVersion": "v1", "kind": "Secret", "type": TICKET_KEYS_TYPE,
        "metadata": {"name": "tls", "annotations": applied},
        "stringData": {"tls.crt": canary, "tls.key": canary, "root-cert.pem": canary, "other": canary},
    });
    let (object, _) = decode(&value);
    let object = object.unwrap();
    assert!(object.metadata().annotations.is_empty());
    let Object::Secret(secret) = object.clone() else {
        panic!()
    };
    for shown in [
        format!("{secret:?}"),
        format!("{object:?}"),
        format!("{:?}", Event::Apply(object)),
    ] {
        assert!(
            !shown.contains("CANARY") && shown.contains("tls"),
            "{shown}"
        );
    }
}

#[test]
fn workload_secrets_of_citadel_are_read() {
    let authority = portcullis_certs::testing::certificates::Authority::new("mesh");
    let pem = authority
        .workload("spiffe://cluster.local/ns/shop/sa/web")
        .issue();
    let layout = |key: &str| {
        secret(json!({"type": "istio.io/key-and-cert", "stringData": {
            "cert-chain.pem": pem.certificates_pem(), "key.pem": key, "root-cert.pem": authority.pem(),
            "ca-crl.pem": "a list",
        }}))
    };
    let (whole, diagnostics) = layout(&pem.key_pem);
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    assert!(matches!(whole.pair, Some(Ok(_))));
    let authorities = whole.authorities.unwrap();
    assert_eq!(
        (&*authorities.roots, &*authorities.revocations),
        (authority.pem().as_str(), "a list")
    );
    let (_, diagnostics) = layout("nothing");
    assert!(
        diagnostics[0].ends_with("stringData.key.pem"),
        "the diagnostic names the actual field: {diagnostics:?}"
    );
    let of_ca = json!({"cert-chain.pem": authority.pem(), "ca-cert.pem": authority.pem(), "ca-key.pem": "a key"});
    let (of_ca, diagnostics) = secret(json!({"type": "istio.io/ca-root", "stringData": of_ca}));
    assert!(
        of_ca.pair.is_none() && diagnostics.is_empty(),
        "a chain without a key is valid: {diagnostics:?}"
    );

    let (roots, _) = secret(json!({"stringData": {"ca.crt": "roots"}}));
    assert_eq!(&*roots.authorities.unwrap().roots, "roots");
    let tls = json!({"tls.crt": pem.certificates_pem(), "tls.key": pem.key_pem, "ca.crt": authority.pem()});
    let (tls, _) = secret(json!({"stringData": tls}));
    assert!(
        tls.pair.is_some() && tls.authorities.is_none(),
        "the field is not required there"
    );
}

#[test]
fn pods_have_addresses_and_identities() {
    let pod = |metadata: Value, spec: Value| {
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec,
            "status": {"podIPs": [{"ip": "10.0.0.1"}]}});
        match fine(&object) {
            Object::Pod(pod) => (pod.host_network, pod.hbone),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(pod(json!({"name": "a"}), json!({})), (false, false));
    assert_eq!(
        pod(json!({"name": "a"}), json!({"hostNetwork": true})),
        (true, false)
    );
    let redirected =
        json!({"name": "a", "annotations": {"ambient.istio.io/redirection": "enabled"}});
    assert_eq!(
        pod(redirected, json!({"hostNetwork": false})),
        (false, true)
    );
    let by_itself = json!({"name": "a", "labels": {"networking.istio.io/tunnel": "http"}});
    assert_eq!(pod(by_itself, json!({})), (false, true));
    let off = json!({"name": "a", "annotations": {"ambient.istio.io/redirection": "disabled"}});
    assert_eq!(pod(off, json!({})), (false, false));
}

#[test]
fn services_have_cluster_ips() {
    let addresses = |spec: Value| {
        let object = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec});
        match fine(&object) {
            Object::Service(service) => service
                .addresses
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    let both = json!({"clusterIP": "10.96.0.1", "clusterIPs": ["10.96.0.1", "fd00::1"]});
    assert_eq!(addresses(both), ["10.96.0.1", "fd00::1"]);
    assert_eq!(addresses(json!({"clusterIP": "10.96.0.1"})), ["10.96.0.1"]);
    assert!(addresses(json!({"clusterIP": "None", "clusterIPs": ["None"]})).is_empty());
    assert!(addresses(json!({})).is_empty());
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
fn an_invalid_entry_does_not_lift_the_restriction_that_it_states() {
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
