//! The facts of an answer on which replicas must agree, and the one answer that stands for all.
//!
//! Counters, times and the generated certificate belong to one replica, and are no such facts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::fields::{list, number, string};
use crate::output::counted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    Certificates,
    Hosts,
    Routes,
    Problems,
    Status,
    Steps,
}

/// Statements by their subject, such as `Secret shop/tls`.
pub type Facts = BTreeMap<String, BTreeSet<String>>;

/// Only the leader can have these, because no other replica writes.
fn is_of_leader(diagnostic: &Value) -> bool {
    let reason = string(diagnostic, "reason");
    reason == "AddressNotPublished" || reason.starts_with("Status") || reason.ends_with("Forbidden")
}

impl Aspect {
    /// Whether the certificates are compared too. A replica needs half a minute to notice that its watches are dead.
    pub fn includes_certificates(self) -> bool {
        matches!(self, Self::Problems | Self::Status)
    }

    pub fn add_facts(self, answer: &Value, facts: &mut Facts) {
        let mut add = |subject: String, statement: String| {
            _ = facts.entry(subject).or_default().insert(statement)
        };
        match self {
            Self::Certificates => {
                for it in list(answer, "certificates") {
                    let Some(secret) = it["secret"].as_str() else {
                        continue;
                    };
                    let held = it["held"]
                        .as_str()
                        .map(|reason| format!(" (renewal held: {reason})"));
                    let serial = string(it, "serial");
                    let digest = string(it, "fingerprint").get(..8).unwrap_or("");
                    let text = format!(
                        "serial {serial} [{digest}] for {}",
                        counted(list(it, "hosts").len(), "host")
                    );
                    add(format!("Secret {secret}"), text + &held.unwrap_or_default());
                }
            }
            Self::Hosts => {
                for it in list(answer, "hosts") {
                    let [ready, all] = ["ready", "all"].map(|key| number(&it["endpoints"], key));
                    add(
                        string(it, "host").into(),
                        format!("{} with {ready}/{all} endpoints", string(it, "state")),
                    );
                }
            }
            Self::Routes => {
                for (host, route) in list(answer, "hosts")
                    .iter()
                    .flat_map(|it| list(it, "routes").iter().map(move |route| (it, route)))
                {
                    let parts = ["backend", "weight", "status", "access"].map(|key| &route[key]);
                    let parts: Vec<_> = parts
                        .into_iter()
                        .filter(|it| !it.is_null())
                        .map(plain)
                        .collect();
                    add(
                        format!("{} {}", string(host, "host"), string(route, "path")),
                        parts.join(" "),
                    );
                }
            }
            Self::Problems => {
                let diagnostics = list(answer, "diagnostics")
                    .iter()
                    .filter(|it| !is_of_leader(it));
                for it in list(answer, "problems").iter().chain(diagnostics) {
                    let [kind, namespace, name] =
                        ["kind", "namespace", "name"].map(|key| string(&it["object"], key));
                    let subject = if name.is_empty() {
                        "the gateway".into()
                    } else {
                        format!("{kind} {namespace}/{name}")
                    };
                    add(
                        format!("problems of {subject}"),
                        string(it, "reason").into(),
                    );
                }
            }
            Self::Status => {
                for key in [
                    "ready",
                    "version",
                    "commit",
                    "hosts",
                    "routes",
                    "certificates",
                    "endpoints",
                ] {
                    add(key.into(), plain(&answer[key]));
                }
            }
            Self::Steps => {
                for it in list(answer, "steps") {
                    add(
                        string(it, "stage").into(),
                        format!("{} {}", string(it, "state"), string(it, "text")),
                    );
                }
            }
        }
    }

    /// Adds to `answer` what only `other` has: problems and traffic.
    pub fn merge(self, answer: &mut Value, other: &Value) {
        match self {
            Self::Problems => {
                for key in ["problems", "diagnostics"] {
                    let Some(known) = answer.get_mut(key).and_then(Value::as_array_mut) else {
                        continue;
                    };
                    let identity =
                        |it: &Value| ["reason", "object", "field"].map(|key| it[key].to_string());
                    let had: BTreeSet<_> = known.iter().map(identity).collect();
                    known.extend(
                        list(other, key)
                            .iter()
                            .filter(|it| !had.contains(&identity(it)))
                            .cloned(),
                    );
                }
            }
            Self::Hosts => {
                let others: BTreeMap<_, _> = list(other, "hosts")
                    .iter()
                    .map(|it| (string(it, "host"), it))
                    .collect();
                for host in answer
                    .get_mut("hosts")
                    .and_then(Value::as_array_mut)
                    .into_iter()
                    .flatten()
                {
                    let Some(other) = others
                        .get(string(host, "host"))
                        .filter(|_| host.is_object())
                    else {
                        continue;
                    };
                    let traffic = |it: &Value| {
                        ["rate", "error_rate"].map(|key| it[key].as_f64().unwrap_or_default())
                    };
                    let ([rate, errors], [other_rate, other_errors]) =
                        (traffic(host), traffic(other));
                    if other_rate > 0.0 {
                        host["rate"] = (rate + other_rate).into();
                        host["error_rate"] = ((rate * errors + other_rate * other_errors)
                            / (rate + other_rate))
                            .into();
                    }
                }
            }
            Self::Certificates | Self::Routes | Self::Status | Self::Steps => {}
        }
    }
}

fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
