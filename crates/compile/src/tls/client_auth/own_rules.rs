//! Decides how one object's rule combines with the host's.

use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, Reason, Severity};
use portcullis_snapshot::tls::client_auth::{ClientAuth, VerifyClient};
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::StatedClientAuth;

use super::{AUTH_TLS_SECRET, ClientAuthBuilder, HostRule, client_cert_options};

/// The rules that an object's routes must pass. Its own rule comes first.
type ClientRuleList = Vec<Arc<ClientAuth>>;

impl ClientAuthBuilder<'_> {
    /// Returns the rules for the routes of `set`, or `None` if only the host's rule applies or the
    /// set is a guest that fails closed. A guest is an object outside the namespace that owns the
    /// host.
    pub(super) fn own_rules(
        &mut self,
        set: &RouteSet,
        host: Option<&HostRule<'_>>,
    ) -> Option<ClientRuleList> {
        // The cases below build on the CA of the host's rule. Without one, only a rule with
        // `auth-tls-scope: paths` can have an effect.
        let Some(host) = host.filter(|host| !host.lacks_ca()) else {
            return self.rules_without_host_ca(set, host);
        };

        let required = client_cert_options(set);

        // The set has the same annotations as the host's rule, so it adds nothing.
        if host
            .author
            .is_some_and(|author| client_cert_options(author) == required)
        {
            return None;
        }

        // A guest whose rule is meant for the whole host, but cannot cover it, fails closed.
        if let Some(annotation) = self.needs_whole_host(set, host) {
            self.close_guest(set, annotation);
            return None;
        }

        let own = self.own_rule(set, Some(host))?;

        // An own rule can take the place of the host's on its routes, for example with
        // `auth-tls-scope: paths`, or if no client could pass both of their unrelated CAs.
        if self.replaces(set, &own, host) {
            self.report_unstated_scope(set, host);
            return Some(vec![own]);
        }

        // A guest cannot change the handshake, so it fails closed if that would not request its
        // certificates.
        if self.ownership.is_guest(&set.owner) && !can_verify(&host.auth, &own) {
            self.close_guest(set, main_annotation(required));
            return None;
        }

        // Both rules apply, so a laxer rule exempts no client from the host's.
        if is_laxer(required, &host.auth) {
            self.report_lost_exemption(set, host);
        } else {
            self.report_unstated_scope(set, host);
        }
        Some(vec![own, host.auth.clone()])
    }

    /// Returns the rules for `set` on a host without a CA, where only a rule with
    /// `auth-tls-scope: paths` can have an effect.
    fn rules_without_host_ca(
        &mut self,
        set: &RouteSet,
        host: Option<&HostRule<'_>>,
    ) -> Option<ClientRuleList> {
        let required = client_cert_options(set);
        let is_guest = self.ownership.is_guest(&set.owner);

        let is_limited = host.is_none() && self.is_limited_to_guest(set);
        if !required.is_for_own_paths && !is_limited {
            // An owner's rule that needs no CA is valid as the host's rule. Any other lacks a CA.
            if !required.is_without_ca() || is_guest {
                self.report_missing_authorities(set);
            }
            return None;
        }

        // No client can be verified without a CA, so the rule's paths fail closed.
        if required.secret.is_none() && needs_ca(required) {
            self.report_missing_authorities(set);
            return Some(vec![Arc::new(ClientAuth::Refused)]);
        }

        let mut rules = vec![self.own_rule(set, None)?];

        // A guest cannot exempt its paths from the host's rule.
        if is_guest {
            rules.extend(host.map(|host| host.auth.clone()));
        }
        Some(rules)
    }

    /// Compiles the set's own rule. If it cannot be enforced, an owner's rule rejects all clients,
    /// and a guest fails closed and gets `None`.
    fn own_rule(&mut self, set: &RouteSet, host: Option<&HostRule<'_>>) -> Option<Arc<ClientAuth>> {
        match self.compile_check(set, host.and_then(|host| host.auth.check())) {
            Some(check) => Some(Arc::new(ClientAuth::Checked(check))),
            None if self.ownership.is_guest(&set.owner) => {
                self.close_guest(set, main_annotation(client_cert_options(set)));
                None
            }
            None => Some(Arc::new(ClientAuth::Refused)),
        }
    }

    /// Returns whether the set's own rule replaces the host's rule on its routes.
    fn replaces(&self, set: &RouteSet, own: &ClientAuth, host: &HostRule<'_>) -> bool {
        let Some(author) = self.overridable_author(set, host) else {
            return false;
        };
        let required = client_cert_options(set);
        // A rule that only adds options, such as headers, says nothing about which clients are
        // allowed.
        if required.is_for_own_paths {
            return required.secret.is_some()
                || required.selects_clients()
                || !required.requires_certificate();
        }
        if required.secret.is_none() {
            return false;
        }

        // A newer object never takes away access to a path that was open.
        if set.owner.age_order() < author.owner.age_order() {
            return true;
        }

        // No client could pass the rules of two unrelated CAs.
        let is_as_strict = own.requires_certificate() || !host.auth.requires_certificate();
        is_as_strict && have_unrelated_cas(own, &host.auth)
    }

    /// Returns the author of the host's rule, if `set` may exempt its paths from it. A guest may
    /// not do so against another namespace, and no route may against its listener.
    fn overridable_author<'s>(&self, set: &RouteSet, host: &HostRule<'s>) -> Option<&'s RouteSet> {
        host.author.filter(|author| {
            !self.ownership.is_guest(&set.owner) || set.owner.shares_namespace_with(&author.owner)
        })
    }

    /// Returns a guest's annotation that is meant for the whole host, where another rule is in
    /// effect. The guest's other objects may rely on it, so applying it to this one is not enough.
    fn needs_whole_host(&self, set: &RouteSet, host: &HostRule<'_>) -> Option<&'static str> {
        let author = host.author?;
        let required = client_cert_options(set);
        if required.is_for_own_paths || self.overridable_author(set, host).is_some() {
            return None;
        }

        if required.secret.is_some() && set.owner.age_order() < author.owner.age_order() {
            return Some(AUTH_TLS_SECRET);
        }
        stricter(required, client_cert_options(author))
    }

    /// Warns that annotations written for the whole host cover only the object's own paths.
    fn report_unstated_scope(&mut self, set: &RouteSet, host: &HostRule<'_>) {
        let required = client_cert_options(set);
        if required.is_for_own_paths || required.verification().is_none() {
            return;
        }
        // There is nothing to report if all routes have the same annotations. A borrowed rule is
        // reported by the listener that has it.
        let frontend = self.context.frontend;
        if frontend.is_some_and(|frontend| frontend.is_uniform || frontend.is_borrowed) {
            return;
        }

        let message = format!(
            "{} configures client certificates for host {}, so this applies only to \
             the paths of its own object. If that is intended, add auth-tls-scope: paths.",
            host.author_name(),
            self.ownership.host
        );
        let finding = Finding::warning(Reason::ClientAuthConflict, message);
        self.report(set, main_annotation(required), finding);
    }

    fn report_lost_exemption(&mut self, set: &RouteSet, host: &HostRule<'_>) {
        let author = host.author_name();
        let advice = match self.overridable_author(set, host) {
            Some(_) => "To exempt them, add auth-tls-scope: paths",
            None => "Remove the annotation",
        };

        let message = format!(
            "{author} configures client certificates for host {}, and its stricter rule also \
             covers the paths of this object. {advice}.",
            self.ownership.host
        );
        let finding =
            Finding::warning(Reason::ClientAuthConflict, message).with_effect(Effect::Ignored);
        self.report(set, "auth-tls-verify-client", finding);
    }

    /// Reports annotations that need a CA where there is none. Clients cannot be verified, so an
    /// annotation that restricts access makes what it covers fail closed.
    fn report_missing_authorities(&mut self, set: &RouteSet) {
        let required = client_cert_options(set);
        // A guest's CA is not used if the owner's rule rejects all clients, or the owner uses
        // passthrough.
        if required.secret.is_some() {
            self.close_guest(set, AUTH_TLS_SECRET);
            return;
        }

        let scope = required.is_for_own_paths.then_some("auth-tls-scope");
        let (severity, name, effect) = match required.protection().or(scope) {
            Some(name) if self.ownership.is_guest(&set.owner) => {
                self.close_guest(set, name);
                (Severity::Error, name, Effect::UNAVAILABLE)
            }
            Some(name) => (Severity::Error, name, Effect::FORBIDDEN),
            None => (
                Severity::Warning,
                main_annotation(required),
                Effect::Ignored,
            ),
        };

        let message = format!(
            "{name} requires {AUTH_TLS_SECRET}, which neither this object nor the host has."
        );
        let finding = Finding::new(severity, Reason::ClientCaMissing, message).with_effect(effect);
        self.report(set, name, finding);
    }
}

/// Returns whether a rule has to verify certificates. One that turns verification off still has to
/// if it matches their names.
fn needs_ca(required: &StatedClientAuth) -> bool {
    let is_off = required.verify == Some(VerifyClient::Off) && !required.selects_clients();
    !is_off && !required.is_without_ca()
}

fn have_unrelated_cas(one: &ClientAuth, other: &ClientAuth) -> bool {
    let (Some(one), Some(other)) = (one.check(), other.check()) else {
        return false;
    };
    !one.authorities.is_same(&other.authorities)
        && !one.authorities.trust().overlaps(other.authorities.trust())
}

/// Returns whether the handshake for `host_auth` requests the certificates that `own` needs. A
/// guest cannot change that handshake.
fn can_verify(host_auth: &ClientAuth, own: &ClientAuth) -> bool {
    let is_off = |rule: &ClientAuth| {
        rule.check()
            .is_some_and(|it| it.verify == VerifyClient::Off)
    };
    is_off(own) || !is_off(host_auth) && !have_unrelated_cas(own, host_auth)
}

/// Ranks the values of `auth-tls-verify-client` by how many clients they reject.
fn strictness(verify: Option<VerifyClient>) -> u8 {
    match verify {
        Some(VerifyClient::On) => 2,
        Some(VerifyClient::Optional) => 1,
        _ => 0,
    }
}

/// Returns whether `required` explicitly accepts clients that `host_auth` rejects.
fn is_laxer(required: &StatedClientAuth, host_auth: &ClientAuth) -> bool {
    let enforced = host_auth.check().map_or(VerifyClient::On, |it| it.verify);
    required.verify.is_some() && strictness(required.verify) < strictness(Some(enforced))
}

/// Returns the annotation by which `required` rejects clients that `enforced` accepts, ignoring
/// their CAs.
fn stricter(required: &StatedClientAuth, enforced: &StatedClientAuth) -> Option<&'static str> {
    if strictness(required.verification()) > strictness(enforced.verification()) {
        Some(main_annotation(required))
    } else if required.subject.is_some() && required.subject != enforced.subject {
        Some("auth-tls-match-cn")
    } else if required.names.is_some() && required.names != enforced.names {
        Some("auth-tls-match-san")
    } else {
        None
    }
}

/// Returns the most significant annotation that is set, for diagnostics.
fn main_annotation(required: &StatedClientAuth) -> &'static str {
    let stated = [
        (required.secret.is_some(), AUTH_TLS_SECRET),
        (required.verify.is_some(), "auth-tls-verify-client"),
        (required.has_invalid_verify, "auth-tls-verify-client"),
        (required.subject.is_some(), "auth-tls-match-cn"),
        (required.names.is_some(), "auth-tls-match-san"),
        (required.is_for_own_paths, "auth-tls-scope"),
        (required.depth.is_some(), "auth-tls-verify-depth"),
        (required.error_page.is_some(), "auth-tls-error-page"),
        (
            required.pass_certificate,
            "auth-tls-pass-certificate-to-upstream",
        ),
    ];
    let first = stated.into_iter().find(|(is_set, _)| *is_set);
    first.map_or("auth-tls-client-cert-headers", |(_, name)| name)
}
