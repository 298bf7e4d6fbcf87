//! Chooses the client certificate rule that covers a whole host.

use std::sync::Arc;

use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::tls::client_auth::{
    ClientAuth, ClientCheck, StandardFields, VerifyClient,
};
use portcullis_store::objects::PathType;
use portcullis_store::routes::{PathRule, RouteSet};
use portcullis_tls::client_auth::ClientAuthorities;
use portcullis_tls::policy::{ClientCertificateMode, TlsPolicy};

use super::{AUTH_TLS_SECRET, ClientAuthBuilder, HostRule, client_cert_options};
use crate::routing::ownership::GuestOutcome;

/// Builds the rule for a Gateway's `tls.frontend` validation, with the versions and cipher suites
/// of `tls`.
pub(crate) fn validation_rule(
    tls: &TlsPolicy,
    authorities: &Arc<ClientAuthorities>,
    verify: VerifyClient,
) -> ClientAuth {
    let mode = match verify {
        VerifyClient::Unenforced => ClientCertificateMode::Optional,
        _ => ClientCertificateMode::Required,
    };

    // If no handshake policy can be built, the port fails closed.
    let Ok(policy) = tls.with_client_validation(authorities, mode) else {
        return ClientAuth::Refused;
    };

    ClientAuth::Checked(ClientCheck {
        verify,
        depth: usize::MAX,
        subject: None,
        names: None,
        pass_certificate: false,
        standard_fields: StandardFields::None,
        error_page: None,
        authorities: authorities.clone(),
        policy: Some(policy),
    })
}

impl ClientAuthBuilder<'_> {
    /// Returns the listener's rule, rebuilt if necessary with the host's TLS versions and cipher
    /// suites.
    pub(super) fn listener_rule<'s>(&self, listener_auth: &Arc<ClientAuth>) -> HostRule<'s> {
        let for_host = listener_auth
            .check()
            .map(|check| validation_rule(self.context.tls, &check.authorities, check.verify));
        let auth = match for_host {
            Some(rule) if rule != **listener_auth => Arc::new(rule),
            _ => listener_auth.clone(),
        };
        HostRule { author: None, auth }
    }

    /// Chooses the host-wide rule: the owner's if it has one, and otherwise a guest's. `annotated`
    /// are the `sets` with an `auth-tls-*` annotation.
    ///
    /// The owner is the namespace of the host's oldest object. Objects in other namespaces are
    /// guests.
    pub(super) fn host_rule<'s>(
        &mut self,
        sets: &[&Arc<RouteSet>],
        annotated: &[&'s RouteSet],
    ) -> Option<HostRule<'s>> {
        let ownership = self.ownership;
        let (guests, own): (Vec<&RouteSet>, Vec<&RouteSet>) = annotated
            .iter()
            // A rule with `auth-tls-scope: paths` never becomes the host's.
            .filter(|set| !client_cert_options(set).is_for_own_paths)
            .partition(|set| ownership.is_guest(&set.owner));

        // Among the owner's rules with a CA, the oldest one that is meant for the whole host wins,
        // or else the oldest.
        let mut with_ca = own
            .iter()
            .filter(|set| client_cert_options(set).secret.is_some());
        let oldest = with_ca.clone().next();
        if let Some(set) = with_ca.find(|set| self.is_meant_for_host(set)).or(oldest) {
            return Some(self.owner_rule(set));
        }

        // The owner restricts access but names no CA to verify clients with, so the host fails
        // closed. A rule that leaves verification to the backend (`is_without_ca`) needs none.
        let lacking_ca = own.iter().find(|set| {
            let required = client_cert_options(set);
            required.protection().is_some() && !required.is_without_ca()
        });
        if let Some(set) = lacking_ca {
            return Some(HostRule::of(set, ClientAuth::Refused));
        }

        // With passthrough, the gateway does no handshake in which it could request a certificate.
        if self.is_passed_through(sets) {
            return None;
        }

        // This rule requests certificates but leaves their verification to the backend, so it needs
        // no CA.
        if let Some(set) = own
            .iter()
            .find(|set| client_cert_options(set).is_without_ca())
        {
            return Some(self.owner_rule(set));
        }
        self.guest_rule(&guests)
    }

    /// Returns whether the rule of `set` takes precedence over those of newer objects. A rule that
    /// allows clients without a certificate is usually for a single path such as `/health`, and
    /// must not open the others.
    fn is_meant_for_host(&self, set: &RouteSet) -> bool {
        let required = client_cert_options(set);
        required.requires_certificate()
            || required.verify != Some(VerifyClient::Off) && self.has_root_path(set)
    }

    fn has_root_path(&self, set: &RouteSet) -> bool {
        let key = (set.owner.kind, set.name().clone());
        if let Some(route) = self.context.store.gateways().route(&key) {
            let mut matches = route.rules.iter().flat_map(|rule| &rule.matches);
            return matches.any(|it| it.kind == PathMatch::Prefix && &*it.path == "/");
        }

        let is_root = |rule: &PathRule| &*rule.path == "/" && rule.path_type != PathType::Exact;
        match set.hosts.iter().find(|it| it.host == *self.ownership.host) {
            Some(entry) => entry.rules.iter().any(is_root),
            // The host is an alias.
            None => set.rules().any(is_root),
        }
    }

    /// Returns whether the owner uses passthrough, so that the gateway takes no part in the host's
    /// handshakes.
    pub(super) fn is_passed_through(&self, sets: &[&Arc<RouteSet>]) -> bool {
        let passes_through = |set: &&Arc<RouteSet>| {
            set.host_effects.passthrough.is_some() && !self.ownership.is_guest(&set.owner)
        };
        self.context.settings.enable_ssl_passthrough && sets.iter().any(passes_through)
    }

    fn owner_rule<'s>(&mut self, set: &'s RouteSet) -> HostRule<'s> {
        let check = self.compile_check(set, None);
        HostRule::of(set, check.map_or(ClientAuth::Refused, ClientAuth::Checked))
    }

    /// Returns the oldest enforceable rule of a guest. Guests that are tried and cannot be enforced
    /// fail closed.
    fn guest_rule<'s>(&mut self, guests: &[&'s RouteSet]) -> Option<HostRule<'s>> {
        let mut with_ca = guests.to_vec();
        with_ca.retain(|set| {
            client_cert_options(set).secret.is_some() && !self.is_limited_to_guest(set)
        });
        // The sort is stable, so the oldest stays first.
        with_ca.sort_by_key(|set| !self.is_meant_for_host(set));

        for guest in with_ca {
            let Some(check) = self.compile_check(guest, None) else {
                self.close_guest(guest, AUTH_TLS_SECRET);
                continue;
            };

            let consequence = "requires client certificates for the owner's paths too. If that is \
                               intended, move it to one of the owner's objects; otherwise add \
                               auth-tls-scope: paths";
            self.report_guest(guest, AUTH_TLS_SECRET, GuestOutcome::Limited, consequence);
            return Some(HostRule::of(guest, ClientAuth::Checked(check)));
        }
        None
    }
}
