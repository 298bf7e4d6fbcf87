//! Newer objects in another namespace change no response for the paths of a host's owner. Their
//! backends get none of the owner's requests, and the owner's protected backends get none of
//! theirs.
//!
//! The neighbors never have anything that may legitimately change a response: a more specific host,
//! path or match for a probe, or a usable client certificate requirement on a host that has none.

mod answers;
mod neighbors;
mod owners;

use fastrand::Rng;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::Value;

use self::answers::{Answer, observe};
use self::neighbors::{Neighbor, Neighborhood};
use self::owners::{Owner, Platform};
use super::client::Client;
use super::objects::{Namespace, yaml};
use super::servers::{Servers, has_cookie};
use super::{Violations, seeds};
use crate::fixtures::gateway::{Gateway, Setup};

const OWNERS: usize = 20;

/// A batch of neighbor objects, which replaces the previous batch.
#[derive(Clone, Copy)]
enum Wave {
    /// A neighbor for each owner, with objects for its hosts.
    Local,
    /// One neighbor, with objects for all hosts.
    Global,
}

/// Global waves have no mirrors, so all copies have arrived after the last wave.
const WAVES: [Wave; 7] = [
    Wave::Local,
    Wave::Local,
    Wave::Global,
    Wave::Local,
    Wave::Local,
    Wave::Local,
    Wave::Global,
];

#[test]
fn a_namespace_does_not_affect_the_paths_of_another() {
    let mut violations = Violations::default();
    for seed in seeds(3) {
        println!("seed {seed}");
        round(seed, &mut violations);
    }
    violations.assert_none();
}

fn round(seed: u64, violations: &mut Violations) {
    let rng = &mut Rng::with_seed(seed);
    let servers =
        Servers::start(&["web", "api", "mirror", "neighbor", "marker"]).with("login", |request| {
            if has_cookie(request, "sid=ann") {
                (200, "X-User: ann\r\n")
            } else {
                (401, "")
            }
        });
    let passthrough = Backend::secured_echo(&Authority::new("neighbor").leaf(&["*.test"]).issue());
    let platform = Platform::new(&servers, !seed.is_multiple_of(3));
    let owners: Vec<Owner> = (0..OWNERS)
        .map(|number| platform.owner(rng, number))
        .collect();
    let objects = owners
        .iter()
        .flat_map(|owner| owner.objects.iter().chain(&owner.resources));
    let setup = Setup::new()
        .setting("use-http3: true")
        .setting("enable-ssl-passthrough: true");
    let gateway = setup
        .manifest(yaml(objects.chain(&platform.objects())))
        .start();

    let mut client = Client::new(&gateway, &platform.clients);
    let before: Vec<Vec<Answer>> = owners
        .iter()
        .map(|owner| observe(owner, &gateway, &mut client, &servers).collect())
        .collect();
    for (owner, answers) in owners.iter().zip(&before) {
        assert_serves_its_users(owner, answers, seed);
    }

    let mut sent = Vec::new();
    for (wave, kind) in WAVES.into_iter().enumerate() {
        let neighborhood = Neighborhood {
            platform: &platform,
            wave,
            passthrough: passthrough.address(),
        };
        let neighbors: Vec<Neighbor> = match kind {
            Wave::Local => owners
                .iter()
                .map(|owner| neighborhood.local(rng, owner))
                .collect(),
            Wave::Global => vec![neighborhood.global(rng)],
        };
        apply(
            &gateway,
            &servers,
            wave,
            neighbors
                .iter()
                .flat_map(|it| it.objects.iter().chain(&it.resources)),
        );
        for ((owner, before), neighbor) in owners.iter().zip(&before).zip(neighbors.iter().cycle())
        {
            let manifests = format!(
                "owner:\n{}neighbor:\n{}",
                yaml(&owner.objects),
                yaml(&neighbor.objects)
            );
            for (before, after) in
                before
                    .iter()
                    .zip(observe(owner, &gateway, &mut client, &servers))
            {
                let case = format!("{manifests}{}", after.request);
                if before.seen != after.seen {
                    let status = after.seen.get("status").map_or("TLS 1.2", String::as_str);
                    let kind = format!(
                        "{} changes an answer of {} ({status})",
                        neighbor.label, owner.label
                    );
                    violations.add(kind, seed, format!("{case}\n{}", before.difference(&after)));
                    break;
                }
                let kind = format!("{} gets a request for {}", neighbor.label, owner.label);
                sent.extend(
                    after
                        .number
                        .map(|number| (number, &["neighbor"][..], kind, case)),
                );
            }
            for probe in neighbor.probes(rng, owner) {
                let kind = format!(
                    "{} reaches a protected backend of {}",
                    neighbor.label, owner.label
                );
                sent.push((
                    client.send(&probe).number,
                    owner.protected,
                    kind,
                    format!("{manifests}{probe}"),
                ));
            }
        }
    }

    let mut served = 0;
    for (number, forbidden, kind, case) in sent {
        let arrivals = servers.arrivals(number);
        served += usize::from(arrivals.iter().any(|arrival| arrival.server == "neighbor"));
        if let Some(arrival) = arrivals
            .iter()
            .find(|arrival| forbidden.contains(&arrival.server))
        {
            violations.add(kind, seed, format!("{case}\n{arrival}"));
        }
    }
    assert!(
        served >= OWNERS,
        "seed {seed}: the neighbors served only {served} requests"
    );
}

/// Checks that the site works, because equal responses would mean nothing otherwise.
fn assert_serves_its_users(owner: &Owner, answers: &[Answer], seed: u64) {
    for ((probe, expected), answer) in owner.probes.iter().zip(answers) {
        let server = answer.seen.get("response x-server").map(String::as_str);
        assert_eq!(
            server,
            *expected,
            "seed {seed}: {probe}\n{:#?}\n{}",
            answer.seen,
            yaml(&owner.objects)
        );
    }
}

/// Waits until the gateway serves the objects, which are in one file with a host for this wave.
fn apply<'a>(
    gateway: &Gateway,
    servers: &Servers,
    wave: usize,
    objects: impl Iterator<Item = &'a Value>,
) {
    let (namespace, host) = (
        Namespace {
            name: "marker".into(),
            year: 2020,
        },
        format!("wave-{wave}.marker.test"),
    );
    let mut marker = namespace.service("marker", &[servers.address("marker")]);
    marker.push(
        namespace
            .route(&format!("wave-{wave}"), None, Some(&host))
            .path("Prefix", "/", "marker")
            .object(),
    );
    gateway.write("neighbors.yaml", &(yaml(objects) + &yaml(&marker)));
    eventually(&host, || {
        gateway.client().get(&host, "/").field("x-server") == Some("marker")
    });
}
