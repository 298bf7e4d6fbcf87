//! The API reports a host as working only if it works, and as failing only while it fails.

use std::net::{TcpListener, TcpStream};
use std::{fs, io, thread};

use portcullis_base::clock;
use portcullis_testing::backend::{Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::verdicts::{GATEWAY_API, site};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret};

fn host(gateway: &Gateway, name: &str) -> Value {
    gateway.api(&format!("host?name={name}.test.example"))
}

fn message(gateway: &Gateway, name: &str) -> String {
    let verdict = host(gateway, name);
    verdict["message"].as_str().unwrap_or_default().to_owned()
}

fn with_class(name: &str, class: &str) -> String {
    let field = format!("spec:\n  ingressClassName: {class}\n");
    site(name, "web").yaml().replace("spec:\n", &field)
}

#[test]
fn a_host_with_a_mistyped_class_fails() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("good", "web"))
        .named("shop.yaml", &site("shop", "web").yaml())
        .manifest(with_class("foreign", "other"))
        .start();
    let headline = || gateway.api("overview")["sentence"][0]["text"].clone();
    assert_eq!(headline(), "All 2 hosts work");

    gateway.write("shop.yaml", &with_class("shop", "portculis"));
    eventually("the outage", || headline() == "shop.test.example fails");
    assert_eq!(
        gateway.api("overview")["counts"],
        json!({"fails": 1, "degraded": 0, "works": 1})
    );
    let cause = "IngressClassNotFound Ingress default/shop";
    assert_eq!(gateway.api("verdicts?q=shop")["hosts"][0]["cause"], cause);
    assert_eq!(host(&gateway, "shop")["problems"][0]["cause"], cause);
    assert_eq!(gateway.api("problems")["diagnostics"], json!([]));
    let explained = gateway.api("explain?url=https://shop.test.example/");
    assert_eq!(explained["steps"][0]["object"], "Ingress default/shop");
    assert!(!explained.to_string().contains("issuer"), "{explained}");

    gateway.write("shop.yaml", &site("shop", "web").yaml());
    eventually("the fix", || headline() == "All 2 hosts work");

    let annotation = "  annotations: {kubernetes.io/ingress.class: portculis}\nspec:\n";
    let annotated = site("shop", "web").yaml().replace("spec:\n", annotation);
    gateway.write("shop.yaml", &annotated);
    eventually("the outage", || headline() == "shop.test.example fails");

    let api = Ingress::new("api", "shop.test.example").path("Prefix", "/api", "web");
    gateway.write("api.yaml", &api.yaml());
    eventually("the other Ingress", || {
        host(&gateway, "shop")["symptom"] == "Partly served"
    });
}

#[test]
fn a_route_with_a_mistyped_parent_fails_unless_it_is_foreign() {
    let gateway = Setup::new()
        .named(
            "routes.yaml",
            &GATEWAY_API.replace("{name: edge}]", "{name: egde}]"),
        )
        .start();
    assert_eq!(
        host(&gateway, "route")["cause"],
        "ParentNotServed HTTPRoute default/route"
    );

    gateway.write(
        "routes.yaml",
        &GATEWAY_API.replace("  parentRefs: [{name: edge}]\n", ""),
    );
    eventually("the missing field", || {
        host(&gateway, "route")["cause"] == "MissingField HTTPRoute default/route"
    });

    let foreign = GATEWAY_API.replace("portcullis.dev/gateway-controller", "example.com/other");
    gateway.write("routes.yaml", &foreign);
    eventually("no hosts", || gateway.api("verdicts")["rows"] == 0);
}

#[test]
fn a_failure_survives_a_restart_and_its_repair_needs_no_visitor() {
    let [address, port, name] = [(); 3].map(|()| refusing_address());
    let gateway = Setup::new()
        .service("web", &[address])
        .ingress(&site("address", "web"))
        .manifest(format!(
            "kind: Sites\nsites:\n  port.test.example: {{to: {}, ssl-redirect: false}}\n  \
             name.test.example: {{to: 'localhost:{}', ssl-redirect: false}}\n",
            port.port(),
            name.port()
        ))
        .start();
    let names = ["address", "port", "name"];
    let is_down = |gateway: &Gateway, name| {
        let problems = host(gateway, name)["problems"].to_string();
        problems.contains("It has refused every connection") && problems.contains("Last failure: 2")
    };
    for name in names {
        let response = gateway.client().get(&format!("{name}.test.example"), "/");
        assert_eq!(response.status, 502, "{name}");
        eventually("the failure", || is_down(&gateway, name));
    }

    gateway.restart();
    for name in names {
        assert!(is_down(&gateway, name), "{name}");
    }
    let gateway = gateway.stop_and_start();
    for name in names {
        assert!(is_down(&gateway, name), "{name}");
    }

    let _servers = [address, port, name].map(|address| TcpListener::bind(address).unwrap());
    eventually("the repair", || {
        !gateway
            .api("problems")
            .to_string()
            .contains("EndpointUnhealthy")
    });

    let gateway = gateway.stop_and_start();
    assert!(!is_down(&gateway, "address"));
}

#[test]
fn a_start_forgets_the_failures_before_a_long_stop() {
    let gateway = Setup::new()
        .setting("state-dir: state")
        .service("web", &[refusing_address()])
        .ingress(&site("shop", "web"))
        .start();
    assert_eq!(gateway.client().get("shop.test.example", "/").status, 502);

    let gateway = gateway.stop_and_start_after(|stopped| {
        let file = stopped.path("state/failing-backends");
        let mut state: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        state["stopped"] = json!(clock::now() - 11 * 60);
        fs::write(file, state.to_string()).unwrap();
    });
    assert_eq!(host(&gateway, "shop")["state"], "works");
}

#[test]
fn the_repair_of_a_silent_tls_port_needs_no_visitor() {
    let port = TcpListener::bind("127.0.0.1:0").unwrap();
    let ingress = site("shop", "web")
        .annotation("backend-protocol", "HTTPS")
        .annotation("proxy-connect-timeout", "1");
    let gateway = Setup::new()
        .service("web", &[port.local_addr().unwrap()])
        .ingress(&ingress)
        .start();
    assert_eq!(gateway.client().get("shop.test.example", "/").status, 504);
    let is_silent = || message(&gateway, "shop").contains("does not answer TLS handshakes");
    eventually("the failure", is_silent);

    // A probe follows the request. The next one shows that an open port was not enough.
    port.set_nonblocking(true).unwrap();
    let mut unanswered = Vec::new();
    eventually("two probes", || {
        unanswered.extend(port.accept());
        unanswered.len() == 3
    });
    assert!(is_silent());

    let pair = Authority::new("root").leaf(&["backend.example"]).issue();
    let backend = Backend::secured_echo(&pair);
    eventually("the repair", || {
        if let Ok((mut probe, _)) = port.accept() {
            let mut server = TcpStream::connect(backend.address()).unwrap();
            let (mut from, mut to) = (probe.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || io::copy(&mut server, &mut probe));
        }
        !gateway
            .api("problems")
            .to_string()
            .contains("EndpointUnhealthy")
    });
    assert!(backend.requests().is_empty());
}

#[test]
fn every_removed_host_counts() {
    let hosts = |count| (0..count).map(|number| format!("h{number}.test.example"));
    let ingress = |class: &str, count, paths| {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let path = |at| json!({"path": format!("/{at}"), "pathType": "Prefix", "backend": backend});
        let paths: Vec<_> = (0..paths).map(path).collect();
        let rule = |host| json!({"host": host, "http": {"paths": paths}});
        let spec =
            json!({"ingressClassName": class, "rules": Vec::from_iter(hosts(count).map(rule))});
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "many"}, "spec": spec})
    };
    let route = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": {"name": "many"},
        "spec": {"parentRefs": [{"name": "egde"}], "hostnames": Vec::from_iter(hosts(30))},
    });
    let mut oversized = ingress("portcullis", 15_000, 0);
    for rule in oversized["spec"]["rules"].as_array_mut().unwrap() {
        rule.as_object_mut().unwrap().remove("http");
    }

    for (object, count) in [
        (ingress("portculis", 30, 1), 30),
        (route, 30),
        (oversized, 15_000),
    ] {
        let gateway = Setup::new().named("many.json", &object.to_string()).start();
        assert_eq!(gateway.api("overview")["counts"]["fails"], count);

        let diagnostics = gateway.api("diagnostics").to_string();
        let listed = diagnostics.matches(".test.example").count();
        assert_eq!(listed, 20, "{diagnostics}");
    }
}

#[test]
fn a_port_forwarder_without_its_server_is_no_repair() {
    let address = refusing_address();
    let gateway = Setup::new()
        .service("web", &[address])
        .ingress(&site("shop", "web"))
        .start();
    assert_eq!(gateway.client().get("shop.test.example", "/").status, 502);

    // A second probe only follows if the first has failed.
    let forwarder = TcpListener::bind(address).unwrap();
    forwarder.set_nonblocking(true).unwrap();
    for _ in 0..2 {
        eventually("a probe", || forwarder.accept().is_ok());
    }
    assert_eq!(host(&gateway, "shop")["state"], "fails");
}

#[test]
fn a_hold_names_its_deadline_and_outlasts_the_previous_certificate() {
    let (backend, authority) = (Backend::echo(), Authority::new("root"));
    let now = clock::now();
    let previous = authority
        .leaf(&["shop.test.example"])
        .valid(now - 60, now + 8);
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("tls.yaml", &secret("tls", &previous.issue()))
        .ingress(&site("shop", "web").tls("tls"))
        .start();

    let wrong = authority.leaf(&["other.example"]).issue();
    gateway.write("tls.yaml", &secret("tls", &wrong));
    let why = "it covers other.example; the previous certificate stays in use (valid until 2";
    eventually("the hold", || message(&gateway, "shop").contains(why));

    eventually("the expiry", || {
        let diagnostics = gateway.api("diagnostics").to_string();
        diagnostics.contains("CertificateExpired") && host(&gateway, "shop")["state"] == "fails"
    });
    let text = message(&gateway, "shop");
    assert!(
        text.starts_with("The previous certificate expired on") && text.contains(why),
        "{text}"
    );
}

#[test]
fn maintenance_is_no_error_and_ends_without_a_warning() {
    let backend = Backend::echo();
    let fixed = |name, status| site(name, "web").own_annotation("fixed-response-status", status);
    let both = fixed("shop", "503").yaml() + &fixed("hidden", "403").yaml();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("sites.yaml", &both)
        .start();

    for _ in 0..20 {
        assert_eq!(gateway.client().get("shop.test.example", "/").status, 503);
    }
    let verdict = eventually("the sample", || {
        Some(host(&gateway, "shop")).filter(|verdict| verdict["rate"] != 0.0)
    });
    assert_eq!(verdict["error_rate"], 0.0);
    assert_eq!(verdict["state"], "works");

    let both = site("shop", "web").yaml() + &site("hidden", "web").yaml();
    gateway.write("sites.yaml", &both);
    let warnings = eventually("the warning", || {
        let all = gateway.api("problems")["diagnostics"].as_array().cloned();
        all.filter(|all| !all.is_empty())
    });
    let objects: Vec<_> = warnings
        .iter()
        .map(|found| &found["object"]["name"])
        .collect();
    assert_eq!(objects, ["hidden"]);
}

#[test]
fn merged_hosts_share_their_advice() {
    let backend = Backend::echo();
    let mut setup = Setup::new().service("web", &[backend.address()]);
    for (name, host) in [
        ("a", "a.portcullis.dev"),
        ("b", "b.portcullis.dev"),
        ("c", "c.localhost"),
    ] {
        let entry = format!("{{hosts: [{host}]}}");
        setup = setup.manifest(crate::fixtures::site::ingress(name, host, &[&entry]));
    }
    let gateway = setup.start();

    let answer = gateway.api("problems");
    let advice = |hosts: Value| {
        let mut rows = answer["problems"].as_array().unwrap().iter();
        let row = rows.find(|row| row["hosts"] == hosts);
        row.unwrap_or_else(|| panic!("{answer}"))["repair"].to_string()
    };
    assert!(advice(json!(["a.portcullis.dev", "b.portcullis.dev"])).contains("--acme-email"));
    assert!(advice(json!(["c.localhost"])).contains("--local-ca"));
}
