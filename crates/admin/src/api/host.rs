//! `/api/v1/host`: everything about one host.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use http::StatusCode;
use ipnet::IpNet;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, quoted};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use serde::Serialize;

use super::certificates::{CertificateInUse, held};
use super::changes::ChangeJson;
use super::charts::Charts;
use super::expiry::CertificateDetails;
use super::handshakes::HostHandshakes;
use super::problems::{ProblemJson, ProblemScope};
use super::query::{ApiRejection, Query};
use super::routes::RouteDetails;
use super::verdicts::VerdictJson;
use crate::monitor::changes::{ChangeKind, RecentChange};
use crate::monitor::errors::ErrorCount;
use crate::monitor::health_report::{HealthReport, HostVerdict};
use crate::monitor::preceding::preceding_change;
use crate::monitor::reasons::describe;
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

const CHANGES: usize = 8;
const DIAGNOSTICS: usize = 20;
const LISTENERS: usize = 20;

#[derive(Serialize)]
struct HostResponse<'a> {
    #[serde(flatten)]
    verdict: VerdictJson,
    problems: Vec<ProblemJson>,
    diagnostics: Vec<&'a Diagnostic>,
    changes: Vec<ChangeJson>,
    traffic: Charts,
    listeners: BTreeSet<&'a str>,
    routes: Vec<RouteDetails>,
    errors: Vec<ErrorJson>,
    denied: Vec<ErrorJson>,
    /// The worst of `certificates`.
    certificate: Option<CertificateDetails>,
    certificates: Vec<CertificateDetails>,
    negotiated: Option<HostHandshakes>,
}

#[derive(Serialize)]
struct ErrorJson {
    reason: &'static str,
    text: &'static str,
    status: Option<u16>,
    endpoint: Option<SocketAddr>,
    policy: Option<String>,
    count: u64,
    first: Rfc3339Time,
    last: Rfc3339Time,
    clients: Vec<ClientNetwork>,
}

#[derive(Serialize)]
struct ClientNetwork {
    network: IpNet,
    count: u64,
}

/// Returns the details of the host in the `name` parameter: problems, changes, traffic, routes and
/// TLS.
pub fn host(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let name = query.required("name")?;
    let observed = state.monitor.observe(now);
    let verdict = find_host(&observed.survey, name)?;

    let host = &verdict.host.pattern;
    let configuration = &observed.survey.configuration;
    let snapshot = &configuration.snapshot;
    let objects = verdict.objects(configuration);

    let log = state.monitor.changes();
    let name = host.to_string();
    let object_names: Vec<_> = objects.iter().map(ToString::to_string).collect();
    let changes = log
        .iter()
        .filter(|change| concerns(change, &name, &object_names));

    let (denied, errors): (Vec<_>, Vec<_>) = observed
        .history
        .errors
        .of(host)
        .iter()
        .partition(|entry| entry.error.is_denial());
    let certificates = served_certificates(verdict, snapshot);
    let view = state.view();
    let details = |served| CertificateDetails::new(served, snapshot, &view, now);

    Ok(to_json(&HostResponse {
        verdict: VerdictJson::new(verdict, &observed),
        problems: verdict
            .problems
            .iter()
            .map(|problem| {
                ProblemJson::new(
                    problem,
                    &ProblemScope::default(),
                    preceding_change(&log, problem, &[host]),
                )
            })
            .collect(),
        diagnostics: verdict
            .other_diagnostics(configuration)
            .take(DIAGNOSTICS)
            .collect(),
        changes: changes.clone().take(CHANGES).map(ChangeJson::new).collect(),
        traffic: Charts::new(&observed.history, Some(host), changes),
        listeners: verdict
            .host
            .listeners()
            .take(LISTENERS)
            .map(|listener| &*listener.id)
            .collect(),
        routes: RouteDetails::of(&verdict.host, configuration),
        errors: errors.into_iter().map(ErrorJson::new).collect(),
        denied: denied.into_iter().map(ErrorJson::new).collect(),
        // The list is sorted worst first. A verdict without a certificate, as for plain HTTP or
        // passthrough, has no worst one.
        certificate: verdict
            .certificate
            .as_ref()
            .and(certificates.first())
            .map(details),
        certificates: certificates.iter().map(details).collect(),
        negotiated: HostHandshakes::of(state, host),
    }))
}

fn served_certificates(verdict: &HostVerdict, snapshot: &Snapshot) -> Vec<CertificateInUse> {
    let holds = held(snapshot);
    let defaults = &snapshot.certificates.default;
    let served = verdict.certificates().map(|certificate| CertificateInUse {
        certificate: certificate.clone(),
        hosts: vec![verdict.host.pattern.clone()],
        default: defaults
            .iter()
            .any(|binding| binding.certificate.secret == certificate.secret),
        held: holds
            .get(&(&certificate.secret, certificate.pair.digest))
            .copied(),
    });
    served.collect()
}

fn find_host<'a>(survey: &'a HealthReport, name: &str) -> Result<&'a HostVerdict, ApiRejection> {
    let pattern = if name == "*" {
        Some(HostPattern::Any)
    } else {
        HostPattern::parse(name).ok()
    };

    pattern
        .and_then(|pattern| survey.find(&pattern))
        .ok_or_else(|| ApiRejection {
            status: StatusCode::NOT_FOUND,
            message: format!("no route of this gateway has the host {}", quoted(name)),
        })
}

/// Whether `change` affects `host`. A change lists only its first hosts, so the others are
/// recognized by its object.
fn concerns(change: &RecentChange, host: &str, objects: &[String]) -> bool {
    matches!(change.kind, ChangeKind::Setting | ChangeKind::Generation)
        || change.hosts.iter().any(|named| named == host)
        || change.more_hosts > 0 && objects.contains(&change.object)
}

impl ErrorJson {
    fn new(entry: &ErrorCount) -> Self {
        let error = &entry.error;
        Self {
            reason: error.cause.name(),
            text: describe(error.cause),
            status: error.status.map(u16::from),
            endpoint: error.endpoint,
            policy: error.policy.as_ref().map(ToString::to_string),
            count: entry.count,
            first: Rfc3339Time(entry.first),
            last: Rfc3339Time(entry.last),
            clients: entry
                .networks
                .iter()
                .map(|&(network, count)| ClientNetwork { network, count })
                .collect(),
        }
    }
}
