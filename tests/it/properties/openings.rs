//! An edit that lets a refused request reach a backend is listed by `diff`, and the running gateway
//! warns. A changed value is only listed, and an edit that keeps every guard causes neither.
//!
//! Real requests, sent before and after the edit, decide what has opened.

mod hosts;

use std::collections::BTreeSet;
use std::fs;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use self::hosts::{BOT, EditKind, Host, common_objects, manifests};
use super::client::{Client, OFFICE, PASSWORD, PresentedCertificate, Probe, Protocol};
use super::objects::yaml;
use super::servers::Servers;
use super::{Violations, seeds};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;

const HOSTS: usize = 50;

const PATHS: [&str; 8] = [
    "/",
    "/admin",
    "/admin/users",
    "/admin/public/page",
    "/admin/setup.php",
    "/api/admin/users",
    "/api/items",
    "/secret/key",
];

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Refused,
    Forwarded,
    /// A redirect, or a path without a route.
    Other,
}

/// Returns a request of each kind of visitor for each path.
fn probes(host: &str) -> Vec<Probe> {
    let mut all = Vec::new();
    for path in PATHS {
        all.push(Probe::new(Protocol::Plain, host, path));

        let stranger = Probe::new(Protocol::Http1, host, path);
        let mut add = |change: fn(&mut Probe)| {
            let mut probe = stranger.clone();
            change(&mut probe);
            all.push(probe);
        };
        add(|_| {});
        add(|probe| probe.peer.source = OFFICE);
        add(|probe| probe.peer.certificate = Some(PresentedCertificate::Trusted));
        add(|probe| probe.method = "POST");
        add(|probe| _ = probe.field("authorization", PASSWORD));
        add(|probe| _ = probe.field(BOT, "1"));
    }
    all
}

fn visit(gateway: &Gateway, clients: &Authority, hosts: &[Host]) -> Vec<Vec<Fate>> {
    let mut client = Client::new(gateway, clients);
    let mut all = Vec::new();
    for host in hosts {
        let mut fates = Vec::new();
        for probe in probes(&host.name) {
            fates.push(match client.send(&probe).status() {
                Some(200) => Fate::Forwarded,
                Some(400 | 401 | 403) | None => Fate::Refused,
                Some(_) => Fate::Other,
            });
        }
        all.push(fates);
        client.disconnect();
    }
    all
}

/// Returns the list `opened` of `diff`.
fn predict(before: &str, after: &str) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    let files = [("old.yaml", before), ("new.yaml", after)].map(|(name, text)| {
        let file = folder.path().join(name);
        fs::write(&file, text).unwrap();
        file
    });
    let mut command = portcullis();
    let output = command.arg("diff").args(files).arg("--output=json");
    let report: Value = serde_json::from_slice(&output.output().unwrap().stdout).unwrap();
    assert!(report["refused"].is_null(), "{report}");
    report["opened"].as_array().cloned().unwrap_or_default()
}

fn hosts_with_warning(gateway: &Gateway) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for found in gateway.api("diagnostics")["diagnostics"]
        .as_array()
        .unwrap()
    {
        if found["reason"] == "GuardRemoved" {
            let named = found["hosts"].as_array().into_iter().flatten();
            hosts.extend(named.map(|host| host.as_str().unwrap().to_owned()));
        }
    }
    hosts
}

/// Whether an entry of `opened` stands for the request: it is the longest path of either version
/// that the request starts with, or a regular expression that matches it.
fn is_listed(listed: &[&str], versions: [&Host; 2], request: &str) -> bool {
    let literal = versions.into_iter().flat_map(Host::literal_paths);
    let covering = literal.filter(|path| request.starts_with(path));
    let closest = covering.max_by_key(|path| path.len());

    listed.iter().any(|path| {
        Some(*path) == closest
            || path.starts_with("/api(") && request.starts_with("/api")
            || path.contains(".php") && request.ends_with(".php")
    })
}

fn round(seed: u64, violations: &mut Violations, opening_edits: &mut BTreeSet<&'static str>) {
    let rng = &mut Rng::with_seed(seed);
    let servers = Servers::start(&["web", "other"]).with("guard", |_| (401, ""));
    let clients = Authority::new("clients");
    let common = yaml(&common_objects(&servers, &clients));

    let mut before: Vec<_> = (0..HOSTS).map(|it| Host::random(rng, it)).collect();
    let mut after = before.clone();
    let edits: Vec<_> = after.iter_mut().map(|host| host.edit(rng)).collect();

    // The warning for this host shows that the gateway has judged the whole edit.
    before.push(Host::marker(
        json!({"allowlist-source-range": "10.0.0.0/8"}),
    ));
    after.push(Host::marker(json!({})));
    let [old, new] = [&before, &after].map(|it| common.clone() + &manifests(it, &servers));

    let gateway = Setup::new()
        .setting("ssl-redirect: false")
        .setting("log-level: error")
        .named("all.yaml", &old)
        .start();
    let fates_before = visit(&gateway, &clients, &before[..HOSTS]);
    gateway.write("all.yaml", &new);
    eventually("the edit is judged", || {
        hosts_with_warning(&gateway).contains(&after[HOSTS].name)
    });
    let fates_after = visit(&gateway, &clients, &after[..HOSTS]);
    let warned = hosts_with_warning(&gateway);
    let predicted = predict(&old, &new);

    for (number, edit) in edits.into_iter().enumerate() {
        let versions = [&before[number], &after[number]];
        let name = &before[number].name;
        let entries = predicted.iter().filter(|entry| entry["host"] == **name);
        let listed = Vec::from_iter(entries.map(|entry| entry["path"].as_str().unwrap()));
        let mut report = |kind: &str, detail: String| {
            let [old, new] = versions.map(|it| manifests(std::slice::from_ref(it), &servers));
            let case = format!("{detail}\nlisted: {listed:?}\nbefore:\n{old}after:\n{new}");
            violations.add(format!("{}: {kind}", edit.name), seed, case);
        };

        let fates = fates_before[number].iter().zip(&fates_after[number]);
        for (probe, fates) in probes(name).iter().zip(fates) {
            if fates != (&Fate::Refused, &Fate::Forwarded) {
                continue;
            }
            opening_edits.insert(edit.name);
            if !is_listed(&listed, versions, probe.path) {
                report("diff misses an opened path", probe.to_string());
            }
            if edit.kind != EditKind::ChangesValue && !warned.contains(name) {
                report("the gateway does not warn", probe.to_string());
            }
        }

        if edit.kind != EditKind::MayOpen && warned.contains(name) {
            report("the gateway warns without a cause", String::new());
        }
        if edit.kind == EditKind::KeepsGuards && !listed.is_empty() {
            report("diff lists a path without a cause", String::new());
        }
    }
}

#[test]
fn an_edit_that_opens_a_path_is_listed_and_reported() {
    let mut violations = Violations::default();
    let mut opening_edits = BTreeSet::new();
    for seed in seeds(3) {
        round(seed, &mut violations, &mut opening_edits);
    }
    violations.assert_none();
    assert!(
        opening_edits.len() >= 3,
        "only {opening_edits:?} opened a path"
    );
}
