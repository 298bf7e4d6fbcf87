//! Compares how the Ingresses and the converted objects handle the example requests.

use std::collections::{HashMap, HashSet};

use http::StatusCode;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_telemetry::reasons::Reason;

use super::documents::RouteOrigins;
use super::shared_hosts::SharedExample;
use crate::examine::OfflineGateway;
use crate::migrate::controller::NginxController;
use crate::migrate::examples::MigrationExample;
use crate::migrate::examples::answers::{DryRunGateway, ExampleOutcome, ExampleResult};
use crate::migrate::examples::servers::{ExampleRun, NginxServers, ServerNameKind};

/// The examples that the Ingresses serve, with their results.
pub(super) struct ServedExamples {
    served: Vec<(MigrationExample, ExampleResult)>,
    /// Examples that are redirected to HTTPS, where they are not served.
    dead_ends: Vec<MigrationExample>,
    shared: Vec<SharedExample>,
}

impl ServedExamples {
    /// Runs the examples for the converted hosts through the Ingresses. `converted` says for each
    /// host whether the input lacks one of its listener's Secrets.
    pub fn new(
        examined: &OfflineGateway,
        controller: &NginxController,
        converted: &HashMap<&HostPattern, bool>,
    ) -> Self {
        let store = &examined.store;
        let servers = NginxServers::new(examined, controller);
        let mut gateway = DryRunGateway::new(&examined.compiled.snapshot);

        let mut served = Vec::new();
        let mut dead_ends = Vec::new();
        let mut shared = Vec::new();
        for server in &servers.all {
            let is_shared = server.is_shared();
            for ExampleRun {
                example,
                answer,
                name,
                location,
            } in servers.run_examples(server, &mut gateway)
            {
                // A host that was not converted already has its own error.
                let Some(&lacks_secret) = converted.get(&example.host) else {
                    continue;
                };

                // On a host that several namespaces share, denied requests must stay denied, so
                // they are recorded too.
                if is_shared {
                    let visitors = servers.visitors(server, location);
                    shared.push(SharedExample::new(&example, visitors, &mut gateway));
                }

                // The redirect of a name with or without `www.` depends on its certificate.
                let needs_secret =
                    example.is_https || matches!(name, ServerNameKind::Redirected(_));
                // The Gateway API rejects references to objects that the input lacks, so these
                // examples cannot be compared. The self-check of the output reports those
                // references. An example is compared despite a missing Secret if the Ingresses
                // presented a matching certificate, because the output must present one too.
                let lacks_certificate =
                    needs_secret && lacks_secret && answer.certificate.is_none();
                let lacks_service = answer
                    .service()
                    .is_some_and(|name| store.service(name).is_none());
                if lacks_certificate || lacks_service {
                    continue;
                }

                // The same path was sent over HTTPS just before. If that was not served, the
                // redirect leads nowhere.
                let leads_nowhere = answer.reason() == Some(Reason::HttpsRedirect)
                    && !served
                        .last()
                        .is_some_and(|(last, _): &(MigrationExample, _)| {
                            last.host == example.host && last.path == example.path
                        });
                if leads_nowhere {
                    dead_ends.push(example);
                } else if answer.is_served() {
                    served.push((example, answer));
                }
            }
        }
        Self {
            served,
            dead_ends,
            shared,
        }
    }

    /// Returns the first example that gets 404 from `converted`, instead of a redirect to an error.
    pub fn dropped_redirect(&self, converted: &Snapshot) -> Option<&MigrationExample> {
        let mut gateway = DryRunGateway::new(converted);
        self.dead_ends.iter().find(|example| {
            let outcome = gateway.answer(example).map(|answer| answer.outcome);
            matches!(
                outcome,
                Some(ExampleOutcome::Response(StatusCode::NOT_FOUND, ..))
            )
        })
    }

    /// Describes the first example for each host that `converted` handles differently.
    pub fn changes(&self, converted: &Snapshot, origins: &RouteOrigins) -> Vec<String> {
        let mut gateway = DryRunGateway::new(converted);
        let mut reported = HashSet::new();
        let mut changes = Vec::new();
        for (example, before) in &self.served {
            if let Some(after) = gateway.answer(example)
                && let Some(change) = describe_change(before, &after)
                && reported.insert(&example.host)
            {
                changes.push(format!("{} {change}", example.url()));
            }
        }
        for shared in &self.shared {
            if let Some(change) = shared.change(&mut gateway, origins)
                && reported.insert(&shared.example.host)
            {
                changes.push(format!("{} {change}", shared.example.url()));
            }
        }
        changes
    }
}

/// Describes how `after` differs from `before`, as the predicate of a sentence about the URL.
/// Returns `None` if they are equivalent.
fn describe_change(before: &ExampleResult, after: &ExampleResult) -> Option<String> {
    // The Service may differ: weighted backends are chosen differently, and a default backend only
    // stands in temporarily.
    let has_other_backends = before
        .route
        .as_ref()
        .is_some_and(|route| route.canary.is_some() || route.fallback.is_some());
    let is_same = match (&before.outcome, &after.outcome) {
        (
            ExampleOutcome::Forwarded(old, old_target),
            ExampleOutcome::Forwarded(new, new_target),
        ) => {
            if old_target != new_target {
                return Some("reaches its backend with another path".into());
            }
            old.service == new.service || has_other_backends
        }
        (
            ExampleOutcome::Response(old, _, old_location),
            ExampleOutcome::Response(new, _, new_location),
        ) => {
            if old == new && old_location != new_location {
                return Some("is redirected to another URL".into());
            }
            old == new
        }
        _ => false,
    };

    if !is_same {
        Some(format!(
            "{}, but with the Ingresses it {}",
            after.outcome, before.outcome
        ))
    } else if before.authenticates != after.authenticates {
        Some("has other authentication".into())
    } else if before.certificate.is_some() && after.certificate.is_none() {
        Some("loses its certificate".into())
    } else {
        None
    }
}
