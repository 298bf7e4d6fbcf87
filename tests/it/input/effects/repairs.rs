//! Applies a diagnostic's `repair` as a program would.

use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::client::Answer;
use super::stated_effects::{Diagnostic, Object};
use super::table::{Acceptance, Action, Effect, Row, State};
use super::templates::Part;
use crate::fixtures::manifests::secret;
use crate::tls::gate::sites::{ingress, leaf_of, setup, verified};

/// Returns the repaired state. Names and serial numbers come from the diagnostic alone.
pub fn plan(row: &Row, stated: &Diagnostic) -> Result<State, String> {
    let repair = &stated.repair;
    if repair.action != row.repair {
        return Err(format!("expected the repair {:?}", row.repair));
    }

    let mut state = row.state(&row.mistake);
    match (repair.action, &repair.object) {
        (Action::Correct | Action::UnblockOrder, None) => state = row.state(&row.fixed),
        (Action::Correct, Some(object)) => {
            let key = key_of(row, &state, object)?;
            match row.state(&row.fixed).remove(&key) {
                Some(fixed) => state.insert(key, fixed),
                None => state.remove(&key),
            };
        }
        (Action::Create, Some(object)) => add(row, &mut state, &object.kind.to_lowercase(), object),
        (Action::AddEndpoint, Some(service)) => add(row, &mut state, "endpoints", service),
        (Action::ReplaceCertificate, Some(object)) => {
            let key = key_of(row, &state, object)?;
            let serial = repair
                .or_accept_serial
                .as_deref()
                .ok_or("no serial number is offered");
            match row.accept_by {
                None => {
                    state[&key] = json!({"namespace": object.namespace, "certificate": "renewed"})
                }
                Some(Acceptance::Annotation) => state[&key]["accept-certificate"] = serial?.into(),
                Some(Acceptance::Setting) => {
                    let line = format!("accept-certificates: ['{}']", serial?);
                    state.insert("setting accepted".into(), json!({"line": line}));
                }
            }
        }
        _ => return Err("the object does not fit the action".into()),
    }
    Ok(state)
}

fn add(row: &Row, state: &mut State, template: &str, object: &Object) {
    let mut parameters = row.supply.clone();
    parameters.insert("namespace".into(), object.namespace.clone().into());
    state.insert(format!("{template} {}", object.name), parameters.into());
}

fn key_of(row: &Row, state: &State, object: &Object) -> Result<String, String> {
    let found = state.iter().find(|(key, parameters)| {
        let part = Part::new(row, key, parameters);
        part.get("kind") == object.kind
            && part.get("namespace") == object.namespace
            && part.get("name") == object.name
    });
    let (key, _) = found.ok_or("the object to repair does not exist")?;
    Ok(key.clone())
}

/// Checks the response after the fix.
pub fn check(row: &Row, stated: &Diagnostic, answer: &Answer) -> Result<(), String> {
    let is_repaired = if let Some(summary) = &row.then {
        answer.summary() == *summary
    } else if row.accept_by.is_some() {
        answer.serial == stated.repair.or_accept_serial && answer.backend.is_some()
    } else if row.says.effect == Some(Effect::Unguarded) {
        matches!(answer.status, Some(400 | 401 | 403))
    } else {
        answer.works()
    };

    if is_repaired {
        Ok(())
    } else {
        Err(format!("after the repair, the client gets {answer:?}"))
    }
}

#[test]
fn accepting_the_served_certificate_does_not_release_a_held_one() {
    const HOST: &str = "shop.example";
    let second = Authority::new("second");
    let first = Authority::new("first").leaf(&[HOST]).issue();
    let served = second.leaf(&[HOST]).serial(0x2a).issue();
    let held = Authority::new("(STAGING) root")
        .leaf(&[HOST])
        .serial(0x3b)
        .issue();
    let gateway = setup("")
        .manifest(ingress(HOST, Some("tls")))
        .named("tls.yaml", &secret("tls", &first))
        .start();

    let offered = |reason: &str| -> Vec<Value> {
        let response = gateway.api("diagnostics");
        let all = response["diagnostics"].as_array().unwrap().iter();
        all.filter(|found| found["reason"] == reason)
            .map(|found| found["repair"]["or_accept_serial"].clone())
            .collect()
    };
    let renew = |pair: &PemPair, reason: &str| {
        gateway.write("tls.yaml", &secret("tls", pair));
        eventually(reason, || !offered(reason).is_empty());
    };

    renew(&served, "RootChanged");
    assert_eq!(offered("RootChanged"), ["2a"]);

    renew(&held, "StagingCertificate");
    assert_eq!(offered("RootChanged"), ["2a"]);
    assert_eq!(offered("StagingCertificate"), ["3b"]);

    let accepted = "namespace: default, annotations: {portcullis.dev/accept-certificate: 2a}";
    gateway.write(
        "tls.yaml",
        &secret("tls", &held).replace("namespace: default", accepted),
    );
    eventually("the warning ends", || offered("RootChanged").is_empty());
    assert_eq!(offered("StagingCertificate"), ["3b"]);
    assert_eq!(
        verified(&gateway, &second.pem(), HOST),
        Ok(leaf_of(&served))
    );
}
