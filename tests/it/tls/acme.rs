//! ACME against Pebble, and against a CA that fails on demand.

mod accounts;
mod answers;
mod clock;
mod dns_hook;
mod export;
mod handover;
mod internal_names;
mod names;
mod other_cas;
pub mod scripted_ca;
mod spare;
mod vault;
mod wildcards;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::pebble::{Pebble, served};
use serde_json::json;

use crate::cli::proxy_command::curl;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::required;
use scripted_ca::ScriptedCa;

fn pebble() -> Pebble {
    Pebble::new(required::tool_folder("pebble"))
}

fn setup(pebble: &Pebble) -> Setup {
    sharing(pebble, Path::new("state"))
}

fn sharing(pebble: &Pebble, state_dir: &Path) -> Setup {
    Setup::new()
        .setting(&pebble.settings())
        .setting(&format!("state-dir: {}", state_dir.display()))
}

fn ingress(host: &str) -> Ingress {
    Ingress::new(&host.replace('*', "any"), host)
        .path("Prefix", "/", "web")
        .tls("null")
}

fn add(gateway: &Gateway, host: &str) {
    gateway.write(&format!("{host}.yaml"), &ingress(host).yaml());
}

/// Waits for a certificate other than `old`.
fn replacement(gateway: &Gateway, host: &str, old: &[u8]) -> Vec<u8> {
    eventually(host, || {
        served(gateway.https, host).filter(|new| new != old)
    })
}

fn certificate(gateway: &Gateway, host: &str) -> Vec<u8> {
    replacement(gateway, host, &[])
}

fn reported(gateway: &Gateway, text: &str) {
    eventually(text, || gateway.log().contains(text));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn http_01_passes_guards_and_certificates_survive_restart() {
    let mut pebble = pebble();
    let backend = Backend::echo();
    let gateway = setup(&pebble)
        .setting("acme-challenges: http-01")
        .service("web", &[backend.address()])
        .start();
    pebble.start(gateway.http, refusing_address(), json!({}));
    add(&gateway, "a.example");
    gateway.write(
        "b.yaml",
        &ingress("b.example")
            .annotation("denylist-source-range", "0.0.0.0/0")
            .yaml(),
    );
    let first = certificate(&gateway, "a.example");
    certificate(&gateway, "b.example");
    fs::write(gateway.path("root"), pebble.issuing_root()).unwrap();
    assert_eq!(
        curl(&gateway.path("root"), "a.example", gateway.https.port()),
        "200"
    );
    assert_eq!(
        curl(&gateway.path("root"), "b.example", gateway.https.port()),
        "403"
    );
    assert_eq!(
        (
            pebble.issued(),
            pebble.log().matches("POST /sign-me-up").count()
        ),
        (2, 1)
    );
    assert_eq!(
        fs::metadata(gateway.path("state/acme/state"))
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );

    pebble.stop();
    gateway.restart();
    assert_eq!(served(gateway.https, "a.example"), Some(first));
    assert!(!(gateway.log() + &gateway.admin("/api/v1/certificates")).contains("PRIVATE KEY"));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn tls_alpn_01_follows_if_the_http_port_is_closed() {
    let mut pebble = pebble();
    let gateway = setup(&pebble).start();
    pebble.start(refusing_address(), gateway.https, json!({}));
    add(&gateway, "a.example");
    certificate(&gateway, "a.example");
    reported(
        &gateway,
        "http-01 failed (the CA must reach this gateway at a.example:80)",
    );
    reported(&gateway, "connection refused");
    eventually("the end of the error", || {
        !gateway
            .admin("/api/v1/diagnostics")
            .contains("CertificateNotIssued")
    });
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn failures_are_explained_and_affect_no_other_host() {
    let mut pebble = pebble();
    let own = Authority::new("own").leaf(&["*.own.example"]).issue();
    let gateway = setup(&pebble)
        .named("own.pem", &(own.certificates_pem() + &own.key_pem))
        .start();
    pebble.start(
        gateway.http,
        gateway.https,
        json!({ "domainBlocklist": ["blocked.example"] }),
    );
    gateway.write(
        "secret.yaml",
        &ingress("secret.example").tls("from-cert-manager").yaml(),
    );
    for host in [
        "blocked.example",
        "*.wild.example",
        "www.own.example",
        "z.example",
    ] {
        add(&gateway, host);
    }
    certificate(&gateway, "z.example");
    reported(&gateway, "rejectedIdentifier); next attempt at ");
    reported(
        &gateway,
        "no new certificate for *.wild.example: a wildcard requires DNS-01",
    );
    let state = fs::read_to_string(gateway.path("state/acme/state")).unwrap();
    assert!(!state.contains("own.example") && !state.contains("secret.example"));

    let issuer = Authority::new("own").intermediate("issuing");
    let file = issuer.leaf(&["z.example"]).issue();
    gateway.write("z.pem", &(file.certificates_pem() + &file.key_pem));
    eventually("the file", || {
        *gateway.tls_client("z.example").wire.certificate() == *file.parse().leaf()
    });
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn renewal_follows_the_window_of_the_ca() {
    let mut pebble = pebble();
    let gateway = setup(&pebble).start();
    pebble.start(gateway.http, gateway.https, json!({}));
    add(&gateway, "a.example");
    let first = certificate(&gateway, "a.example");
    pebble.request_renewal(&first);
    gateway.restart();
    replacement(&gateway, "a.example", &first);
    assert!(pebble.log().contains("is a replacement of"));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn renewal_by_lifetime_works_after_ca_loses_the_account() {
    let mut pebble = pebble();
    let gateway = setup(&pebble).start();
    pebble.start(
        gateway.http,
        gateway.https,
        json!({ "profiles": { "default": { "validityPeriod": 18 } } }),
    );
    add(&gateway, "a.example");
    let first = certificate(&gateway, "a.example");
    pebble.stop();
    pebble.start(gateway.http, gateway.https, json!({}));
    replacement(&gateway, "a.example", &first);
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn replicas_answer_challenges_of_each_other_and_order_once() {
    let mut pebble = pebble();
    let state = tempfile::tempdir().unwrap();
    let [reached, a, b] = [(); 3].map(|()| sharing(&pebble, state.path()).start());
    pebble.start(reached.http, reached.https, json!({}));
    add(&a, "a.example");
    add(&b, "a.example");
    assert_eq!(certificate(&a, "a.example"), certificate(&b, "a.example"));
    assert_eq!(pebble.issued(), 1);
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn a_restart_resumes_an_order_without_waiting_for_its_lease() {
    let mut pebble = pebble();
    let gateway = setup(&pebble).start();
    pebble.start(gateway.http, gateway.https, json!({}));
    add(&gateway, "a.example");
    reported(&gateway, "ordering a certificate");
    gateway.restart();
    certificate(&gateway, "a.example");
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn on_demand_orders_only_for_configured_hosts_with_a_handshake() {
    let mut pebble = pebble();
    let setup = setup(&pebble).setting("acme-on-demand: true");
    let gateway = setup
        .ingress(&ingress("idle.example"))
        .ingress(&ingress("visited.example"))
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));
    assert_eq!(served(gateway.https, "unknown.example"), None);
    certificate(&gateway, "visited.example");
    let state = fs::read_to_string(gateway.path("state/acme/state")).unwrap();
    assert!(!state.contains("idle.example") && !state.contains("unknown.example"));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn a_domain_moves_to_an_account_with_external_binding() {
    const KEY: &str = "c2hhcmVkLXdpdGgtdGhlLXRlc3Qtc2VydmVyLW9ubHk";
    let (mut public, mut private) = (pebble(), pebble());
    let gateway = setup(&public).start();
    public.start(gateway.http, gateway.https, json!({}));
    let binding =
        json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": { "kid": KEY } });
    private.start(gateway.http, gateway.https, binding);
    add(&gateway, "a.corp.example");
    add(&gateway, "notcorp.example");
    let (moved, stays) = (
        certificate(&gateway, "a.corp.example"),
        certificate(&gateway, "notcorp.example"),
    );

    let accounts = json!([{
        "domains": ["Corp.example"], "email": "it@example.com", "directory": private.directory(),
        "roots": private.roots(), "eab-key-id": "kid", "eab-key-file": "key",
    }]);
    fs::write(gateway.path("key"), format!("{KEY}=\r\n")).unwrap();
    fs::write(gateway.path("accounts"), accounts.to_string()).unwrap();
    gateway.set("acme-accounts: accounts");
    replacement(&gateway, "a.corp.example", &moved);
    assert_eq!(served(gateway.https, "notcorp.example"), Some(stays));
    assert_eq!((public.issued(), private.issued()), (2, 1));
    assert!(!gateway.log().contains(KEY));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn fallback_ca_issues_with_its_profile_after_a_refusal() {
    let (mut first, mut second) = (pebble(), pebble());
    let accounts = json!([{
        "fallback": true, "email": "it@example.com", "directory": second.directory(), "roots": second.roots(),
        "profile": "short",
    }]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, accounts.to_string()).unwrap();
    let settings = format!(
        "acme-profile: unknown\nacme-accounts: {}",
        file.path().display()
    );
    let gateway = setup(&first).setting(&settings).start();
    first.start(
        gateway.http,
        gateway.https,
        json!({ "profiles": { "only": { "validityPeriod": 99_999 } } }),
    );
    let profiles =
        json!({ "long": { "validityPeriod": 7_776_000 }, "short": { "validityPeriod": 576_000 } });
    second.start(gateway.http, gateway.https, json!({ "profiles": profiles }));
    add(&gateway, "a.example");
    let der = certificate(&gateway, "a.example");
    let (_, leaf) = x509_parser::parse_x509_certificate(&der).unwrap();
    assert!(
        leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp() <= 576_000
    );
    assert_eq!((first.issued(), second.issued()), (0, 1));
    reported(
        &gateway,
        "the CA has no profile unknown: set acme-profile, or profile in acme-accounts, to one of its own (only)",
    );
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn damaged_state_is_reported_but_not_logged_or_overwritten() {
    const DAMAGED: &str = r#"{"hosts": "confidential"}"#;
    let mut pebble = pebble();
    let state = tempfile::tempdir().unwrap();
    let file = state.path().join("acme/state");
    fs::create_dir(state.path().join("acme")).unwrap();
    fs::write(&file, DAMAGED).unwrap();
    let gateway = sharing(&pebble, state.path())
        .ingress(&ingress("a.example"))
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));
    reported(&gateway, "is damaged: restore or delete it");
    assert!(!gateway.log().contains("confidential"));
    assert_eq!(fs::read_to_string(&file).unwrap(), DAMAGED);
    fs::remove_file(file).unwrap();
    certificate(&gateway, "a.example");
}

#[test]
fn a_ca_with_an_untrusted_certificate_gets_no_request() {
    let server = Backend::secured_echo(&Authority::new("unknown").leaf(&["localhost"]).issue());
    let directory = format!(
        "acme-directory: https://localhost:{}/dir",
        server.address().port()
    );
    let setup = Setup::new()
        .setting(&directory)
        .setting("acme-email: ops@example.com\nstate-dir: state");
    reported(
        &setup.ingress(&ingress("a.example")).start(),
        "unknown authority",
    );
    assert!(server.requests().is_empty());
}

#[test]
fn ca_errors_lose_no_certificate_or_renewal_exemption() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().errors = vec![("/certificate", 503, "serverInternal")];
    let setup = Setup::new()
        .setting(&ca.settings())
        .setting("state-dir: state");
    let gateway = setup.ingress(&ingress("a.example")).start();
    reported(&gateway, "as scripted");
    ca.wait_until_served(&gateway, "a.example", 0);

    ca.state.lock().unwrap().errors = vec![
        ("/new-order", 500, "serverInternal"),
        ("/new-order", 409, "alreadyReplaced"),
    ];
    gateway.restart();
    ca.wait_until_served(&gateway, "a.example", 1);
    assert_eq!(
        ca.state.lock().unwrap().replaces,
        [false, true, true, false]
    );
}

#[test]
fn issued_certificate_is_replaced_when_its_crl_lists_it() {
    let ca = ScriptedCa::start();
    let list = ca.state.lock().unwrap().issuer.revocation_list(&[1]);
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{list}",
        list.len()
    );
    let lists = Backend::answering(response, After::Close);
    ca.state.lock().unwrap().crl_url = Some(format!("http://{}/1.crl", lists.address()));
    let settings = "state-dir: state\nocsp-allowed-cidrs: [127.0.0.0/8]";
    let gateway = Setup::new()
        .setting(&ca.settings())
        .setting(settings)
        .ingress(&ingress("a.example"))
        .start();
    ca.wait_until_served(&gateway, "a.example", 1);
    eventually("the verdict", || {
        gateway
            .admin("/api/v1/certificates")
            .contains(r#""verdict":"good""#)
    });
    assert_eq!(ca.state.lock().unwrap().issued.len(), 2);
}

#[test]
fn deactivated_accounts_and_invalid_certificates_are_replaced() {
    let ca = ScriptedCa::start();
    let start = |host| {
        Setup::new()
            .setting(&ca.settings())
            .setting("state-dir: state")
            .ingress(&ingress(host))
            .start()
    };
    ca.state.lock().unwrap().errors =
        vec![("/new-order", 403, "unauthorized: Account is deactivated")];
    ca.wait_until_served(&start("a.example"), "a.example", 0);
    assert_eq!(ca.state.lock().unwrap().registrations, 2);

    ca.state.lock().unwrap().validities = vec![(-90, -1)];
    let gateway = start("b.example");
    ca.wait_until_served(&gateway, "b.example", 2);
    assert!(
        gateway
            .log()
            .contains("the CA issued a certificate that has expired")
    );
}
