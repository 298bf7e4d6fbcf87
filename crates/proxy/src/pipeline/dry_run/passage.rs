//! The way of a request whose client every guard admits, and the rules that it meets there.

use std::sync::Arc;

use portcullis_base::message::Request;
use portcullis_snapshot::access::client_addresses::SourceRanges;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snippets::Snippet;

use super::{Admissions, Forwarding, LocalResponse, RefusedBy};
use crate::client::body::RequestBody;
use crate::exchange::handles::Handle;
use crate::pipeline::access::addresses;
use crate::pipeline::connection::ClientConnection;
use crate::pipeline::context::RequestContext;
use crate::pipeline::scripted::SnippetState;

/// Where a request ends if no address rule, certificate, credential or limit stops it.
pub struct Passage {
    pub host: Option<Arc<HostConfig>>,
    pub applied: AppliedRules,
    /// A location in a `server-snippet` has taken the request.
    pub is_in_location: bool,
    /// The rule whose guards cover the request, although another route takes it.
    pub covering: Option<Arc<Route>>,
    pub outcome: Result<Forwarding, LocalResponse>,
}

/// A request's route, and the parts of the snippets around it that apply.
#[derive(Default)]
pub struct AppliedRules {
    pub route: Option<Arc<Route>>,
    pub sources: Option<Arc<SourceRanges>>,
    /// The first of these blocks with an `allow` or `deny` rule for the client decides.
    pub address_blocks: Vec<Arc<Snippet>>,
    /// The blocks whose statements run.
    pub scripts: Vec<Arc<Snippet>>,
}

impl AppliedRules {
    /// Returns what applies to a request that `rule` of `host` receives outside all locations.
    pub fn of_rule(host: &HostConfig, rule: &Arc<Route>) -> Self {
        let scripted = SnippetState {
            host: host.snippet.clone(),
            guest_server: rule.guest_server().cloned(),
            ..SnippetState::default()
        };
        Self::new(rule.clone(), &scripted)
    }

    fn new(route: Arc<Route>, scripted: &SnippetState) -> Self {
        let innermost = scripted.locations.last().or(route.policy.snippet.as_ref());
        let servers = scripted.host.iter().chain(&scripted.guest_server);

        // A list that a location lifts for some clients no longer counts as a check.
        let (sources, blocks) = addresses::applicable(&route, Some(scripted), |it| it.may_allow());
        Self {
            sources: sources.cloned(),
            address_blocks: blocks.into_iter().cloned().collect(),
            scripts: servers.chain(innermost).cloned().collect(),
            route: Some(route),
        }
    }
}

impl ClientConnection {
    /// Follows `request`, as sent by a client that every guard admits. The work is charged to the
    /// caller's allowance, if it has one.
    pub fn follow(mut self, request: Request<()>) -> Passage {
        self.is_admitted = true;
        let mut head = request.map(|()| RequestBody::Empty);
        let settings = self.pipeline.settings();
        let mut context = RequestContext::new(&self, &settings, &head, None);
        let mut admissions = Admissions::default();
        let outcome = Self::simulate_bounded(&mut head, &mut context, &mut admissions);

        let mut covering = admissions.covering.map(|(rule, _)| rule);
        if let Err(response) = &outcome
            && let RefusedBy::OtherRoute(rule) = &response.refused_by
        {
            covering = Some(rule.clone());
        }

        let scripted = context.scripted.take().unwrap_or_default();
        let route = context.record.route.take().map(Handle::unwrap_or_clone);
        let host = admissions.host;
        let servers = scripted.host.iter().chain(&scripted.guest_server);
        let mut locations = servers.flat_map(|server| &server.locations);
        let is_in_location = (scripted.locations.first())
            .is_some_and(|entered| locations.any(|it| Arc::ptr_eq(&it.snippet, entered)));

        // A location can answer for a path that has no rule. Any rule then stands for its author.
        let any_rule = || host.as_ref()?.routes.iter().last().cloned();
        let route = route.or_else(|| any_rule().filter(|_| is_in_location));
        Passage {
            applied: route
                .map(|it| AppliedRules::new(it, &scripted))
                .unwrap_or_default(),
            host,
            is_in_location,
            covering,
            outcome,
        }
    }
}
