//! A wall clock that jumps, at a start or while the gateway runs.

use std::fs;
use std::net::TcpStream;

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, faketime};
use serde_json::json;

use super::{stop, until_reported};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::launcher::{Folder, Launcher, portcullis};
use crate::fixtures::manifests::Ingress;
use crate::guards::tokens::Issuer;
use crate::tls::gate::sites::{self, Pki, SOURCES, leaf_of, verified};

const DAY: i64 = 24 * 3600;
const YEAR: i64 = 365 * DAY;

fn set_clock(folder: &Folder, seconds_ahead: i64) {
    faketime::set(&folder.path("clock"), seconds_ahead);
}

fn start_at(folder: Folder, offset: i64) -> Gateway {
    set_clock(&folder, offset);
    let mut program = portcullis();
    program.envs(faketime::variables(&folder.path("clock")));

    let launcher = Launcher::new(folder);
    let command = launcher.command(program);
    launcher.spawn(command).ready()
}

fn stored_keys(gateway: &Gateway) -> usize {
    let text = fs::read_to_string(gateway.path("state/held-certificates.json"));
    text.unwrap_or_default()
        .matches("BEGIN PRIVATE KEY")
        .count()
}

/// Makes every certificate source hold an expired renewal. Returns the stopped gateway.
pub(super) fn with_holds(pki: &Pki) -> (Folder, [PemPair; 5]) {
    let issue = |from: i64, to: i64| {
        SOURCES.map(|source| {
            let host = source.host();
            pki.first
                .leaf(&[&host])
                .valid(now() + from * DAY, now() + to * DAY)
                .issue()
        })
    };
    let held = issue(-2, 88);
    let gateway = sites::start(&held, "");
    for (source, expired) in SOURCES.iter().zip(issue(-110, -20)) {
        source.write(&gateway.folder, &expired);
    }
    eventually("the holds are stored", || {
        stored_keys(&gateway) == SOURCES.len()
    });
    (stop(gateway), held)
}

pub(super) fn until_serving(gateway: &Gateway, pki: &Pki, pairs: &[PemPair; 5]) {
    for (source, pair) in SOURCES.iter().zip(pairs) {
        eventually(&format!("{source:?} is held again"), || {
            verified(gateway, &pki.root.pem(), &source.host()) == Ok(leaf_of(pair))
        });
    }
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn holds_outlive_starts_with_a_wrong_clock() {
    let pki = Pki::new();
    let (mut folder, held) = with_holds(&pki);

    // In the second case, the renewal seems valid.
    for offset in [-7 * DAY, -30 * DAY, DAY - now().unix(), 11 * YEAR] {
        let gateway = start_at(stop(start_at(folder, offset)), offset);
        gateway.restart();
        assert_eq!(stored_keys(&gateway), SOURCES.len(), "{offset}");

        set_clock(&gateway.folder, 0);
        until_serving(&gateway, &pki, &held);
        folder = stop(gateway);
    }
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn holds_survive_a_clock_jump_but_not_secret_deletion() {
    let pki = Pki::new();
    let (folder, held) = with_holds(&pki);
    let gateway = start_at(folder, 0);
    let jump_ahead = || {
        set_clock(&gateway.folder, 11 * YEAR);
        eventually("the holds end", || {
            gateway.metric("portcullis_certificate_held") < 1.0
        });
    };

    jump_ahead();
    set_clock(&gateway.folder, 0);
    until_serving(&gateway, &pki, &held);

    jump_ahead();
    for source in SOURCES {
        let name = source.file(&held[0]).0;
        fs::remove_file(gateway.path("manifests").join(name)).unwrap();
    }
    eventually("the keys are deleted", || stored_keys(&gateway) == 0);
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn expiry_and_the_generated_certificate_follow_the_clock() {
    let pki = Pki::new();
    let pair = pki
        .first
        .leaf(&["a.example"])
        .valid(now() - DAY, now() + DAY);
    let setup = sites::setup("")
        .secret("tls", &pair.issue())
        .manifest(sites::ingress("a.example", Some("tls")));
    let gateway = start_at(stop(setup.start()), 0);
    let generated_until = || {
        let answer = gateway.api("certificates");
        let mut all = answer["certificates"].as_array().unwrap().iter();
        let generated = all.find(|row| row["secret"].is_null()).unwrap();
        generated["not_after"].as_str().unwrap().to_owned()
    };
    let first = generated_until();

    set_clock(&gateway.folder, 2 * YEAR);
    until_reported(&gateway, "CertificateExpired");
    eventually("the generated certificate is renewed", || {
        generated_until() > first
    });
    let second = generated_until();

    set_clock(&gateway.folder, 0);
    eventually("the expiry is withdrawn", || {
        !gateway
            .reasons()
            .iter()
            .any(|reason| reason == "CertificateExpired")
    });
    eventually("the generated certificate is valid", || {
        generated_until() < second
    });
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn a_wrong_clock_is_one_problem() {
    let pki = Pki::new();
    let pairs = SOURCES.map(|source| {
        let leaf = pki.first.leaf(&[&source.host()]);
        leaf.valid(now() - 2 * DAY, now() + 88 * DAY).issue()
    });
    let until_problems = |gateway: &Gateway, expected: &[&str]| {
        eventually("the problems", || {
            let answer = gateway.api("problems");
            let lists = ["problems", "diagnostics"].map(|list| answer[list].as_array().unwrap());
            let reasons = lists
                .into_iter()
                .flatten()
                .map(|row| row["reason"].as_str().unwrap());
            reasons
                .eq(expected.iter().copied())
                .then_some(())
                .ok_or(answer.to_string())
        });
    };

    let gateway = start_at(stop(sites::start(&pairs, "")), -7 * DAY);
    until_problems(&gateway, &["ClockWrong"]);
    let gateway = start_at(stop(gateway), 11 * YEAR);
    until_problems(&gateway, &["ClockWrong"]);
    set_clock(&gateway.folder, 0);
    until_problems(&gateway, &[]);

    // If the stored time is the wrong one, the certificates show that.
    let folder = stop(gateway);
    folder.write("state/last-time", &(now() + YEAR).to_rfc3339().unwrap());
    until_problems(&start_at(folder, 0), &[]);
}

#[test]
#[ignore = "requires faketime: cargo xtask test it"]
fn a_clock_that_is_behind_admits_no_expired_credentials() {
    let issuer = Issuer::start();
    let root = Authority::new("clients");
    let site = |name| Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    let tokens = site("tokens")
        .own_annotation("jwt-issuer", &issuer.url)
        .own_annotation("jwt-audiences", "shop");
    let ca = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "ca" },
        "stringData": { "ca.crt": root.pem() },
    });
    let setup = sites::setup("")
        .ingress(&tokens)
        .ingress(
            &site("clients")
                .tls("tls")
                .annotation("auth-tls-secret", "ca"),
        )
        .secret("tls", &root.leaf(&["clients.example"]).issue())
        .named("ca.yaml", &ca.to_string());
    let gateway = start_at(stop(setup.start()), -7 * DAY);

    for (end, statuses) in [(now() - DAY, [401, 400]), (now() + DAY, [200, 200])] {
        let token = issuer.token(json!({ "exp": end }));
        let with_token = gateway.client().ask(format!(
            "GET / HTTP/1.1\r\nHost: tokens.example\r\nAuthorization: Bearer {token}\r\n\r\n"
        ));

        let pair = root
            .leaf(&["ann"])
            .for_clients()
            .valid(now() - 30 * DAY, end)
            .issue();
        let tcp = TcpStream::connect(gateway.https).unwrap();
        let wire = Wire::mutual(
            tcp,
            "clients.example",
            &pair.certificates_pem(),
            &pair.key_pem,
        )
        .unwrap();
        let with_certificate = Client { wire }.get("clients.example", "/");
        assert_eq!([with_token.status, with_certificate.status], statuses);
    }
}
