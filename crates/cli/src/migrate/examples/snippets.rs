//! The effect of `server-snippet` on a shared host.
//!
//! ingress-nginx runs the oldest snippet on all paths. The gateway runs all of them, but a guest's
//! snippet only on the guest's paths. Two reduced copies of the input show which responses change
//! as a result.

use std::collections::HashSet;

use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snippets::Snippet;
use portcullis_snippets::locations::{self, CompetingRoute};
use portcullis_snippets::request_text::RequestText;
use portcullis_snippets::script::{IfCondition, ScriptStatement};
use portcullis_sources::Batch;
use portcullis_store::Event;
use portcullis_store::objects::{Object, ObjectName};
use portcullis_store::routes::RouteSet;
use portcullis_telemetry::reasons::Reason;

use super::MigrationExample;
use super::answers::{DryRunGateway, ExampleResult};
use super::servers::{ExampleRun, NginxServer, NginxServers};
use crate::examine::{OfflineGateway, examine_batch};

/// The effect of a host's snippets on an example request.
pub(super) enum SnippetEffect {
    /// In ingress-nginx, the oldest snippet sends this response.
    Responded(ExampleResult),
    /// In ingress-nginx, a location of the oldest snippet forwards the request.
    Forwarded(ExampleResult),
    /// In ingress-nginx, the oldest snippet rewrites the request, which then gets this result.
    Rewritten(ExampleResult),
    /// In the gateway, a snippet that ingress-nginx ignores responds.
    Intercepts,
}

/// The hosts on which the two gateways run different snippets.
pub(super) struct SharedSnippets<'a> {
    hosts: HashSet<&'a HostPattern>,
    /// A gateway with only the oldest snippet. Its Ingress is alone on the host, so the snippet
    /// covers all paths.
    oldest_alone: DryRunGateway,
    /// A gateway with all Ingresses of these hosts, but without `server-snippet`.
    without_snippets: DryRunGateway,
}

impl<'a> SharedSnippets<'a> {
    pub fn new(examined: &OfflineGateway, servers: &NginxServers<'a>) -> anyhow::Result<Self> {
        let shared: Vec<_> = servers
            .all
            .iter()
            .filter(|server| snippets_differ(server))
            .collect();
        let oldest = shared.iter().filter_map(|server| server.with_snippet);
        let all = shared.iter().flat_map(|server| server.sets.iter().copied());

        // The copies have no Secrets, so authentication annotations are dropped: their routes would
        // fail closed.
        let is_snippet = |key: &str| key.ends_with("/server-snippet");
        // A default backend shows the new path of a request that is rewritten to another Ingress.
        let settings = Settings::clone(&examined.compiled.snapshot.settings);
        let mut with_default = settings.clone();
        with_default.default_backend_service = Some(ObjectName::new("", "other-ingress"));
        Ok(Self {
            hosts: shared.iter().map(|server| server.host).collect(),
            oldest_alone: compile(examined, with_default, oldest, is_snippet)?,
            without_snippets: compile(examined, settings, all, |key| {
                !is_snippet(key) && !key.contains("/auth-")
            })?,
        })
    }

    /// Returns what the snippets do to the request in `visit`, on a host where the two gateways run
    /// different snippets.
    pub fn effect(
        &mut self,
        server: &NginxServer<'_>,
        visit: &ExampleRun<'_>,
    ) -> Option<SnippetEffect> {
        if !self.hosts.contains(&visit.example.host) {
            return None;
        }

        if location_choice(server, visit) != LocationChoice::Rule {
            let alone = self.oldest_alone.answer(&visit.example)?;
            // With a default backend, only a location leaves a request without a route.
            if responds(&alone) || alone.reason() == Some(Reason::NoRoute) {
                return Some(SnippetEffect::Responded(alone));
            }
            if let Some(effect) = self.diversion(server, &visit.example, alone) {
                return Some(effect);
            }
        }

        let without = self.without_snippets.answer(&visit.example)?;
        let intercepts = responds(&visit.answer)
            && without.is_served()
            && without.outcome != visit.answer.outcome
            && without.reason() != Some(Reason::HttpsRedirect);
        intercepts.then_some(SnippetEffect::Intercepts)
    }

    /// Returns the effect if the oldest snippet chooses the backend or rewrites the path. `alone`
    /// is the result with only that snippet.
    fn diversion(
        &mut self,
        server: &NginxServer<'_>,
        example: &MigrationExample,
        alone: ExampleResult,
    ) -> Option<SnippetEffect> {
        let snippet = server.with_snippet?.host_effects.snippet.as_ref()?;
        let path = alone.forwarded_path()?;
        let has_location = |path: &str| locations::find(&snippet.locations, path, None).is_some();

        // A location forwards the request if it matches and the result is one of the snippet's own
        // Services. It may match either the original path or the one that a rewrite has produced.
        let is_passed = snippet
            .services
            .iter()
            .any(|to| Some(&to.service) == alone.service());
        if is_passed && (has_location(&example.path) || has_location(&path)) {
            return Some(SnippetEffect::Forwarded(alone));
        }

        // An unchanged path was not rewritten. A passive snippet changes at most headers, so it
        // cannot be the cause of a changed path.
        if path == example.path || snippet.is_passive() {
            return None;
        }

        // A rewritten request continues with the host's ordinary rules.
        let rewritten = MigrationExample {
            path,
            ..example.clone()
        };
        self.without_snippets
            .answer(&rewritten)
            .map(SnippetEffect::Rewritten)
    }
}

/// Returns whether `snippet` decides by something that the examples do not vary, such as a header
/// field.
pub(super) fn has_untested_rules(snippet: &Snippet) -> bool {
    let decides = |statement: &ScriptStatement| match statement {
        ScriptStatement::If(condition, branch) => {
            !is_tested(condition)
                && branch.statements.iter().any(|inner| {
                    matches!(
                        inner,
                        ScriptStatement::Return(_) | ScriptStatement::Rewrite(_)
                    )
                })
        }
        _ => false,
    };
    !snippet.rates.rules.is_empty()
        || !snippet.access.is_empty()
        || snippet.statements.iter().any(decides)
}

fn is_tested(condition: &IfCondition) -> bool {
    let (text, operand) = match condition {
        IfCondition::Holds(_) => return false,
        IfCondition::Equals { text, value, .. } => (text, value.without_variables()),
        IfCondition::Matches { text, pattern, .. } => (text, pattern.as_str().into()),
    };
    let is_variable = |name| RequestText::parse(name).is_ok_and(|variable| variable == *text);
    let is_about_path = operand.starts_with(['^', '/']) && !operand.contains(['?', '=', '%']);
    ["$uri", "$host", "$scheme"].into_iter().any(is_variable) || text.is_target() && is_about_path
}

/// Returns whether the result is a kind of response that snippets send.
fn responds(answer: &ExampleResult) -> bool {
    matches!(
        answer.reason(),
        Some(Reason::Snippet | Reason::Redirect | Reason::SourceDenied)
    )
}

pub(super) fn snippets_differ(server: &NginxServer<'_>) -> bool {
    let Some(oldest) = server.with_snippet else {
        return false;
    };
    server
        .sets
        .iter()
        .any(|set| match &set.host_effects.snippet {
            None => !set.owner.shares_namespace_with(&oldest.owner),
            own => *own != oldest.host_effects.snippet,
        })
}

/// How ingress-nginx chooses between the locations of the oldest snippet and the Ingress rules.
#[derive(PartialEq)]
pub(super) enum LocationChoice {
    NoLocation,
    Location,
    /// A location matches, but a rule takes precedence.
    Rule,
}

pub(super) fn location_choice(server: &NginxServer<'_>, visit: &ExampleRun<'_>) -> LocationChoice {
    let Some(snippet) = server
        .with_snippet
        .and_then(|set| set.host_effects.snippet.as_ref())
    else {
        return LocationChoice::NoLocation;
    };
    let rival = visit.location.rule.map(|rule| CompetingRoute {
        path: &rule.path,
        is_pattern: server.has_patterns,
        ..CompetingRoute::default()
    });

    let matches = |rival| locations::find(&snippet.locations, &visit.example.path, rival).is_some();
    if matches(rival) {
        LocationChoice::Location
    } else if matches(None) {
        LocationChoice::Rule
    } else {
        LocationChoice::NoLocation
    }
}

/// Compiles only the Ingresses of `sets`, with the annotations that `keeps` accepts.
fn compile<'a>(
    examined: &OfflineGateway,
    mut settings: Settings,
    sets: impl Iterator<Item = &'a RouteSet>,
    keeps: impl Fn(&str) -> bool,
) -> anyhow::Result<DryRunGateway> {
    let names: HashSet<_> = sets.map(RouteSet::name).collect();
    let mut batch = Batch::default();
    for ingress in &examined.ingresses {
        if names.contains(&ingress.metadata.name) {
            let mut ingress = ingress.clone();
            ingress.class = None;
            ingress.metadata.annotations.retain(|key, _| keeps(key));
            batch.events.push(Event::Apply(Object::Ingress(ingress)));
        }
    }

    settings.watch_ingress_without_class = true;
    let reduced = examine_batch(batch, settings)?;
    Ok(DryRunGateway::new(&reduced.compiled.snapshot))
}
