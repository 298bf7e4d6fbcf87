//! Decides which client certificate rules (`auth-tls-*`) each route of a host must pass
//! (`docs/adr/0103-client-certificates-by-route.md`).
//!
//! One rule covers the whole host: the listener's, or the one that [`host_rule`] chooses. Routes of
//! any other annotated object must also pass their own rule, and [`own_rules`] decides when that
//! replaces the host's. The handshake requests a certificate for all of them.

mod host_rule;
mod own_rules;
mod rule;

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Finding};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::RoutePolicy;
use portcullis_snapshot::tls::client_auth::{ClientAuth, ClientRules, VerifyClient};
use portcullis_store::objects::Kind;
use portcullis_store::routes::effects::StatedClientAuth;
use portcullis_store::routes::{RouteOwner, RouteSet};
use portcullis_store::{Store, annotations};
use portcullis_tls::client_auth::ClientAuthorities;
use portcullis_tls::policy::TlsPolicy;

pub(crate) use self::host_rule::validation_rule;
use crate::derived::{Derived, PointerKey, RoutePolicyChange};
use crate::routing::ownership::{CLOSES, GuestOutcome, OwnedHost};

const AUTH_TLS_SECRET: &str = "auth-tls-secret";

/// The client certificate authentication of one host, and its consequences for guests.
#[derive(Default)]
pub(crate) struct CompiledClientAuth {
    /// The host-wide rule.
    pub auth: Option<Arc<ClientAuth>>,
    pub by_route: RouteRules,
    pub found: Vec<Diagnostic>,
    /// When to recompile the host even if nothing changes.
    pub recheck_at: Option<Timestamp>,
    /// Guests whose paths fail closed, each with the annotation that cannot be enforced.
    pub closed: Vec<FailClosed>,
}

/// The rules of individual objects. Empty if the host's rule applies to all routes.
#[derive(Default)]
pub(crate) struct RouteRules {
    by_object: BTreeMap<(Kind, ObjectName), Arc<ClientRules>>,
    /// A guest's rule, for the routes in its namespace that have none of their own.
    by_guest: BTreeMap<Arc<str>, Arc<ClientRules>>,
    /// The host's rule alone, for all other routes, if some object is exempt from it. A request for
    /// that object has not passed the rule, so it must be among the guards by which the readings of
    /// a path are compared.
    for_other_routes: Option<Arc<ClientRules>>,
    /// The TLS policy for the handshake, if the host's rule would not request certificates from all
    /// needed CAs.
    pub request: Option<Arc<TlsPolicy>>,
}

impl RouteRules {
    /// Adds the rules to the policy of a route of `owner`, or of a route in `namespace` that has no
    /// annotations.
    pub fn apply(
        &self,
        owner: Option<&RouteOwner>,
        namespace: &str,
        policy: &mut Arc<RoutePolicy>,
        derived: &Derived,
    ) {
        if self.by_object.is_empty() {
            return;
        }
        let own = owner.and_then(|owner| self.by_object.get(&(owner.kind, owner.name.clone())));
        let own = own.or_else(|| self.by_guest.get(namespace));
        let Some(rules) = own.or(self.for_other_routes.as_ref()) else {
            return;
        };

        derived.change(
            policy,
            RoutePolicyChange::ClientRules(PointerKey::of(rules)),
            |policy| {
                policy.client_rules = Some(rules.clone());
            },
        );
    }
}

/// The inputs of client certificate authentication, besides the route sets of the host.
#[derive(Clone, Copy)]
pub(crate) struct ClientAuths<'a> {
    pub store: &'a Store,
    pub settings: &'a Settings,
    /// TLS policy of the host, without client certificates.
    pub tls: &'a TlsPolicy,
    pub frontend: Option<Frontend<'a>>,
    pub now: Timestamp,
}

/// The rule from `tls.frontend` of a Gateway, for one host.
#[derive(Clone, Copy)]
pub(crate) struct Frontend<'a> {
    pub auth: &'a Arc<ClientAuth>,
    /// Whether the rule comes from another listener, because this one has no TLS. It then only
    /// provides the CA for routes that request certificates themselves.
    pub is_borrowed: bool,
    /// Whether all routes of the host have the same `auth-tls-*` annotations.
    pub is_uniform: bool,
}

impl ClientAuths<'_> {
    /// Compiles the host-wide rule and the rules of individual objects. `sets` are the host's route
    /// sets, oldest first.
    pub fn compile(
        &self,
        ownership: OwnedHost<'_>,
        sets: &[&Arc<RouteSet>],
        previous: Option<&Arc<ClientAuth>>,
    ) -> CompiledClientAuth {
        let mut builder = ClientAuthBuilder {
            context: *self,
            ownership,
            outcome: CompiledClientAuth::default(),
        };
        let mut annotated: Vec<&RouteSet> = sets
            .iter()
            .map(|set| &***set)
            .filter(|set| *client_cert_options(set) != StatedClientAuth::default())
            .collect();

        // A listener without TLS borrows another listener's rule only for routes that request a
        // certificate themselves. That rule does not cover the host, so it is left out of the
        // result.
        let is_borrowed = self.frontend.is_some_and(|frontend| frontend.is_borrowed);
        if is_borrowed {
            annotated.retain(|set| requests_certificate(client_cert_options(set)));
        }

        // On a Gateway listener, `frontend` is its client validation, which takes the place of a
        // host-wide rule from annotations.
        let mut host = match self.frontend {
            Some(frontend) => {
                // A route with its own CA fails closed elsewhere, because the listener's handshake
                // decides which CAs count.
                annotated.retain(|set| client_cert_options(set).secret.is_none());
                Some(builder.listener_rule(frontend.auth))
            }
            None => builder.host_rule(sets, &annotated),
        };

        // An unchanged rule keeps its `Arc`.
        if let (Some(host), Some(previous)) = (&mut host, previous)
            && host.auth == *previous
        {
            host.auth = previous.clone();
        }

        for set in annotated {
            builder.add_own_rules(set, sets, host.as_ref());
        }
        builder.finish(host.filter(|_| !is_borrowed).map(|host| host.auth))
    }
}

/// The rule that covers a whole host.
struct HostRule<'s> {
    /// The set that defines the rule, or `None` if the listener does.
    author: Option<&'s RouteSet>,
    auth: Arc<ClientAuth>,
}

impl<'s> HostRule<'s> {
    fn of(author: &'s RouteSet, auth: ClientAuth) -> Self {
        Self {
            author: Some(author),
            auth: Arc::new(auth),
        }
    }

    /// Names the rule's author, for the start of a sentence.
    fn author_name(&self) -> String {
        match self.author {
            Some(author) => author.object().to_string(),
            None => "The listener".into(),
        }
    }

    fn lacks_ca(&self) -> bool {
        self.author
            .is_some_and(|author| client_cert_options(author).secret.is_none())
    }
}

/// Collects the result for one host.
struct ClientAuthBuilder<'a> {
    context: ClientAuths<'a>,
    ownership: OwnedHost<'a>,
    outcome: CompiledClientAuth,
}

impl ClientAuthBuilder<'_> {
    fn add_own_rules(
        &mut self,
        set: &RouteSet,
        sets: &[&Arc<RouteSet>],
        host: Option<&HostRule<'_>>,
    ) {
        if self.is_closed(set) {
            return;
        }
        if client_cert_options(set).secret.is_some()
            && self.ownership.is_guest(&set.owner)
            && self.is_passed_through(sets)
        {
            self.close_guest(set, AUTH_TLS_SECRET);
            return;
        }

        if let Some(rules) = self.own_rules(set, host) {
            let key = (set.owner.kind, set.name().clone());
            let rules = Arc::new(ClientRules(rules.into()));

            // The guest's other objects may rely on a rule that was written for the whole host.
            if host.is_none() && self.is_limited_to_guest(set) {
                let by_guest = &mut self.outcome.by_route.by_guest;
                let namespace = set.name().namespace.clone();
                by_guest.entry(namespace).or_insert_with(|| rules.clone());
            }
            self.outcome.by_route.by_object.insert(key, rules);
        }
    }

    /// Returns whether `set` is a guest with a CA and no `auth-tls-scope`, whose rule must not take
    /// down the owner's site. In ingress-nginx, it does.
    fn is_limited_to_guest(&self, set: &RouteSet) -> bool {
        let required = client_cert_options(set);
        required.secret.is_some()
            && !required.is_for_host
            && !required.is_for_own_paths
            && self.ownership.is_guest(&set.owner)
            && !self.context.settings.is_nginx()
    }

    fn finish(mut self, host_auth: Option<Arc<ClientAuth>>) -> CompiledClientAuth {
        self.outcome.by_route.request = self.request(host_auth.as_deref());

        let by_route = &mut self.outcome.by_route;
        if let Some(of_host) = &host_auth
            && by_route
                .by_object
                .values()
                .any(|rules| !rules.0.contains(of_host))
        {
            by_route.for_other_routes = Some(Arc::new(ClientRules([of_host.clone()].into())));
        }

        self.outcome.auth = host_auth;
        self.outcome
    }

    /// Returns the TLS policy that requests a certificate from any CA that a rule needs, or `None`
    /// if the host's rule already does.
    fn request(&self, host_auth: Option<&ClientAuth>) -> Option<Arc<TlsPolicy>> {
        let host_authorities = host_auth.and_then(needed_authorities);
        let mut needed = Vec::from_iter(host_authorities.cloned());
        for rules in self.outcome.by_route.by_object.values() {
            for authorities in rules.0.iter().filter_map(|rule| needed_authorities(rule)) {
                if !needed.iter().any(|known| known.is_same(authorities)) {
                    needed.push(authorities.clone());
                }
            }
        }

        let authorities = match needed.split_first()? {
            (_, []) if host_authorities.is_some() => return None,
            (only, []) => only.clone(),
            (first, others) => Arc::new(first.or_any_of(others.to_vec())),
        };
        // An error here was already reported for the settings, which this policy is built from.
        self.context.tls.with_client_auth(&authorities).ok()
    }

    fn is_closed(&self, set: &RouteSet) -> bool {
        self.outcome
            .closed
            .iter()
            .any(|closure| closure.object.id == *set.name())
    }

    /// Makes a guest's paths fail closed because its `annotation` cannot be enforced.
    fn close_guest(&mut self, guest: &RouteSet, annotation: &'static str) {
        let fail_closed = FailClosedCause::Annotation(annotation).of(guest.object());
        self.outcome.closed.push(fail_closed);
        self.report_guest(guest, annotation, GuestOutcome::Closed, CLOSES);
    }

    fn report_guest(
        &mut self,
        guest: &RouteSet,
        annotation: &str,
        outcome: GuestOutcome,
        consequence: &str,
    ) {
        let field = annotations::field_in(guest, annotation, self.context.settings);
        let found = self
            .ownership
            .report(guest.object(), field, outcome, consequence);
        self.outcome.found.extend(found);
    }

    fn report(&mut self, set: &RouteSet, annotation: &str, finding: Finding) {
        let field = annotations::field_in(set, annotation, self.context.settings);
        self.outcome.found.push(finding.at(set.object(), field));
    }
}

fn client_cert_options(set: &RouteSet) -> &StatedClientAuth {
    &set.host_effects.client_certificates
}

/// Returns whether the annotations request a certificate themselves, rather than just adding
/// options to the host's rule.
fn requests_certificate(required: &StatedClientAuth) -> bool {
    let verify = required.verification();
    required.selects_clients() || verify.is_some_and(|verify| verify != VerifyClient::Off)
}

/// Returns the CAs whose certificates a handshake must request for `rule`.
fn needed_authorities(rule: &ClientAuth) -> Option<&Arc<ClientAuthorities>> {
    let check = rule.check()?;
    check.policy.is_some().then_some(&check.authorities)
}
