//! `/api/v1/certificates`: the certificates in use and the hosts they are served for.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::ChainDigest;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::{KeyPair, KeyPairAlgorithm};
use portcullis_certs::lifetime::ValiditySummary;
use portcullis_certs::map::{CertificateMap, Hold, HostCertificates, ServedCertificate};
use portcullis_certs::ocsp::{OcspReport, OcspState};
use portcullis_certs::revocation::RevocationVerdict;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::Listener;
use serde::{Deserialize, Serialize};

use crate::monitor::affected::listener_hosts;
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::health_report::HealthReport;
use crate::rfc3339::Rfc3339Time;
use crate::view::{FallbackStatus, View};

/// A certificate in use.
pub struct CertificateInUse {
    pub certificate: Arc<ServedCertificate>,
    /// The hosts for which the certificate is presented, sorted.
    pub hosts: Vec<HostPattern>,
    /// This is the default certificate, for clients whose server name has no certificate.
    pub default: bool,
    /// Why the gate holds the certificate's replacement, if it does for any host.
    pub held: Option<&'static str>,
}

/// Identical certificates in two Secrets get two rows, because each Secret is renewed separately.
type Rows = HashMap<(Option<ObjectName>, ChainDigest), CertificateInUse>;

/// Returns the row for `certificate`, and adds it if it is new.
fn row<'a>(rows: &'a mut Rows, certificate: &Arc<ServedCertificate>) -> &'a mut CertificateInUse {
    let key = (certificate.secret.clone(), certificate.pair.digest);
    rows.entry(key).or_insert_with(|| CertificateInUse {
        certificate: certificate.clone(),
        hosts: Vec::new(),
        default: false,
        held: None,
    })
}

/// Adds the certificates that `listener` presents, with their hosts.
fn add_listener(rows: &mut Rows, listener: &Listener, snapshot: &Snapshot) {
    // The listener's own certificates get a row even if no route is attached.
    for binding in listener.certificates.iter().flat_map(|own| own.iter()) {
        row(rows, &binding.certificate);
    }

    let default = &snapshot.certificates.default;
    for host in listener_hosts(listener) {
        let entry = snapshot.certificates_for(listener, &host.to_string());
        for bound in entry.into_iter().flat_map(|entry| entry.iter()) {
            let presented = &bound.certificate;
            let is_default = default
                .iter()
                .any(|binding| Arc::ptr_eq(&binding.certificate, presented));
            // As for Ingresses, the default certificate does not list the hosts that fall back to
            // it.
            if !is_default {
                row(rows, presented).hosts.push(host.clone());
            }
        }
    }
}

/// Lists each certificate once: first the ones without a Secret, then by Secret and algorithm.
pub fn served(snapshot: &Snapshot) -> Vec<CertificateInUse> {
    let map = &snapshot.certificates;
    let mut rows = Rows::new();
    for (host, certificates) in by_host(map) {
        for binding in certificates.iter() {
            row(&mut rows, &binding.certificate)
                .hosts
                .push(host.clone());
        }
    }
    for binding in map.default.iter() {
        row(&mut rows, &binding.certificate).default = true;
    }
    for listener in snapshot.gateways.listeners() {
        add_listener(&mut rows, listener, snapshot);
    }

    let mut all: Vec<_> = rows.into_values().collect();
    let held = held(snapshot);
    for served in &mut all {
        served.held = held
            .get(&(&served.certificate.secret, served.certificate.pair.digest))
            .copied();
        served.hosts.sort();
        served.hosts.dedup();
    }
    all.sort_by(|a, b| order(a).cmp(&order(b)));
    all
}

/// Like [`served`], but lists the configured hosts that get each certificate in place of the server
/// names that select it. A wildcard name can stand for many hosts, and a name can have none.
pub fn served_to_hosts(survey: &HealthReport) -> Vec<CertificateInUse> {
    let mut hosts = HashMap::<_, Vec<_>>::new();
    for verdict in &survey.verdicts {
        if verdict.tls == TlsState::Plain {
            continue;
        }
        for certificate in &verdict.presented {
            let key = (certificate.secret.clone(), certificate.pair.digest);
            hosts
                .entry(key)
                .or_default()
                .push(verdict.host.pattern.clone());
        }
    }

    let is_host = |name: &HostPattern| survey.find(name).is_some();
    let mut all = served(&survey.configuration.snapshot);
    for row in &mut all {
        let key = (row.certificate.secret.clone(), row.certificate.pair.digest);
        let mut found = hosts.remove(&key).unwrap_or_default();

        // A name under a wildcard host can have a certificate of its own.
        let other_names = row.hosts.iter().filter(|name| !is_host(name));
        found.extend(
            other_names
                .filter_map(HostPattern::wildcard)
                .filter(is_host),
        );

        found.sort();
        found.dedup();
        row.hosts = found;
    }
    all
}

/// Returns the certificates of each Ingress host, without the default certificate.
pub fn by_host(
    map: &CertificateMap,
) -> impl Iterator<Item = (HostPattern, &Arc<HostCertificates>)> {
    let exact = map
        .exact
        .iter()
        .map(|(name, of_host)| (HostPattern::Exact(name.clone()), of_host));
    exact.chain(
        map.wildcard
            .iter()
            .map(|(name, of_host)| (HostPattern::Wildcard(name.clone()), of_host)),
    )
}

/// Returns the reason for each hold, keyed by the Secret and digest of the certificate that stays
/// in use.
pub fn held(snapshot: &Snapshot) -> HashMap<(&Option<ObjectName>, ChainDigest), &'static str> {
    let map = &snapshot.certificates;
    let by_name = map
        .exact
        .values()
        .chain(map.wildcard.values())
        .chain([&map.default]);
    let by_listener = snapshot
        .gateways
        .listeners()
        .flat_map(|listener| listener.certificates.iter());

    let mut reasons = HashMap::new();
    for binding in by_name.chain(by_listener).flat_map(|all| all.iter()) {
        if let Some(reason) = binding.hold.and_then(Hold::reason) {
            let ServedCertificate { secret, pair, .. } = &*binding.certificate;
            reasons.insert((secret, pair.digest), reason.as_str());
        }
    }
    reasons
}

fn order(served: &CertificateInUse) -> (&Option<ObjectName>, KeyPairAlgorithm, &ChainDigest) {
    let ServedCertificate { secret, pair, .. } = &*served.certificate;
    (secret, pair.algorithm, &pair.digest)
}

pub(super) fn fingerprint_of(pair: &KeyPair) -> String {
    pair.fingerprint
        .as_bytes()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// A certificate's OCSP stapling state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OcspJson {
    pub state: OcspState,
    /// `thisUpdate` of the OCSP response.
    pub this_update: Option<Rfc3339Time>,
    /// `nextUpdate` of the OCSP response, after which it is not sent.
    pub next_update: Option<Rfc3339Time>,
    /// Time of the next request to the responder.
    pub next_fetch: Option<Rfc3339Time>,
    pub last_error: Option<Arc<str>>,
}

impl OcspJson {
    /// Returns a certificate's stapling state. Without a status it is `pending`, unless OCSP is
    /// disabled or the certificate names no responder.
    pub fn of(certificate: &ServedCertificate, snapshot: &Snapshot) -> Self {
        let known = snapshot
            .certificates
            .stapling(&certificate.pair)
            .map(|stapling| &stapling.status);
        let state = match known {
            _ if !snapshot.settings.enable_ocsp => OcspState::Disabled,
            Some(status) => status.state,
            None if certificate.pair.ocsp_responder.is_none() => OcspState::NoResponder,
            None => OcspState::Pending,
        };

        let time = |pick: fn(&OcspReport) -> Option<Timestamp>| {
            known.and_then(|status| pick(status)).map(Rfc3339Time)
        };
        Self {
            state,
            this_update: time(|status| status.this_update),
            next_update: time(|status| status.next_update),
            next_fetch: time(|status| status.next_fetch),
            last_error: known.and_then(|status| status.last_error.clone()),
        }
    }
}

/// The combined revocation verdict, and the CRL and ARI results. An unused source is null.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RevocationJson {
    pub verdict: RevocationVerdict,
    pub crl: Option<CrlJson>,
    pub ari: Option<AriJson>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CrlJson {
    pub verdict: RevocationVerdict,
    pub this_update: Option<Rfc3339Time>,
    pub revoked_at: Option<Rfc3339Time>,
    pub reason: Option<String>,
    pub last_error: Option<Arc<str>>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AriJson {
    pub verdict: RevocationVerdict,
    pub window_start: Option<Rfc3339Time>,
    pub window_end: Option<Rfc3339Time>,
    pub explanation_url: Option<Arc<str>>,
    pub last_error: Option<Arc<str>>,
}

impl RevocationJson {
    /// Collects the results from the CRL and the CA's renewal information (ARI), with the overall
    /// verdict.
    fn of(pair: &KeyPair, snapshot: &Snapshot) -> Self {
        let status = snapshot.certificates.revocation(pair);
        let crl = status.and_then(|status| status.crl.as_ref()).map(|check| {
            let revocation = check.answer.and_then(|answer| answer.revocation);
            CrlJson {
                verdict: check.verdict(),
                this_update: check.answer.map(|answer| Rfc3339Time(answer.this_update)),
                revoked_at: revocation.map(|revocation| Rfc3339Time(revocation.at)),
                reason: revocation.map(|revocation| revocation.reason_name().into()),
                last_error: check.error.clone(),
            }
        });

        let ari = status
            .and_then(|status| status.ari.as_ref())
            .map(|check| AriJson {
                verdict: check.verdict(),
                window_start: check
                    .answer
                    .as_ref()
                    .map(|answer| Rfc3339Time(answer.window.start)),
                window_end: check
                    .answer
                    .as_ref()
                    .map(|answer| Rfc3339Time(answer.window.end)),
                explanation_url: check
                    .answer
                    .as_ref()
                    .and_then(|answer| answer.explanation.clone()),
                last_error: check.error.clone(),
            });

        Self {
            verdict: snapshot.certificates.verdict(pair),
            crl,
            ari,
        }
    }
}

/// A [`CertificateInUse`] certificate as the API presents it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateJson {
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    /// Namespace and name; null for the generated certificate.
    pub secret: Option<String>,
    /// The certificate file that `secret` stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    pub serial: String,
    pub algorithm: String,
    /// The size of an RSA key. The other algorithms have theirs in the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_bits: Option<usize>,
    pub not_before: Rfc3339Time,
    pub not_after: Rfc3339Time,
    /// The earliest expiry in the chain.
    pub expires: Rfc3339Time,
    pub issuer: String,
    pub held: Option<String>,
    /// Null if the Secret provides the certificate as it is served.
    pub fallback: Option<FallbackStatus>,
    /// SHA-256 of the leaf certificate, in hex.
    pub fingerprint: String,
    pub hosts: Vec<String>,
    /// The backends of all `hosts` terminate TLS, so no client gets the certificate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub passed_through: bool,
    pub default: bool,
    pub ocsp: OcspJson,
    pub revocation: RevocationJson,
}

impl CertificateJson {
    pub fn new(served: &CertificateInUse, snapshot: &Snapshot, view: &View) -> Self {
        let CertificateInUse {
            certificate,
            hosts,
            default,
            held,
        } = served;
        let pair = &certificate.pair;
        let is_passed = |host| {
            snapshot
                .ingresses
                .hosts
                .get(host)
                .is_some_and(|host| host.passthrough.is_some())
        };

        Self {
            // No client gets this certificate if the backends of all its hosts terminate TLS. The
            // default certificate is still presented for other names, and an empty host list says
            // nothing about passthrough.
            passed_through: !default && !hosts.is_empty() && hosts.iter().all(is_passed),
            names: pair.names.iter().map(ToString::to_string).collect(),
            addresses: pair.addresses.to_vec(),
            secret: certificate.secret.as_ref().map(ObjectName::to_string),
            // A certificate has a path only if it was read from a file.
            file: certificate
                .secret
                .as_ref()
                .and_then(|secret| view.certificate_files.path_of(secret)),
            serial: pair.serial.to_string(),
            algorithm: pair.algorithm.name().into(),
            key_bits: pair.rsa_bits(),
            not_before: Rfc3339Time(pair.not_before),
            not_after: Rfc3339Time(pair.not_after),
            expires: Rfc3339Time(pair.trusted_until()),
            issuer: ValiditySummary::of_certificate(pair.leaf())
                .map(|leaf| leaf.issuer)
                .unwrap_or_default(),
            held: held.map(Into::into),
            fallback: view.fallback_of(certificate),
            fingerprint: fingerprint_of(pair),
            hosts: hosts.iter().map(ToString::to_string).collect(),
            default: *default,
            ocsp: OcspJson::of(certificate, snapshot),
            revocation: RevocationJson::of(pair, snapshot),
        }
    }
}
