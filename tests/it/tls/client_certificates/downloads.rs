//! Revocation lists from `portcullis.dev/crl-urls`, for Ingress and Gateway clients, and for a
//! backend.

use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use portcullis_base::clock::now;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::wire::Wire;

use super::setup::{ca, web};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const API: &str = "---\napiVersion: gateway.networking.k8s.io/v1\nkind:";
const ALLOWED: &str = "ocsp-allowed-cidrs: [127.0.0.0/8]";

struct Company {
    root: Authority,
    /// The certificate for the clients and the backend, with serial number 7.
    pair: PemPair,
    published: Arc<Mutex<String>>,
    server: Backend,
    backends: [Backend; 2],
}

impl Company {
    fn new() -> Self {
        let (root, published) = (Authority::new("root"), Arc::new(Mutex::new(String::new())));
        let pair = root
            .leaf(&["backend.example"])
            .serial(7)
            .for_clients()
            .issue();
        let body = published.clone();
        let server = Backend::on_request(move |_, wire| {
            let body = body.lock().unwrap();
            let _ = wire.send(format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            ));
            After::Close
        });
        let backends = [
            Backend::echo(),
            Backend::secured_echo(&root.leaf(&["backend.example"]).serial(7).issue()),
        ];
        Self {
            root,
            pair,
            published,
            server,
            backends,
        }
    }

    fn bundles(&self, key: &str) -> String {
        let annotated = format!(
            "namespace: default, annotations: {{{key}: 'http://{}/1.crl'}}",
            self.server.address()
        );
        let secret = ca("ca", &self.root.pem(), None).replace("namespace: default", &annotated);
        secret
            .replace("kind: Secret", "kind: ConfigMap")
            .replace("stringData", "data")
            + &secret
    }

    fn start(&self, settings: &[&str]) -> Gateway {
        let to_backend = Ingress::new("backend", "backend.example").path("Prefix", "/", "secure");
        let options = [
            ("backend-protocol", "HTTPS"),
            ("proxy-ssl-verify", "on"),
            ("proxy-ssl-secret", "default/ca"),
        ];
        let gateway = format!(
            "{API} GatewayClass\nmetadata: {{name: portcullis}}\nspec: {{controllerName: portcullis.dev/gateway-controller}}\n\
             {API} Gateway\nmetadata: {{name: edge}}\nspec:\n  gatewayClassName: portcullis\n  \
             tls: {{frontend: {{default: {{validation: {{caCertificateRefs: [{{group: '', kind: ConfigMap, name: ca}}]}}}}}}}}\n  \
             listeners: [{{name: a, hostname: listener.example, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: tls}}]}}}}]\n\
             {API} HTTPRoute\nmetadata: {{name: web}}\nspec: {{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}\n"
        );
        settings
            .iter()
            .fold(Setup::new(), |setup, line| setup.setting(line))
            .service("web", &[self.backends[0].address()])
            .service("secure", &[self.backends[1].address()])
            .secret(
                "tls",
                &self
                    .root
                    .leaf(&["ingress.example", "listener.example"])
                    .issue(),
            )
            .ingress(
                &web("web", "ingress.example")
                    .path("Prefix", "/", "web")
                    .annotation("auth-tls-secret", "default/ca"),
            )
            .ingress(
                &options
                    .into_iter()
                    .fold(to_backend, |it, (name, value)| it.annotation(name, value)),
            )
            .manifest(gateway)
            .named("ca.yaml", &self.bundles("portcullis.dev/crl-urls"))
            .start()
    }

    /// Whether the Ingress, the listener and the route to the backend accept the certificate.
    fn accepted(&self, gateway: &Gateway) -> [bool; 3] {
        let as_client = |host| {
            let tcp = TcpStream::connect(gateway.https).unwrap();
            let Ok(mut wire) =
                Wire::mutual(tcp, host, &self.pair.certificates_pem(), &self.pair.key_pem)
            else {
                return false;
            };
            let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
            wire.send(request).is_ok()
                && wire.fill().is_ok_and(|read| read > 0)
                && Client { wire }.response().status == 200
        };
        [
            as_client("ingress.example"),
            as_client("listener.example"),
            gateway.client().get("backend.example", "/").status == 200,
        ]
    }

    fn until(&self, gateway: &Gateway, is_accepted: bool, problem: Option<&str>) {
        eventually(problem.unwrap_or("no problem"), || {
            let (diagnostics, accepted) = (
                gateway.api("diagnostics").to_string(),
                self.accepted(gateway),
            );
            let has_problem = problem.map_or(!diagnostics.contains("CrlDownloadFailed"), |it| {
                diagnostics.contains(it)
            });
            (has_problem && accepted == [is_accepted; 3])
                .then_some(())
                .ok_or(format!("{accepted:?} {diagnostics}"))
        });
    }

    fn publish(&self, list: String) {
        *self.published.lock().unwrap() = list;
    }
}

#[test]
fn only_newer_crls_are_accepted_and_the_last_is_kept() {
    let company = Company::new();
    let list = |age: i64, revoked: &[u64]| {
        company
            .root
            .revocation_list_valid(revoked, now() - age, now() + 9999)
    };
    let gateway = company.start(&["state-dir: state"]);
    company.until(&gateway, false, Some("ocsp-allowed-cidrs"));
    assert_eq!(company.server.connections(), 0);
    gateway.apply(ALLOWED);
    company.until(&gateway, false, Some("not one revocation list"));
    company.publish(list(500, &[]));
    company.until(&gateway, true, None);

    company.publish(Authority::new("root").revocation_list(&[7]));
    gateway.restart();
    assert_eq!(company.accepted(&gateway), [true; 3]);
    company.until(&gateway, true, Some("did not sign it"));
    let gateway = gateway.stop_and_start();
    assert_eq!(company.accepted(&gateway), [true; 3]);
    company.publish(list(100, &[7]));
    company.until(&gateway, false, None);

    company.publish(list(300, &[]));
    let gateway = gateway.stop_and_start();
    company.until(&gateway, false, Some("not newer"));
    gateway.write("ca.yaml", &company.bundles("example.com/unrelated"));
    company.until(&gateway, true, None);
    eventually("the files are deleted", || {
        gateway
            .path("state/revocation-lists")
            .read_dir()
            .unwrap()
            .count()
            == 0
    });
    gateway.write("ca.yaml", &company.bundles("portcullis.dev/crl-url"));
    company.until(
        &gateway,
        false,
        Some("did you mean portcullis.dev/crl-urls"),
    );
}

#[test]
fn crl_is_refreshed_early_and_survives_a_stateless_restart() {
    let company = Company::new();
    company.publish(
        company
            .root
            .revocation_list_valid(&[], now() - 500, now() + 5),
    );
    let gateway = company.start(&[ALLOWED]);
    eventually("a download", || company.server.connections() > 0);
    company.publish(
        company
            .root
            .revocation_list_valid(&[], now() - 100, now() + 9999),
    );
    // The metric does not show an object whose first download is still running.
    company.until(&gateway, true, None);
    eventually("the next list", || {
        let text = gateway.admin("/metrics");
        let ends = text
            .lines()
            .filter(|it| it.starts_with("portcullis_expiry_time_seconds{") && it.contains("_crl"));
        ends.filter(|it| {
            it.rsplit(' ').next().unwrap().parse::<f64>().unwrap() > now().unix() as f64 + 999.0
        })
        .count()
            == ["client_crl", "backend_crl"].len()
    });
    company.publish(String::new());
    for interrupt in [Gateway::restart, Gateway::crash] {
        interrupt(&gateway);
        assert_eq!(company.accepted(&gateway), [true; 3]);
    }
}

#[test]
fn revocation_survives_a_typo_and_a_stale_mirror() {
    let company = Company::new();
    let list = |age: i64, revoked: &[u64]| {
        company
            .root
            .revocation_list_valid(revoked, now() - age, now() + 9999)
    };
    company.publish(list(500, &[]));
    let gateway = company.start(&[ALLOWED]);
    company.until(&gateway, true, None);
    company.publish(list(300, &[7]));
    gateway.restart();
    company.until(&gateway, false, None);

    company.publish(list(500, &[]));
    gateway.write("ca.yaml", &company.bundles("portcullis.dev/crl-url"));
    company.until(&gateway, false, Some("did you mean"));
    gateway.write("ca.yaml", &company.bundles("portcullis.dev/crl-urls"));
    company.until(&gateway, false, Some("not newer"));

    company.publish(String::new());
    gateway.write(
        "ca.yaml",
        &company
            .bundles("portcullis.dev/crl-urls")
            .replace("1.crl", "mirror.crl"),
    );
    company.until(&gateway, false, Some("mirror.crl"));
    company.publish(list(500, &[]));
    company.until(&gateway, false, None);
    company.publish(list(100, &[]));
    gateway.restart();
    company.until(&gateway, true, None);
}
