//! Finds the change that may have started a problem.

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;

use super::changes::{ChangeKind, ChangeLog, RecentChange};
use super::problem::ServingProblem;

/// The maximum number of seconds between a change and its problem, which may only appear with the
/// next request.
const MAX_AGE: i64 = 600;
/// How many seconds the monitor can record a change after the workers have seen its effect.
const RECORDING_DELAY: i64 = 2;

/// Returns the last relevant change before `problem`, which affects `hosts`.
pub fn preceding_change<'a>(
    log: &'a ChangeLog,
    problem: &ServingProblem,
    hosts: &[&HostPattern],
) -> Option<&'a RecentChange> {
    log.iter().find(|change| {
        let age = problem.since - change.at;
        // A certificate can arrive long after its expiry.
        let arrived_expired = age < 0
            && problem.reason == Reason::CertificateExpired
            && change.kind == ChangeKind::Certificate;
        let is_in_time = arrived_expired || (-RECORDING_DELAY..=MAX_AGE).contains(&age);
        is_in_time && is_relevant(change, problem, hosts)
    })
}

/// Whether `change` could have caused `problem`, which affects `hosts`.
fn is_relevant(change: &RecentChange, problem: &ServingProblem, hosts: &[&HostPattern]) -> bool {
    if change.kind == ChangeKind::Setting {
        return can_cause(&change.object, problem.reason);
    }

    let Some(object) = &problem.object else {
        return false;
    };
    // A change names only its first hosts, and both lists are sorted.
    let mut first_hosts = hosts.iter().take(change.hosts.len());
    let affects_host = first_hosts.any(|host| change.hosts.contains(&host.to_string()));
    match change.kind {
        // Changes of state are effects, and restarts say nothing about an object.
        ChangeKind::State | ChangeKind::Generation | ChangeKind::Setting | ChangeKind::Other => {
            false
        }
        _ if change.object == object.to_string() => true,
        // A change to another of the host's paths does not explain this Service's fault, and another
        // host may use another of its ports.
        ChangeKind::Route if object.kind == Kind::Service => {
            affects_host && change.backend == Some(object.to_string())
        }
        // A changed route can refer to a Secret that does not exist.
        ChangeKind::Route => affects_host && problem.reason == Reason::SecretNotFound,
        ChangeKind::Endpoint => affects_host && problem.is_from_responses(),
        ChangeKind::Certificate => {
            affects_host
                && (object.kind == Kind::Secret || problem.reason == Reason::HandshakesFail)
        }
    }
}

/// Whether a change of `setting` may have started a problem with this reason.
fn can_cause(setting: &str, reason: Reason) -> bool {
    match reason {
        // The problem does not record which setting is invalid.
        Reason::UnenforcedRestriction => true,
        Reason::RouteClosed => setting.starts_with("global-auth-"),
        Reason::MemoryLimit => setting == "memory-limit",
        Reason::LimitServerUnavailable => setting.starts_with("rate-limit-server"),
        Reason::ServerErrors => setting.starts_with("proxy-") && setting.ends_with("-timeout"),
        _ => false,
    }
}
