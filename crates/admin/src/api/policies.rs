//! `/api/v1/policies`: the authorization policies of each workload, and their decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_snapshot::mesh::policies;
use portcullis_snapshot::mesh::policies::MeshPolicy;
use portcullis_snapshot::mesh::workloads::{DestinationWorkload, WorkloadMap};
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_telemetry::policy_stats::DryRunResult;
use portcullis_telemetry::worker_stats::WorkerStats;
use portcullis_tls::spiffe::SpiffeId;
use serde::{Deserialize, Serialize};

use crate::{AdminState, sum_by_key};

/// The body of `/api/v1/policies`.
#[derive(Serialize)]
pub struct PoliciesResponse {
    /// Sorted by address. Entries without a pod apply to all other addresses of a namespace.
    workloads: Vec<WorkloadJson>,
    decisions: Vec<Decisions>,
    /// Decisions of policies in dry-run mode.
    dry_run: Vec<DryRunJson>,
    /// Invalid policies, each with what is in force instead.
    rejected: Vec<Rejected>,
}

#[derive(Serialize)]
struct DryRunJson {
    policy: String,
    action: String,
    /// How many requests matched the policy, and how many did not.
    matched: u64,
    not_matched: u64,
}

#[derive(Serialize)]
struct Rejected {
    object: ObjectRef,
    /// `last-good`, `closed`, or `compiled` if another policy has the same name.
    in_force: &'static str,
    #[serde(rename = "findings")]
    diagnostics: Vec<String>,
}

#[derive(Serialize)]
struct WorkloadJson {
    pod: Option<String>,
    namespace: Option<String>,
    address: Option<String>,
    principal: Option<SpiffeId>,
    policies: Vec<PolicyJson>,
    /// References to missing policies; they deny all requests.
    dangling: Vec<String>,
}

#[derive(Serialize)]
struct PolicyJson {
    name: String,
    action: String,
    dry_run: bool,
}

#[derive(Serialize)]
struct Decisions {
    policy: Option<String>,
    reason: &'static str,
    count: u64,
}

impl PoliciesResponse {
    pub fn of(state: &AdminState) -> Self {
        let snapshot = state.shared.load();
        let decisions = decisions(&state.workers).into_iter();
        Self {
            workloads: workloads(&snapshot.workloads),
            decisions: decisions
                .map(|((policy, reason), count)| Decisions {
                    policy: policy.map(|policy| policy.to_string()),
                    reason,
                    count,
                })
                .collect(),
            dry_run: dry_run(&state.workers),
            rejected: rejected(state.view().diagnostics.iter()),
        }
    }
}

fn dry_run(workers: &[Arc<WorkerStats>]) -> Vec<DryRunJson> {
    let mut rows = BTreeMap::new();
    for (result, count) in dry_run_results(workers) {
        let policy = result.policy.to_string();
        let action = result.action.to_string();
        let row = rows
            .entry((policy.clone(), action.clone()))
            .or_insert(DryRunJson {
                policy,
                action,
                matched: 0,
                not_matched: 0,
            });
        if result.matches {
            row.matched += count;
        } else {
            row.not_matched += count;
        }
    }
    rows.into_values().collect()
}

pub(crate) fn dry_run_results(workers: &[Arc<WorkerStats>]) -> BTreeMap<DryRunResult, u64> {
    sum_by_key(
        workers
            .iter()
            .flat_map(|worker| worker.policies.read_dry_run()),
    )
}

/// Returns the invalid policies, each with what is in force instead. Both are derived from the
/// diagnostics.
fn rejected<'a>(diagnostics: impl IntoIterator<Item = &'a Diagnostic>) -> Vec<Rejected> {
    let mut all = BTreeMap::<&ObjectRef, Rejected>::new();
    for diagnostic in diagnostics {
        let Some(object) = diagnostic
            .object
            .as_ref()
            .filter(|object| is_policy(object))
        else {
            continue;
        };

        // `LastGoodStays` reports that the policy's previous valid version is in force. The errors
        // themselves are separate diagnostics.
        let stays = diagnostic.reason == Reason::LastGoodStays;
        // A duplicate is not a rejection, because the first definition is used.
        let is_rejection =
            diagnostic.severity == Severity::Error && diagnostic.reason != Reason::Duplicate;
        if !stays && !is_rejection {
            continue;
        }

        // An invalid policy fails closed unless another diagnostic says otherwise.
        let rejected = all.entry(object).or_insert_with(|| Rejected {
            object: object.clone(),
            in_force: "closed",
            diagnostics: Vec::new(),
        });
        if stays {
            rejected.in_force = "last-good"
        } else {
            rejected
                .diagnostics
                .push(format!("{}: {}", diagnostic.field, diagnostic.message()))
        }

        // The error refuses the whole folder, so its last accepted version serves.
        if diagnostic.effect == Effect::Refused && diagnostic.file.is_some() {
            rejected.in_force = "last-good";
        }

        // A policy with this name is compiled from other objects, and that one is in force.
        if diagnostic.reason == Reason::NameTaken {
            rejected.in_force = "compiled";
        }
    }
    all.into_values().collect()
}

fn is_policy(object: &ObjectRef) -> bool {
    matches!(
        object.kind,
        Kind::Authorization | Kind::AuthorizationPolicy | Kind::PeerAuthentication
    )
}

/// Totals for `/api/v1/status`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Workloads with at least one policy.
    pub workloads: usize,
    /// Policies that apply to a workload, including those in dry-run mode.
    pub policies: usize,
    pub dry_run: usize,
    pub dangling: usize,
    /// The first references to missing policies, without duplicates.
    pub dangling_keys: Vec<String>,
    pub rejected: usize,
    pub denied: u64,
}

impl Summary {
    /// Counts the policies in force, the pods that they apply to, and the denials so far.
    pub fn of(state: &AdminState) -> Self {
        let snapshot = state.shared.load();
        let mut is_dry_run = BTreeMap::new();
        let mut workloads = 0;
        let all = &snapshot.workloads;
        for workload in all
            .by_address
            .values()
            .chain(all.by_namespace.values())
            .flat_map(|at| at.iter())
        {
            let mut has_policy = false;
            for policy in workload.policies.policies() {
                has_policy = true;
                is_dry_run.insert(policy.name.clone(), policy.dry_run);
            }

            // Entries without a pod stand for the rest of a namespace, and are not workloads.
            workloads += usize::from(has_policy && workload.pod.is_some());
        }

        // The totals count every decision, and these two reasons allow the connection.
        let admits = [
            policies::DecisionReason::NoAllowPolicy,
            policies::DecisionReason::Allowed,
        ]
        .map(policies::DecisionReason::label);
        let totals = state
            .workers
            .iter()
            .flat_map(|worker| worker.policies.totals());
        let denied = totals.filter(|(reason, _)| !admits.contains(reason));

        Self {
            workloads,
            dry_run: is_dry_run.values().filter(|dry_run| **dry_run).count(),
            policies: is_dry_run.len(),
            dangling: dangling(all).count(),
            dangling_keys: first_names(dangling(all)),
            rejected: count_rejected(state),
            denied: denied.map(|(_, count)| count).sum(),
        }
    }
}

/// Sums the decisions of all workers by policy and reason.
pub(crate) fn decisions(
    workers: &[Arc<WorkerStats>],
) -> BTreeMap<(Option<ObjectName>, &'static str), u64> {
    let all = workers.iter().flat_map(|worker| worker.policies.read());
    sum_by_key(all.map(|(policy, reason, count)| ((policy, reason), count)))
}

/// Returns the references from workloads to missing policies.
pub(crate) fn dangling(workloads: &WorkloadMap) -> impl Iterator<Item = &ObjectName> {
    let all = workloads.by_address.values().flat_map(|at| at.iter());
    all.flat_map(|workload| workload.policies.dangling())
}

fn first_names<'a>(keys: impl Iterator<Item = &'a ObjectName>) -> Vec<String> {
    const NAMED: usize = 5;
    keys.collect::<BTreeSet<_>>()
        .into_iter()
        .take(NAMED)
        .map(ToString::to_string)
        .collect()
}

pub(crate) fn count_rejected(state: &AdminState) -> usize {
    rejected(state.view().diagnostics.iter()).len()
}

fn workloads(workloads: &WorkloadMap) -> Vec<WorkloadJson> {
    let mut pods: Vec<_> = workloads.by_address.iter().collect();
    pods.sort_by_key(|(address, _)| **address);
    let pods = pods.into_iter().flat_map(|(address, at)| {
        at.iter().map(|workload| WorkloadJson {
            address: Some(address.to_string()),
            namespace: workload.pod.as_ref().map(|pod| pod.namespace.to_string()),
            ..WorkloadJson::of(workload)
        })
    });

    let mut namespaces: Vec<_> = workloads.by_namespace.iter().collect();
    namespaces.sort_by_key(|(namespace, _)| (*namespace).clone());
    let rest = namespaces.into_iter().flat_map(|(namespace, at)| {
        at.iter().map(|workload| WorkloadJson {
            namespace: Some(namespace.to_string()),
            ..WorkloadJson::of(workload)
        })
    });
    pods.chain(rest).collect()
}

impl WorkloadJson {
    fn of(workload: &DestinationWorkload) -> Self {
        let policy = |policy: &Arc<MeshPolicy>| PolicyJson {
            name: policy.name.to_string(),
            action: policy.action.to_string(),
            dry_run: policy.dry_run,
        };
        Self {
            pod: workload.pod.as_ref().map(ToString::to_string),
            namespace: None,
            address: None,
            principal: workload.principal.clone(),
            policies: workload.policies.policies().map(policy).collect(),
            dangling: workload
                .policies
                .dangling()
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_policies_report_their_fallback() {
        let diagnostic = |name: &str, severity, field: &str, reason| {
            let object = ObjectRef::new(Kind::Authorization, &ObjectName::new("shop", name));
            Diagnostic::new(severity, object, field, reason, "why")
        };
        let diagnostics = [
            diagnostic(
                "closed",
                Severity::Error,
                "groups",
                Reason::InvalidAuthorization,
            ),
            diagnostic(
                "stays",
                Severity::Error,
                "groups",
                Reason::InvalidAuthorization,
            ),
            diagnostic("stays", Severity::Warning, "", Reason::LastGoodStays),
            diagnostic("taken", Severity::Error, "name", Reason::NameTaken),
            diagnostic("twice", Severity::Error, "", Reason::Duplicate),
            diagnostic("odd", Severity::Warning, "groups", Reason::InvalidValue),
        ];
        let told =
            |it: Rejected| format!("{} {} {:?}", it.object.name, it.in_force, it.diagnostics);
        let told: Vec<_> = rejected(&diagnostics).into_iter().map(told).collect();
        let expected = [
            r#"closed closed ["groups: why"]"#,
            r#"stays last-good ["groups: why"]"#,
            r#"taken compiled ["name: why"]"#,
        ];
        assert_eq!(told, expected);
    }
}
