//! `/api/v1/handshakes`: what the clients of each host negotiate.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use portcullis_base::names::HostPattern;
use portcullis_telemetry::negotiations::{NegotiationCounts, Usages};
use serde::{Deserialize, Serialize};

use super::query::{ApiRejection, Query};
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

/// Stands for the server names that match no host, as in metrics.
const UNKNOWN: &str = "_unknown";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CountsJson {
    pub handshakes: u64,
    pub resumed: u64,
    pub http3: u64,
    pub post_quantum: u64,
    pub versions: UsagesJson,
    pub cipher_suites: UsagesJson,
    pub groups: UsagesJson,
    pub key_types: UsagesJson,
}

pub type UsagesJson = BTreeMap<String, UsageJson>;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageJson {
    pub count: u64,
    pub last: Rfc3339Time,
}

impl CountsJson {
    fn new(counts: &NegotiationCounts) -> Self {
        Self {
            handshakes: counts.handshakes,
            resumed: counts.resumed,
            http3: counts.http3,
            post_quantum: counts.post_quantum(),
            versions: by_name(&counts.versions),
            cipher_suites: by_name(&counts.cipher_suites),
            groups: by_name(&counts.groups),
            key_types: by_name(&counts.key_types),
        }
    }
}

fn by_name(usages: &Usages) -> UsagesJson {
    let entries = usages.iter().map(|usage| {
        let json = UsageJson {
            count: usage.count,
            last: Rfc3339Time(usage.last),
        };
        (usage.name.into(), json)
    });
    entries.collect()
}

/// One host's handshake counts, for its page.
#[derive(Serialize)]
pub struct HostHandshakes {
    since: Rfc3339Time,
    #[serde(flatten)]
    counts: CountsJson,
}

impl HostHandshakes {
    /// Returns the host's counts, or `None` if it has had no handshake.
    pub fn of(state: &AdminState, host: &HostPattern) -> Option<Self> {
        let negotiations = state.monitor.negotiations();
        Some(Self {
            since: Rfc3339Time(state.view().started),
            counts: CountsJson::new(negotiations.by_host.hosts.get(host)?),
        })
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HandshakesResponse {
    pub since: Rfc3339Time,
    /// When the newest replica started. Only the sum of several replicas has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_since: Option<Rfc3339Time>,
    pub total: CountsJson,
    pub rows: usize,
    pub hosts: Vec<HandshakesRow>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HandshakesRow {
    pub host: String,
    #[serde(flatten)]
    pub counts: CountsJson,
}

/// Returns one page of the hosts that have had a handshake, sorted by their number of TLS 1.2
/// handshakes, highest first.
pub fn handshakes(state: &AdminState, query: &Query) -> Result<String, ApiRejection> {
    let negotiations = state.monitor.negotiations();
    let by_host = &negotiations.by_host;
    let search = query.search();
    let configured = by_host.hosts.iter();
    let mut found: Vec<_> = configured
        .map(|(host, counts)| (host.to_string(), counts))
        .chain([(UNKNOWN.to_owned(), &by_host.unknown)])
        .filter(|(host, counts)| counts.handshakes > 0 && search.finds(host))
        .collect();
    found.sort_by_cached_key(|(host, counts)| {
        (Reverse((tls12(counts), counts.handshakes)), host.clone())
    });

    let page = found.iter().skip(query.offset()?).take(query.limit()?);
    let hosts = page.map(|(host, counts)| HandshakesRow {
        host: host.clone(),
        counts: CountsJson::new(counts),
    });
    Ok(to_json(&HandshakesResponse {
        since: Rfc3339Time(state.view().started),
        newest_since: None,
        total: CountsJson::new(&negotiations.total),
        rows: found.len(),
        hosts: hosts.collect(),
    }))
}

fn tls12(counts: &NegotiationCounts) -> u64 {
    let mut versions = counts.versions.iter();
    let usage = versions.find(|version| version.name == "TLSv1.2");
    usage.map_or(0, |usage| usage.count)
}
