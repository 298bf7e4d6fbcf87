//! Conflicts between the hostnames that serve one name on a listener.
//!
//! A request that matches no route of the most specific hostname falls through to wider ones. Each
//! hostname has its own host-wide options, but they all share one TLS handshake.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::names::kind::Kind;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_store::routes::gateway::GatewayRoute;

use super::{BypassSearch, examples_of};
use crate::examples::rules;
use crate::probe::{Port, object_of};

impl BypassSearch<'_> {
    /// Reports the TLS options and host-wide guards that are lost when requests fall through to a
    /// wider hostname. `site` is a local port.
    pub(super) fn check_fall_through(&mut self, site: SiteKey) {
        let snapshot = &self.prober.snapshot;
        let name = Some(self.name);

        // Only a Gateway's listener passes unmatched requests on to a wider hostname.
        let Some(listener) = snapshot.gateway_listener(site, name) else {
            return;
        };
        let serving: Vec<_> = listener.serving(name).collect();
        let is_own = |host: &HostConfig| host.pattern == *self.pattern;

        // `serving` lists the hosts that cover the name, most specific first. If that is another
        // host, it gets its own check. If this host matches all requests, none falls through.
        if !serving
            .first()
            .is_some_and(|host| is_own(host) && can_fall_through(host))
        {
            return;
        }

        let mut found = Vec::new();
        for (index, host) in serving.iter().enumerate() {
            found.extend(self.handshake_conflict(listener, host));

            // Any of the hosts can lose its TLS options to this name's handshake, but only the
            // guards of the checked hostname are meant to cover all of its requests.
            if !is_own(host) {
                continue;
            }
            for wider in &serving[index + 1..] {
                for guard in host.guards() {
                    found.extend(self.uncovered_path(site, host, guard, wider));
                }
            }
        }
        self.found.extend(found);

        // A wider route that is added or changed later can cause a conflict too. A displaced host
        // is checked again after such a change.
        self.is_displaced = true;
    }

    /// Returns a warning if `host` gets requests whose handshake did not use its TLS options.
    /// Requests can fall through to a wider hostname, but the most specific one decides the
    /// handshake.
    fn handshake_conflict(
        &self,
        listener: &Listener,
        host: &Arc<HostConfig>,
    ) -> Option<Diagnostic> {
        // A host on a listener without TLS has no handshake.
        if !host.has_tls {
            return None;
        }

        let name = Some(self.name);
        let deciding = listener.for_handshake(name)?;
        let used = self
            .prober
            .snapshot
            .https_policy(Some(listener), Some(deciding));
        let needed = self
            .prober
            .snapshot
            .https_policy(Some(listener), Some(host));

        // The cases go from worst to least harmful: the wrong client certificate, suites that the
        // route refuses, and fewer suites than it asked for. The last only counts if the host sets
        // its own versions or suites (`host.tls`), because otherwise it has asked for none.
        let (reason, annotation, consequence) = if !used.admits(needed) {
            let consequence = match (used.authorities(), needed.authorities()) {
                (Some(_), Some(_)) => "is asked for a certificate of another CA",
                _ => "gets 421",
            };
            (Reason::ClientAuthConflict, "auth-tls-secret", consequence)
        } else if !used.suites().is_within(needed.suites()) {
            (
                Reason::UnsupportedAnnotation,
                "ssl-protocols and ssl-ciphers",
                "can negotiate a version or cipher suite that its route refuses",
            )
        } else if host.tls.is_some() && used.suites() != needed.suites() {
            (
                Reason::UnsupportedAnnotation,
                "ssl-protocols and ssl-ciphers",
                "gets fewer versions or cipher suites",
            )
        } else {
            return None;
        };

        // The conflict only matters if some request for this name actually reaches `host`.
        let route = examples_of(host).find_map(|example| {
            let found = listener.find(name, &example.path, &example.request(self.name)?.into())?;
            if Arc::ptr_eq(found.host, host) {
                found.route
            } else {
                None
            }
        })?;
        let (_, other) = rules(deciding).next()?;
        let message = format!(
            "A client of {} {consequence}: the TLS handshake for that name has the options of {}. \
             Give both routes the same {annotation}, or hostnames that do not overlap.",
            self.requests(route),
            object_of(other)
        );
        Some(warning(object_of(route), reason, message))
    }

    /// Returns a warning if `wider` forwards requests for the name without one of the host-wide
    /// guards of `host`.
    fn uncovered_path(
        &self,
        site: SiteKey,
        host: &HostConfig,
        guard: Guard<'_>,
        wider: &Arc<HostConfig>,
    ) -> Option<Diagnostic> {
        if wider.guards().any(|other| other == guard) {
            return None;
        }

        // The warning goes to the route whose annotations configure the guard. Without such an
        // author, the guard comes from the settings or the listener, which cover all hosts.
        let is_author = |route: &Route| {
            let source = self
                .store
                .gateways()
                .route(&(route.kind, route.owner.clone()));
            source.is_some_and(|source| configures_guard(source, guard))
        };
        let (_, author) = rules(host).find(|(_, route)| is_author(route))?;

        // The guard is only lost if a request for this name really reaches `wider`. A relayed
        // connection reaches no HTTP host.
        let is_wider = |host: &Arc<HostConfig>| Arc::ptr_eq(host, wider);
        let visit = examples_of(wider)
            .filter_map(|example| self.prober.visit(Port::Tcp(site), self.name, &example))
            .find(|visit| visit.is_forwarded() && visit.host.as_ref().is_some_and(is_wider))?;
        let message = format!(
            "The {} for host {} does not cover {}, which has a wider hostname and also serves \
             this one. Add the same access rules there, or add a rule for the prefix / here.",
            guard.name(),
            self.pattern,
            self.rule(visit.route()?)
        );
        Some(
            warning(object_of(author), Reason::GuardOutranked, message)
                .with_effect(Effect::Unguarded),
        )
    }
}

/// Returns whether requests can fall through. Even a GRPCRoute for all paths leaves some requests
/// to HTTPRoutes.
fn can_fall_through(host: &HostConfig) -> bool {
    let ownership = host.ownership.as_ref();
    !ownership.is_some_and(|ownership| ownership.has_all_paths)
        || rules(host).any(|(_, route)| route.kind == Kind::GrpcRoute)
}

/// Returns whether the route's annotations configure this kind of host-wide guard.
fn configures_guard(route: &GatewayRoute, guard: Guard<'_>) -> bool {
    if matches!(guard, Guard::ClientCertificate(_)) {
        return route.requires_client_certificates();
    }
    let annotated = route.annotated.as_ref();
    let snippet = annotated.and_then(|set| set.host_effects.snippet.as_ref());
    snippet.is_some_and(|snippet| !snippet.is_passive())
}

fn warning(route: ObjectRef, reason: Reason, message: String) -> Diagnostic {
    Diagnostic::new(Severity::Warning, route, "spec.hostnames", reason, message)
}
