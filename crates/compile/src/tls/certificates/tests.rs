mod last_good;
mod properties;

use std::sync::{Arc, LazyLock};

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::{Algorithm, ClientKeys, KeyPair, KeyPairError};
use portcullis_certs::map::{CertificateMap, HostCertificates};
use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_settings::Settings;
use portcullis_store::objects::{
    self, Ingress, IngressRule, IngressTls, Metadata, Object, Secret, SecretOrigin, TlsHost,
};
use portcullis_store::{Event, Store};

use super::hosts::{Host, Outcome, compile_default};
use super::*;

const DAY: i64 = 24 * 3600;
const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
const GRACE: i64 = 60;

type ParsedPair = Option<Result<Arc<KeyPair>, KeyPairError>>;

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::new("root"));

/// A pair that is valid at `NOW`. The serial number identifies it.
fn pair(serial: u64, names: &[&str]) -> Arc<KeyPair> {
    dated(serial, names, NOW - DAY, NOW + 60 * DAY)
}

fn dated(serial: u64, names: &[&str], from: Timestamp, to: Timestamp) -> Arc<KeyPair> {
    Arc::new(
        AUTHORITY
            .leaf(names)
            .serial(serial)
            .valid(from, to)
            .issue()
            .parse(),
    )
}

fn of_kind(serial: u64, algorithm: Algorithm, names: &[&str]) -> Arc<KeyPair> {
    let leaf = AUTHORITY.leaf(names).serial(serial).algorithm(algorithm);
    Arc::new(leaf.valid(NOW - DAY, NOW + 60 * DAY).issue().parse())
}

fn host(pattern: &str) -> HostPattern {
    HostPattern::parse(pattern).unwrap()
}

/// An invalid `secretName`.
const UNUSABLE: &str = "certs/tls";

/// An Ingress by `namespace/name` with rules for `rules` and the entries `tls`, each with hosts and
/// a Secret.
fn ingress(name: &str, created: i64, rules: &[&str], tls: &[(&[&str], &str)]) -> Ingress {
    let entry = |(index, (hosts, secret)): (usize, &(&[&str], &str))| IngressTls {
        index,
        hosts: hosts
            .iter()
            .zip(0..)
            .map(|(host, index)| TlsHost {
                index,
                host: (*host).to_owned(),
            })
            .collect(),
        secret: match *secret {
            "" => objects::TlsSecretName::Default,
            UNUSABLE => objects::TlsSecretName::Unusable,
            name => objects::TlsSecretName::Named(name.to_owned()),
        },
    };
    Ingress {
        metadata: Metadata {
            created: Some(Timestamp::from_unix(created)),
            ..metadata(name)
        },
        class: None,
        default_backend: None,
        tls: tls.iter().enumerate().map(entry).collect(),
        rules: rules
            .iter()
            .zip(0..)
            .map(|(host, index)| IngressRule {
                index,
                host: Some((*host).into()),
                paths: Vec::new(),
            })
            .collect(),
    }
}

fn metadata(name: &str) -> Metadata {
    Metadata::named(named(name))
}

fn ingress_ref(name: &str) -> ObjectRef {
    ObjectRef::new(Kind::Ingress, &named(name))
}

fn named(name: &str) -> ObjectName {
    let (namespace, name) = name.split_once('/').unwrap_or(("a", name));
    ObjectName::new(namespace, name)
}

/// Without certificates for other names.
fn no_others() -> CertificateMap {
    let settings = Arc::new(Settings::default());
    let tickets = portcullis_tls::tickets::Tickets::new(settings.ssl_session_timeout).unwrap();
    crate::Compiled::empty(&settings, &tickets, NOW)
        .unwrap()
        .snapshot
        .certificates
}

static OTHERS: LazyLock<CertificateMap> = LazyLock::new(no_others);
static SETTINGS: LazyLock<Settings> = LazyLock::new(Settings::default);

/// Fields and reasons of the diagnostics about `spec.tls` that do not depend on other objects.
fn about_tls(ingress: &Ingress) -> Vec<(String, &'static str)> {
    let found = Store::new().translate(ingress).diagnostics;
    let found = found
        .iter()
        .filter(|diagnostic| diagnostic.field.starts_with("spec.tls"));
    found
        .map(|diagnostic| (diagnostic.field.clone(), diagnostic.reason.as_str()))
        .collect()
}

struct World {
    store: Store,
    host: HostPattern,
    served: Option<Arc<HostCertificates>>,
    now: Timestamp,
}

impl World {
    fn new(pattern: &str) -> Self {
        Self {
            store: Store::new(),
            host: host(pattern),
            served: None,
            now: NOW,
        }
    }

    fn ingress(&mut self, name: &str, created: i64, tls: &[(&[&str], &str)]) -> &mut Self {
        let rule = self.host.to_string();
        self.put(Object::Ingress(ingress(name, created, &[&rule], tls)))
    }

    fn secret(&mut self, name: &str, pair: &Arc<KeyPair>) -> &mut Self {
        self.any_secret(name, SecretOrigin::Object, Some(Ok(pair.clone())))
    }

    fn broken(&mut self, name: &str) -> &mut Self {
        self.any_secret(
            name,
            SecretOrigin::Object,
            Some(Err(KeyPairError::KeyMismatch)),
        )
    }

    fn any_secret(&mut self, name: &str, origin: SecretOrigin, pair: ParsedPair) -> &mut Self {
        self.put(Object::Secret(Secret {
            metadata: metadata(name),
            kind: "".into(),
            origin,
            pair,
            completion: None,
            fields: Default::default(),
            ticket_keys: None,
            account: None,
            file: None,
            authorities: None,
            users: Default::default(),
            client_ca: None,
        }))
    }

    fn put(&mut self, object: Object) -> &mut Self {
        self.store.apply(Event::Apply(object));
        self
    }

    fn delete(&mut self, kind: Kind, name: &str) -> &mut Self {
        self.store.apply(Event::Delete(kind, named(name)));
        self
    }

    fn after(&mut self, seconds: i64) -> &mut Self {
        self.now += seconds;
        self
    }

    fn compile(&mut self) -> Outcome {
        let gate = RenewalGate::new(
            &self.store,
            &SETTINGS,
            renewal_warnings::RenewalWarnings::new(),
            self.now,
        );
        let compile = |previous| {
            let mut all = self.store.routes_for(&self.host);
            all.retain(|set| !set.tls.is_empty());
            let host = Host {
                gate: &gate,
                name: &self.host,
                sets: &all,
                previous,
                map: &OTHERS,
            };
            host.compile(&mut TlsEntries::default())
        };
        let outcome = compile(self.served.as_ref());
        let again = compile(outcome.certificates.as_ref());
        match (&outcome.certificates, &again.certificates) {
            (Some(first), Some(second)) => {
                assert!(Arc::ptr_eq(first, second), "nothing changed in between")
            }
            (first, second) => assert!(first.is_none() && second.is_none()),
        }
        assert_eq!(
            outcome.diagnostics, again.diagnostics,
            "nothing changed in between"
        );
        self.served = outcome.certificates.clone();
        outcome
    }

    /// Compiles, and returns the served serial numbers and the reasons of the diagnostics.
    fn outcome(&mut self) -> (Vec<String>, Vec<&'static str>) {
        let outcome = self.compile();
        let mut reasons: Vec<_> = outcome
            .diagnostics
            .iter()
            .map(|d| d.reason.as_str())
            .collect();
        reasons.sort_unstable();
        (serials(outcome.certificates.as_ref()), reasons)
    }

    fn expect(&mut self, serials: &[&str], reasons: &[&str]) -> &mut Self {
        let (found, reported) = self.outcome();
        assert_eq!(
            (found.as_slice(), reported.as_slice()),
            (strings(serials).as_slice(), reasons)
        );
        self
    }
}

fn serials(certificates: Option<&Arc<HostCertificates>>) -> Vec<String> {
    let bindings = certificates.into_iter().flat_map(|c| c.iter());
    bindings
        .map(|b| b.certificate.pair.serial.to_string())
        .collect()
}

fn strings(serials: &[&str]) -> Vec<String> {
    serials.iter().map(|serial| (*serial).to_owned()).collect()
}

#[test]
fn listed_hosts_take_precedence_over_names_in_certificates() {
    let mut world = World::new("www.foo.test");
    world
        .secret("wild", &pair(1, &["*.foo.test"]))
        .secret("own", &pair(2, &["www.foo.test"]));
    world
        .ingress(
            "i",
            1,
            &[(&["other.foo.test"], "wild"), (&["WWW.foo.test."], "own")],
        )
        .expect(&["02"], &[]);
    world
        .ingress("i", 1, &[(&["other.foo.test"], "wild")])
        .expect(&["01"], &[]);
    world
        .ingress("i", 1, &[(&[], "own"), (&[], "wild")])
        .expect(&["02"], &[]);
    world
        .ingress("i", 1, &[(&["*.foo.test"], "wild")])
        .expect(&["01"], &[]);
    world.ingress("i", 1, &[]).expect(&[], &[]);
}

#[test]
fn an_entry_without_a_secret_requests_the_default_certificate() {
    let mut world = World::new("www.foo.test");
    world.secret("wild", &pair(1, &["*.foo.test"]));
    world
        .ingress("i", 1, &[(&["www.foo.test"], ""), (&[], "wild")])
        .expect(&[], &[]);
    world
        .ingress("j", 2, &[(&["www.foo.test"], "wild")])
        .expect(&[], &["HostConflict"]);
    world.delete(Kind::Ingress, "i").expect(&["01"], &[]);
}

#[test]
fn invalid_secrets_are_reported_and_the_default_certificate_is_used() {
    let entries: &[(&[&str], &str)] = &[(&["www.foo.test"], "s")];
    World::new("www.foo.test")
        .ingress("i", 1, entries)
        .expect(&[], &["SecretNotFound"]);
    World::new("www.foo.test")
        .broken("s")
        .ingress("i", 1, entries)
        .expect(&[], &["KeyMismatch"]);
    let mut world = World::new("www.foo.test");
    world
        .any_secret("s", SecretOrigin::Object, None)
        .ingress("i", 1, entries)
        .expect(&[], &["KeyPairMissing"]);
    world
        .secret("s", &pair(1, &["foo.test"]))
        .expect(&[], &["HostMismatch"]);

    let outcome = world.compile();
    let diagnostic = outcome.diagnostics.first().unwrap();
    assert_eq!(
        diagnostic.to_string(),
        "Ingress a/i: spec.tls[0].secretName: the certificate of Secret a/s does not cover www.foo.test: it \
         covers foo.test; it is not used; replace it, or remove the host from spec.tls (HostMismatch)"
    );
    world
        .ingress("i", 1, &[(&["other.test"], "s")])
        .expect(&[], &["HostMismatch"]);
}

#[test]
fn a_wildcard_of_another_entry_serves_only_clients_that_need_its_key() {
    let mut world = World::new("www.foo.test");
    let (exact, wildcard): (&[&str], &[&str]) = (&["www.foo.test"], &["*.foo.test"]);
    world
        .secret("exact", &pair(1, exact))
        .secret("wide", &of_kind(2, Algorithm::Rsa, wildcard));
    world.ingress("i", 1, &[(wildcard, "wide"), (exact, "exact")]);
    world.expect(&["01", "02"], &[]);
    world
        .secret("wide", &pair(3, wildcard))
        .expect(&["01"], &[]);
    world
        .secret("exact", &of_kind(4, Algorithm::Rsa, exact))
        .expect(&["04"], &[]);
}

#[test]
fn a_wildcard_host_requires_a_certificate_for_this_wildcard() {
    let mut world = World::new("*.foo.test");
    world
        .secret("www", &pair(1, &["www.foo.test"]))
        .secret("wild", &pair(2, &["*.foo.test"]));
    world
        .ingress("i", 1, &[(&["*.foo.test"], "www")])
        .expect(&[], &["HostMismatch"]);
    world
        .ingress("i", 1, &[(&["*.foo.test"], "wild")])
        .expect(&["02"], &[]);
}

#[test]
fn rules_without_a_host_use_the_default_certificate() {
    let mut world = World::new("");
    let nameless = ingress("i", 1, &[""], &[(&[], "s")]);
    assert_eq!(about_tls(&nameless), [("spec.tls".into(), "TlsIgnored")]);
    world
        .secret("s", &pair(1, &["www.foo.test"]))
        .put(Object::Ingress(nameless));
    world.expect(&[], &[]);
}

#[test]
fn tls_hosts_without_a_rule_are_reported() {
    let automatic = ingress("i", 1, &[], &[(&["www.foo.test"], "")]);
    assert_eq!(
        about_tls(&automatic),
        [("spec.tls[0].hosts[0]".into(), "TlsHostWithoutRule")]
    );
    let tls: &[(&[&str], &str)] = &[(&["a.test", "b.test", "*.foo.test"], "s")];
    let found = about_tls(&ingress("i", 1, &["a.test", "x.foo.test"], tls));
    assert_eq!(
        found,
        [("spec.tls[0].hosts[1]".into(), "TlsHostWithoutRule")]
    );
}

#[test]
fn secrets_can_be_created_before_or_after_the_ingress() {
    let mut world = World::new("www.foo.test");
    world
        .ingress("i", 1, &[(&["www.foo.test"], "late")])
        .expect(&[], &["SecretNotFound"]);
    world
        .secret("late", &pair(1, &["www.foo.test"]))
        .expect(&["01"], &[]);

    let mut world = World::new("www.foo.test");
    world.secret("right", &pair(1, &["www.foo.test"]));
    world
        .ingress("i", 1, &[(&["www.foo.test"], "wrong")])
        .expect(&[], &["SecretNotFound"]);
    world
        .ingress("i", 1, &[(&["www.foo.test"], "right")])
        .expect(&["01"], &[]);
}

#[test]
fn the_oldest_ingress_with_a_valid_certificate_wins() {
    let mut world = World::new("www.foo.test");
    let tls: &[(&[&str], &str)] = &[(&["www.foo.test"], "s")];
    let (one, two) = (pair(1, &["www.foo.test"]), pair(2, &["www.foo.test"]));
    world
        .secret("b/s", &one)
        .secret("c/s", &two)
        .ingress("c/young", 2, tls)
        .ingress("b/old", 1, tls);
    world.expect(&["01"], &["HostConflict"]);
    let conflict = world.compile().diagnostics.remove(0);
    assert_eq!(
        conflict.object,
        Some(ObjectRef::new(Kind::Ingress, &named("c/young")))
    );
    assert!(conflict.message().contains("b/old"), "{conflict}");

    // Older Ingresses without `tls` or without a usable Secret have no effect.
    world
        .ingress("a/plain", 0, &[])
        .expect(&["01"], &["HostConflict"]);
    world
        .ingress("a/plain", 0, tls)
        .expect(&["01"], &["HostConflict", "SecretNotFound"]);
    // The same certificate under another name is no conflict.
    world
        .delete(Kind::Ingress, "a/plain")
        .secret("c/s", &one)
        .expect(&["01"], &[]);
}

#[test]
fn conflicts_about_the_default_certificate_are_reported() {
    let mut world = World::new("www.foo.test");
    let named: &[(&[&str], &str)] = &[(&["www.foo.test"], "s")];
    let default: &[(&[&str], &str)] = &[(&["www.foo.test"], "")];
    world
        .secret("s", &pair(1, &["www.foo.test"]))
        .ingress("old", 1, named)
        .ingress("young", 2, default);
    world.expect(&["01"], &["HostConflict"]);
    let conflict = world.compile().diagnostics.remove(0);
    assert_eq!(conflict.object, Some(ingress_ref("young")));
    // In the opposite order, the certificate is not served, unless the host would lose it.
    world.served = None;
    world
        .ingress("old", 3, named)
        .expect(&[], &["HostConflict"]);
    assert_eq!(
        world.compile().diagnostics.remove(0).object,
        Some(ingress_ref("old"))
    );
    world.ingress("old", 3, default).expect(&[], &[]);
}

#[test]
fn an_invalid_secret_name_keeps_the_last_good_certificate() {
    let mut world = World::new("www.foo.test");
    let hosts: &[&str] = &["www.foo.test"];
    world
        .ingress("i", 1, &[(hosts, UNUSABLE)])
        .expect(&[], &["SecretNotFound"]);
    for entry_hosts in [hosts, &[], &["other.test"]] {
        world
            .secret("s", &pair(1, hosts))
            .ingress("i", 1, &[(entry_hosts, "s")])
            .expect(&["01"], &[]);
        world
            .ingress("i", 1, &[(entry_hosts, UNUSABLE)])
            .expect(&["01"], &["SecretNotFound"]);
        let diagnostic = world.compile().diagnostics.remove(0);
        assert_eq!(
            (diagnostic.severity, &*diagnostic.field),
            (Severity::Error, "spec.tls[0].secretName")
        );
        assert!(
            diagnostic.message().ends_with("stays in use"),
            "{diagnostic}"
        );
        world.after(GRACE * 2).expect(&["01"], &["SecretNotFound"]);
    }
    world
        .secret("t", &pair(2, hosts))
        .ingress("i", 1, &[(hosts, "t")])
        .expect(&["02"], &[]);
    world
        .ingress("i", 1, &[(hosts, "")])
        .expect(&["02"], &["AwaitingCertificate"]);
    world.delete(Kind::Secret, "t").outcome();
    world.after(GRACE).expect(&[], &[]);
}

#[test]
fn ingresses_of_other_classes_are_ignored() {
    let mut world = World::new("www.foo.test");
    world
        .secret("s", &pair(1, &["www.foo.test"]))
        .ingress("i", 1, &[(&[], "s")]);
    let gate = RenewalGate::new(
        &world.store,
        &SETTINGS,
        renewal_warnings::RenewalWarnings::new(),
        NOW,
    );
    let host = Host {
        gate: &gate,
        name: &world.host,
        sets: &[],
        previous: None,
        map: &OTHERS,
    };
    let outcome = host.compile(&mut TlsEntries::default());
    assert!(outcome.certificates.is_none() && outcome.diagnostics.is_empty());
}

#[test]
fn a_host_can_have_one_certificate_for_each_key_algorithm() {
    let mut world = World::new("www.foo.test");
    let names = &["www.foo.test"];
    world
        .secret("rsa", &of_kind(1, Algorithm::Rsa, names))
        .secret("ecdsa", &pair(2, names));
    world.secret("second", &pair(3, names));
    let hosts: &[&str] = &["www.foo.test"];
    world.ingress(
        "i",
        1,
        &[(hosts, "rsa"), (hosts, "ecdsa"), (hosts, "second")],
    );
    world.expect(&["02", "01"], &["HostConflict"]);
    let conflict = world.compile().diagnostics.remove(0);
    assert_eq!(
        (conflict.object.clone(), &*conflict.field),
        (Some(ingress_ref("i")), "spec.tls[2].secretName")
    );
    assert!(
        conflict.message().contains("certificate of Secret a/ecdsa"),
        "{}",
        conflict.message()
    );
    // The same certificate under two names is no conflict.
    let same = pair(2, names);
    world
        .secret("ecdsa", &same)
        .secret("second", &same)
        .expect(&["02", "01"], &[]);

    let served = world.served.as_ref().unwrap();
    let select = |keys| &*served.select(keys).pair.serial;
    let both = ClientKeys::NONE
        .with(Algorithm::Rsa)
        .with(Algorithm::EcdsaP256);
    assert_eq!(select(both), "02");
    assert_eq!(select(ClientKeys::NONE.with(Algorithm::Rsa)), "01");
    assert_eq!(select(ClientKeys::NONE.with(Algorithm::Ed25519)), "02");
}

#[test]
fn equal_certificates_keep_their_arc() {
    let mut world = World::new("www.foo.test");
    let pem = AUTHORITY
        .leaf(&["www.foo.test"])
        .valid(NOW - DAY, NOW + 60 * DAY)
        .issue();
    world
        .secret("s", &Arc::new(pem.parse()))
        .ingress("i", 1, &[(&[], "s")]);
    let before = world.compile().certificates.unwrap();
    let after = world
        .secret("s", &Arc::new(pem.parse()))
        .compile()
        .certificates
        .unwrap();
    assert!(Arc::ptr_eq(&before, &after));
}

#[test]
fn ingresses_take_precedence_over_pem_files() {
    let mut world = World::new("www.foo.test");
    let (one, two, three) = (
        pair(1, &["www.foo.test"]),
        pair(2, &["www.foo.test"]),
        pair(3, &["www.foo.test"]),
    );
    let pem = |world: &mut World, name: &str, pair: &Arc<KeyPair>| {
        world.any_secret(name, SecretOrigin::PemPair, Some(Ok(pair.clone())));
    };
    pem(&mut world, "x", &one);
    world.expect(&["01"], &[]);
    pem(&mut world, "y", &two);
    world.expect(&["01"], &["HostConflict"]);
    world
        .secret("s", &three)
        .ingress("i", 1, &[(&["www.foo.test"], "s")])
        .expect(&["03"], &[]);
    world
        .delete(Kind::Ingress, "i")
        .delete(Kind::Secret, "y")
        .expect(&["01"], &[]);

    // The certificate outlives a damaged file, and a deleted one for the grace period. A
    // replacement applies immediately.
    world
        .any_secret(
            "x",
            SecretOrigin::PemPair,
            Some(Err(KeyPairError::KeyMismatch)),
        )
        .expect(&["01"], &[]);
    world.after(DAY).expect(&["01"], &[]);
    world
        .delete(Kind::Secret, "x")
        .expect(&["01"], &["SecretNotFound"]);
    pem(&mut world, "z", &two);
    world.expect(&["02"], &[]);
    world
        .delete(Kind::Secret, "z")
        .after(1)
        .expect(&["02"], &["SecretNotFound"]);
    world.after(GRACE).expect(&[], &[]);

    // A certificate with other names removes the host on purpose.
    pem(&mut world, "x", &one);
    world.expect(&["01"], &[]);
    pem(&mut world, "x", &pair(4, &["other.test"]));
    world.expect(&[], &[]);
}

#[test]
fn the_validity_of_the_whole_chain_counts() {
    let root = Authority::new("root");
    let of = |intermediate: &Authority, serial| {
        let leaf = intermediate.leaf(&["www.foo.test"]).serial(serial);
        leaf.valid(NOW - DAY, NOW + 60 * DAY).issue()
    };
    let good = root.intermediate_valid("good", NOW - 2 * DAY, NOW + 70 * DAY);
    let expired = root.intermediate_valid("expired", NOW - 2 * DAY, NOW - DAY);
    let early = root.intermediate_valid("early", NOW + DAY, NOW + 70 * DAY);
    let brief = root.intermediate_valid("brief", NOW - DAY, NOW + 5 * DAY);

    let mut world = World::new("www.foo.test");
    world.ingress("i", 1, &[(&["www.foo.test"], "s")]);
    world
        .secret("s", &Arc::new(of(&good, 1).parse()))
        .expect(&["01"], &[]);
    world
        .secret("s", &Arc::new(of(&expired, 2).parse()))
        .expect(&["01"], &["CandidateExpired"]);
    world
        .secret("s", &Arc::new(of(&early, 3).parse()))
        .expect(&["01"], &["CandidateNotYetValid"]);
    world.after(DAY).expect(&["03"], &[]);
    world.after(-DAY);
    world
        .secret("s", &Arc::new(of(&brief, 4).parse()))
        .expect(&["04"], &["CertificateExpiring"]);

    // A root that clients know may be signed by one that has expired.
    let cross_signed = root.intermediate_valid("new root", NOW - 2 * DAY, NOW - DAY);
    let below = cross_signed.intermediate_valid("below", NOW - DAY, NOW + 70 * DAY);
    world
        .secret("s", &Arc::new(of(&below, 5).parse()))
        .expect(&["04"], &["CertificateExpiring", "InvalidChain"]);
    // The clients of the previous chain know only the old root, but a first chain has no such clients.
    world.served = None;
    world.expect(&["05"], &[]);

    // The leaf alone: its issuer was in the chain before.
    let alone = PemPair {
        chain_pem: String::new(),
        ..of(&below, 6)
    };
    world
        .secret("s", &Arc::new(alone.parse()))
        .expect(&["06"], &[]);
    assert!(
        world
            .served
            .as_ref()
            .unwrap()
            .first()
            .certificate
            .pair
            .issuer()
            == Some(&below.der())
    );
    // If no earlier chain had the issuer, clients may trust it directly.
    let direct = Arc::new(of(&root, 7).parse());
    world.secret("s", &direct).expect(&["07"], &[]);
}

#[test]
fn pem_files_take_precedence_over_a_requested_default_certificate() {
    let mut world = World::new("www.foo.test");
    world.any_secret(
        "www",
        SecretOrigin::PemPair,
        Some(Ok(pair(1, &["www.foo.test"]))),
    );
    world
        .ingress("i", 1, &[(&["www.foo.test"], "")])
        .expect(&["01"], &[]);
}

#[test]
fn the_default_certificate_can_be_rotated() {
    let generated = Arc::new(KeyPair::generate_default().unwrap());
    let name = named("s");
    let mut world = World::new("");
    let compile = |world: &mut World, default: Option<&ObjectName>| {
        let settings = Settings {
            default_ssl_certificate: default.cloned(),
            ..Settings::default()
        };
        let gate = RenewalGate::new(
            &world.store,
            &settings,
            renewal_warnings::RenewalWarnings::new(),
            world.now,
        );
        let (served, outcome) = compile_default(&gate, &generated, world.served.as_ref());
        let (again, _) = compile_default(&gate, &generated, Some(&served));
        assert!(Arc::ptr_eq(&served, &again));
        world.served = Some(served);
        let reasons: Vec<_> = outcome
            .diagnostics
            .iter()
            .map(|d| d.reason.as_str())
            .collect();
        (serials(world.served.as_ref()).concat(), reasons)
    };
    let own = generated.serial.to_string();
    assert_eq!(compile(&mut world, None), (own.clone(), vec![]));
    assert_eq!(
        compile(&mut world, Some(&name)),
        (own.clone(), vec!["SecretNotFound"])
    );
    world.secret("s", &pair(1, &["any.test"]));
    assert_eq!(compile(&mut world, Some(&name)), ("01".into(), vec![]));
    world.secret("s", &pair(2, &["any.test"]));
    assert_eq!(compile(&mut world, Some(&name)), ("02".into(), vec![]));
    world.broken("s");
    assert_eq!(
        compile(&mut world, Some(&name)),
        ("02".into(), vec!["KeyMismatch"])
    );
    world.delete(Kind::Secret, "s").after(DAY);
    assert_eq!(
        compile(&mut world, Some(&name)),
        ("02".into(), vec!["SecretNotFound"])
    );
    assert_eq!(
        compile(&mut world, Some(&named("t"))),
        ("02".into(), vec!["SecretNotFound"])
    );
    world.secret("t", &dated(3, &[], NOW - 9, NOW - 1));
    assert_eq!(
        compile(&mut world, Some(&named("t"))),
        ("02".into(), vec!["CandidateExpired"])
    );
    assert_eq!(compile(&mut world, None), (own, vec![]));
}

#[test]
fn problems_of_secrets_are_reported() {
    let mut world = World::new("");
    let diagnostic = |world: &World, name: &str| {
        let diagnostics = world.store.secret(&named(name)).unwrap().diagnostics();
        diagnostics
            .into_iter()
            .map(|f| (f.severity, f.field, f.reason.as_str()))
            .collect::<Vec<_>>()
    };
    world.broken("s");
    assert_eq!(
        diagnostic(&world, "s"),
        [(Severity::Error, "data.tls.key".into(), "KeyMismatch")]
    );
    world.secret("s", &pair(1, &["a.test", "b*.a.test"]));
    assert_eq!(
        diagnostic(&world, "s"),
        [(Severity::Warning, "data.tls.crt".into(), "NamesIgnored")]
    );
    world.any_secret("s", SecretOrigin::Object, None);
    assert_eq!(diagnostic(&world, "s"), []);
}
