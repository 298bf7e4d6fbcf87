//! `/api/v1/expiry`: certificates by the time left, with their chains.

use portcullis_base::names::HostPattern;
use portcullis_certs::lifetime::expires_soon;
use portcullis_snapshot::Snapshot;
use serde::Serialize;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::certificates::{CertificateJson, Served, served};
use super::query::{Query, Rejection, Search};
use super::{AdminState, rfc3339, to_json};
use crate::monitor::checks::certificates::TlsState;

const WEEK: i64 = 7 * 24 * 3600;
/// The last one also counts all later weeks.
const WEEKS: usize = 14;

#[derive(Serialize)]
pub struct CertificateDetails<'a> {
    #[serde(flatten)]
    certificate: CertificateJson<'a>,
    state: TlsState,
    /// The earliest end of validity in the chain.
    #[serde(serialize_with = "rfc3339::seconds")]
    expires: i64,
    soon: bool,
    chain: Vec<ChainLink>,
}

#[derive(Serialize)]
struct ChainLink {
    subject: String,
    issuer: String,
    #[serde(serialize_with = "rfc3339::seconds")]
    not_after: i64,
}

impl<'a> CertificateDetails<'a> {
    pub fn new(served: &'a Served, snapshot: &Snapshot, now: i64) -> Self {
        let pair = &served.certificate.pair;
        Self {
            certificate: CertificateJson::new(served, snapshot),
            state: TlsState::of(&served.certificate, &HostPattern::Any, snapshot, now),
            expires: pair.accepted_until,
            soon: expires_soon(pair, now),
            chain: pair.certified.cert.iter().filter_map(|der| ChainLink::parse(der)).collect(),
        }
    }
}

impl ChainLink {
    fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let short = |name: &X509Name<'_>| {
            let common = name.iter_common_name().find_map(|common| common.as_str().ok());
            common.map_or_else(|| name.to_string(), str::to_owned)
        };
        Some(Self {
            subject: short(certificate.subject()),
            issuer: short(certificate.issuer()),
            not_after: certificate.validity().not_after.timestamp(),
        })
    }
}

pub fn expiry(state: &AdminState, query: &Query, now: i64) -> Result<String, Rejection> {
    #[derive(Serialize)]
    struct Answer<'a> {
        weeks: [usize; WEEKS],
        /// Those among `weeks` that expire soon.
        weeks_soon: [usize; WEEKS],
        rows: usize,
        certificates: Vec<CertificateDetails<'a>>,
    }
    let (snapshot, search) = (state.shared.load(), query.search());
    let state_of = |served: &Served| TlsState::of(&served.certificate, &HostPattern::Any, &snapshot, now);
    let mut all = served(&snapshot);
    all.retain(|served| search.as_ref().is_none_or(|search| matches(served, search)));
    all.sort_by_cached_key(|served| {
        (matches!(state_of(served), TlsState::Valid | TlsState::Fake), served.certificate.pair.accepted_until)
    });
    let (mut weeks, mut weeks_soon) = ([0; WEEKS], [0; WEEKS]);
    for valid in all.iter().filter(|served| state_of(served) == TlsState::Valid) {
        let pair = &valid.certificate.pair;
        let week = usize::try_from((pair.accepted_until - now) / WEEK).unwrap_or(0).min(WEEKS - 1);
        weeks[week] += 1;
        weeks_soon[week] += usize::from(expires_soon(pair, now));
    }
    let page = all.iter().skip(query.parse("offset", "a number")?.unwrap_or(0)).take(query.limit()?);
    let certificates = page.map(|served| CertificateDetails::new(served, &snapshot, now)).collect();
    Ok(to_json(&Answer { weeks, weeks_soon, rows: all.len(), certificates }))
}

fn matches(Served { certificate, hosts, .. }: &Served, search: &Search) -> bool {
    certificate.pair.names.iter().chain(hosts).any(|name| search.finds(name))
        || certificate.secret.as_ref().is_some_and(|secret| search.finds(secret))
        || search.finds(&certificate.pair.serial)
}
