mod default_certificate;
mod last_good;
mod precedence;
mod properties;
mod secrets;
mod selection;

use std::sync::{Arc, LazyLock};

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::{ClientKeys, KeyPair, KeyPairAlgorithm, KeyPairError};
use portcullis_certs::map::{CertificateMap, HostCertificates};
use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_settings::Settings;
use portcullis_store::objects::{
    self, Ingress, IngressRule, IngressTls, Metadata, Object, Secret, SecretOrigin, TlsHost,
};
use portcullis_store::{Event, Store};

use super::hosts::{SniHost, SniOutcome, compile_default};
use super::*;

const DAY: i64 = 24 * 3600;
const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
const GRACE: i64 = 60;

type ParsedPair = Option<Result<Arc<KeyPair>, KeyPairError>>;

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::new("root"));

/// Returns a key pair that is valid at `NOW`. The serial number identifies it.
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

fn of_kind(serial: u64, algorithm: KeyPairAlgorithm, names: &[&str]) -> Arc<KeyPair> {
    let leaf = AUTHORITY.leaf(names).serial(serial).algorithm(algorithm);
    Arc::new(leaf.valid(NOW - DAY, NOW + 60 * DAY).issue().parse())
}

fn host(pattern: &str) -> HostPattern {
    HostPattern::parse(pattern).unwrap()
}

/// An invalid `secretName`.
const UNUSABLE: &str = "certs/tls";

/// Returns an Ingress named `namespace/name`, with rules for the hosts in `rules`. Each entry in
/// `tls` has hosts and a Secret.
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

/// Returns a map without certificates for other names.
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

/// Returns the fields and reasons of the `spec.tls` diagnostics that do not depend on other
/// objects.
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

    fn compile(&mut self) -> SniOutcome {
        let gate = RenewalGate::new(
            &self.store,
            &SETTINGS,
            renewal_warnings::RenewalWarnings::new(),
            self.now,
        );
        let compile = |previous| {
            let mut all = self.store.routes_for(&self.host);
            all.retain(|set| !set.tls.is_empty());
            let host = SniHost {
                ingress: None,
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
