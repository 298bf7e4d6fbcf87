//! `ca trust`, alone and during a replacement of the key.

use std::fs;

use portcullis::testing::certificates::Authority;
use serde_json::{Value, json};

use super::State;

const NEXT_PHASE: &[&str] = &["rotate-key", "--force"];

/// A new CA. The root of the returned partner is in `partner.pem`, and is not trusted yet.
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

/// Makes the Secret look like that of a release without this annotation.
fn remove_annotation(state: &State, name: &str) {
    let path = state.secret_path("istio-system/istio-ca-secret");
    let mut secret: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let annotations = secret["metadata"]["annotations"].as_object_mut().unwrap();
    annotations.remove(name).unwrap();
    fs::write(path, secret.to_string()).unwrap();
}

#[test]
fn a_key_replacement_keeps_the_partner_of_a_bundle_and_drops_the_old_root_in_it() {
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
fn a_root_that_an_earlier_release_added_is_dropped_unless_it_is_added_again() {
    for is_added_again in [false, true] {
        let (state, _) = with_partner();
        state.json(&["trust", "partner.pem"]);
        remove_annotation(&state, "ca.portcullis.dev/foreign-roots");

        let first = state.json(NEXT_PHASE);
        assert_eq!(
            subjects(&first["rollover"]["drops"]),
            ["O=cluster.local", "CN=partner"]
        );
        if is_added_again {
            state.json(&["trust", "partner.pem"]);
        }
        state.json(NEXT_PHASE);
        let last = state.json(NEXT_PHASE);

        assert_eq!(
            subjects(&last["roots"]).contains(&"CN=partner"),
            is_added_again
        );
    }
}

#[test]
fn the_old_root_is_dropped_although_it_was_removed_and_added_again() {
    for is_from_earlier_release in [false, true] {
        let (state, _) = with_partner();
        fs::copy(state.export_roots(), state.path("old.pem")).unwrap();
        state.json(NEXT_PHASE);
        state.json(NEXT_PHASE);
        if is_from_earlier_release {
            remove_annotation(&state, "ca.portcullis.dev/rollover-old-key");
        }

        state.json(&["trust", "old.pem", "--remove"]);
        let added = state.json(&["trust", "old.pem"]);
        let last = state.json(NEXT_PHASE);

        assert!(added["warnings"].to_string().contains("still drops"));
        assert_eq!(subjects(&last["roots"]), ["O=cluster.local"]);
    }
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
fn a_file_that_does_not_have_the_intended_effect_causes_a_warning() {
    let (state, partner) = with_partner();
    fs::write(state.path("below.pem"), partner.intermediate("mesh").pem()).unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let same_key = params.self_signed(partner.key()).unwrap();
    fs::write(state.path("same-key.pem"), same_key.pem()).unwrap();

    for (command, expected) in [
        ("trust partner.pem", "[]"),
        ("trust below.pem --remove", "was not removed"),
        (
            "trust same-key.pem --remove",
            "another trusted root has the key",
        ),
        ("trust partner.pem --remove", "[]"),
        ("trust below.pem", "is not self-signed"),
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
