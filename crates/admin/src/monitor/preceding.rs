//! Finds the change that may have started a problem.

use portcullis_base::diagnostics::Reason;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;

use super::changes::{Change, ChangeKind, ChangeLog};
use super::problem::Problem;

/// Seconds from a change to its problem, which may only show with the next request.
const MAX_AGE: i64 = 600;
/// Seconds by which the monitor can record a change after the workers have met its effect.
const RECORDING_DELAY: i64 = 2;

/// The last change before `problem` of something that it depends on. It affects `hosts`.
pub fn preceding_change<'a>(
    log: &'a ChangeLog,
    problem: &Problem,
    hosts: &[&HostPattern],
) -> Option<&'a Change> {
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

fn is_relevant(change: &Change, problem: &Problem, hosts: &[&HostPattern]) -> bool {
    if change.kind == ChangeKind::Setting {
        return can_cause(&change.object, problem.reason);
    }

    let Some(object) = &problem.object else {
        return false;
    };
    // A change names only its first hosts, and both lists are sorted.
    let mut first_hosts = hosts.iter().take(change.hosts.len());
    let is_of_host = first_hosts.any(|host| change.hosts.contains(&host.to_string()));
    match change.kind {
        ChangeKind::State | ChangeKind::Generation | ChangeKind::Setting | ChangeKind::Other => {
            false
        }
        _ if change.object == object.to_string() => true,
        // Another path of the host does not explain the fault of this Service.
        ChangeKind::Route if object.kind == Kind::Service => {
            change.backend == Some(object.to_string())
        }
        ChangeKind::Route => is_of_host && problem.reason == Reason::SecretNotFound,
        ChangeKind::Endpoint => is_of_host && problem.is_of_responses(),
        ChangeKind::Certificate => {
            is_of_host && (object.kind == Kind::Secret || problem.reason == Reason::HandshakesFail)
        }
    }
}

/// Whether a change of `setting` may have started a problem with this reason.
fn can_cause(setting: &str, reason: Reason) -> bool {
    match reason {
        // The problem has no value that says which setting is invalid.
        Reason::UnenforcedRestriction => true,
        Reason::RouteClosed => setting.starts_with("global-auth-"),
        Reason::MemoryLimit => setting == "memory-limit",
        Reason::LimitServerUnavailable => setting.starts_with("rate-limit-server"),
        Reason::ServerErrors => setting.starts_with("proxy-") && setting.ends_with("-timeout"),
        _ => false,
    }
}
