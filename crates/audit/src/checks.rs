//! The guards that a request meets, taken apart into single checks that can be compared.

mod strictness;

use std::sync::Arc;

use http::StatusCode;
use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::diagnostics::{ObjectRef, quoted};
use portcullis_base::names::kind::Kind;
use portcullis_proxy::dry_run::AppliedRules;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::access::client_addresses::{Networks, SourceRanges};
use portcullis_snapshot::access::limits::{LimitKind, RateLimit};
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, RouteAction, RoutePolicy};
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::{MethodRule, Satisfy};
use portcullis_snippets::rate_rules::RateRule;
use portcullis_snippets::script::ScriptStatement;
use portcullis_store::annotations;
use portcullis_tokens::rules::ClaimRule;

use crate::probe::{Fate, Visit, object_of};

/// One condition that a request must meet to reach its backend.
pub struct Check<'a> {
    rule: CheckRule<'a>,
    /// The route or Gateway through which the request meets it.
    pub object: ObjectRef,
}

enum CheckRule<'a> {
    /// A certificate, a credential, a filter, a response or a closure.
    Guard(Guard<'a>),
    Claim(&'a ClaimRule),
    Addresses(AddressRule<'a>),
    /// `satisfy: any`.
    AnyOf(Vec<Self>),
    Method(&'a MethodRule),
    /// A `return`, or an `if` that has one.
    Statement(&'a ScriptStatement),
    /// A location that forwards nothing.
    Location,
    Rate(RateLimit<'a>),
    Connections(u32),
    Zone(&'a RateRule),
    Suites(SuiteSet),
}

#[derive(PartialEq)]
enum AddressRule<'a> {
    Allowlist(&'a Networks),
    Denylist(&'a Networks),
    /// The `allow` and `deny` rules of these blocks must not deny the client.
    Directives(&'a [Arc<Snippet>]),
    /// For `satisfy: any`, a list or a rule must name the client.
    Named(Option<&'a SourceRanges>, &'a [Arc<Snippet>]),
}

/// The checks that one request meets.
#[derive(Default)]
pub struct Checks<'a>(pub Vec<Check<'a>>);

impl<'a> Checks<'a> {
    pub fn of_visit(visit: &'a Visit) -> Self {
        let mut all = Self::default();
        all.add_gateway(visit);

        // A path without a rule has no application behind it, so the options that it inherits from
        // some Ingress protect nothing.
        if visit.fate == Fate::Unrouted {
            return all;
        }

        // A host's rule for certificates does not stop what it forwards over plain HTTP.
        let host = visit.host.as_deref();
        let checks_certificates = visit.is_tls || !visit.is_forwarded();
        for applied in [&visit.applied].into_iter().chain(&visit.covering) {
            all.add_route(host.filter(|_| checks_certificates), applied);
        }

        if let Some(object) = visit.route().map(|it| object_of(it)) {
            if visit.is_in_location && visit.fate == Fate::Answered {
                all.add(CheckRule::Location, &object);
            }
            if let Some(policy) = host.and_then(|it| it.tls.as_ref()).filter(|_| visit.is_tls) {
                all.add(CheckRule::Suites(policy.suites()), &object);
            }
        }
        all
    }

    /// Returns the checks that a rule of `host` is meant to apply.
    pub fn of_rule(host: &'a HostConfig, applied: &'a AppliedRules) -> Self {
        let mut all = Self::default();
        all.add_route(Some(host), applied);
        all
    }

    /// Whether each request that passes these checks also passes `other`.
    pub fn imply(&self, other: &Check<'_>) -> bool {
        (self.0.iter()).any(|own| strictness::implies(&own.rule, &other.rule))
    }

    pub fn count(&self, name: &str) -> usize {
        self.0.iter().filter(|check| check.name() == name).count()
    }

    fn add(&mut self, rule: CheckRule<'a>, object: &ObjectRef) {
        let object = object.clone();
        self.0.push(Check { rule, object });
    }

    fn add_gateway(&mut self, visit: &'a Visit) {
        let listener = visit.listener.as_ref();
        let of_listener = listener.and_then(|it| it.guards.as_ref());
        let guards = match of_listener {
            Some(guards) => Some((&guards.owner, &*guards.policy)),
            None => visit.route().and_then(|it| it.policy.gateway_guards()),
        };
        if let Some((name, policy)) = guards {
            let gateway = ObjectRef::new(Kind::Gateway, name);
            self.add_policy(policy, policy.sources.as_deref(), &[], &gateway);
        }

        if let Some(listener) = listener
            && let Some((name, filters)) = listener.gateway.as_ref().zip(listener.filters.as_ref())
        {
            for service in filters.services.iter().flatten() {
                let gateway = ObjectRef::new(Kind::Gateway, name);
                self.add(CheckRule::Guard(Guard::Filter(service)), &gateway);
            }
        }
    }

    fn add_route(&mut self, host: Option<&'a HostConfig>, applied: &'a AppliedRules) {
        let Some(route) = &applied.route else { return };
        let object = &object_of(route);

        for rule in host.map_or(&[][..], |host| host.client_rules(Some(route))) {
            if rule.requires_tls() {
                self.add(CheckRule::Guard(Guard::ClientCertificate(rule)), object);
            }
        }

        // A route whose backend is missing is no guard, although it answers 500.
        for guard in route.guards().filter(|_| route.action != RouteAction::Fail) {
            if matches!(guard, Guard::Answer(_) | Guard::Closed(_)) {
                self.add(CheckRule::Guard(guard), object);
            }
        }

        let sources = applied.sources.as_deref();
        self.add_policy(&route.policy, sources, &applied.address_blocks, object);

        for block in &applied.scripts {
            let answering = block.statements.iter().filter(|it| it.may_return());
            let rules = (answering.map(CheckRule::Statement))
                .chain(block.method_rules.iter().map(CheckRule::Method))
                .chain(block.rates.rules.iter().map(CheckRule::Zone));
            for rule in rules {
                self.add(rule, object);
            }
        }
    }

    fn add_policy(
        &mut self,
        policy: &'a RoutePolicy,
        sources: Option<&'a SourceRanges>,
        blocks: &'a [Arc<Snippet>],
        object: &ObjectRef,
    ) {
        let credentials = policy.authentication.rules();
        let mut rules = Vec::from_iter(
            (credentials.iter()).map(|rule| CheckRule::Guard(Guard::Authentication(rule))),
        );

        if policy.satisfy == Satisfy::Any && !rules.is_empty() {
            let named = AddressRule::Named(sources, blocks);
            rules.extend(named.admits_anyone().then_some(CheckRule::Addresses(named)));
            if rules.len() > 1 {
                rules = vec![CheckRule::AnyOf(rules)];
            }
        } else {
            let allowed = sources.and_then(SourceRanges::allowed);
            let denied = sources
                .map(SourceRanges::denied)
                .filter(|it| !it.is_empty());
            let has_directives = blocks.iter().any(|block| block.access.may_deny());
            let addresses = [
                allowed.map(AddressRule::Allowlist),
                denied.map(AddressRule::Denylist),
                has_directives.then_some(AddressRule::Directives(blocks)),
            ];
            rules.extend(addresses.into_iter().flatten().map(CheckRule::Addresses));
        }

        rules.extend(
            credentials
                .iter()
                .flat_map(claim_rules)
                .map(CheckRule::Claim),
        );
        let filters = policy.auth_filters.as_deref().unwrap_or_default();
        rules.extend(filters.iter().map(|it| CheckRule::Guard(Guard::Filter(it))));
        if let Some(limits) = &policy.limits {
            rules.extend(limits.rates().map(CheckRule::Rate));
            rules.extend(
                limits
                    .connections
                    .map(|it| CheckRule::Connections(it.get())),
            );
        }

        for rule in rules {
            self.add(rule, object);
        }
    }
}

fn claim_rules(rule: &AuthRule) -> Vec<&ClaimRule> {
    match rule {
        AuthRule::Token(auth) => auth.issuers.iter().flat_map(|it| &it.required.0).collect(),
        AuthRule::Oidc(login) => login.conditions.iter().map(|it| &it.rule).collect(),
        _ => Vec::new(),
    }
}

impl Check<'_> {
    /// Returns the kind of check, for messages. If a check is replaced with one of the same name,
    /// only a value has changed.
    pub fn name(&self) -> String {
        let name = match &self.rule {
            CheckRule::Guard(Guard::ClientCertificate(rule)) => match rule.check() {
                Some(it) if it.subject.is_some() || it.names.is_some() => {
                    "rule for certificate names"
                }
                _ if rule.requires_certificate() => "client certificate",
                _ => "optional client certificate",
            },
            CheckRule::Guard(Guard::Closed(cause)) => cause.name(),
            CheckRule::Guard(guard) => guard.name(),
            CheckRule::Claim(rule) => {
                let part = if rule.any_of.is_empty() {
                    "rule"
                } else {
                    "list of values"
                };
                return format!("{part} for the claim {}", quoted(rule.name.as_str()));
            }
            CheckRule::Addresses(rule) => rule.name(),
            CheckRule::AnyOf(_) => "authentication",
            CheckRule::Method(_) => "limit_except",
            CheckRule::Statement(ScriptStatement::If(..)) => "condition in a snippet",
            CheckRule::Statement(_) => "return in a snippet",
            CheckRule::Location => "location",
            CheckRule::Rate(limit) => limit.kind.annotation(),
            CheckRule::Connections(_) => LimitKind::Connections.annotation(),
            CheckRule::Zone(_) => "limit_req",
            CheckRule::Suites(_) => "TLS restriction",
        };
        name.into()
    }

    /// Whether it admits only the clients that it identifies, by a credential or an address.
    pub fn identifies(&self) -> bool {
        match &self.rule {
            CheckRule::Guard(guard) => guard.requires_identity(),
            CheckRule::Addresses(AddressRule::Allowlist(_)) | CheckRule::AnyOf(_) => true,
            _ => false,
        }
    }

    pub fn is_limit(&self) -> bool {
        matches!(self.rule, CheckRule::Rate(_) | CheckRule::Connections(_))
    }

    pub fn answers_not_found(&self) -> bool {
        matches!(self.rule, CheckRule::Guard(Guard::Answer(RouteAction::Respond(response)))
            if response.status == StatusCode::NOT_FOUND)
    }

    /// Whether it stands in for a guard that cannot be enforced.
    pub fn is_closure(&self) -> bool {
        matches!(self.rule, CheckRule::Guard(Guard::Closed(_)))
    }

    /// Whether it is meant to end: a maintenance page, a redirect, or the closure after a mistake
    /// that need not concern a guard.
    pub fn is_temporary(&self) -> bool {
        match self.rule {
            CheckRule::Guard(Guard::Answer(RouteAction::Respond(response))) => {
                response.status == StatusCode::SERVICE_UNAVAILABLE
            }
            CheckRule::Guard(Guard::Answer(_)) => true,
            CheckRule::Guard(Guard::Closed(FailClosedCause::Annotation(name))) => {
                let is_guard = annotations::rows().any(|row| row.name == name && row.is_guard());
                !is_guard || name.ends_with("-snippet")
            }
            CheckRule::Guard(Guard::Closed(_)) => true,
            _ => false,
        }
    }
}
