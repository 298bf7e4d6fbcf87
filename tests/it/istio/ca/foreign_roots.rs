//! `ca trust`, alone and during a key replacement.

use std::fs;

use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use super::State;

const NEXT_PHASE: &[&str] = &["rotate-key", "--force"];

/// Returns a new CA and a partner CA. The partner's root is in `partner.pem`, and is not trusted
/// yet.
fn with_partner() -> (State, Authority) {
    let state = State::new();
    state.json(&["init"]);
    let partner = Authority::new("partner");
    fs::write(state.path("partner.pem"), partner.pem()).unwrap();
    (state, partner)
}

fn subjects(certificates: &Value) -> Vec<&str> {
    let certificates = certificates.as_array().unwrap();
    certificates
        .iter()
        .map(|root| root["subject"].as_str().unwrap())
        .collect()
}

#[test]
fn key_replacement_keeps_partner_root_and_drops_old_root() {
    for phase_of_trust in 0..3 {
        let (state, partner) = with_partner();

        // The second replacement retires the root that was the next one in the bundle.
        for phase in 0..6 {
            if phase == phase_of_trust {
                let own = fs::read_to_string(state.export_roots()).unwrap();
                fs::write(state.path("bundle.pem"), own + &partner.pem()).unwrap();
                state.json(&["trust", "bundle.pem"]);
            }
            state.json(NEXT_PHASE);
        }

        let shown = state.json(&["show"]);
        assert_eq!(
            subjects(&shown["roots"]),
            ["O=cluster.local", "CN=partner"],
            "phase {phase_of_trust}"
        );
    }
}

#[test]
fn show_lists_root_states_and_the_next_step() {
    let (state, _) = with_partner();
    let states = |shown: &Value| -> Vec<String> {
        let list = shown["list"].as_array().unwrap();
        list.iter()
            .map(|root| root["state"].as_str().unwrap().to_owned())
            .collect()
    };
    state.json(&["trust", "partner.pem"]);

    let first = state.json(&["rotate-key"]);
    assert_eq!(states(&first), ["signing", "peer", "next"]);
    assert!(first["next_step"].as_str().unwrap().contains("--cancel"));
    assert!(first["warnings"].to_string().contains("add --routine"));

    let cancelled = state.json(&["rotate-key", "--cancel"]);
    assert_eq!(states(&cancelled), ["signing", "peer", "retired"]);
    assert!(cancelled["next_step"].is_null());

    assert_eq!(
        state.json(&["rotate-key", "--routine"])["warnings"],
        json!([])
    );
    let second = state.json(NEXT_PHASE);
    assert_eq!(states(&second), ["signing", "previous", "peer", "retired"]);
    assert!(
        second["warnings"]
            .to_string()
            .contains("began as a routine one")
    );

    let text = String::from_utf8(state.run(&["show"]).stdout).unwrap();
    let partner = second["list"][2]["fingerprint"].as_str().unwrap();
    assert!(
        text.contains(&format!("peer root from `ca trust`, SHA-256 {partner}")),
        "{text}"
    );
    let removed = state.json(&["trust", "--remove", partner]);
    assert_eq!(
        states(&removed),
        ["signing", "previous", "retired", "retired"]
    );
}

#[test]
fn every_command_shows_what_a_key_replacement_waits_for() {
    let (state, _) = with_partner();
    let waiting = state.json(&["rotate-key"])["rollover"]["waiting_for"].clone();
    assert_ne!(waiting, json!([]));

    for command in [
        "init",
        "rotate",
        "rotate --if-due",
        "trust partner.pem",
        "trust partner.pem --remove",
    ] {
        let shown = state.json(&Vec::from_iter(command.split(' ')));
        assert_eq!(shown["rollover"]["waiting_for"], waiting, "{command}");
    }
}

#[test]
fn ineffective_trust_file_causes_a_warning() {
    let (state, partner) = with_partner();
    fs::write(state.path("below.pem"), partner.intermediate("mesh").pem()).unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let same_key = params.self_signed(partner.key()).unwrap();
    fs::write(state.path("same-key.pem"), same_key.pem()).unwrap();

    for (command, expected) in [
        ("trust partner.pem", "[]"),
        ("trust below.pem --remove", "was not removed"),
        ("trust same-key.pem --remove", "[]"),
        ("trust partner.pem --remove", "was not removed"),
        ("trust below.pem", "is not self-signed"),
        ("trust partner.pem", "was retired"),
    ] {
        let warnings = state.json(&Vec::from_iter(command.split(' ')))["warnings"].to_string();
        assert!(warnings.contains(expected), "{command}: {warnings}");
    }
}

#[test]
fn the_root_that_signs_cannot_be_removed() {
    let (state, _) = with_partner();
    let own = state.export_roots();

    let output = state.run(&["trust", "--remove", own.to_str().unwrap()]);

    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("use `ca rotate-key`"));
}

#[test]
fn a_command_without_a_root_says_where_it_looked() {
    let state = State::new();
    fs::write(state.path("partner.pem"), Authority::new("partner").pem()).unwrap();
    for command in ["show", "rotate", "rotate-key", "trust partner.pem"] {
        let output = state.run(&Vec::from_iter(command.split(' ')));

        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            error.contains(state.path("state").to_str().unwrap()),
            "{error}"
        );
        assert!(error.contains("--source kubernetes"), "{error}");
    }
}
