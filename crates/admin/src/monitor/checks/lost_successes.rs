//! Reports a host that has served no request successfully since a change.
//!
//! Other checks count 5xx responses and alerts. A wrong client CA, a wrong backend, and clients that
//! reject a certificate silently cause neither.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_certs::map::ServedCertificate;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::tls::client_auth::ClientAuth;
use portcullis_telemetry::reasons::{HostErrorCause, Reason as Refusal};

use super::HostChecks;
use crate::monitor::history::TrafficHistory;
use crate::monitor::hosts::{ServedHost, ServedRoute, secret_of};
use crate::monitor::problem::{ServingProblem, ServingState, date};
use crate::monitor::rotations::id;
use crate::monitor::series::{SAMPLES, STEP, TrafficSample};

/// For how many seconds after a change a host is watched.
const WATCH: i64 = 300;
/// Fewer successes before the change, or fewer failures after it, could be a stray visitor's.
const MIN_SUCCESSES: u64 = 3;
const MIN_FAILURES: u64 = 10;
/// A scanner can add failures to a quiet host, but cannot take this many successes away.
const MANY_SUCCESSES: u64 = 10;

/// A host's last change that could cost it all its clients.
pub struct RiskyChange {
    at: Timestamp,
    kind: Changed,
    object: Option<ObjectRef>,
}

enum Changed {
    Certificate(Arc<ServedCertificate>),
    ClientCas,
    Backends,
}

/// What the last check of a host found.
pub struct PreviousCheck<'a> {
    pub host: &'a ServedHost,
    pub presented: &'a [Arc<ServedCertificate>],
    pub servers: u64,
    pub change: Option<&'a Arc<RiskyChange>>,
    pub problems: &'a [Arc<ServingProblem>],
}

impl RiskyChange {
    /// Returns the new change of a host, or the earlier one while that is watched.
    pub fn last(
        previous: &PreviousCheck<'_>,
        host: &ServedHost,
        presented: &[Arc<ServedCertificate>],
        servers: u64,
        now: Timestamp,
    ) -> Option<Arc<Self>> {
        let is_new =
            |new: &&Arc<ServedCertificate>| previous.presented.iter().all(|old| id(old) != id(new));
        let (kind, object) = if has_other_client_cas(previous.host, host) {
            (
                Changed::ClientCas,
                host.routes.first().map(ServedRoute::owner),
            )
        } else if let Some(new) = presented.iter().find(is_new) {
            (Changed::Certificate(new.clone()), secret_of(new))
        } else if servers != previous.servers && has_same_rules(previous.host, host) {
            (
                Changed::Backends,
                host.routes.first().map(ServedRoute::owner),
            )
        } else {
            // Any other edit of the routes, such as a new password, may ask for the refusals.
            let routes = |host: &ServedHost| {
                Vec::from_iter(host.routes.iter().map(|it| Arc::as_ptr(&it.route)))
            };
            let change = previous.change?.clone();
            let is_superseded =
                matches!(change.kind, Changed::Backends) && routes(previous.host) != routes(host);
            let is_watched = now < change.at + WATCH || reported(previous).is_some();
            return (is_watched && !is_superseded).then_some(change);
        };
        Some(Arc::new(Self {
            at: now,
            kind,
            object,
        }))
    }
}

fn has_other_client_cas(old: &ServedHost, new: &ServedHost) -> bool {
    let [old, new] = [old, new].map(|host| host.client_auth.as_deref().and_then(ClientAuth::check));
    old.zip(new)
        .is_some_and(|(old, new)| !old.authorities.is_same(&new.authorities))
}

/// Returns a digest of the endpoints of all the host's backends.
pub fn servers_of(host: &ServedHost, snapshot: &Snapshot) -> u64 {
    let mut hasher = DefaultHasher::new();
    for cluster in host
        .routes
        .iter()
        .filter_map(|route| snapshot.clusters.get(route.backend()?))
    {
        cluster
            .endpoints
            .iter()
            .for_each(|endpoint| Endpoint::hash(endpoint, &mut hasher));
    }
    hasher.finish()
}

/// Returns whether the paths are the same, and have no new guard.
fn has_same_rules(old: &ServedHost, new: &ServedHost) -> bool {
    let is_same = |(old, new): (&ServedRoute, &ServedRoute)| {
        old.route.path == new.route.path
            && new.route.guards().all(|guard| old.route.has_guard(guard))
    };
    old.routes.len() == new.routes.len() && old.routes.iter().zip(&new.routes).all(is_same)
}

fn reported<'a>(previous: &PreviousCheck<'a>) -> Option<&'a Arc<ServingProblem>> {
    previous
        .problems
        .iter()
        .find(|problem| problem.reason == Reason::SuccessesLost)
}

impl HostChecks<'_> {
    pub fn check_lost_successes(
        &self,
        host: &ServedHost,
        change: &RiskyChange,
        previous: &PreviousCheck<'_>,
        history: &TrafficHistory,
    ) -> Option<ServingProblem> {
        let series = history.of(&host.pattern);
        let mut samples = Vec::from_iter(series.into_iter().flat_map(|it| it.last::<SAMPLES>()));
        samples.push(history.since_last_sample(host));
        let successes = |sample: &TrafficSample| u64::from(sample.classes[0].get());

        // The step that contains the change has successes from before it.
        let later_steps = (history.end - change.at - 1).div_euclid(STEP.into()) + 1;
        let later_steps = usize::try_from(later_steps).unwrap_or(0);
        let (before, after) = samples.split_at(samples.len().saturating_sub(later_steps));
        if after.iter().any(|sample| successes(sample) > 0) {
            return None;
        }

        // Clients that have given up cause no more failures.
        if let Some(known) = reported(previous).filter(|it| it.since == change.at) {
            return Some((**known).clone());
        }

        let recent = before.iter().rev().take(WATCH as usize / STEP as usize);
        let lost: u64 = recent.map(successes).sum();
        let failures = self.failures_from(host, change, after, history);
        if lost < MIN_SUCCESSES || failures < MIN_FAILURES {
            return None;
        }

        let (what, repair) = match (&change.kind, &change.object) {
            (Changed::Certificate(new), _) => (
                "certificate",
                self.repairs.rejected(&host.pattern, new, history, self.now),
            ),
            (Changed::ClientCas, Some(owner)) => {
                let action =
                    "Unless it was withdrawn, add the previous CA to the ca.crt that is named";
                ("client CAs", self.repairs.edit(owner, action))
            }
            (Changed::Backends, Some(owner)) => {
                ("backend", self.repairs.edit(owner, "Check the backend"))
            }
            (_, None) => return None,
        };
        Some(ServingProblem {
            state: if lost >= MANY_SUCCESSES {
                ServingState::Fails
            } else {
                ServingState::Degraded
            },
            reason: Reason::SuccessesLost,
            symptom: "No successful requests",
            object: change.object.clone(),
            message: format!(
                "No request has succeeded since the host's {what} changed on {}, unlike in the \
                 minutes before.",
                date(change.at)
            ),
            repair,
            since: change.at,
            port: None,
        })
    }

    /// Counts only the failures that this kind of change can cause.
    fn failures_from(
        &self,
        host: &ServedHost,
        change: &RiskyChange,
        after: &[TrafficSample],
        history: &TrafficHistory,
    ) -> u64 {
        let sum = |pick: fn(&TrafficSample) -> u32| after.iter().map(pick).map(u64::from).sum();
        let handshakes = sum(|sample| sample.handshakes_failed.get());
        match change.kind {
            Changed::Certificate(_) => handshakes,
            Changed::Backends => sum(|sample| sample.classes[2].get()),
            Changed::ClientCas if after.is_empty() => 0,
            Changed::ClientCas => {
                let refusals = history.errors.of(&host.pattern).iter().filter(|entry| {
                    use Refusal::{ClientCertificateBad, ClientCertificateMissing};
                    entry.last > change.at
                        && matches!(
                            entry.error.cause,
                            HostErrorCause::Refusal(
                                ClientCertificateBad | ClientCertificateMissing
                            )
                        )
                });
                handshakes + refusals.map(|entry| entry.recent(self.now)).sum::<u64>()
            }
        }
    }
}
