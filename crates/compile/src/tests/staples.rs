//! Staples on their way from the OCSP source to the handshake, and rotations that wait for them.

use std::sync::{Arc, LazyLock};

use portcullis_base::clock::Timestamp;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::Stapling;
use portcullis_certs::ocsp::{OcspReport, OcspState, Staple};
use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_settings::Settings;
use portcullis_store::Event;
use portcullis_store::objects::{Kind, Metadata, Object, ObjectName, Secret, SecretOrigin};

use serde_json::{Value, json};

use super::objects::*;
use super::{World, gateways};

const URL: &str = "http://ocsp.test/";
static AUTHORITY: LazyLock<Authority> =
    LazyLock::new(|| Authority::new("root").intermediate("intermediate"));

fn stapled(names: &[&str]) -> Arc<KeyPair> {
    Arc::new(AUTHORITY.leaf(names).ocsp_responder(URL).issue().parse())
}

fn must_staple(names: &[&str]) -> Arc<KeyPair> {
    Arc::new(
        AUTHORITY
            .leaf(names)
            .ocsp_responder(URL)
            .must_staple()
            .issue()
            .parse(),
    )
}

fn plain(names: &[&str]) -> Arc<KeyPair> {
    Arc::new(AUTHORITY.pair(names))
}

fn secret(name: &str, pair: &Arc<KeyPair>) -> Object {
    of_origin(SecretOrigin::Object, metadata(name), pair)
}

fn of_origin(origin: SecretOrigin, metadata: Metadata, pair: &Arc<KeyPair>) -> Object {
    Object::Secret(Secret {
        metadata,
        kind: "kubernetes.io/tls".into(),
        origin,
        pair: Some(Ok(pair.clone())),
        completion: None,
        fields: Default::default(),
        ticket_keys: None,
        account: None,
        file: None,
        authorities: None,
        users: Default::default(),
        client_ca: None,
    })
}

fn serving(pair: &Arc<KeyPair>) -> World {
    World::new([
        secret("tls", pair),
        ingress("a").path("a.test", "/", "web").tls().object(),
    ])
}

fn serial(world: &World) -> &str {
    let certificates = world
        .compiled
        .snapshot
        .certificates
        .find("a.test")
        .expect("a certificate");
    &certificates.iter().next().unwrap().certificate.pair.serial
}

fn status(pair: &KeyPair, state: OcspState) -> OcspReport {
    OcspReport {
        state,
        ..OcspReport::pending(pair.fingerprint)
    }
}

/// Returns a good status as of `this_update`. The staple is not verified here.
fn good(pair: &KeyPair, this_update: i64) -> OcspReport {
    let this_update = Timestamp::from_unix(this_update);
    let next_update = this_update + 3600;
    let staple = Staple {
        der: [1, 2, 3].into(),
        this_update,
        next_update,
        produced_at: this_update,
    };
    OcspReport {
        staple: Some(Arc::new(staple)),
        ..status(pair, OcspState::Good)
    }
}

impl World {
    fn hear(&mut self, status: OcspReport) {
        self.store.apply(Event::Staple(Arc::new(status)));
        self.compile();
    }

    fn after(&mut self, seconds: i64) {
        self.now += seconds;
        self.compile();
    }

    fn stapling(&self, pair: &KeyPair) -> Option<&Arc<Stapling>> {
        self.compiled.snapshot.certificates.stapling(pair)
    }

    fn is_stapled(&self, pair: &KeyPair) -> bool {
        self.stapling(pair)
            .is_some_and(|stapling| stapling.stapled.is_some())
    }

    /// Returns the diagnostics, except the one about the missing Service.
    fn reported(&self) -> Vec<(&'static str, String)> {
        self.reasons()
            .into_iter()
            .filter(|(reason, _)| *reason != "ServiceNotFound")
            .collect()
    }

    /// Returns the newly requested serial numbers, and the number of leaves that no longer need a
    /// staple.
    fn demand(&self) -> (Vec<&str>, usize) {
        let demand = &self.compiled.staple_demand;
        (
            demand
                .wanted
                .iter()
                .map(|wanted| &*wanted.pair.serial)
                .collect(),
            demand.dropped.len(),
        )
    }
}

#[test]
fn staples_are_added_and_removed_with_their_certificate() {
    let (pair, other) = (stapled(&["a.test"]), stapled(&["b.test"]));
    let mut world = serving(&pair);
    assert_eq!(world.demand(), (vec![&*pair.serial], 0));
    assert_eq!(
        world.stapling(&pair).unwrap().status.state,
        OcspState::Pending
    );

    world.hear(good(&pair, 1000));
    assert!(world.is_stapled(&pair));
    assert!(world.stapling(&other).is_none(), "not in use");
    assert_eq!(
        world.demand(),
        (vec![], 0),
        "a response does not change the demand"
    );

    world.delete(Kind::Ingress, "a", "a");
    assert_eq!(world.demand(), (vec![], 1));
    assert!(world.stapling(&pair).is_none());
    assert_eq!(world.compiled.wanted_staples().count(), 0);
}

#[test]
fn the_expiry_of_the_certificate_of_a_listener_is_reported() {
    let pair = plain(&["a.test"]);
    let listener = json!({ "name": "a", "protocol": "HTTPS", "port": 443, "tls": { "certificateRefs": [{ "name": "tls" }] } });
    let gateway = gateways::object(
        Kind::Gateway,
        json!({ "gatewayClassName": "web", "listeners": [listener] }),
    );
    let secret = of_origin(
        SecretOrigin::Object,
        Metadata::named(ObjectName::new("default", "tls")),
        &pair,
    );
    let mut world = World::new([secret, gateways::class(&Value::Null), gateway]);
    assert_eq!(world.reported(), []);
    for reason in ["CertificateExpiring", "CertificateExpired"] {
        world.after(world.compiled.recheck_at().unwrap() - world.now);
        assert!(
            matches!(&world.reported()[..], [(it, _)] if *it == reason),
            "{:?}",
            world.reported()
        );
    }
}

#[test]
fn the_expiry_of_the_mesh_certificate_is_reported() {
    let name = ObjectName::new("default", "tls");
    let hbone_certificate = Some(portcullis_settings::locations::KeyPairLocation::Secret(
        name.clone(),
    ));
    let secret = of_origin(
        SecretOrigin::Object,
        Metadata::named(name),
        &plain(&["a.test"]),
    );
    let mut world = World::with(
        Settings {
            hbone_certificate,
            ..Settings::default()
        },
        [secret],
    );
    for reason in ["CertificateExpiring", "CertificateExpired"] {
        let is_reported = |world: &World| world.reasons().iter().any(|(it, _)| *it == reason);
        assert!(!is_reported(&world));
        world.after(world.compiled.recheck_at().unwrap() - world.now);
        assert!(is_reported(&world), "{:?}", world.reasons());
    }
}

#[test]
fn a_new_staple_affects_only_its_certificate() {
    let pair = stapled(&["a.test"]);
    let mut world = serving(&pair);
    world.hear(good(&pair, 1000));
    let certificates = world
        .compiled
        .snapshot
        .certificates
        .find("a.test")
        .unwrap()
        .clone();
    let first = world.stapling(&pair).unwrap().clone();
    world.hear(good(&pair, 2000));
    assert!(
        world
            .stapling(&pair)
            .unwrap()
            .status
            .staple
            .as_ref()
            .unwrap()
            .this_update
            == Timestamp::from_unix(2000)
    );
    assert!(Arc::ptr_eq(
        &certificates,
        world.compiled.snapshot.certificates.find("a.test").unwrap()
    ));
    assert!(!Arc::ptr_eq(&first, world.stapling(&pair).unwrap()));

    let before = world.stapling(&pair).unwrap().clone();
    world.hear(good(&pair, 2000));
    assert!(
        Arc::ptr_eq(&before, world.stapling(&pair).unwrap()),
        "the same again is no change"
    );
}

#[test]
fn certificates_without_a_responder_are_not_tracked() {
    let pair = plain(&["a.test"]);
    let mut world = serving(&pair);
    assert_eq!(world.demand(), (vec![], 0));
    assert_eq!(world.compiled.snapshot.certificates.staples.len(), 0);
    world.apply([secret("tls", &plain(&["a.test"]))]);
    assert_eq!(world.demand(), (vec![], 0));
    assert_eq!(world.reported(), []);
}

#[test]
fn each_leaf_is_requested_once_with_its_issuer() {
    let issued = AUTHORITY
        .leaf(&["a.test", "b.test"])
        .ocsp_responder(URL)
        .issue();
    let alone = PemPair {
        chain_pem: String::new(),
        ..issued.clone()
    };
    let (alone, whole) = (Arc::new(alone.parse()), Arc::new(issued.parse()));
    assert!(alone.fingerprint == whole.fingerprint && alone.digest != whole.digest);

    let pem = |name: &str, pair| {
        of_origin(
            SecretOrigin::PemPair,
            Metadata::named(ObjectName::new("files", name)),
            pair,
        )
    };
    let mut world = World::new([pem("1", &alone)]);
    world.hear(status(&alone, OcspState::IssuerUnknown));
    assert_eq!(world.reported(), [("OcspIssuerUnknown", "1".into())]);

    // Another Secret provides the issuer, so the request can be built and both get the staple.
    world.apply([
        secret("tls", &whole),
        ingress("b").path("b.test", "/", "web").tls().object(),
    ]);
    assert_eq!(world.compiled.staple_demand.wanted.len(), 1);
    assert_eq!(
        world.compiled.staple_demand.wanted[0].pair.digest,
        whole.digest
    );
    world.hear(good(&whole, 1000));
    assert!(world.is_stapled(&alone) && world.is_stapled(&whole));
    assert_eq!(world.compiled.wanted_staples().count(), 1);

    world.delete(Kind::Ingress, "a", "b");
    assert_eq!(
        world.compiled.staple_demand.wanted[0].pair.digest, alone.digest,
        "back to the one that is left"
    );
    assert!(world.stapling(&whole).is_none());
}

#[test]
fn revoked_and_unknown_certificates_are_reported() {
    let pair = stapled(&["a.test"]);
    let mut world = serving(&pair);
    world.hear(good(&pair, 1000));
    for (state, reason) in [
        (OcspState::Revoked, "CertificateRevoked"),
        (OcspState::Unknown, "CertificateUnknown"),
        (OcspState::Error, "OcspFailed"),
    ] {
        world.hear(status(&pair, state));
        assert!(!world.is_stapled(&pair));
        assert_eq!(world.reported(), [(reason, "tls".into())]);
    }
    world.hear(good(&pair, 2000));
    assert_eq!(world.reported(), []);
}

#[test]
fn must_staple_rotation_waits_for_first_staple() {
    let (old, new) = (plain(&["a.test"]), must_staple(&["a.test"]));
    let mut world = serving(&old);
    world.apply([secret("tls", &new)]);
    assert_eq!(serial(&world), &*old.serial);
    assert_eq!(
        world.demand(),
        (vec![&*new.serial], 0),
        "a staple is requested for the pending certificate"
    );
    assert_eq!(world.reported(), [("AwaitingStaple", "a".into())]);

    world.hear(OcspReport {
        last_error: Some("refused".into()),
        ..status(&new, OcspState::Error)
    });
    assert_eq!(
        serial(&world),
        &*old.serial,
        "a failure does not end the wait"
    );
    world.after(29);
    assert_eq!(serial(&world), &*old.serial);
    world.hear(good(&new, 1000));
    assert_eq!(serial(&world), &*new.serial);
    assert!(world.is_stapled(&new));
    assert_eq!(world.reported(), []);

    world.hear(status(&new, OcspState::Error));
    assert_eq!(serial(&world), &*new.serial, "once in use it stays");
    assert_eq!(world.reported(), [("MustStapleUnstapled", "tls".into())]);
}

#[test]
fn must_staple_is_served_unstapled_after_deadline() {
    let old = plain(&["a.test"]);
    let mut world = serving(&old);
    let started_at = world.now;
    world.apply([secret("tls", &must_staple(&["a.test"]))]);
    assert_eq!(world.compiled.recheck_at(), Some(started_at + 30));
    world.after(20);
    // Another rotation does not restart the wait, which could otherwise last forever.
    let last = must_staple(&["a.test"]);
    world.apply([secret("tls", &last)]);
    assert_eq!(serial(&world), &*old.serial);
    assert_eq!(world.demand(), (vec![&*last.serial], 1));
    world.after(10);
    assert_eq!(serial(&world), &*last.serial);
    assert_eq!(world.reported(), [("MustStapleUnstapled", "tls".into())]);
}

#[test]
fn rotations_without_must_staple_wait_only_briefly() {
    let rotated = |heard: Option<fn(&KeyPair) -> OcspReport>, seconds| {
        let (old, new) = (stapled(&["a.test"]), stapled(&["a.test"]));
        let mut world = serving(&old);
        world.apply([secret("tls", &new)]);
        assert_eq!(serial(&world), &*old.serial);
        world.after(seconds);
        if let Some(heard) = heard {
            world.hear(heard(&new));
        }
        assert!(world.reported().is_empty() || heard.is_some());
        serial(&world) == &*new.serial
    };
    assert!(!rotated(None, 1));
    assert!(rotated(None, 2));
    assert!(rotated(Some(|new| good(new, 1000)), 0));
    assert!(rotated(Some(|new| status(new, OcspState::Error)), 0));
    assert!(!rotated(Some(|new| status(new, OcspState::Pending)), 0));
}

#[test]
fn rotations_do_not_wait_without_a_reason() {
    let waits = |old: Option<&Arc<KeyPair>>, new: &Arc<KeyPair>, settings: Settings| {
        let ingress = ingress("a").path("a.test", "/", "web").tls().object();
        let secrets = old.map(|old| secret("tls", old));
        let mut world = World::with(settings, secrets.into_iter().chain([ingress]));
        world.apply([secret("tls", new)]);
        serial(&world) != &*new.serial
    };
    let (old, new) = (plain(&["a.test"]), must_staple(&["a.test"]));
    let without_issuer = Authority::new("root")
        .leaf(&["a.test"])
        .ocsp_responder(URL)
        .must_staple()
        .issue();
    let without_responder = AUTHORITY.leaf(&["a.test"]).must_staple().issue();
    assert!(waits(Some(&old), &new, Settings::default()));
    assert!(
        !waits(None, &new, Settings::default()),
        "there is nothing to serve instead"
    );
    assert!(!waits(
        Some(&old),
        &new,
        Settings {
            enable_ocsp: false,
            ..Settings::default()
        }
    ));
    assert!(!waits(
        Some(&Arc::new(Authority::new("root").pair(&["a.test"]))),
        &Arc::new(without_issuer.parse()),
        Settings::default()
    ));
    assert!(!waits(
        Some(&old),
        &Arc::new(without_responder.parse()),
        Settings::default()
    ));
}

#[test]
fn the_default_certificate_waits_for_its_staple() {
    let (old, new) = (plain(&["x.test"]), must_staple(&["x.test"]));
    let name = Some(ObjectName::new("a", "tls"));
    let settings = Settings {
        default_ssl_certificate: name,
        ..Settings::default()
    };
    let mut world = World::with(settings, [secret("tls", &old)]);
    world.apply([secret("tls", &new)]);
    let default = |world: &World| {
        let default = &world.compiled.snapshot.certificates.default;
        default
            .iter()
            .next()
            .unwrap()
            .certificate
            .pair
            .serial
            .clone()
    };
    assert_eq!(default(&world), old.serial);
    world.hear(good(&new, 1000));
    assert_eq!(default(&world), new.serial);
    assert!(world.is_stapled(&new));
}

#[test]
fn hold_ends_when_previous_certificate_is_revoked_or_expires() {
    let staging = Authority::new("(STAGING) root");
    let old = stapled(&["a.test"]);
    let new = Arc::new(
        staging
            .leaf(&["a.test"])
            .valid(old.not_before, old.not_after + 999)
            .issue()
            .parse(),
    );
    for is_revoked in [true, false] {
        let mut world = serving(&old);
        world.apply([secret("tls", &new)]);
        assert_eq!(serial(&world), &*old.serial);
        if is_revoked {
            world.hear(status(&old, OcspState::Revoked));
        } else {
            world.after(old.not_after + 1 - world.now);
        }
        assert_eq!(serial(&world), &*new.serial);
    }
}

#[test]
fn revoked_certificate_is_not_kept_for_lost_name() {
    let old = stapled(&["a.test"]);
    let mut world = serving(&old);
    world.apply([secret("tls", &plain(&["b.test"]))]);
    assert_eq!(serial(&world), &*old.serial);
    world.hear(status(&old, OcspState::Revoked));
    assert!(
        world
            .compiled
            .snapshot
            .certificates
            .find("a.test")
            .is_none()
    );
}
