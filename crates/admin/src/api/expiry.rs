//! `/api/v1/expiry`: certificates by the time left, with their chains.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_certs::lifetime::{ValiditySummary, expires_soon};
use portcullis_certs::map::ServedCertificate;
use portcullis_snapshot::Snapshot;
use serde::{Deserialize, Serialize};

use super::certificates::{CertificateInUse, CertificateJson, fingerprint_of, served_to_hosts};
use super::query::{ApiRejection, Query, SearchTerm};
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::inventory::Inventory;
use crate::rfc3339::Rfc3339Time;
use crate::view::View;
use crate::{AdminState, to_json};

const WEEK: i64 = 7 * 24 * 3600;
/// The number of bars in the expiry chart. The last one also counts all later weeks.
const WEEKS: usize = 14;

/// A certificate with its state and its chain.
#[derive(Serialize)]
pub struct CertificateDetails {
    #[serde(flatten)]
    certificate: CertificateJson,
    state: TlsState,
    soon: bool,
    chain: Vec<ChainLink>,
}

#[derive(Serialize)]
struct ChainLink {
    subject: String,
    issuer: String,
    not_after: Rfc3339Time,
}

impl CertificateDetails {
    pub fn new(
        served: &CertificateInUse,
        snapshot: &Snapshot,
        view: &View,
        now: Timestamp,
    ) -> Self {
        let pair = &served.certificate.pair;
        Self {
            certificate: CertificateJson::new(served, snapshot, view),
            state: TlsState::of(&served.certificate, &HostPattern::Any, snapshot, now),
            soon: expires_soon(pair, now),
            chain: pair
                .certified
                .cert
                .iter()
                .filter_map(|der| ChainLink::parse(der))
                .collect(),
        }
    }
}

impl ChainLink {
    fn parse(der: &[u8]) -> Option<Self> {
        let ValiditySummary {
            subject,
            issuer,
            not_after,
            ..
        } = ValiditySummary::of_certificate(der)?;
        Some(Self {
            subject: subject?,
            issuer,
            not_after: Rfc3339Time(not_after),
        })
    }
}

/// A CA certificate, a CRL or a client certificate.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherJson {
    pub kind: String,
    pub object: String,
    /// The CA file that stands for `object`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Null for a CRL.
    pub subject: Option<String>,
    pub issuer: String,
    pub not_before: Rfc3339Time,
    pub expires: Rfc3339Time,
    /// When warnings about the expiry start.
    pub warning_from: Rfc3339Time,
}

/// Lists the CA certificates, CRLs and client certificates, earliest expiry first.
pub fn others(snapshot: &Snapshot) -> Vec<OtherJson> {
    let all = snapshot.expiries.iter().flat_map(|(source, items)| {
        items.iter().map(|item| OtherJson {
            kind: source.role.name(item).into(),
            object: source.object.to_string(),
            file: source.file.as_ref().map(|file| file.display().to_string()),
            subject: item.subject.clone(),
            issuer: item.issuer.clone(),
            not_before: Rfc3339Time(item.not_before),
            expires: Rfc3339Time(item.not_after),
            warning_from: Rfc3339Time(item.warning_time()),
        })
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by_cached_key(|other| {
        (
            other.expires,
            other.object.clone(),
            other.kind.clone(),
            other.subject.clone(),
        )
    });
    all
}

/// Returns one page of the certificates that match the search, most urgent first, with the number
/// that expire in each coming week.
pub fn expiry(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    #[derive(Serialize)]
    struct ExpiryResponse {
        weeks: [usize; WEEKS],
        /// The part of `weeks` that counts as expiring soon.
        weeks_soon: [usize; WEEKS],
        rows: usize,
        certificates: Vec<CertificateDetails>,
        /// Always the first page, regardless of the offset.
        others: Vec<OtherJson>,
    }

    let snapshot = state.shared.load();
    let view = state.view();
    let search = query.search();

    // `Any` leaves the host name out of the check, because the list is about certificates.
    let state_of = |served: &CertificateInUse| {
        TlsState::of(&served.certificate, &HostPattern::Any, &snapshot, now)
    };
    let mut all = served_to_hosts(&state.monitor.observe(now).survey);
    let configuration = state.monitor.configuration();
    all.retain(|served| matches(served, &search, &configuration.inventory));
    all.sort_by_cached_key(|served| {
        // Certificates that are already invalid come first. Then come the fallbacks, which differ
        // from their Secret (a previous certificate, or a completed chain), so the Secret alone
        // could not restore them. `Fake` is the generated default certificate, which renews itself.
        let is_fine = matches!(state_of(served), TlsState::Valid | TlsState::Fake);
        let is_provided = view.fallback_of(&served.certificate).is_none();
        (is_fine, is_provided, served.certificate.pair.accepted_until)
    });

    let mut weeks = [0; WEEKS];
    let mut weeks_soon = [0; WEEKS];

    // The chart shows upcoming expiries, so it omits certificates that are already invalid or that
    // renew themselves. Its last week also takes all later expiries.
    for valid in all
        .iter()
        .filter(|served| state_of(served) == TlsState::Valid)
    {
        let pair = &valid.certificate.pair;
        let week = usize::try_from((pair.accepted_until - now) / WEEK)
            .unwrap_or(0)
            .min(WEEKS - 1);
        weeks[week] += 1;
        weeks_soon[week] += usize::from(expires_soon(pair, now));
    }

    let page = all.iter().skip(query.offset()?).take(query.limit()?);
    let certificates = page
        .map(|served| CertificateDetails::new(served, &snapshot, &view, now))
        .collect();
    let mut others = others(&snapshot);
    others.retain(|other| search.finds(&other.object));
    others.truncate(query.limit()?);
    Ok(to_json(&ExpiryResponse {
        weeks,
        weeks_soon,
        rows: all.len(),
        certificates,
        others,
    }))
}

fn matches(served: &CertificateInUse, search: &SearchTerm, inventory: &Inventory) -> bool {
    let ServedCertificate { secret, pair, .. } = &*served.certificate;
    let mut names = pair.names.iter().chain(&served.hosts);
    names.any(|name| search.finds_host(name))
        || pair.addresses.iter().any(|address| search.finds(address))
        || secret.as_ref().is_some_and(|secret| search.finds(secret))
        || secret
            .as_ref()
            .is_some_and(|secret| search.finds(inventory.source_of(secret)))
        || search.finds_digits(&pair.serial)
        || search.finds_digits(&fingerprint_of(pair))
        || ValiditySummary::of_certificate(pair.leaf())
            .is_some_and(|leaf| search.finds(leaf.issuer))
}
