//! Extracts the facts on which replicas must agree, and merges their responses into one.
//!
//! Counters, times and the generated certificate are specific to a replica, so they are not
//! compared.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_admin::api::certificates::CertificateJson;
use portcullis_admin::api::changes::{ChangeJson, ChangesResponse};
use portcullis_admin::api::explain::ExplainResponse;
use portcullis_admin::api::handshakes::{CountsJson, HandshakesResponse, HandshakesRow};
use portcullis_admin::api::problems::ProblemsResponse;
use portcullis_admin::api::routes::HostsResponse;
use portcullis_admin::api::verdicts::VerdictsResponse;
use portcullis_admin::api::{CertificatesResponse, StatusResponse};
use portcullis_admin::monitor::checks::issuance::NameStatus;
use portcullis_admin::monitor::problem::ServingState;
use portcullis_base::diagnostics::json::ObjectJson;
use serde::de::DeserializeOwned;

use crate::fields::word;
use crate::output::counted;

/// The statements about each subject, such as `Secret shop/tls`.
pub type ReplicaFacts = BTreeMap<String, BTreeSet<String>>;

/// A response of the admin port that can be compared with those of other replicas.
pub trait Aspect: Clone + DeserializeOwned {
    /// Whether the certificates are compared too. They reveal a stale replica sooner: it needs half
    /// a minute to notice that its watches are dead.
    const INCLUDES_CERTIFICATES: bool = false;
    /// Replicas start at different times, so their histories are only merged.
    const IS_HISTORY: bool = false;
    /// The replicas themselves are the subject, so they are always listed.
    const LISTS_REPLICAS: bool = false;

    fn add_facts(&self, _facts: &mut ReplicaFacts) {}

    /// Adds the data that only `other` has: changes, problems and traffic.
    fn merge(&mut self, _other: &Self) {}

    fn certificates(&self) -> &[CertificateJson] {
        &[]
    }
}

fn add(facts: &mut ReplicaFacts, subject: impl Into<String>, statement: impl ToString) {
    let statements = facts.entry(subject.into()).or_default();
    statements.insert(statement.to_string());
}

impl Aspect for CertificatesResponse {
    fn add_facts(&self, facts: &mut ReplicaFacts) {
        for certificate in &self.certificates {
            // The generated certificate has no Secret, and differs on every replica.
            let Some(secret) = &certificate.secret else {
                continue;
            };

            let digest = certificate.fingerprint.get(..8).unwrap_or("");
            let hosts = counted(certificate.hosts.len(), "host");
            let mut statement = format!("serial {} [{digest}] for {hosts}", certificate.serial);
            if let Some(reason) = &certificate.held {
                statement += &format!(" (renewal held: {reason})");
            }
            add(facts, format!("Secret {secret}"), statement);
        }
    }

    fn certificates(&self) -> &[CertificateJson] {
        &self.certificates
    }
}

impl Aspect for NameStatus {
    fn add_facts(&self, facts: &mut ReplicaFacts) {
        add(facts, "served", self.served);
    }

    /// Only the replica that received the handshake has requested approval for the name.
    fn merge(&mut self, other: &Self) {
        if issuance_stage(other) > issuance_stage(self) {
            self.clone_from(other);
        }
    }
}

/// Returns how far a replica has progressed with issuance for a name. The stages after approval
/// rank equally, because all replicas know them.
fn issuance_stage(status: &NameStatus) -> usize {
    const EARLY: [&str; 4] = ["never_asked", "ask_failed", "ask_refused", "limited"];
    let stage = EARLY.iter().position(|state| status.state == *state);
    stage.unwrap_or(EARLY.len())
}

impl Aspect for VerdictsResponse {
    fn add_facts(&self, facts: &mut ReplicaFacts) {
        for host in &self.hosts {
            let (ready, all) = (host.endpoints.ready, host.endpoints.all);
            let statement = format!("{} with {ready}/{all} endpoints", word(host.state));
            add(facts, &host.host, statement);
        }
    }

    /// Adds up the request rates of each host, and averages the error rates weighted by request
    /// rate. The latency is the slowest replica's.
    fn merge(&mut self, other: &Self) {
        let others = BTreeMap::from_iter(other.hosts.iter().map(|host| (&host.host, host)));
        for host in &mut self.hosts {
            let Some(other) = others.get(&host.host) else {
                continue;
            };

            // An idle replica adds nothing, and the total could be zero.
            if other.rate > 0.0 {
                let (rate, total) = (host.rate, host.rate + other.rate);
                let average = |own: f64, added: f64| (rate * own + other.rate * added) / total;
                host.error_rate = average(host.error_rate, other.error_rate);
                host.abandoned_rate = average(host.abandoned_rate, other.abandoned_rate);
                host.rate = total;
            }
            if other.latency_ms > host.latency_ms {
                host.latency_ms = other.latency_ms;
            }
        }
    }
}

impl Aspect for HostsResponse {
    fn add_facts(&self, facts: &mut ReplicaFacts) {
        for host in &self.hosts {
            for route in &host.routes {
                let parts = [
                    route.backend.clone(),
                    route.weight.map(|share| share.weight.to_string()),
                    route.status.map(|status| status.to_string()),
                    route.access.clone(),
                ];
                let statement = Vec::from_iter(parts.into_iter().flatten()).join(" ");
                add(facts, format!("{} {}", host.host, route.path), statement);
            }
        }
    }
}

impl Aspect for ProblemsResponse {
    const INCLUDES_CERTIFICATES: bool = true;

    fn add_facts(&self, facts: &mut ReplicaFacts) {
        let subject = |object: &Option<ObjectJson>| match object {
            Some(it) => format!("problems of {} {}/{}", it.kind, it.namespace, it.name),
            None => "problems of the gateway".into(),
        };
        for problem in &self.problems {
            add(facts, subject(&problem.object), &problem.reason);
        }
        for diagnostic in &self.diagnostics {
            if !is_leader_only(&diagnostic.reason) {
                add(facts, subject(&diagnostic.object), &diagnostic.reason);
            }
        }
    }

    fn merge(&mut self, other: &Self) {
        add_new(&mut self.problems, &other.problems, |row| {
            (row.reason.clone(), row.object.clone())
        });
        add_new(&mut self.diagnostics, &other.diagnostics, |row| {
            (row.reason.clone(), row.object.clone(), row.field.clone())
        });

        // A root cause that only one replica reports must still be listed before its symptoms.
        self.problems
            .sort_by_key(|row| (row.state != ServingState::Fails, !row.underlying));
    }
}

/// Returns whether only the leader can have this diagnostic, because no other replica writes to the
/// API server.
fn is_leader_only(reason: &str) -> bool {
    reason == "AddressNotPublished" || reason.starts_with("Status") || reason.ends_with("Forbidden")
}

fn add_new<T: Clone, K: Ord>(rows: &mut Vec<T>, others: &[T], identity: impl Fn(&T) -> K) {
    let known: BTreeSet<_> = rows.iter().map(&identity).collect();
    let new = others.iter().filter(|row| !known.contains(&identity(row)));
    rows.extend(new.cloned());
}

impl Aspect for StatusResponse {
    const INCLUDES_CERTIFICATES: bool = true;
    const LISTS_REPLICAS: bool = true;

    fn add_facts(&self, facts: &mut ReplicaFacts) {
        add(facts, "ready", self.ready);
        add(facts, "version", &self.version);
        add(facts, "commit", self.commit.as_deref().unwrap_or("unknown"));
        add(facts, "hosts", self.hosts);
        add(facts, "routes", self.routes);
        add(facts, "certificates", self.certificates);
        add(facts, "endpoints", self.endpoints);
    }
}

impl Aspect for ExplainResponse {
    fn add_facts(&self, facts: &mut ReplicaFacts) {
        for step in &self.steps {
            add(
                facts,
                word(step.stage),
                format!("{} {}", word(step.state), step.text),
            );
        }
    }
}

impl Aspect for ChangesResponse {
    const IS_HISTORY: bool = true;

    /// Adds the changes that only `other` has, and sorts the newest first. Each replica records a
    /// change at its own time, so equal changes are paired regardless of time.
    fn merge(&mut self, other: &Self) {
        let identity = |row: &ChangeJson| [&row.text, &row.object, &row.detail].map(String::clone);
        let mut unpaired: Vec<_> = self.changes.iter().map(identity).collect();
        for row in &other.changes {
            let wanted = identity(row);
            match unpaired.iter().position(|known| *known == wanted) {
                Some(at) => drop(unpaired.swap_remove(at)),
                None => self.changes.push(row.clone()),
            }
        }
        self.changes.sort_by_key(|row| Reverse(row.at));
    }
}

impl Aspect for HandshakesResponse {
    const IS_HISTORY: bool = true;

    /// Adds up the counts for each host. `since` becomes the oldest replica's start time.
    fn merge(&mut self, other: &Self) {
        self.newest_since = self.newest_since.max(Some(self.since.max(other.since)));
        self.since = self.since.min(other.since);
        add_counts(&mut self.total, &other.total);

        let mut by_name = BTreeMap::new();
        for row in self.hosts.iter().chain(&other.hosts) {
            add_counts(by_name.entry(row.host.clone()).or_default(), &row.counts);
        }
        self.hosts = by_name
            .into_iter()
            .map(|(host, counts)| HandshakesRow { host, counts })
            .collect();
    }
}

fn add_counts(sum: &mut CountsJson, added: &CountsJson) {
    for (count, more) in [
        (&mut sum.handshakes, added.handshakes),
        (&mut sum.resumed, added.resumed),
        (&mut sum.http3, added.http3),
        (&mut sum.post_quantum, added.post_quantum),
    ] {
        *count = count.saturating_add(more);
    }

    for (usages, more) in [
        (&mut sum.versions, &added.versions),
        (&mut sum.cipher_suites, &added.cipher_suites),
        (&mut sum.groups, &added.groups),
        (&mut sum.key_types, &added.key_types),
    ] {
        for (name, more) in more {
            let usage = usages.entry(name.clone()).or_default();
            usage.count = usage.count.saturating_add(more.count);
            usage.last = usage.last.max(more.last);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::fields::decoded;

    fn assert_merges<T: Aspect + Serialize>(one: Value, other: Value, expected: Value) {
        let mut merged: T = decoded(one);
        merged.merge(&decoded(other));
        assert_eq!(json!(merged), json!(decoded::<T>(expected)));
    }

    fn at(time: &str) -> String {
        format!("2027-01-01T{time}:00Z")
    }

    #[test]
    fn one_replicas_root_cause_precedes_shared_problems() {
        let symptom = json!({"state": "fails", "reason": "EndpointUnhealthy"});
        let cause = json!({"state": "fails", "reason": "NotWatched", "underlying": true});
        let both = json!({"problems": [cause, symptom]});
        assert_merges::<ProblemsResponse>(json!({"problems": [symptom]}), both.clone(), both);
    }

    #[test]
    fn the_handshakes_of_replicas_add_up() {
        let host = |name, count: u64, last| {
            let versions = json!({"TLSv1.2": {"count": count, "last": at(last)}});
            json!({"host": name, "handshakes": count, "versions": versions})
        };
        let replica = |since, total: u64, hosts: &[Value]| json!({"since": at(since), "total": {"handshakes": total}, "hosts": hosts});

        let one = replica("09:00", 3, &[host("a", 1, "10:30"), host("b", 2, "09:10")]);
        let other = replica("10:00", 12, &[host("c", 8, "10:10"), host("a", 4, "10:20")]);
        let sums = [
            host("a", 5, "10:30"),
            host("b", 2, "09:10"),
            host("c", 8, "10:10"),
        ];
        let mut expected = replica("09:00", 15, &sums);
        expected["newest_since"] = at("10:00").into();
        assert_merges::<HandshakesResponse>(one, other, expected);
    }

    #[test]
    fn merged_changes_are_unique_and_include_older_ones() {
        let lost = |time| json!({"at": at(time), "text": "Endpoint lost"});
        assert_merges::<ChangesResponse>(
            json!({"changes": [lost("10:31")]}),
            json!({"changes": [lost("10:30"), lost("09:00")]}),
            json!({"changes": [lost("10:31"), lost("09:00")]}),
        );
    }
}
