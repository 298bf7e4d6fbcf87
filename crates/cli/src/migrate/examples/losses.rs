//! Finds the example requests that no longer get their Service, redirect or certificate, and the
//! ones that no longer meet a guard.

use std::collections::{HashMap, HashSet};

use portcullis_base::diagnostics::Severity;
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::hosts::{HostConfig, RouteAction};
use portcullis_store::objects::{Kind, ObjectName};
use portcullis_store::routes::effects::Effects;
use portcullis_store::routes::{RouteSet, RuleAction, ServiceBackend};
use portcullis_telemetry::reasons::Reason;

use super::answers::{DryRunGateway, ExampleOutcome, ExampleResult};
use super::servers::{ExampleRun, NginxLocation, NginxServer, NginxServers, ServerNameKind};
use super::snippets::{
    LocationChoice, SharedSnippets, SnippetEffect, has_untested_rules, location_choice,
    snippets_differ,
};
use super::visitors::UNLISTED_CLIENT;
use super::{MigrationExample, guards};
use crate::examine::OfflineGateway;
use crate::migrate::controller::NginxController;
use crate::migrate::same_in_nginx::is_same_in_nginx;
use crate::migrate::verdict::Compatibility::Refused;
use crate::migrate::verdict::{MAX_EXAMPLES, ReportedDifference};

/// The maximum number of rows for one Ingress.
const MAX_ROWS: usize = 10;

/// The rows for lost requests, keyed by the Ingress that served them in ingress-nginx.
pub(in crate::migrate) type LossesByIngress = HashMap<ObjectName, Vec<ReportedDifference>>;

/// The Ingress that loses an example, and the row for it.
type Loss<'a> = (&'a RouteSet, ReportedDifference);

/// Sends the example requests for every server through the gateway, and returns the ones that it
/// handles worse than ingress-nginx.
pub(in crate::migrate) fn find(
    examined: &OfflineGateway,
    controller: &NginxController,
) -> anyhow::Result<LossesByIngress> {
    let servers = NginxServers::new(examined, controller);
    let mut comparison = LossFinder::new(examined, &servers)?;

    let mut losses = LossesByIngress::new();
    for server in &servers.all {
        let options = ServerOptions::of(server);
        let mut lost = HashSet::new();
        for visit in servers.run_examples(server, &mut comparison.gateway) {
            // A lost path is reported for only one scheme, and not again for an alias of a host
            // that has lost it.
            let key = |host: &HostPattern| (host.clone(), visit.example.path.clone());
            let follows_host =
                matches!(visit.name, ServerNameKind::Alias(_)) && lost.contains(&key(server.host));
            if follows_host || lost.contains(&key(&visit.example.host)) {
                continue;
            }

            if let Some((set, row)) = comparison.loss(server, &options, &visit) {
                lost.insert(key(&visit.example.host));
                add_request(
                    losses.entry(set.name().clone()).or_default(),
                    row,
                    visit.example.url(),
                );
            }
        }

        // No rule names these paths, so they only matter if they still reach the guarded Service.
        for visit in servers.run_longer_names(server, &mut comparison.gateway) {
            let effect = comparison.shared_snippets.effect(server, &visit);
            if let Some((set, expected)) = nginx_handling(&options, &visit)
                && has_expected_service(&visit, set, &expected)
                && let Some((set, row)) = comparison.lost_guard(server, &visit, effect.as_ref())
                && lost.insert((visit.example.host.clone(), visit.example.path.clone()))
            {
                let rows = losses.entry(set.name().clone()).or_default();
                add_request(rows, row, visit.example.url());
            }
        }
    }
    Ok(losses)
}

/// Adds `url` to the row with the same message, or to a new row if there is room.
fn add_request(rows: &mut Vec<ReportedDifference>, mut row: ReportedDifference, url: String) {
    let has_room = rows.len() < MAX_ROWS;
    match rows.iter_mut().find(|known| known.message == row.message) {
        Some(known) if known.requests.len() < MAX_EXAMPLES => known.requests.push(url),
        Some(known) => known.more_requests += 1,
        None if has_room => {
            row.requests.push(url);
            rows.push(row);
        }
        None => {}
    }
}

/// The Ingresses whose options apply to a whole server in ingress-nginx.
struct ServerOptions<'a> {
    app_root: Option<&'a RouteSet>,
    tls: Option<&'a RouteSet>,
    client_auth: Option<&'a RouteSet>,
}

impl<'a> ServerOptions<'a> {
    fn of(server: &NginxServer<'a>) -> Self {
        let sets = || server.sets.iter().copied();
        let oldest = sets().next().map(RouteSet::name);
        let has_location =
            |set: &RouteSet| !set.rules_of(server.host).is_empty() || oldest == Some(set.name());
        Self {
            app_root: sets().find(|set| set.host_effects.app_root.is_some() && has_location(set)),
            tls: sets().find(|set| !set.tls.is_empty()),
            client_auth: sets().find(|set| set.host_effects.client_certificates.secret.is_some()),
        }
    }
}

/// The way ingress-nginx handles a request, unless a snippet responds first.
enum NginxHandling<'a> {
    Service(&'a ServiceBackend),
    /// A redirect, with the field that configures it.
    Redirect(&'static str),
    /// There is no backend, so only a snippet can serve the request.
    Snippet,
}

/// Compares the gateway's result for each example request with the model of ingress-nginx.
struct LossFinder<'a> {
    examined: &'a OfflineGateway,
    settings: &'a Settings,
    gateway: DryRunGateway,
    shared_snippets: SharedSnippets<'a>,
    /// Ingresses with an annotation that makes their routes fail in both gateways.
    closed_in_both: HashSet<&'a ObjectName>,
}

impl<'a> LossFinder<'a> {
    fn new(examined: &'a OfflineGateway, servers: &NginxServers<'a>) -> anyhow::Result<Self> {
        let closed_in_both = examined
            .diagnostics
            .iter()
            .filter(|found| {
                found.severity == Severity::Error
                    && found.field.starts_with("metadata")
                    && is_same_in_nginx(found, None)
            })
            .filter_map(|found| Some(&found.object.as_ref()?.id))
            .collect();
        Ok(Self {
            examined,
            settings: &examined.compiled.snapshot.settings,
            gateway: DryRunGateway::new(&examined.compiled.snapshot),
            shared_snippets: SharedSnippets::new(examined, servers)?,
            closed_in_both,
        })
    }

    /// Returns the first thing that the example request loses, if any: a guard, its response, a
    /// snippet's protection, an unguarded location, its certificate, or its client's access.
    fn loss(
        &mut self,
        server: &NginxServer<'a>,
        options: &ServerOptions<'a>,
        visit: &ExampleRun<'a>,
    ) -> Option<Loss<'a>> {
        let effect = self.shared_snippets.effect(server, visit);
        let effect = effect.as_ref();
        let unguarded = self.lost_guard(server, visit, effect);
        if let Some(loss) = unguarded.or_else(|| lost_client_auth(options, visit)) {
            return Some(loss);
        }

        let Some((set, field, before)) = self.lost_response(server, options, visit, effect) else {
            return self
                .lost_protection(server, visit, effect)
                .or_else(|| self.guarded_location(server, visit, effect))
                .or_else(|| self.lost_certificate(server, options, visit))
                .or_else(|| self.lost_client_access(visit));
        };

        // The host's own examples come first, so a loss that only an alias has is caused by
        // `server-alias`.
        let (set, field) = match visit.name {
            ServerNameKind::Alias(set) => (set, "server-alias"),
            _ => (set, field),
        };

        let mut message = format!("The request {}", visit.answer.outcome);
        if let Some(route) = &visit.answer.route
            // If another Ingress now gets the request, the message names it.
            && route.owner != *set.name()
        {
            message += &format!(" through {} {}", route.kind, route.owner);
        }
        message += &format!(". In ingress-nginx it {before}.");
        Some((
            set,
            ReportedDifference::new(Refused, "RequestLost", field, message),
        ))
    }

    /// Reports a request that meets a guard of its rule in ingress-nginx, and now reaches a backend
    /// through a route without that guard.
    fn lost_guard(
        &self,
        server: &NginxServer<'a>,
        visit: &ExampleRun<'a>,
        effect: Option<&SnippetEffect>,
    ) -> Option<Loss<'a>> {
        let set = visit.location.set;
        let rule = visit.location.rule?;
        let route = visit.answer.route.as_ref()?;

        // The examples have no client certificate, but other clients get past that check.
        let is_forwarded = visit.answer.forwarded_path().is_some()
            || visit.answer.reason() == Some(Reason::ClientCertificateMissing)
                && !route.backends().is_empty();
        if !is_forwarded || route.policy.is_challenge || ends_on_route_of(visit, set) {
            return None;
        }

        // A request that a snippet takes from its rule skips the guards in ingress-nginx too.
        let is_diverted = effect.is_some_and(|it| !matches!(it, SnippetEffect::Intercepts))
            || location_choice(server, visit) == LocationChoice::Location
            || self.has_same_route(visit, set) && !snippets_differ(server);
        if is_diverted {
            return None;
        }

        // A location in a snippet with ingress-nginx's prefix has no guards from annotations.
        let is_bare_location = self.enters_location(visit) && !route.policy.has_guarded_location();
        let without_annotations = Effects::default();
        let after = match self.examined.store.routes_of(&route.owner) {
            Some(other) if route.kind == Kind::Ingress && !is_bare_location => &other.effects,
            _ => &without_annotations,
        };
        let guard = guards::first_missing(&rule.effects, after, self.settings)?;

        let message = format!(
            "The request reaches a backend through {} {}, without the {guard} that guards it in \
             ingress-nginx. Change this Ingress so that its rule gets the request, for example with \
             use-regex, or add the guard there.",
            route.kind, route.owner
        );
        let row = ReportedDifference::new(Refused, "ProtectionLost", guard, message);
        Some((set, row.with_field_in_message()))
    }

    /// Checks whether the request has lost its response. Returns the Ingress and the field that
    /// served it in ingress-nginx, and a description of that response.
    fn lost_response(
        &self,
        server: &NginxServer<'a>,
        options: &ServerOptions<'a>,
        visit: &ExampleRun<'a>,
        effect: Option<&SnippetEffect>,
    ) -> Option<(&'a RouteSet, &'static str, String)> {
        let NginxLocation { set, rule } = visit.location;

        // In ingress-nginx the host's oldest `server-snippet` handles the request before any rule.
        if let Some(
            SnippetEffect::Responded(before)
            | SnippetEffect::Forwarded(before)
            | SnippetEffect::Rewritten(before),
        ) = effect
        {
            // A request that the snippet rejected had no response to lose, and one that the gateway
            // handles in the same way has not lost it.
            if !before.is_served() || is_equivalent(&visit.answer, before) {
                return None;
            }
            let before = format!("{} from the snippet of this Ingress", before.outcome);
            return Some((server.with_snippet?, "server-snippet", before));
        }

        let has_active_snippet = self.has_active_snippet(server, set);
        let (set, expected) = nginx_handling(options, visit)?;

        // The only effect left is a snippet that responds only in the gateway, which is always a
        // loss.
        if effect.is_none() && self.is_preserved(visit, set, &expected, has_active_snippet) {
            return None;
        }

        // The Ingress's default backend is stored as a rule too. Without the first check, a missing
        // rule would equal a missing default backend.
        let field = if rule.is_some() && rule == set.default.as_deref() {
            "spec.defaultBackend"
        } else {
            "spec.rules"
        };
        Some(match expected {
            NginxHandling::Service(backend) => {
                (set, field, format!("reaches Service {}", backend.cluster()))
            }
            NginxHandling::Redirect(field) => (set, field, "is redirected".into()),
            NginxHandling::Snippet => (set, field, "reaches the snippet of this Ingress".into()),
        })
    }

    /// Returns whether a snippet can respond to the requests for `set`, or divert them.
    fn has_active_snippet(&self, server: &NginxServer<'_>, set: &RouteSet) -> bool {
        let snippets = [
            server
                .with_snippet
                .and_then(|set| set.host_effects.snippet.clone()),
            set.effects.snippet.clone(),
            self.settings.server_snippet.snippet(),
            self.settings.location_snippet.snippet(),
        ];
        snippets
            .into_iter()
            .flatten()
            .any(|snippet| !snippet.is_passive())
    }

    /// Returns whether the gateway still handles the request as `set` configures it, which in
    /// ingress-nginx is `expected`. If a snippet is active, it runs in both gateways, and may
    /// respond or choose another backend.
    fn is_preserved(
        &self,
        visit: &ExampleRun<'_>,
        set: &RouteSet,
        expected: &NginxHandling<'_>,
        has_active_snippet: bool,
    ) -> bool {
        match &visit.answer.outcome {
            // With `ssl-reject-handshake`, ingress-nginx rejects the handshake too.
            ExampleOutcome::HandshakeRejected => self.settings.ssl_reject_handshake,
            // With TLS passthrough, neither gateway sees the path.
            ExampleOutcome::Forwarded(_, None) => true,
            // Another backend is acceptable if a snippet chose it for this Ingress's route, or if
            // only a snippet served the request before.
            ExampleOutcome::Forwarded(_, Some(_)) => {
                has_expected_service(visit, set, expected)
                    || has_active_snippet && self.passes_through(visit, set)
                    || matches!(expected, NginxHandling::Snippet)
            }
            ExampleOutcome::Response(_, reason, _) => {
                self.is_expected_response(*reason, visit, set, expected, has_active_snippet)
            }
        }
    }

    /// Returns whether a response that the gateway generates for `reason` is no loss.
    fn is_expected_response(
        &self,
        reason: Reason,
        visit: &ExampleRun<'_>,
        set: &RouteSet,
        expected: &NginxHandling<'_>,
        has_active_snippet: bool,
    ) -> bool {
        let has_rule = visit.location.rule.is_some();
        let sources = &visit.location.set.effects.sources;
        match reason {
            // The same path is also sent over HTTPS, and is checked there.
            Reason::HttpsRedirect => true,
            // The settings cause these responses in both gateways.
            Reason::HealthCheck | Reason::ClientBlocked => true,
            Reason::Redirect => match expected {
                // An active snippet is one that can respond to a request or divert it. The host's
                // own examples have already shown which snippet responds, so an alias adds nothing.
                _ if has_active_snippet && matches!(visit.name, ServerNameKind::Alias(_)) => true,
                NginxHandling::Snippet => true,
                // The redirect is only the expected one if it comes from a route of this Ingress.
                NginxHandling::Redirect(_) => self.passes_through(visit, set),
                // Where a Service is expected, only a snippet on the same route may redirect
                // instead.
                NginxHandling::Service(_) => has_active_snippet && self.has_same_route(visit, set),
            },
            // An active snippet runs in both gateways. Without one, the response comes from a
            // snippet that ingress-nginx ignores.
            Reason::Snippet => has_active_snippet,
            // The example is sent from an address that the allowlists contain. So it is only denied
            // in ingress-nginx too if a denylist or a snippet may be the cause.
            Reason::SourceDenied => {
                has_active_snippet
                    || sources.denied.is_some()
                    || !self.settings.denylist_source_range.is_empty()
                    || !self.settings.block_cidrs.is_empty()
            }
            // A snippet can rewrite a request to a path without a rule, or mark one as internal. It
            // can only be the cause if the original path matches a rule of this Ingress in both
            // gateways. Otherwise the route itself is missing.
            Reason::NoRoute => {
                let host = self.find_host(visit);
                let matched = host.and_then(|host| host.routes.find(&visit.example.path));
                let keeps_rule =
                    has_rule && matched.is_some_and(|route| route.owner == *set.name());
                matches!(expected, NginxHandling::Snippet) || has_active_snippet && keeps_rule
            }

            // Only the gateway rejects these requests, which is a loss if a Service or a redirect
            // is expected. If only a snippet could have served the request, there is no known
            // response to lose.
            Reason::ClientCertificateInClear
            | Reason::AmbiguousPath
            | Reason::Rewrite
            | Reason::MatchingLimit => {
                matches!(expected, NginxHandling::Snippet)
            }
            // This is the 503 of a route that fails closed. If the request matched a rule in
            // ingress-nginx and is on a route of the same Ingress, that route is reported
            // separately, with its cause. The Ingresses in `closed_in_both` have an annotation that
            // makes their routes fail in ingress-nginx too.
            Reason::UnsupportedProtection => {
                ends_on_route_of(visit, set) && has_rule || self.closed_in_both.contains(set.name())
            }
            // The example lacks something, such as a client certificate, so only the matched route
            // can be compared. It must belong to the same Ingress or forward to the same Service.
            // If no Service is expected, there is nothing to compare it with.
            _ => {
                ends_on_route_of(visit, set)
                    || has_expected_service(visit, set, expected)
                    || !matches!(expected, NginxHandling::Service(_))
            }
        }
    }

    fn find_host(&self, visit: &ExampleRun<'_>) -> Option<&HostConfig> {
        let hosts = &self.examined.compiled.snapshot.ingresses.hosts;
        let host = hosts.find(&visit.example.server_name())?;
        Some(host)
    }

    /// Returns whether the request is on a route of `set` before or after the snippets run.
    fn passes_through(&self, visit: &ExampleRun<'_>, set: &RouteSet) -> bool {
        ends_on_route_of(visit, set) || self.has_same_route(visit, set)
    }

    /// Returns whether a `location` in a `server-snippet` takes the request in the gateway.
    fn enters_location(&self, visit: &ExampleRun<'_>) -> bool {
        let Some(host) = self.find_host(visit) else {
            return false;
        };
        let path = &visit.example.path;
        let rule = host.routes.find(path);
        let of_guest = rule.and_then(|rule| host.guest_location_for(path, rule));
        host.location_for(path, rule).or(of_guest).is_some()
    }

    /// Returns whether the path matches a route of `set` before any snippet runs.
    fn has_same_route(&self, visit: &ExampleRun<'_>, set: &RouteSet) -> bool {
        let route = self.find_host(visit).and_then(|host| {
            host.routes
                .find(&visit.example.path)
                .or(host.unmatched.as_ref())
        });
        route.is_some_and(|route| route.owner == *set.name())
    }

    /// Reports a request that the host's oldest `server-snippet` blocked or diverted in
    /// ingress-nginx, and that now bypasses it. In the gateway, one namespace owns the host, and a
    /// snippet from any other namespace runs only on that namespace's paths.
    fn lost_protection(
        &self,
        server: &NginxServer<'a>,
        visit: &ExampleRun<'_>,
        effect: Option<&SnippetEffect>,
    ) -> Option<Loss<'a>> {
        let set = server.with_snippet?;
        let snippet = set.host_effects.snippet.as_ref()?;
        let host = self
            .examined
            .compiled
            .snapshot
            .ingresses
            .hosts
            .get(server.host)?;
        // The gateway runs the snippets of the host's owner and of the route's own namespace. A
        // request without a route reaches no backend, so it bypasses nothing.
        let running = [
            &host.owner.as_ref()?.namespace,
            &visit.answer.route.as_ref()?.owner.namespace,
        ];
        let still_runs = server.sets.iter().any(|other| {
            running.contains(&&other.name().namespace)
                && other.host_effects.snippet.as_ref() == Some(snippet)
        });

        // Nothing is lost if one of them has the same snippet, or if the request reaches no backend
        // anyway.
        if still_runs || visit.answer.forwarded_path().is_none() {
            return None;
        }

        let (reason, before) = match effect {
            // The snippet rejected the request, either itself or by rewriting it to a path that is
            // not served.
            Some(SnippetEffect::Responded(before) | SnippetEffect::Rewritten(before))
                if !before.is_served() =>
            {
                ("ProtectionLost", before.outcome.to_string())
            }
            // One of the snippet's `location` blocks forwarded the request, and the ordinary rule
            // does so now.
            Some(SnippetEffect::Forwarded(_)) => ("SnippetSkipped", "enters a location".into()),
            // The snippet also decides by something that the examples do not vary, so it may block
            // other requests for this path.
            _ if has_untested_rules(snippet) => {
                ("SnippetSkipped", "can be denied or redirected".into())
            }
            _ => return None,
        };
        let message = format!(
            "The request {} without the server-snippet of this Ingress, by which it {before} in \
             ingress-nginx. Move the snippet to an Ingress of the namespace that owns the host.",
            visit.answer.outcome
        );
        Some((
            set,
            ReportedDifference::new(Refused, reason, "server-snippet", message)
                .with_field_in_message(),
        ))
    }

    /// Reports a `server-snippet` location that is newly guarded by an allowlist or authentication.
    /// In ingress-nginx, such a location has none of the guards from annotations.
    fn guarded_location(
        &mut self,
        server: &NginxServer<'a>,
        visit: &ExampleRun<'a>,
        effect: Option<&SnippetEffect>,
    ) -> Option<Loss<'a>> {
        let SnippetEffect::Forwarded(before) = effect? else {
            return None;
        };

        // The example uses an allowed address, so it takes an unlisted one to reveal an allowlist.
        let example = MigrationExample {
            visitor: UNLISTED_CLIENT,
            ..visit.example.clone()
        };
        let stranger = ExampleRun {
            answer: self.gateway.answer(&example)?,
            example,
            ..*visit
        };

        // The denial is only new if the snippet's location still forwards the request for that
        // address in ingress-nginx.
        let is_newly_denied = stranger.answer.is_denied()
            && matches!(
                self.shared_snippets.effect(server, &stranger),
                Some(SnippetEffect::Forwarded(_))
            );
        // The location is only affected if it newly denies that address or newly requires
        // credentials.
        if !is_newly_denied && (before.authenticates || !visit.answer.authenticates) {
            return None;
        }

        let message = "The location keeps the access rules of the path around it, unlike in \
                       ingress-nginx. Replace it with an Ingress for its path.";
        let row = ReportedDifference::new(Refused, "RequestLost", "server-snippet", message.into());
        Some((server.with_snippet?, row))
    }

    /// Reports an HTTPS request for which ingress-nginx presents a matching certificate and the
    /// gateway does not.
    fn lost_certificate(
        &self,
        server: &NginxServer<'_>,
        options: &ServerOptions<'a>,
        visit: &ExampleRun<'a>,
    ) -> Option<Loss<'a>> {
        let ExampleRun {
            example, answer, ..
        } = visit;

        // A forwarded request without a target URI is TLS passthrough.
        let is_passed_through = matches!(answer.outcome, ExampleOutcome::Forwarded(_, None));

        // The certificate only matters for a served request whose TLS the gateway terminates.
        // `answer.certificate` is only set if the gateway presents one that covers the host, and
        // then nothing is lost.
        if !example.is_https
            || answer.certificate.is_some()
            || is_passed_through
            || !answer.is_served()
        {
            return None;
        }

        // ingress-nginx takes the entry that lists the host, or else one whose Secret covers it.
        let set = options.tls?;
        let covers = |name: &ObjectName, host| {
            let secret = self.examined.store.secret(name);
            secret
                .and_then(|secret| secret.key_pair())
                .is_some_and(|pair| pair.covers(host))
        };
        let secret = match set.tls.naming(server.host).next() {
            Some(entry) => entry.secret.name()?,
            None => set
                .tls
                .iter()
                .filter_map(|entry| entry.secret.name())
                .find(|name| covers(name, server.host))?,
        };

        // ingress-nginx had no matching certificate either, so nothing is lost. It selects the
        // certificate by the server's host, whereas the client verifies the example's host, which
        // may be an alias.
        if !covers(secret, server.host) || !covers(secret, &example.host) {
            return None;
        }

        let message = format!(
            "The handshake has no certificate for the host. ingress-nginx presents the one in \
             Secret {secret}: list the host in spec.tls of its oldest Ingress."
        );
        Some((
            set,
            ReportedDifference::new(Refused, "CertificateLost", "spec.tls", message),
        ))
    }

    /// Reports an allowed client that loses access behind a load balancer. Without
    /// `proxy-real-ip-cidr`, ingress-nginx trusts the forwarded address from every peer, and the
    /// gateway from none.
    fn lost_client_access(&mut self, visit: &ExampleRun<'a>) -> Option<Loss<'a>> {
        let settings = self.settings;

        // With the PROXY protocol, ingress-nginx takes the address from the PROXY header instead of
        // a header field.
        let trusted_every_peer = (settings.use_forwarded_headers || settings.enable_real_ip)
            && settings.proxy_real_ip_cidr.is_empty()
            && !settings.use_proxy_protocol;
        // Only a request that is served for an address on an allowlist can depend on the forwarded
        // address. `UNLISTED_CLIENT` is on no list, so the load balancer's address would get the
        // same result.
        if !trusted_every_peer
            || visit.example.visitor == UNLISTED_CLIENT
            || !visit.answer.is_served()
        {
            return None;
        }

        let answer = self.gateway.answer_behind_balancer(&visit.example)?;

        // A redirect in place of the Service also turns the client away.
        let is_turned_away =
            !answer.is_served() || answer.service().is_none() && visit.answer.service().is_some();
        let result = if let ExampleOutcome::Response(status, ..) = answer.outcome
            && is_turned_away
        {
            format!("gets {}", status.as_str())
        // The request is still served, but its address no longer exempts it from authentication.
        } else if answer.authenticates && !visit.answer.authenticates {
            "must authenticate".into()
        } else {
            return None;
        };
        let message = format!(
            "An allowed visitor {result} behind a load balancer that is not allowed itself. Set \
             proxy-real-ip-cidr to the addresses of the load balancer."
        );
        Some((
            visit.location.set,
            ReportedDifference::new(Refused, "VisitorDenied", "proxy-real-ip-cidr", message)
                .with_field_in_message(),
        ))
    }
}

/// Reports a request without a client certificate that reaches a backend. In ingress-nginx, the
/// oldest Ingress with a CA decides for all paths of the host.
fn lost_client_auth<'a>(options: &ServerOptions<'a>, visit: &ExampleRun<'a>) -> Option<Loss<'a>> {
    let set = options.client_auth?;
    let route = visit.answer.route.as_ref()?;

    // nginx only requires a certificate over HTTPS.
    let is_required =
        visit.example.is_https && set.host_effects.client_certificates.requires_certificate();
    if !is_required || visit.answer.forwarded_path().is_none() || route.policy.is_challenge {
        return None;
    }

    let message = format!(
        "The request reaches a backend through {} {} without a client certificate, which \
         auth-tls-secret requires for the whole host in ingress-nginx. Set auth-tls-scope: host, or \
         move that path to another host.",
        route.kind, route.owner
    );
    let row = ReportedDifference::new(Refused, "ProtectionLost", "auth-tls-secret", message);
    Some((set, row.with_field_in_message()))
}

fn ends_on_route_of(visit: &ExampleRun<'_>, set: &RouteSet) -> bool {
    let route = visit.answer.route.as_deref();
    route.is_some_and(|route| route.owner == *set.name())
}

/// Returns whether the request's route forwards to the `expected` Service. The outcome's Service is
/// not compared, because a canary or a default backend may stand in for it.
fn has_expected_service(
    visit: &ExampleRun<'_>,
    set: &RouteSet,
    expected: &NginxHandling<'_>,
) -> bool {
    let route = visit.answer.route.as_deref();
    match (expected, route.map(|route| &route.action)) {
        (NginxHandling::Service(backend), Some(RouteAction::Forward(key))) => {
            key.service == backend.service
                && (ends_on_route_of(visit, set) || key.port == backend.port)
        }
        _ => false,
    }
}

/// Returns whether the gateway's `answer` is equivalent to `before`, the snippet's result in
/// ingress-nginx.
fn is_equivalent(answer: &ExampleResult, before: &ExampleResult) -> bool {
    // The examples have no client certificate, and a path that is redirected to HTTPS is also sent
    // over HTTPS.
    if answer.reason() == Some(Reason::ClientCertificateMissing)
        || before.reason() == Some(Reason::HttpsRedirect)
    {
        return true;
    }
    if before.service().is_none() {
        return answer.outcome == before.outcome;
    }

    let has_canary = answer
        .route
        .as_ref()
        .is_some_and(|route| route.canary.is_some());
    answer.reason() == Some(Reason::HttpsRedirect)
        || answer.forwarded_path() == before.forwarded_path()
            && (has_canary || answer.service() == before.service())
}

/// Returns the Ingress that serves an example in ingress-nginx, and how. Returns `None` if the
/// example gets 404 there.
fn nginx_handling<'a>(
    options: &ServerOptions<'a>,
    visit: &ExampleRun<'a>,
) -> Option<(&'a RouteSet, NginxHandling<'a>)> {
    // In ingress-nginx, the `www.` and `app-root` redirects apply before any rule.
    if let ServerNameKind::Redirected(set) = visit.name {
        return Some((set, NginxHandling::Redirect("from-to-www-redirect")));
    }
    if visit.example.path == "/"
        && let Some(set) = options.app_root
    {
        return Some((set, NginxHandling::Redirect("app-root")));
    }

    // Without a default backend, no annotations apply to the root of the catch-all server.
    let NginxLocation { set, rule } = visit.location;
    if rule.is_none() && visit.example.host == HostPattern::Any {
        return None;
    }

    let effects = rule.map_or(&set.effects, |rule| &rule.effects);

    // An invalid snippet is only recorded as a refusal, but ingress-nginx may have run it.
    let may_have_snippet = effects.snippet_annotation.is_some()
        || effects.refusal.is_some()
        || set.host_effects.refusal.is_some();
    let expected = match rule.map(|rule| &rule.answer) {
        // A redirect annotation, or a `rewrite-target` that redirects, responds before the rule's
        // backend is used.
        _ if effects.redirect.is_some() => NginxHandling::Redirect("spec.rules"),
        _ if effects.rewriting.redirect.is_some() => NginxHandling::Redirect("rewrite-target"),
        Some(RuleAction::Forward(backend)) => NginxHandling::Service(backend),
        // An Ingress without rules can only serve requests through its snippet.
        _ if may_have_snippet && set.rules().next().is_none() => NginxHandling::Snippet,
        _ => return None,
    };
    Some((set, expected))
}
