//! Describes each stage of a dry run.

use std::sync::Arc;

use http::StatusCode;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, COOKIE};
use portcullis_base::fields::Fields;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::Certificate;
use portcullis_proxy::dry_run::{self, Forwarding, LocalResponse, Routing};
use portcullis_snapshot::auth_filter::AuthService;
use portcullis_snapshot::clusters::balancing::ZoneHints;
use portcullis_snapshot::clusters::{Cluster, Endpoint};
use portcullis_snapshot::endpoint_health::FailureKind;
use portcullis_snapshot::gateways::Listener;
use portcullis_snapshot::hosts::{Route, RoutePolicy};
use portcullis_telemetry::reasons::Reason;
use portcullis_tls::accept::HandshakeError;
use serde::Serialize;

use super::limits;
use super::question::Question;
use crate::access::{describe_login, describe_token};
use crate::monitor::checks::Checks;
use crate::monitor::checks::certificates::TlsState;
use crate::monitor::hosts::{ServedRoute, Share};
use crate::monitor::problem::{Problem, Repair, State, date, plural};
use crate::monitor::relays::Transport;
use crate::monitor::survey::{HostVerdict, Survey};
use crate::routes::condition_names;

const NAMED_PATHS: usize = 10;
const NAMED_BACKENDS: usize = 16;

#[derive(Serialize)]
pub struct Step {
    stage: Stage,
    pub state: State,
    text: String,
    object: Option<String>,
    repair: Option<Repair>,
}

#[derive(Clone, Copy, Serialize)]
enum Stage {
    #[serde(rename = "TLS")]
    Tls,
    Route,
    Access,
    Rewrite,
    Backend,
    Response,
}

pub struct Steps<'a> {
    pub list: Vec<Step>,
    question: &'a Question,
    survey: &'a Survey,
    /// Of the host that serves the name.
    verdict: Option<&'a HostVerdict>,
    listener: Option<&'a Listener>,
    checks: Checks<'a>,
}

impl<'a> Steps<'a> {
    pub fn new(
        question: &'a Question,
        survey: &'a Survey,
        host: Option<&HostPattern>,
        listener: Option<&'a Listener>,
    ) -> Self {
        let (verdict, checks) =
            (host.and_then(|host| survey.find(host)), Checks::new(&survey.configuration, survey.at));
        Self { list: Vec::new(), question, survey, verdict, listener, checks }
    }

    pub fn wrong_scheme(&mut self) -> Option<StatusCode> {
        let (settings, host) = (&self.survey.configuration.snapshot.settings, &self.question.host);
        let (cause, status) = if self.question.is_tls {
            ("The handshake fails, because this port is for plain HTTP", None)
        } else {
            ("400 Bad Request. This port is for HTTPS", Some(StatusCode::BAD_REQUEST))
        };
        self.add(
            Stage::Response,
            State::Fails,
            format!("{cause}. Use https://{host}:{}/.", settings.https_port),
        );
        status
    }

    pub fn rejected_handshake(&mut self, error: &HandshakeError) {
        let name = HostPattern::Exact(self.question.host.clone());
        match (error, self.listener) {
            (HandshakeError::UnrecognizedName, Some(_)) => {
                self.add_problem(Stage::Tls, self.checks.certificate(&name, None, self.listener).problem);
            }
            _ => self.add(Stage::Tls, State::Fails, format!("The gateway has no route for {name}.")),
        }
        self.add(Stage::Response, State::Fails, "The gateway rejects the TLS handshake.");
    }

    pub fn handshake(&mut self, certificate: Option<&Arc<Certificate>>) {
        let Some(certificate) = certificate else {
            if self.question.is_tls {
                self.add(Stage::Tls, State::Works, "The backend terminates TLS (passthrough).");
            }
            return;
        };
        let name = HostPattern::Exact(self.question.host.clone());
        let mut tls = self.checks.certificate(&name, Some(certificate), self.listener);
        // Diagnostics belong to the configured host, which can be a wildcard.
        // A client with other key types can get another certificate.
        let is_worse = |host: TlsState| {
            tls.state == TlsState::Valid && matches!(host, TlsState::Revoked | TlsState::Expired)
        };
        if let Some(verdict) =
            self.verdict.filter(|it| it.tls == tls.state && it.tls != TlsState::Valid || is_worse(it.tls))
        {
            tls = self.checks.tls(&verdict.host);
        }
        match tls.problem {
            // The missing route is the cause, so the certificate needs no repair.
            Some(problem) if self.verdict.is_none() => {
                self.add(Stage::Tls, problem.state, format!("{}.", problem.symptom))
            }
            Some(problem) => {
                let message = format!("{}. {}", problem.symptom, problem.message);
                self.add_problem(Stage::Tls, Some(Problem { message, ..problem }));
            }
            None => {
                let text =
                    format!("The certificate is valid until {}.", date(certificate.pair.accepted_until));
                self.add_about(
                    Stage::Tls,
                    text,
                    certificate.secret.as_ref().map(|it| format!("Secret {it}")),
                );
            }
        }
    }

    /// Returns the status, if the gateway determines it.
    pub fn request(&mut self, routing: &Routing) -> Option<StatusCode> {
        let Routing { listener_filters, route, outcome } = routing;
        if let Some(status) =
            self.filters("listener", listener_filters.as_ref().and_then(|it| it.services.as_deref()))
        {
            return Some(status);
        }
        let shares = route.as_ref().map(|route| self.shares_of(route)).unwrap_or_default();
        match (shares.first(), outcome) {
            (Some(first), _) => self.route(first, &shares),
            (None, Ok(_)) => self.no_route(State::Degraded),
            (None, Err(response)) if response.reason == Reason::NoRoute => self.no_route(State::Fails),
            (None, Err(_)) => {}
        }
        match outcome {
            Ok(forwarding) => self.forwarded(route.as_deref(), &shares, forwarding),
            Err(response) => {
                let responding = route.as_deref().filter(|_| response.reason == Reason::FixedResponse);
                if let Some(status) = responding.and_then(|route| self.challenge_of(route)) {
                    return Some(status);
                }
                let redirecting = route.as_deref().filter(|_| response.reason == Reason::Redirect);
                if let Some(status) = self.filters_of_rule(redirecting.or(responding)) {
                    return Some(status);
                }
                self.local_response(&shares, response);
                Some(response.status)
            }
        }
    }

    /// All backends of the rule that `route` belongs to.
    fn shares_of(&self, route: &Arc<Route>) -> Vec<&'a ServedRoute> {
        let all = self.survey.find(&route.host).map_or(&[][..], |verdict| &verdict.host.routes);
        let found = all.iter().find(|served| served.stands_for(route));
        all.iter()
            .filter(|served| found.is_some_and(|found| Arc::ptr_eq(&found.rule, &served.rule)))
            .collect()
    }

    fn route(&mut self, served: &ServedRoute, shares: &[&ServedRoute]) {
        let mut conditions = vec![served.path_type().to_owned()];
        conditions.extend(served.conditions().into_iter().flat_map(condition_names));
        let Route { host, path, .. } = &*served.route;
        let mut text = format!("The rule for {host}{path} ({}) matches.", conditions.join(", "));
        if shares.len() > 1 {
            let named: Vec<_> = shares.iter().take(NAMED_BACKENDS).map(|it| describe_share(it)).collect();
            text += &format!(" It sends {}. The next steps follow one backend.", named.join(", "));
        }
        self.add_about(Stage::Route, text, Some(served.owner().to_string()));
    }

    fn no_route(&mut self, state: State) {
        let Question { host, request, .. } = self.question;
        let text = match self.verdict {
            Some(HostVerdict { host, .. }) if host.routes.is_empty() => {
                format!("{} has no rules: add a path or a default backend.", host.pattern)
            }
            Some(HostVerdict { host, .. }) => {
                let rules = host.routes.iter().take(NAMED_PATHS);
                let mut paths: Vec<_> =
                    rules.map(|it| format!("{} ({})", it.route.path, it.path_type())).collect();
                paths.dedup();
                format!(
                    "No rule matches {}. Rules of {}: {}.",
                    request.uri().path(),
                    host.pattern,
                    paths.join(", ")
                )
            }
            None => format!(
                "No Ingress or route has the host {host} on this port. Check its spelling, and ingressClassName or parentRefs. \
                 portcullis hosts lists the hosts that are served."
            ),
        };
        self.add(Stage::Route, state, text);
    }

    /// The access rules in front of a fixed response. Returns a status if the request lacks credentials.
    fn challenge_of(&mut self, route: &Route) -> Option<StatusCode> {
        let (policy, client) = (&route.policy, self.question.client);
        let is_listed = policy.either_suffices && policy.sources.as_ref().is_some_and(|it| it.admit(client));
        let challenge = self.access(route, policy.authenticates() && !is_listed)?;
        self.add(Stage::Response, State::Works, format!("401 Unauthorized. {challenge}"));
        Some(StatusCode::UNAUTHORIZED)
    }

    fn local_response(
        &mut self,
        shares: &[&ServedRoute],
        LocalResponse { status, reason, location }: &LocalResponse,
    ) {
        match *reason {
            Reason::SourceDenied => {
                let text = format!("An allowlist or denylist rejects the address {}.", self.question.client);
                self.add(Stage::Access, State::Fails, text);
            }
            Reason::UnsupportedProtection | Reason::ClientAuthUnavailable => {
                let problem = self.checks.settings().or_else(|| self.checks.host(&self.verdict?.host));
                let problem = problem.or_else(|| self.checks.route(shares.first()?));
                self.add_problem(Stage::Access, problem);
            }
            Reason::InvalidBackend | Reason::NoBackend => {
                let problem = shares.iter().find_map(|served| self.checks.route(served));
                self.add_problem(Stage::Backend, problem);
            }
            _ => {}
        }
        let location = location.as_ref().and_then(|location| location.to_str().ok());
        let location = location.map(|location| format!(" to {location}")).unwrap_or_default();
        let state = if status.as_u16() < 400 || matches!(reason, Reason::Unauthorized | Reason::FixedResponse)
        {
            State::Works
        } else {
            State::Fails
        };
        let repair = reason.repair().map(|repair| format!(" {repair}")).unwrap_or_default();
        self.add(Stage::Response, state, format!("{status}{location}. {}{repair}", reason.description()));
    }

    fn forwarded(
        &mut self,
        route: Option<&Route>,
        shares: &[&ServedRoute],
        forwarding: &Forwarding,
    ) -> Option<StatusCode> {
        let request = &self.question.request;
        if let Some(status) =
            route.filter(|_| forwarding.target.is_some()).and_then(|it| self.body(&it.policy))
        {
            return Some(status);
        }
        let challenge = route.and_then(|route| self.access(route, forwarding.authenticates));
        shares.iter().take(1).for_each(|served| self.rate_limits(served));
        let outage =
            shares.first().filter(|_| forwarding.authenticates).and_then(|it| self.checks.provider(it));
        // A token needs the provider and a session does not. With `satisfy: any`, other credentials can suffice.
        let needs_provider =
            |policy: &RoutePolicy| !policy.either_suffices && policy.token.is_some() == challenge.is_none();
        let is_closed = outage.as_ref().is_some_and(|problem| problem.state == State::Fails)
            && route.is_some_and(|route| needs_provider(&route.policy));
        self.add_problem(Stage::Access, outage);
        if is_closed {
            let (reason, status) = (Reason::ProviderUnavailable, Reason::ProviderUnavailable.status());
            self.local_response(&[], &LocalResponse { status, reason, location: None });
            return Some(status);
        }
        if let Some(status) = self.filters_of_rule(route.filter(|_| challenge.is_none())) {
            return Some(status);
        }
        if let Some(target) = forwarding.target.as_ref().filter(|target| *target != request.uri()) {
            self.add(Stage::Rewrite, State::Works, format!("The backend gets {target}"));
        }
        let failure = self.backend(forwarding, shares);
        let (state, status, text) = match failure {
            _ if challenge.is_some() => {
                let text = format!("401 Unauthorized. {}", challenge.unwrap_or_default());
                (State::Works, Some(StatusCode::UNAUTHORIZED), text)
            }
            Some(_) if forwarding.target.is_none() => {
                (State::Fails, None, "The gateway closes the connection.".into())
            }
            Some(status) => (State::Fails, failure, format!("{status}, until the backend is repaired.")),
            None if self.list.first().is_some_and(|tls| tls.state == State::Fails) => (
                State::Degraded,
                None,
                "Only clients that ignore the certificate get as far as an endpoint.".into(),
            ),
            None => (State::Works, None, describe_forwarding(route, forwarding)),
        };
        self.add(Stage::Response, state, text);
        status
    }

    /// Returns the status if the request states a length above the limit.
    fn body(&mut self, policy: &RoutePolicy) -> Option<StatusCode> {
        let (limit, request) = (policy.max_body?, &self.question.request);
        let length =
            request.headers().get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        let text = format!("A body above {} gets 413 (proxy-body-size).", plural(limit as usize, "byte"));
        if length.is_none_or(|length| length <= limit) {
            if !request.method().is_safe() {
                self.add(Stage::Access, State::Works, text);
            }
            return None;
        }
        self.add(Stage::Access, State::Fails, text);
        let (reason, status) = (Reason::BodyTooLarge, Reason::BodyTooLarge.status());
        self.local_response(&[], &LocalResponse { status, reason, location: None });
        Some(status)
    }

    /// Returns why the response is 401, if the request lacks credentials that it needs.
    fn access(&mut self, route: &Route, authenticates: bool) -> Option<&'static str> {
        let (policy, client) = (&route.policy, self.question.client);
        let is_listed = policy.sources.as_ref().is_some_and(|sources| sources.admit(client));
        let needs_password = authenticates && policy.auth.is_some();
        let token = policy.token.as_deref().filter(|_| authenticates);
        let login = policy.oidc.as_deref().filter(|_| authenticates);
        for (applies, text) in [
            (authenticates && policy.either_suffices, "One way to authenticate is enough (satisfy: any)."),
            (policy.sources.is_some() && !is_listed, &*format!("The address {client} alone is not allowed.")),
            (is_listed, &*format!("The address {client} is allowed.")),
            (policy.limits.is_some(), "The client must be within its rate and connection limits."),
            (token.is_some(), &token.map(describe_token).unwrap_or_default()),
            (needs_password, "A user name and password are required."),
            (
                authenticates && policy.external_auth.is_some(),
                "The authentication service must allow the request.",
            ),
            (login.is_some(), &login.map(describe_login).unwrap_or_default()),
        ] {
            if applies {
                self.add(Stage::Access, State::Works, text);
            }
        }
        let headers = &Fields::from(self.question.request.headers());
        if let Some(auth) = policy.api_keys.as_deref().filter(|_| authenticates) {
            let text = format!(
                "An API key is required in {}. The backend gets its name in {}.",
                auth.field, auth.name_field
            );
            self.add_about(Stage::Access, text, Some(format!("Secret {}", auth.secret)));
            let has_other_rule = token.is_some() || needs_password || policy.external_auth.is_some();
            match (auth.is_offered(headers), policy.either_suffices) {
                (true, true) => return None,
                (false, true) if has_other_rule => {}
                (false, _) => return Some("The request has no API key."),
                (true, false) => {}
            }
        }
        let lacks_token = token.map(|token| !dry_run::has_token(headers, &token.source));
        if policy.either_suffices && (lacks_token == Some(false) || policy.external_auth.is_some()) {
            None
        } else if needs_password && !headers.contains(AUTHORIZATION) {
            Some("Browsers ask for the password.")
        } else if login.is_some() && !headers.contains(COOKIE) && !(needs_password && policy.either_suffices)
        {
            Some("Browsers are redirected to the login.")
        } else {
            let is_replaced = needs_password && policy.either_suffices;
            (lacks_token == Some(true) && !is_replaced).then_some("The request has no token.")
        }
    }

    fn rate_limits(&mut self, served: &ServedRoute) {
        let Some(stated) = &served.route.policy.limits else { return };
        let outage = self.checks.limit_server(served);
        let has_server =
            self.survey.configuration.snapshot.settings.rate_limit_server.is_some() && outage.is_none();
        limits::describe(stated, has_server).for_each(|text| self.add(Stage::Access, State::Works, text));
        self.add_problem(Stage::Access, outage);
    }

    fn filters_of_rule(&mut self, route: Option<&Route>) -> Option<StatusCode> {
        self.filters("rule", route?.policy.auth_filters.as_deref())
    }

    /// Returns the status if a Service has no endpoint to decide.
    fn filters(&mut self, owner: &str, services: Option<&[AuthService<RoutePolicy>]>) -> Option<StatusCode> {
        for AuthService { cluster, .. } in services? {
            let text = format!("The ExternalAuth filter of the {owner} must allow the request.");
            self.add_about(Stage::Access, text, Some(format!("Service {cluster}")));
            let known = self.survey.configuration.snapshot.clusters.get(cluster);
            if known.is_none_or(|cluster| cluster.endpoints.is_empty()) {
                self.add(Stage::Access, State::Fails, format!("Service {cluster} has no ready endpoint."));
                let (reason, status) =
                    (Reason::AuthFilterUnavailable, Reason::AuthFilterUnavailable.status());
                self.local_response(&[], &LocalResponse { status, reason, location: None });
                return Some(status);
            }
        }
        None
    }

    /// Returns the status if no endpoint would get the request.
    fn backend(&mut self, forwarding: &Forwarding, shares: &[&ServedRoute]) -> Option<StatusCode> {
        let cluster = &*forwarding.cluster;
        for served in shares {
            let problem = self.checks.route(served);
            if served.backend() != Some(&cluster.key) {
                self.add_problem(Stage::Backend, problem.map(|it| Problem { state: State::Degraded, ..it }));
            } else if cluster.endpoints.is_empty() {
                self.add_problem(Stage::Backend, problem);
            }
        }
        if cluster.endpoints.is_empty() {
            return Some(StatusCode::SERVICE_UNAVAILABLE);
        }
        let denied = self.checks.denied(cluster, Some(self.question.client));
        let is_denied = denied.as_ref().is_some_and(|problem| problem.state == State::Fails);
        self.add_problem(Stage::Access, denied);
        if is_denied {
            return Some(StatusCode::FORBIDDEN);
        }
        let problem = self.checks.unhealthy(cluster, forwarding.target.is_none().then_some(Transport::Tcp));
        let ready = match cluster.endpoints.first().map(|endpoint| &**endpoint) {
            Some(socket @ Endpoint::Unix(_)) => format!("The backend is {socket}."),
            _ => format!("The backend has {}.", plural(cluster.endpoints.len(), "ready endpoint")),
        };
        let ready = problem.is_none().then_some(ready);
        self.add_problem(Stage::Backend, problem);
        for text in [ready, describe_zones(cluster), describe_slow_start(cluster)].into_iter().flatten() {
            self.add_about(Stage::Backend, text, Some(format!("Service {}", cluster.key)));
        }
        let unreachable = cluster.failing().filter(|(_, failure)| failure.kind == FailureKind::Connect);
        (unreachable.count() == cluster.endpoints.len()).then_some(StatusCode::BAD_GATEWAY)
    }

    fn add(&mut self, stage: Stage, state: State, text: impl Into<String>) {
        self.list.push(Step { stage, state, text: text.into(), object: None, repair: None });
    }

    fn add_about(&mut self, stage: Stage, text: String, object: Option<String>) {
        self.list.push(Step { stage, state: State::Works, text, object, repair: None });
    }

    fn add_problem(&mut self, stage: Stage, problem: Option<Problem>) {
        self.list.extend(problem.map(|problem| Step {
            stage,
            state: problem.state,
            text: problem.message,
            object: problem.object.as_ref().map(ToString::to_string),
            repair: Some(problem.repair),
        }));
    }
}

fn describe_share(served: &ServedRoute) -> String {
    let backend = served.backend().map_or("no backend".into(), ToString::to_string);
    let weight = served.weight.map(|weight| weight.to_string()).unwrap_or_default();
    match (served.share, served.canary_selectors().join(" or ")) {
        (Share::Canary, selectors) if selectors.is_empty() => format!("{weight} to the canary {backend}"),
        (Share::Canary, selectors) => format!("{weight} to the canary {backend}, unless {selectors} decides"),
        _ => format!("{weight} to {backend}"),
    }
}

/// A dry run cannot tell whether credentials are accepted, or what the endpoint does.
fn describe_forwarding(route: Option<&Route>, forwarding: &Forwarding) -> String {
    let is_checked =
        forwarding.authenticates || route.is_some_and(|route| route.policy.auth_filters.is_some());
    let step = match forwarding.target {
        None => "The gateway relays the connection",
        Some(_) if is_checked => "If the client is accepted, the gateway forwards the request",
        Some(_) => "The gateway forwards the request",
    };
    format!("{step} to an endpoint. Whether that responds was not tested.")
}

fn describe_zones(cluster: &Cluster) -> Option<String> {
    let ignored = |why: &str| format!("Zone hints are ignored: {why}.");
    Some(match cluster.balancing.hints.as_ref()? {
        ZoneHints::Followed { zone, .. } if cluster.has_lost_zone() => {
            ignored(&format!("no endpoint for zone {zone} is healthy"))
        }
        ZoneHints::Followed { zone, local } => {
            let local = plural(local.len(), "endpoint");
            format!("Requests without a session or hash prefer the {local} for zone {zone}.")
        }
        ZoneHints::NoneFor { zone } => ignored(&format!("no ready endpoint is for zone {zone}")),
        ZoneHints::Incomplete => ignored("a ready endpoint has none"),
        ZoneHints::UnknownZone => ignored("the zone of this replica is unknown"),
    })
}

fn describe_slow_start(cluster: &Cluster) -> Option<String> {
    let (seconds, starting) = (cluster.balancing.slow_start?.as_secs(), cluster.starting().count());
    Some(format!(
        "New endpoints reach their full share of requests in {seconds} s. In slow start: {starting}."
    ))
}
