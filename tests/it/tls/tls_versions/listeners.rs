//! Listeners' `tls.options`, and the annotations on their routes.

use std::fs;

use portcullis_testing::backend::After;
use portcullis_testing::eventually;

use super::*;

fn object(kind: &str, metadata: &Value, spec: &Value) -> String {
    let api = "gateway.networking.k8s.io/v1";
    let object = json!({"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec});
    format!("---\n{object}\n")
}

/// Returns Gateway `edge` with its class.
fn edge(listeners: &[Value], tls: &Value) -> String {
    let class = json!({"controllerName": "portcullis.dev/gateway-controller"});
    let spec = json!({"gatewayClassName": "portcullis", "listeners": listeners, "tls": tls});
    object("GatewayClass", &json!({"name": "portcullis"}), &class)
        + &object("Gateway", &json!({"name": "edge"}), &spec)
}

/// Returns a listener that terminates TLS for `LABEL.site.test`.
fn listener(protocol: &str, label: &str, options: &[(&str, &str)]) -> Value {
    json!({
        "name": label.replace('*', "all"),
        "protocol": protocol,
        "port": 443,
        "hostname": format!("{label}.site.test"),
        "tls": {
            "mode": "Terminate",
            "certificateRefs": [{"name": "tls"}],
            "options": annotations(options),
        },
    })
}

fn route(kind: &str, label: &str, path: &str, options: &[(&str, &str)]) -> String {
    let mut rule = json!({"backendRefs": [{"name": "web", "port": 80}]});
    if kind == "HTTPRoute" {
        rule["matches"] = json!([{"path": {"value": path}}]);
    }
    let metadata = json!({"name": label.replace('*', "all"), "annotations": annotations(options)});
    let spec = json!({
        "parentRefs": [{"name": "edge"}],
        "hostnames": [format!("{label}.site.test")],
        "rules": [rule],
    });
    object(kind, &metadata, &spec)
}

const STRICT: &[(&str, &str)] = &[("ssl-protocols", "TLSv1.3")];

#[test]
fn routes_narrow_the_options_of_their_listener() {
    let suites = format!("{AES256}:{OLD_AES256}");
    let narrower = [("ssl-ciphers", &*suites)];
    // Behind a TLSRoute, it is the backend that must close the connection.
    let web = Backend::answering("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", After::Close);
    for (protocol, kind) in [("HTTPS", "HTTPRoute"), ("TLS", "TLSRoute")] {
        let listeners = [
            listener(protocol, "a", STRICT),
            listener(protocol, "b", STRICT),
            listener(protocol, "c", &[]),
            listener(protocol, "d", &narrower),
        ];
        let gateway = setup(&web, &Authority::new("test"))
            .named("edge.yaml", &edge(&listeners, &json!({})))
            .manifest(route(kind, "a", "/", &[]) + &route(kind, "b", "/", &narrower))
            .manifest(route(kind, "c", "/", STRICT))
            .manifest(route(kind, "d", "/", &[("ssl-ciphers", "HIGH")]))
            .start();

        for (label, allowed) in [
            ("a", TLS13),
            ("b", &[AES256]),
            ("c", TLS13),
            ("d", &[AES256, OLD_AES256]),
        ] {
            assert_eq!(
                probe(&gateway, label),
                served(allowed, REFUSED),
                "{kind} {label}"
            );
        }

        // The routes follow a change to their listener.
        gateway.write(
            "edge.yaml",
            &edge(&[listener(protocol, "b", &[])], &json!({})),
        );
        eventually("TLS 1.2", || {
            probe(&gateway, "b") == served(&[AES256, OLD_AES256], REFUSED)
        });
    }
}

#[test]
fn options_apply_together_with_the_validation_of_clients() {
    let (web, clients) = (Backend::echo(), Authority::new("clients"));
    let pair = clients.leaf(&[]).common_name("ann").for_clients().issue();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("client.pem");
    fs::write(&file, pair.certificates_pem() + &pair.key_pem).unwrap();

    let ca = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "ca"},
        "data": {"ca.crt": clients.pem()},
    });
    let references = json!([{"group": "", "kind": "ConfigMap", "name": "ca"}]);
    let tls = json!({"frontend": {"default": {"validation": {"caCertificateRefs": references}}}});
    let listeners = [listener("HTTPS", "*", STRICT), listener("HTTPS", "c", &[])];
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(ca.to_string())
        .manifest(edge(&listeners, &tls))
        .manifest(route("HTTPRoute", "a", "/", &[]) + &route("HTTPRoute", "c", "/", &[]))
        .manifest(route("HTTPRoute", "b", "/", &[("ssl-ciphers", AES256)]))
        .start();

    for (label, allowed) in [("a", TLS13), ("b", &[AES256]), ("c", &SUITES)] {
        let statuses = SUITES.map(|suite| {
            let arguments = [&only(suite)[..], &["-cert", file.to_str().unwrap()]].concat();
            status_in(&s_client(&gateway, Some(label), label, &arguments))
        });
        assert_eq!(statuses, served(allowed, REFUSED), "{label}");
        assert_eq!(probe(&gateway, label), [REFUSED; 5], "{label}");
    }
}

#[test]
fn narrower_hostname_does_not_open_strict_wildcard_paths() {
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(edge(&[listener("HTTPS", "*", &[])], &json!({})))
        .manifest(route("HTTPRoute", "*", "/", &[("ssl-ciphers", AES256)]))
        .manifest(route("HTTPRoute", "plain", "/own", &[]))
        .manifest(route(
            "HTTPRoute",
            "lax",
            "/own",
            &[("ssl-ciphers", "HIGH")],
        ))
        .manifest(route("HTTPRoute", "whole", "/", &[]))
        .start();

    assert_eq!(probe(&gateway, "plain"), served(&[AES256], REFUSED));
    assert_eq!(probe(&gateway, "whole"), [200; 5]);
    assert_eq!(probe(&gateway, "lax/own"), [200; 5]);
    assert_eq!(probe(&gateway, "lax"), served(&[AES256], 421));
    let reported = problems(&gateway, "all");
    assert!(reported.contains("that its route refuses"), "{reported}");
}

#[test]
fn options_that_cannot_be_enforced_close_their_listener() {
    let mut passthrough = listener("TLS", "c", STRICT);
    passthrough["tls"] = json!({"mode": "Passthrough", "options": annotations(STRICT)});
    let listeners = [
        listener("HTTPS", "a", &[("ssl-protocols", "TLS1.3")]),
        listener(
            "HTTPS",
            "b",
            &[("ssl-protocols", "TLSv1.2"), ("ssl-ciphers", AES256)],
        ),
        passthrough,
        listener("HTTPS", "d", &[("ssl-protocol", "TLSv1.3")]),
        listener("HTTPS", "e", STRICT),
    ];
    let pair = Authority::new("backend").leaf(&["c.site.test"]).issue();
    let (web, secured) = (Backend::echo(), Backend::secured_echo(&pair));
    let mut setup = setup(&web, &Authority::new("test"))
        .service("secured", &[secured.address()])
        .manifest(edge(&listeners, &json!({})))
        .manifest(route("TLSRoute", "c", "/", &[]).replace("\"web\"", "\"secured\""));
    for label in ["a", "b", "d", "e"] {
        setup = setup.manifest(route("HTTPRoute", label, "/", &[]));
    }
    let gateway = setup.start();

    for label in ["a", "b", "c", "d"] {
        assert_eq!(probe(&gateway, label), [REFUSED; 5], "{label}");
    }
    assert_eq!(probe(&gateway, "e"), served(TLS13, REFUSED));
    let reported = problems(&gateway, "edge");
    for expected in [
        "portcullis.dev/ssl-protocols must be",
        "allow no TLS version",
        "the backend does the handshake",
    ] {
        assert!(reported.contains(expected), "{reported}");
    }
}
