//! The cause and host of failed TLS handshakes, and the problem that is reported when clients
//! reject a rotated certificate.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_testing::backend::refusing_address;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::wire::{Wire, client_config};
use quinn::crypto::rustls::QuicClientConfig;

use crate::cli::explain::run_against;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret};

const OF_INGRESS: &str = "shop.example";
const OF_LISTENER: &str = "a.edge.example";

/// Returns a Gateway that uses Secret `tls`. `more` has additional fields for its spec.
fn edge(more: &str) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {{name: portcullis}}
spec: {{controllerName: portcullis.dev/gateway-controller}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: edge}}
spec:
  gatewayClassName: portcullis
  listeners: [{{name: https, protocol: HTTPS, port: 443, hostname: '*.edge.example', tls: {{certificateRefs: [{{name: tls}}]}}}}]
  {more}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: route}}
spec: {{parentRefs: [{{name: edge}}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}
"
    )
}

fn pair(authority: &Authority, serial: u64) -> PemPair {
    let leaf = authority.leaf(&[OF_INGRESS, "*.edge.example"]);
    leaf.serial(serial)
        .valid(
            Timestamp::from_unix(1_700_000_000),
            Timestamp::from_unix(4_000_000_000),
        )
        .issue()
}

/// A gateway with both hosts, and clients that trust the file `ca.pem`.
struct Site {
    gateway: Gateway,
    authority: Authority,
}

impl Site {
    fn start(setup: Setup, gateway_spec: &str) -> Self {
        let authority = Authority::new("trusted");
        let gateway = setup
            .service("web", &[refusing_address()])
            .named("tls.yaml", &secret("tls", &pair(&authority, 0x11)))
            .ingress(
                &Ingress::new("shop", OF_INGRESS)
                    .path("Prefix", "/", "web")
                    .tls("tls"),
            )
            .manifest(edge(gateway_spec))
            .start();
        std::fs::write(gateway.path("ca.pem"), authority.pem()).unwrap();
        Self { gateway, authority }
    }

    fn run(&self, program: &str, arguments: &str) -> bool {
        let mut command = Command::new(program);
        command
            .current_dir(self.gateway.path(""))
            .args(arguments.split_whitespace())
            .stdin(Stdio::null());
        command.output().unwrap().status.success()
    }

    fn openssl(&self, name: &str, options: &str) -> bool {
        let address = self.gateway.https;
        self.run(
            "openssl",
            &format!(
                "s_client -connect {address} -servername {name} -verify_return_error {options}"
            ),
        )
    }

    fn visit(&self, name: &str) -> bool {
        self.openssl(name, "-CAfile ca.pem")
    }

    /// Sends a ClientHello, waits for the answer, and sends `bytes`.
    fn after_hello(&self, name: &str, bytes: &[u8]) {
        let mut stream = TcpStream::connect(self.gateway.https).unwrap();
        let name = name.to_owned().try_into().unwrap();
        let mut client = rustls::ClientConnection::new(Arc::new(client_config(&[])), name).unwrap();
        client.write_tls(&mut stream).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream.write_all(bytes).unwrap();
    }

    fn failures(&self) -> BTreeMap<String, u64> {
        let metrics = self.gateway.admin("/metrics");
        let series = metrics.lines().filter_map(|line| {
            let (labels, count) = line
                .strip_prefix("portcullis_tls_handshake_failures_total{")?
                .split_once("} ")?;
            Some((labels.to_owned(), count.parse().unwrap()))
        });
        series.filter(|(_, count)| *count > 0).collect()
    }

    #[track_caller]
    fn expect<T>(&self, [reason, cause, host]: [&str; 3], client: impl FnOnce() -> T) {
        let before = self.failures();
        client();
        eventually(cause, || self.failures() != before);
        let mut expected = before;
        *expected
            .entry(format!(
                r#"reason="{reason}",cause="{cause}",host="{host}""#
            ))
            .or_default() += 1;
        assert_eq!(self.failures(), expected);
    }

    fn rotate(&self, pair: &PemPair) {
        self.gateway
            .until_applied(|| self.gateway.write("tls.yaml", &secret("tls", pair)));
    }

    fn problems(&self) -> String {
        run_against(&self.gateway, &["problems"]).1
    }
}

/// Server names with the patterns that they match.
const HOSTS: [(&str, &str); 2] = [(OF_INGRESS, OF_INGRESS), (OF_LISTENER, "*.edge.example")];

#[test]
fn incompatible_clients_have_a_cause_and_a_host() {
    let site = Site::start(Setup::new().workers(2).setting("log-level: debug"), "");
    for (name, host) in HOSTS {
        for (cause, options) in [
            ("protocol_version", "-tls1 -cipher ALL:@SECLEVEL=0"),
            ("protocol_version", "-tls1_1 -cipher ALL:@SECLEVEL=0"),
            ("cipher_suite", "-tls1_2 -cipher AES128-SHA"),
            (
                "cipher_suite",
                "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256",
            ),
            (
                "cipher_suite",
                "-tls1_3 -ciphersuites TLS_AES_128_CCM_SHA256",
            ),
            ("key_exchange_group", "-tls1_2 -groups X448"),
            ("key_exchange_group", "-tls1_3 -groups X448"),
            ("signature_scheme", "-tls1_2 -sigalgs ECDSA+SHA512"),
            ("signature_scheme", "-tls1_3 -sigalgs ed448"),
            ("alpn", "-alpn imap"),
        ] {
            site.expect(["failed", cause, host], || site.openssl(name, options));
        }
    }
    site.gateway.apply("ssl-protocols: TLSv1.3");
    site.expect(["failed", "protocol_version", OF_INGRESS], || {
        site.openssl(OF_INGRESS, "-tls1_2")
    });
    eventually("the log line", || {
        site.gateway
            .log()
            .contains("cause=alpn host=*.edge.example")
    });
}

#[test]
fn alerts_of_clients_have_a_cause_and_a_host() {
    let site = Site::start(Setup::new(), "");
    std::fs::write(
        site.gateway.path("crl.pem"),
        site.authority.revocation_list(&[0x11]),
    )
    .unwrap();
    for (name, host) in HOSTS {
        for version in ["-tls1_2", "-tls1_3"] {
            for (cause, options) in [
                ("alert_unknown_ca", ""),
                (
                    "alert_bad_certificate",
                    "-CAfile ca.pem -verify_hostname other.example",
                ),
                (
                    "alert_certificate_expired",
                    "-CAfile ca.pem -attime 4000000001",
                ),
                (
                    "alert_certificate_revoked",
                    "-CAfile ca.pem -crl_check -CRL crl.pem",
                ),
            ] {
                site.expect(["failed", cause, host], || {
                    site.openssl(name, &format!("{version} {options}"))
                });
            }
        }
        // The alerts are unencrypted, as OpenSSL sends them in TLS 1.3.
        for (cause, alert) in [
            ("alert_certificate_unknown", 46),
            ("alert_other", 80),
            ("alert_other", 255),
        ] {
            site.expect(["failed", cause, host], || {
                site.after_hello(name, &[21, 3, 3, 0, 2, 2, alert])
            });
        }
        site.expect(["failed", "aborted", host], || site.after_hello(name, &[]));
    }
}

/// Current curl releases verify after the handshake, and send no alert.
#[test]
#[ignore = "requires the curl of Debian 12: cargo xtask test it"]
fn the_alert_of_curl_has_a_cause_and_a_host() {
    let site = Site::start(Setup::new(), "");
    let address = site.gateway.https;

    for (name, host) in HOSTS {
        for version in ["1.2", "1.3"] {
            let curl =
                format!("--noproxy * --tls-max {version} --connect-to ::{address} https://{name}/");
            site.expect(["failed", "alert_unknown_ca", host], || {
                site.run("curl", &curl)
            });
        }
    }
}

#[test]
fn unknown_names_share_one_host() {
    let site = Site::start(Setup::new().setting("ssl-reject-handshake: true"), "");
    for name in ["one.invalid", "two.invalid"] {
        site.expect(
            ["unrecognized_name", "unrecognized_name", "_unknown"],
            || site.visit(name),
        );
    }
    let obsolete = || site.openssl("three.invalid", "-tls1 -cipher ALL:@SECLEVEL=0");
    site.expect(["failed", "protocol_version", "_unknown"], obsolete);
    let address = site.gateway.https;
    site.expect(["closed", "closed", "_unknown"], || {
        TcpStream::connect(address).unwrap()
    });
    site.expect(["not_tls", "not_tls", "_unknown"], || {
        site.run("curl", &format!("--noproxy * http://{address}/"))
    });
}

#[test]
fn a_name_without_a_tls_route_keeps_the_reason_failed() {
    let passthrough = edge("")
        .replace("HTTPS", "TLS")
        .replace("certificateRefs: [{name: tls}]", "mode: Passthrough");
    let site = Site {
        gateway: Setup::new().manifest(passthrough).start(),
        authority: Authority::new("unused"),
    };
    site.expect(["failed", "no_route", "_unknown"], || {
        site.openssl(OF_LISTENER, "")
    });
}

#[test]
fn client_certificates_that_a_listener_rejects_have_a_cause() {
    let clients = Authority::new("clients");
    let bundle = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: ca}}, data: {{ca.crt: {:?}}}}}",
        clients.pem()
    );
    let validation = "{caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}";
    let spec = format!("tls: {{frontend: {{default: {{validation: {validation}}}}}}}");
    let site = Site::start(Setup::new().manifest(bundle), &spec);
    let foreign = site.authority.leaf(&["client"]).for_clients().issue();
    let expired = clients
        .leaf(&["client"])
        .for_clients()
        .valid(
            Timestamp::from_unix(1_600_000_000),
            Timestamp::from_unix(1_600_000_001),
        )
        .issue();
    for (file, pair) in [("foreign.pem", foreign), ("expired.pem", expired)] {
        std::fs::write(
            site.gateway.path(file),
            pair.certificates_pem() + &pair.key_pem,
        )
        .unwrap();
    }
    for version in ["-tls1_2", "-tls1_3"] {
        for (cause, options) in [
            ("client_certificate_missing", ""),
            ("client_certificate_unknown_ca", "-cert foreign.pem"),
            ("client_certificate_invalid", "-cert expired.pem"),
        ] {
            let options = format!("-CAfile ca.pem {version} {options}");
            site.expect(["failed", cause, "*.edge.example"], || {
                site.openssl(OF_LISTENER, &options)
            });
        }
    }
}

#[test]
fn failures_of_http3_have_a_cause_and_a_host() {
    let site = Site::start(
        Setup::new().setting("use-http3: true\nssl-reject-handshake: true"),
        "",
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let connect = |name, tls: rustls::ClientConfig| {
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        runtime.block_on(async {
            let endpoint = quinn::Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
            assert!(
                endpoint
                    .connect_with(config, site.gateway.https, name)
                    .unwrap()
                    .await
                    .is_err()
            );
            // Waiting lets the endpoint send the alert.
            endpoint.wait_idle().await;
        });
    };
    let builder = |group| {
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let provider = rustls::crypto::CryptoProvider {
            kx_groups: vec![group],
            ..provider
        };
        rustls::ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
    };
    // The larger key share does not fit into the first packet.
    for group in [
        rustls::crypto::aws_lc_rs::kx_group::X25519,
        rustls::crypto::aws_lc_rs::kx_group::X25519MLKEM768,
    ] {
        let without_roots = |protocol: &str| {
            let mut tls = builder(group)
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
            tls.alpn_protocols = vec![protocol.into()];
            tls
        };
        for (name, host) in HOSTS {
            site.expect(["failed", "alpn", host], || {
                connect(name, without_roots("doq"))
            });
            site.expect(["failed", "alert_unknown_ca", host], || {
                connect(name, without_roots("h3"))
            });
        }
        let unknown = ["unrecognized_name", "unrecognized_name", "_unknown"];
        site.expect(unknown, || connect("one.invalid", without_roots("h3")));
    }
}

#[test]
fn problems_names_the_rotation_that_clients_reject() {
    for (name, host) in HOSTS {
        let site = Site::start(Setup::new(), "");
        let reject = || (0..10).for_each(|_| assert!(!site.visit(name)));
        let is_reported = || site.problems().contains("serial 22 replaced serial 11");
        assert!(site.visit(name));
        site.rotate(&pair(&Authority::new("untrusted"), 0x22));
        eventually("the rotation", || {
            site.gateway
                .api("changes")
                .to_string()
                .contains("Certificate replaced")
        });
        reject();
        eventually("the problem", is_reported);
        let problems = site.problems();
        for expected in [
            "Secret default/tls",
            host,
            "alert_unknown_ca",
            "Undo the renewal, so that clients get serial 11 again",
        ] {
            assert!(problems.contains(expected), "{expected}: {problems}");
        }
        let page = site.gateway.api(&format!("host?name={host}"));
        assert_eq!(
            [&page["state"], &page["symptom"]],
            ["fails", "Rejected certificate"]
        );

        site.gateway.restart();
        reject();
        eventually("the problem in the next generation", is_reported);

        site.rotate(&pair(&site.authority, 0x33));
        assert_eq!(site.problems(), "No problems.\n");
    }
}

#[test]
fn resumed_sessions_do_not_hide_rejections() {
    let (site, tls) = (Site::start(Setup::new(), ""), client_config(&[]));
    let request = || {
        let stream = TcpStream::connect(site.gateway.https).unwrap();
        Client {
            wire: Wire::with_config(stream, Some(OF_INGRESS), tls.clone()).unwrap(),
        }
        .get(OF_INGRESS, "/")
    };
    request();
    site.rotate(&pair(&Authority::new("untrusted"), 0x22));
    (0..100).for_each(|_| drop(request()));
    assert_eq!(
        site.gateway
            .metric(r#"portcullis_tls_handshakes_total{result="resumed"}"#),
        100.0
    );
    (0..10).for_each(|_| assert!(!site.visit(OF_INGRESS)));
    eventually("the problem", || {
        site.problems().contains("10 of 10 full handshakes")
    });
}

#[test]
fn a_few_scanners_after_a_rotation_are_no_problem() {
    let site = Site::start(Setup::new(), "");
    site.rotate(&pair(&site.authority, 0x22));
    eventually("the rotation", || {
        site.gateway
            .api("changes")
            .to_string()
            .contains("Certificate replaced")
    });
    assert!(site.visit(OF_INGRESS));
    (0..6).for_each(|_| assert!(!site.openssl(OF_INGRESS, "")));
    let errors = || site.gateway.api(&format!("host?name={OF_INGRESS}"))["errors"][0].clone();
    eventually("the rejections", || errors()["count"] == 6);
    assert_eq!(
        errors()["text"],
        "The client does not trust the CA, or the chain is incomplete."
    );
    assert_eq!(site.problems(), "No problems.\n");
}
