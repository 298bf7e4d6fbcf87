//! Compares the responses of all replicas: picks a reference, and lists the replicas that differ
//! from it or do not respond.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use portcullis_admin::Rfc3339Time;
use portcullis_admin::api::{CertificatesResponse, StatusResponse};
use serde_json::{Value, json};

use super::aspects::{Aspect, ReplicaFacts};
use super::pods::Replica;
use super::{CONCURRENT, ClusterClient, NoAnswer};
use crate::admin::Document;
use crate::output::{EscapedText, Tone};
use crate::table::{Cell, Column, TableLayout, TextTable};

/// Replicas that differ are queried again after this time, because a change may still be
/// propagating.
const SETTLE: Duration = Duration::from_secs(1);
/// The maximum number of differences that are printed for one replica.
const MAX_SHOWN: usize = 5;

/// Each replica's response to the same request.
pub struct ReplicaComparison<T> {
    replicas: Vec<(Replica, Result<ReplicaResponse<T>, NoAnswer>)>,
}

struct ReplicaResponse<T> {
    document: Document<T>,
    status: StatusResponse,
    facts: ReplicaFacts,
    /// The `notBefore` dates of the replica's certificates from Secrets, latest first.
    issued: Vec<Rfc3339Time>,
}

impl<T: Aspect> ReplicaResponse<T> {
    /// Requests `path` from one replica, together with the data needed to compare it with others.
    /// The outer error ends the command; the inner one concerns only this replica.
    async fn fetch(
        cluster: &ClusterClient,
        replica: &Replica,
        path: &str,
    ) -> anyhow::Result<Result<Self, NoAnswer>> {
        let certificates = async {
            if T::INCLUDES_CERTIFICATES {
                cluster.get(replica, "/api/v1/certificates").await
            } else {
                Ok(Ok(CertificatesResponse::default()))
            }
        };
        let all = tokio::try_join!(
            cluster.get(replica, path),
            cluster.get(replica, "/api/v1/status"),
            certificates
        )?;

        Ok(match all {
            (Ok(document), Ok(status), Ok(certificates)) => {
                Ok(Self::new(document, status, &certificates))
            }
            (Err(why), ..) | (_, Err(why), _) | (.., Err(why)) => Err(why),
        })
    }

    fn new(
        document: Document<T>,
        status: StatusResponse,
        certificates: &CertificatesResponse,
    ) -> Self {
        let mut facts = ReplicaFacts::new();
        document.fields.add_facts(&mut facts);
        certificates.add_facts(&mut facts);

        let all = document
            .fields
            .certificates()
            .iter()
            .chain(&certificates.certificates);
        let mut issued: Vec<_> = all
            .filter(|certificate| certificate.secret.is_some())
            .map(|certificate| certificate.not_before)
            .collect();
        issued.sort_unstable_by(|a, b| b.cmp(a));
        Self {
            document,
            status,
            facts,
            issued,
        }
    }

    /// Returns the error of a failing watch, which makes the replica miss changes.
    fn source_error(&self) -> Option<&str> {
        self.status
            .sources
            .iter()
            .find_map(|source| source.last_error.as_deref())
    }

    /// Returns a line for each subject whose facts differ from `reference`.
    fn differences(&self, reference: &Self) -> Vec<String> {
        let only_there = reference
            .facts
            .keys()
            .filter(|subject| !self.facts.contains_key(*subject));
        let describe = |answer: &Self, subject| match answer.facts.get(subject) {
            Some(statements) => statements
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", "),
            None => "none".into(),
        };

        let differing = self
            .facts
            .keys()
            .chain(only_there)
            .filter(|subject| self.facts.get(*subject) != reference.facts.get(*subject));
        differing
            .map(|subject| {
                format!(
                    "{subject}: {} instead of {}",
                    describe(self, subject),
                    describe(reference, subject)
                )
            })
            .collect()
    }
}

impl<T: Aspect> ReplicaComparison<T> {
    pub fn fetch(cluster: &ClusterClient, path: &str) -> anyhow::Result<Self> {
        let ask = async || {
            let answers = stream::iter(cluster.replicas().await?).map(async |replica| {
                ReplicaResponse::fetch(cluster, &replica, path)
                    .await
                    .map(|answer| (replica, answer))
            });
            anyhow::Ok(Self {
                replicas: answers.buffered(CONCURRENT).try_collect().await?,
            })
        };

        cluster.run(async {
            let first = ask().await?;

            // Waiting helps a replica that is catching up, but not one that does not respond.
            if first.agrees() || first.answered().count() < first.replicas.len() {
                return Ok(first);
            }
            tokio::time::sleep(SETTLE).await;
            ask().await
        })
    }

    pub fn agrees(&self) -> bool {
        let first = self.answered().next().map(|(_, answer)| &answer.facts);
        self.replicas.iter().all(|(_, answer)| {
            answer
                .as_ref()
                .is_ok_and(|answer| Some(&answer.facts) == first)
        })
    }

    pub fn answers(&self) -> impl Iterator<Item = &T> {
        self.answered().map(|(_, answer)| &answer.document.fields)
    }

    pub fn json(&self) -> Value {
        let reference = self.reference().map(|(_, answer)| answer);
        let replicas = self.replicas.iter().map(|(replica, answer)| {
            let mut row = serde_json::Map::new();
            let mut add = |key: &str, value: Value| row.insert(key.into(), value);
            add("pod", json!(*replica.pod.name));
            add("namespace", json!(*replica.pod.namespace));
            add("node", json!(replica.node));
            add("ready", json!(replica.is_ready));

            match answer {
                Ok(answer) => {
                    add(
                        "differences",
                        json!(reference.map(|reference| answer.differences(reference))),
                    );
                    add("answer", answer.document.json.clone())
                }
                Err(why) => add("error", json!(why)),
            };
            row
        });
        json!({ "agree": self.agrees(), "replicas": replicas.collect::<Vec<_>>() })
    }

    /// Renders the merged response with `table`, followed by the list of replicas if any needs
    /// attention.
    pub fn text(
        &self,
        table: &dyn Fn(&T, TableLayout) -> EscapedText,
        layout: TableLayout,
    ) -> EscapedText {
        let mut text = EscapedText::default();
        let reference = self.reference();
        if let Some((shown, answer)) = reference {
            let mut merged = answer.document.fields.clone();
            let others = self.answered().filter(|(replica, _)| *replica != shown);
            for (_, other) in others {
                merged.merge(&other.document.fields);
            }
            text = table(&merged, layout);
            text.line("");
        }

        // A replica with a failing watch misses changes, so it needs attention even while it still
        // agrees with the others.
        let is_fine = self.agrees()
            && self
                .answered()
                .all(|(_, answer)| answer.source_error().is_none());
        match self.replicas.len() {
            _ if !is_fine || T::LISTS_REPLICAS => text.append(&self.table(reference, layout)),
            1 => text.line("The gateway has 1 replica."),
            // Changes and handshakes are merged but not compared, so agreement cannot be claimed.
            count if T::IS_HISTORY => text.line(format_args!("All {count} replicas responded.")),
            count => text.line(format_args!("All {count} replicas agree.")),
        }
        text
    }

    /// Lists the replicas, each with its differences from `reference`, whose response was printed.
    fn table(
        &self,
        reference: Option<(&Replica, &ReplicaResponse<T>)>,
        layout: TableLayout,
    ) -> EscapedText {
        let mut table = TextTable::new([
            Column::essential("REPLICA"),
            Column::optional("NODE"),
            Column::essential("STATE"),
            Column::essential("DETAILS").wrapped(),
        ]);
        for (replica, answer) in &self.replicas {
            let (state, details) = match (answer, reference) {
                (Ok(answer), Some((shown, reference))) => {
                    self.describe(answer, reference, replica == shown)
                }
                (Err(why), _) => (Cell::new("silent", Tone::Bad), vec![why.clone()]),
                // This cannot happen, because there is a reference as soon as one replica responds.
                (Ok(_), None) => continue,
            };

            let mut details = details.into_iter();
            let first = details.next().unwrap_or_default();
            table.add([
                replica.pod.to_string().into(),
                (&replica.node).into(),
                state,
                first.into(),
            ]);
            for line in details {
                table.add(["".into(), "".into(), "".into(), line.into()]);
            }
        }
        table.render(layout)
    }

    /// Returns a replica's state and the lines for its details column. `is_shown` is true for the
    /// reference itself.
    fn describe(
        &self,
        answer: &ReplicaResponse<T>,
        reference: &ReplicaResponse<T>,
        is_shown: bool,
    ) -> (Cell, Vec<String>) {
        let mut details = answer.differences(reference);
        let state = match details.len() {
            _ if is_shown => "shown".into(),
            0 => Cell::new("agrees", Tone::Good),
            _ => Cell::new("differs", Tone::Bad),
        };

        if details.len() > MAX_SHOWN {
            let more = details.len() - MAX_SHOWN;
            details.truncate(MAX_SHOWN);
            details.push(format!("{more} more differences are in --output json"));
        }
        if let Some(error) = answer.source_error() {
            details.push(format!("it is missing changes: {error}"));
        }
        if let Some(why) = &answer.status.not_ready_because {
            details.push(format!("not ready: {why}"));
        }

        if T::LISTS_REPLICAS {
            let status = &answer.status;
            let role = if answer.status.leader == Some(true) {
                ", leader"
            } else {
                ""
            };
            details.push(format!(
                "version {}, {} requests{role}",
                status.version, status.requests
            ));
        }
        (state, details)
    }

    /// Returns the replica that is most likely right. In order of importance: it is ready, its
    /// watches work, most others agree with it, it has the newest certificates, and it holds the
    /// Lease.
    fn reference(&self) -> Option<(&Replica, &ReplicaResponse<T>)> {
        self.answered().rev().max_by_key(|(_, answer)| {
            let agreeing = self
                .answered()
                .filter(|(_, other)| other.facts == answer.facts)
                .count();
            (
                answer.status.ready,
                answer.source_error().is_none(),
                agreeing,
                &answer.issued,
                answer.status.leader == Some(true),
            )
        })
    }

    fn answered(&self) -> impl DoubleEndedIterator<Item = (&Replica, &ReplicaResponse<T>)> {
        self.replicas
            .iter()
            .filter_map(|(replica, answer)| Some((replica, answer.as_ref().ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use portcullis_admin::api::problems::ProblemsResponse;
    use portcullis_admin::monitor::checks::issuance::NameStatus;

    use super::*;
    use crate::fields::decoded;

    fn replica(name: char) -> Replica {
        let container = json!({ "image": "portcullis", "args": ["serve"] });
        let metadata = json!({ "namespace": "edge", "name": name });
        let pod = json!({ "metadata": metadata, "spec": { "containers": [container] } });
        Replica::from_pod(&pod).unwrap()
    }

    /// Compares replicas, each given by its problems, the serial number that it serves, and its
    /// status.
    fn compare(all: &[Option<(Value, &str, Value)>]) -> (bool, String) {
        let replicas = all.iter().zip('a'..).map(|(it, name)| {
            let answer = it.clone().map(|(diagnostics, serial, status)| {
                let served = json!({ "certificates": [{ "secret": "shop/tls", "serial": serial, "not_before": format!("2027-01-{serial}T00:00:00Z") }, { "serial": name }] });
                ReplicaResponse::new(decoded(json!({ "diagnostics": diagnostics })), decoded(status), &decoded(served))
            });
            (replica(name), answer.ok_or_else(|| "no response".into()))
        });
        let comparison = ReplicaComparison {
            replicas: replicas.collect(),
        };
        let reasons =
            |answer: &ProblemsResponse| answer.diagnostics.iter().map(|it| &it.reason).collect();
        (
            comparison.agrees(),
            comparison
                .text(&|answer, _| reasons(answer), TableLayout::PIPED)
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" "),
        )
    }

    #[test]
    fn the_majority_is_shown_and_the_others_are_named() {
        let serving = |serial| Some((json!([]), serial, json!({})));
        assert_eq!(
            compare(&[serving("02"), serving("02")]),
            (true, "All 2 replicas agree.".into())
        );
        let (agrees, text) = compare(&[serving("01"), serving("02"), None, serving("02")]);
        assert!(
            !agrees && text.contains("edge/a differs Secret shop/tls: serial 01"),
            "{text}"
        );
        assert!(
            text.ends_with("edge/b shown edge/c silent no response edge/d agrees"),
            "{text}"
        );
        assert!(!compare(&[None]).0);
    }

    #[test]
    fn a_replica_with_working_watches_is_right() {
        let cut_off = Some((
            json!([]),
            "01",
            json!({ "sources": [{ "last_error": "timed out" }] }),
        ));
        let (_, text) = compare(&[cut_off.clone(), cut_off, Some((json!([]), "02", json!({})))]);
        assert!(
            text.ends_with("it is missing changes: timed out edge/c shown"),
            "{text}"
        );
    }

    #[test]
    fn newer_certificate_breaks_a_tie_between_replicas() {
        let (_, text) = compare(&[
            Some((json!([]), "01", json!({ "leader": true }))),
            Some((json!([]), "02", json!({}))),
        ]);
        assert!(text.ends_with("edge/b shown"), "{text}");
    }

    #[test]
    fn problems_of_any_replica_are_listed_once() {
        let with = |reasons: &[&str]| {
            Some((
                reasons.iter().map(|it| json!({ "reason": it })).collect(),
                "01",
                json!({}),
            ))
        };
        let all = compare(&[
            with(&["SeenLate"]),
            with(&["SeenLate", "AddressNotPublished"]),
        ]);
        assert_eq!(
            all,
            (
                true,
                "SeenLate AddressNotPublished All 2 replicas agree.".into()
            )
        );
        let (agrees, text) = compare(&[with(&[]), with(&["MemoryLimit"])]);
        assert!(
            !agrees
                && text.starts_with("MemoryLimit")
                && text.ends_with("MemoryLimit instead of none"),
            "{text}"
        );
    }

    #[test]
    fn the_replica_that_got_furthest_answers_for_a_name() {
        let mut states = ["never_asked", "ask_failed", "ask_refused"];
        for _ in 0..states.len() {
            states.rotate_left(1);
            let replicas = states.iter().zip('a'..).map(|(state, name)| {
                let document = json!({ "served": false, "state": state });
                let answer = ReplicaResponse::<NameStatus>::new(
                    decoded(document),
                    Default::default(),
                    &Default::default(),
                );
                (replica(name), Ok(answer))
            });
            let replicas = replicas.collect();
            let comparison = ReplicaComparison { replicas };

            let text = comparison.text(
                &|answer, _| [&answer.state].into_iter().collect(),
                TableLayout::PIPED,
            );
            assert_eq!(text.split_whitespace().next(), Some("ask_refused"));
        }
    }
}
