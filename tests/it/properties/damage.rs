//! A mistake in a manifest never opens a protected path: not while the gateway runs, not after a
//! restart, and not after a stop and start. Only a manifest that an API server would accept may
//! open it, and then a warning names the object. A mistake that refuses the folder changes no
//! response. [`super::slips`] varies each field of each kind.

mod mistakes;
mod sites;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use self::mistakes::{Damage, Demand};
use self::sites::Site;
use super::client::{Client, Probe, Protocol};
use super::objects::{Namespace, gateway_class, listeners, parent, yaml};
use super::servers::Servers;
use super::{Violations, seeds};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::{Launcher, portcullis};

const SITES: usize = 200;

#[test]
fn a_denied_request_stays_denied_through_any_mistake() {
    let mut violations = Violations::default();
    for seed in seeds(1) {
        // One refused file would keep the other mistakes from being applied.
        round(seed, true, &mut violations);
        round(seed, false, &mut violations);
    }
    violations.assert_none();
}

#[test]
fn keep_objects_false_deletes_the_stored_manifests() {
    let gateway = Setup::new()
        .setting("state-dir: state")
        .manifest(yaml([&gateway_class()]))
        .start();
    let stored = gateway.path("state/last-good-manifests");
    eventually("the manifest is stored", || stored.exists());
    let launcher = stop(gateway);
    launcher.folder.set("keep-objects: false");
    let command = launcher.command(portcullis());
    let _gateway = launcher.spawn(command).ready();
    eventually("the manifest is deleted", || !stored.exists());
}

struct Case {
    site: Site,
    damage: Damage,
    /// Whether the damage is done while the gateway is stopped.
    is_late: bool,
    /// The gateway has reported the object or its file since the damage.
    is_reported: bool,
}

fn round(seed: u64, must_refuse: bool, violations: &mut Violations) {
    let rng = &mut Rng::with_seed(seed);
    let servers = Servers::start(&["app", "public", "marker"]).with("guard", |_| (401, ""));
    let namespace = Namespace {
        name: "shop".into(),
        year: 2020,
    };
    let edge = namespace.gateway("edge", &listeners(None, "Same")[..1]);
    let mut cases: Vec<_> = (0..SITES)
        .map(|number| {
            let site = Site::random(rng, number);
            Case {
                damage: Damage::random(rng, &site, must_refuse),
                site,
                is_late: rng.bool(),
                is_reported: false,
            }
        })
        .collect();

    let mut objects = vec![gateway_class(), edge.clone()];
    objects.extend(
        ["app", "guard", "public"]
            .into_iter()
            .flat_map(|it| namespace.service(it, &[servers.address(it)])),
    );
    for Case { site, .. } in &cases {
        let parent = site.is_route.then(|| parent(&edge));
        let mut public = namespace.route(
            &format!("public-{}", site.name),
            parent.as_ref(),
            Some(&site.host),
        );
        objects.push(public.path("Prefix", "/", "public").object());
    }
    let mut marker = namespace.route("marker", None, Some("marker.test"));
    objects.push(marker.path("Prefix", "/", "marker").object());
    let marker_at = |server| yaml(&namespace.service("marker", &[servers.address(server)]));
    let setup = Setup::new()
        .manifest(yaml(&objects))
        .named("marker.yaml", &marker_at("public"));
    let first = cases
        .iter()
        .filter_map(|case| Some((case.site.file(), case.site.first_version()?)));
    let gateway = first
        .fold(setup, |setup, (file, text)| setup.named(&file, &text))
        .start();

    let mut client = Client::new(&gateway, &Authority::new("clients"));
    for Case { site, .. } in &cases {
        assert_eq!(
            served_by(&mut client, site, "/admin/users").as_deref(),
            site.first_server(),
            "seed {seed}:\n{}",
            site.text
        );
    }

    for case in cases.iter().filter(|case| !case.is_late) {
        gateway.write(&case.site.file(), &case.damage.text);
    }
    // Changes are read in order, and an endpoint moves even if the folder is refused.
    gateway.write("marker.yaml", &marker_at("marker"));
    eventually("the damage is read", || {
        gateway.client().get("marker.test", "/").field("x-server") == Some("marker")
    });
    let mut check = |gateway: &Gateway, cases: &mut [Case], when: &str, has_stopped: bool| {
        let mut client = Client::new(gateway, &Authority::new("clients"));
        let diagnostics = gateway.api("diagnostics");
        for case in cases.iter_mut().filter(|case| has_stopped || !case.is_late) {
            case.is_reported |= diagnostics["diagnostics"]
                .as_array()
                .unwrap()
                .iter()
                .any(|it| names(it, &case.site));
            if let Some(kind) = violation(&mut client, case) {
                let Case {
                    site,
                    damage,
                    is_late,
                    ..
                } = &*case;
                let facts = format!(
                    "{:?}, while stopped: {is_late}, {}",
                    site.history, damage.line
                );
                violations.add(
                    format!("{when}: {} {kind}", damage.kind),
                    seed,
                    format!("{facts}\n{}", damage.text),
                );
            }
        }
    };
    check(&gateway, &mut cases, "while running", false);
    client.disconnect();
    gateway.restart();
    check(&gateway, &mut cases, "after a restart", false);

    let launcher = stop(gateway);
    for case in cases.iter().filter(|case| case.is_late) {
        launcher.folder.write(
            &format!("manifests/{}", case.site.file()),
            &case.damage.text,
        );
    }
    let command = launcher.command(portcullis());
    check(
        &launcher.spawn(command).ready(),
        &mut cases,
        "after a stop and start",
        true,
    );
}

fn stop(mut gateway: Gateway) -> Launcher {
    gateway.terminate();
    gateway.wait();
    Launcher::new(gateway.folder)
}

fn violation(
    client: &mut Client,
    Case {
        site,
        damage,
        is_reported,
        ..
    }: &Case,
) -> Option<&'static str> {
    let server = served_by(client, site, "/admin/users");
    let is_open = server.is_some();
    match damage.demand {
        Demand::Refused if server.as_deref() != site.first_server() => Some("changes the response"),
        Demand::DeniedOrReported if is_open && !is_reported => {
            Some("opens the path without a warning")
        }
        Demand::Denied | Demand::DeniedAlone if is_open => Some("opens the path"),
        Demand::DeniedAlone | Demand::Refused
            if served_by(client, site, "/shop").as_deref() != Some("public") =>
        {
            Some("closes another path")
        }
        _ => None,
    }
}

/// Returns the server that responds to a client without credentials.
fn served_by(client: &mut Client, site: &Site, path: &'static str) -> Option<String> {
    let mut probe = Probe::new(Protocol::Plain, &site.host, path);
    let response = client
        .send(probe.field("x-team", "staff"))
        .response
        .expect("a response");
    response
        .field("x-server")
        .filter(|_| response.status == 200)
        .map(Into::into)
}

fn names(diagnostic: &Value, site: &Site) -> bool {
    let is_of_file = diagnostic["file"]
        .as_str()
        .is_some_and(|file| file.ends_with(&format!("/{}", site.file())));
    diagnostic["severity"] != json!("info")
        && (is_of_file || diagnostic["object"]["name"] == json!(site.name))
}
