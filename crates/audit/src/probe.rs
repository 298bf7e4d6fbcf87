//! Sends an example through the proxy's dry run, as a client that every guard admits.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::sync::Arc;

use http::Uri;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::work;
use portcullis_proxy::dry_run::{AppliedRules, LocalResponse, Simulator};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use portcullis_snapshot::routing::hosts::{HostConfig, Passthrough, Route};
use portcullis_snippets::script::ScriptStatement;
use portcullis_telemetry::reasons::Reason;
use serde::{Deserialize, Serialize};

use crate::examples::Example;

/// The cost of one dry run besides its matching and snippets, in work units.
const COST: usize = 3000;

/// Where a client arrives.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Port {
    Tcp(SiteKey),
    Udp(SocketAddr),
}

/// What happens to an example.
pub struct Visit {
    pub fate: Fate,
    pub(crate) applied: AppliedRules,
    /// The rule whose guards cover the request, although another one takes it.
    pub(crate) covering: Option<AppliedRules>,
    pub(crate) listener: Option<Arc<Listener>>,
    /// `None` for a connection that is relayed as bytes.
    pub(crate) host: Option<Arc<HostConfig>>,
    pub(crate) is_tls: bool,
    /// A location in a `server-snippet` takes the request.
    pub(crate) is_in_location: bool,
}

#[derive(PartialEq)]
pub enum Fate {
    /// A backend gets the request, with this path if that is known.
    Forwarded(Option<String>),
    /// A redirect to HTTPS on the same host.
    Upgraded(Uri),
    /// The route fails closed.
    Closed,
    Answered,
    /// No rule has the path. A default backend may answer, but it is nobody's application.
    Unrouted,
}

impl Visit {
    pub fn route(&self) -> Option<&Arc<Route>> {
        self.applied.route.as_ref()
    }

    pub(crate) fn is_forwarded(&self) -> bool {
        matches!(self.fate, Fate::Forwarded(_))
    }

    /// Whether `rule` serves the request. Its copies on several listeners share their counters.
    pub(crate) fn is_served_by(&self, rule: &Route) -> bool {
        !self.is_in_location && self.route().is_some_and(|it| is_same_rule(it, rule))
    }

    pub(crate) fn is_covered_by(&self, rule: &Route) -> bool {
        let covering = self.covering.as_ref().and_then(|it| it.route.as_ref());
        covering.is_some_and(|it| is_same_rule(it, rule))
    }
}

pub(crate) fn is_same_rule(one: &Route, other: &Route) -> bool {
    Arc::ptr_eq(&one.stats, &other.stats)
}

pub(crate) fn object_of(route: &Route) -> ObjectRef {
    ObjectRef::new(route.kind, &route.owner)
}

/// Sends examples to one snapshot. It costs nothing until the first one.
pub struct Prober {
    pub snapshot: Arc<Snapshot>,
    simulator: OnceCell<Simulator>,
}

impl Prober {
    pub fn new(snapshot: Arc<Snapshot>) -> Self {
        Self {
            snapshot,
            simulator: OnceCell::new(),
        }
    }

    /// Sends `example` for the host `name`. Returns `None` if it is no valid request, or if the
    /// caller's work allowance is used up.
    pub fn visit(&self, port: Port, name: &str, example: &Example) -> Option<Visit> {
        let visit = match (self.relay(port, name), port) {
            (Some(relay), _) => relayed(relay),
            (None, Port::Tcp(site)) if work::spend(COST) => self.request(site, name, example)?,
            (None, _) => return None,
        };
        (!work::is_exhausted()).then_some(visit)
    }

    /// Returns the route for the connections to `name`, if the gateway reads no requests from them.
    pub(crate) fn relay(&self, port: Port, name: &str) -> Option<&Arc<Passthrough>> {
        match port {
            Port::Udp(address) => self.snapshot.udp_listeners.0.get(&address)?.route.as_ref(),
            Port::Tcp(SiteKey::Http) => None,
            Port::Tcp(site) => self.snapshot.listener(site, Some(name))?.relay(Some(name)),
        }
    }

    fn request(&self, site: SiteKey, name: &str, example: &Example) -> Option<Visit> {
        let snapshot = &self.snapshot;
        let request = example.request(name)?;
        let simulator = self.simulator.get_or_init(|| Simulator::new(snapshot));
        let passage = simulator.follow(site, request);

        let host = passage.host;
        let route = passage.applied.route.as_ref();
        let default = snapshot.default_route(host.as_ref());
        let has_rule =
            route.is_some_and(|it| default.is_none_or(|(_, other)| !is_same_rule(it, other)));
        let is_closed = |(host, route): (&Arc<HostConfig>, _)| host.refuses_clients_of(route);

        let fate = match passage.outcome {
            _ if !has_rule && !passage.is_in_location => Fate::Unrouted,
            _ if host
                .as_ref()
                .zip(route.map(Arc::as_ref))
                .is_some_and(is_closed) =>
            {
                Fate::Closed
            }
            Ok(forwarding) => Fate::Forwarded(forwarding.target.map(|it| it.path().to_owned())),
            Err(response) => fate_of(&response, name, &passage.applied),
        };
        let covering = passage.covering.zip(host.as_ref());
        Some(Visit {
            fate,
            applied: passage.applied,
            covering: covering.map(|(rule, host)| AppliedRules::of_rule(host, &rule)),
            listener: snapshot.listener(site, Some(name)).cloned(),
            host,
            is_tls: snapshot.is_tls(site),
            is_in_location: passage.is_in_location,
        })
    }
}

fn relayed(relay: &Passthrough) -> Visit {
    let is_open = relay.closed_by.is_none() && relay.route.action.forwards();
    Visit {
        fate: if is_open {
            Fate::Forwarded(None)
        } else {
            Fate::Closed
        },
        applied: AppliedRules {
            route: Some(relay.route.clone()),
            sources: relay.route.policy.sources.clone(),
            ..AppliedRules::default()
        },
        covering: None,
        listener: None,
        host: None,
        is_tls: false,
        is_in_location: false,
    }
}

fn fate_of(response: &LocalResponse, name: &str, applied: &AppliedRules) -> Fate {
    let location = response.location.as_ref();
    if let Some(Ok(url)) = location.map(|it| Uri::try_from(it.as_bytes()))
        && url.scheme_str() == Some("https")
        && url.host() == Some(name)
    {
        return Fate::Upgraded(url);
    }

    match response.reason {
        Reason::NoBackend => Fate::Forwarded(None),
        Reason::InvalidBackend | Reason::UnsupportedProtection => Fate::Closed,
        // The example fails a snippet's condition, which another request for this path can meet.
        Reason::Snippet | Reason::Redirect if answers_only_some(applied) => Fate::Forwarded(None),
        _ => Fate::Answered,
    }
}

/// Whether the route forwards, and the snippets respond only under a condition.
fn answers_only_some(applied: &AppliedRules) -> bool {
    let statements = applied.scripts.iter().flat_map(|block| &block.statements);
    let mut answering = statements.filter(|it| it.may_return()).peekable();
    answering.peek().is_some()
        && answering.all(|it| matches!(it, ScriptStatement::If(..)))
        && applied
            .route
            .as_ref()
            .is_some_and(|it| it.action.forwards())
}
