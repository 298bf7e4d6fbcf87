//! Options for a whole host, for Ingresses and for routes of the Gateway API. Those of the owner apply to all paths.
//! Those of a guest apply to the paths of its namespace, or close them if they cannot be limited to paths.
//!
//! The exception is a guest's requirement for client certificates, which covers the host if it can be enforced.

mod guests;
mod locations;
pub(crate) mod snippets;

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::closure::{Cause, Closure};
use portcullis_snapshot::routing::hosts::{HostOwner, HttpsRedirect, RoutePolicy};
use portcullis_snapshot::tls::client_auth::ClientAuth;
use portcullis_snippets::Snippet;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::{Effects, StatedTls};
use portcullis_store::{Store, annotations};
use portcullis_tls::policy::TlsPolicy;

use super::ownership::{CLOSES, Ownership};
use crate::backends::backend_tls;
use crate::derived::{Change, Derived, Identity};
use crate::tls::client_auth::{ClientAuths, CompiledClientAuth};

const SERVER_SNIPPET: &str = "server-snippet";

#[derive(Default)]
pub(crate) struct HostWide {
    /// `None` if the cipher suites of the settings apply.
    pub tls: Option<Arc<TlsPolicy>>,
    pub client_auth: Option<Arc<ClientAuth>>,
    /// When to compile the host again without a change, in seconds since the Unix epoch.
    pub recheck_at: Option<i64>,
    pub snippet: Option<Arc<Snippet>>,
    pub owner: Option<HostOwner>,
    /// The sets whose snippets forward requests.
    forwarders: Vec<Arc<RouteSet>>,
    /// `proxy_ssl_*` of the oldest snippet that has any.
    backend_tls: Option<Arc<StatedTls>>,
    /// The owner closes all paths.
    refusal: Option<Closure>,
    /// By namespace.
    guests: BTreeMap<Arc<str>, GuestOptions>,
}

#[derive(Default)]
struct GuestOptions {
    refusal: Option<Closure>,
    snippets: Vec<Arc<Snippet>>,
    has_tls: bool,
}

impl HostWide {
    /// `sets` are sorted, the oldest first. `context` has the TLS policy of the settings.
    pub fn compile(
        context: ClientAuths<'_>,
        derived: &Derived,
        ownership: Ownership<'_>,
        sets: &[&Arc<RouteSet>],
        previous: Option<&Arc<ClientAuth>>,
        found: &mut Vec<Diagnostic>,
    ) -> Self {
        let settings = context.settings;
        let (guests, own): (Vec<_>, Vec<_>) =
            sets.iter().partition(|set| ownership.is_guest(&set.owner));
        let ciphers = own
            .iter()
            .find_map(|set: &&Arc<RouteSet>| set.host_effects.ciphers.as_ref());
        // The annotation only accepts supported suites.
        let tls = ciphers.and_then(|ciphers| context.tls.with_ciphers(ciphers).ok());
        let context = ClientAuths {
            tls: tls.as_deref().unwrap_or(context.tls),
            ..context
        };
        let CompiledClientAuth {
            auth,
            found: about_clients,
            recheck_at,
            closed,
        } = context.compile(ownership, sets, previous);
        found.extend(about_clients);
        let with_snippet = own
            .iter()
            .filter_map(|set| Some((*set, snippets::of_set(settings, set)?)));
        let forwarders = with_snippet
            .clone()
            .filter(|(_, snippet)| !snippet.services.is_empty());
        let owner = HostOwner {
            namespace: ownership.oldest.name.namespace.clone(),
            restricts_access: with_snippet
                .clone()
                .any(|(_, snippet)| !snippet.is_passive()),
            common_snippets: BTreeMap::new(),
        };
        let backend_tls = with_snippet
            .filter_map(|(set, _)| set.host_effects.backend_tls.clone())
            .next();
        // A refused route covers the paths of guests only if its snippet could have restricted them.
        let spares_guests = |set: &RouteSet| {
            set.owner.kind.is_route()
                && set.host_effects.refusal == Some(Cause::Object)
                && !(settings.allow_snippet_annotations
                    && set.own_annotations.contains(&SERVER_SNIPPET))
        };
        let mut host = Self {
            forwarders: forwarders.map(|(set, _)| set.clone()).collect(),
            backend_tls: backend_tls.map(Arc::from),
            client_auth: auth,
            recheck_at,
            snippet: snippets::of_host(settings, &own, derived),
            owner: Some(owner),
            refusal: own
                .iter()
                .filter(|set| !spares_guests(set))
                .find_map(|set| Some(snippets::refusal(settings, set)?.of(set.object()))),
            guests: BTreeMap::new(),
            tls,
        };
        for set in own.iter().filter(|set| spares_guests(set)) {
            host.close(Cause::Object.of(set.object()));
        }
        closed.into_iter().for_each(|closure| host.close(closure));
        host.report_bound(settings, ownership, &guests, found);
        for guest in guests {
            let mut report = |annotation, (severity, consequence): (Severity, &str)| {
                let field = annotations::field_in(guest, annotation, settings);
                found.extend(ownership.report(guest.object(), field, severity, consequence));
            };
            if let Some(outcome) = host.limit_snippet(settings, derived, &own, guest) {
                report(SERVER_SNIPPET, outcome);
            }
            // The oldest preference of the owner has always applied.
            match guest
                .host_effects
                .ciphers
                .as_ref()
                .filter(|_| ciphers.is_none())
            {
                None => {}
                Some(stated) if stated.suites.is_empty() => {
                    report(
                        "ssl-prefer-server-ciphers",
                        (Severity::Warning, "has no effect: remove it"),
                    );
                }
                Some(_) => {
                    host.close(Cause::Annotation("ssl-ciphers").of(guest.object()));
                    report("ssl-ciphers", (Severity::Error, CLOSES));
                }
            }
            host.options_of(guest.name()).has_tls |=
                !guest.tls.is_empty() && *ownership.host != HostPattern::Any;
        }
        host
    }

    /// Returns what to report.
    fn limit_snippet(
        &mut self,
        settings: &Settings,
        derived: &Derived,
        own: &[&Arc<RouteSet>],
        guest: &RouteSet,
    ) -> Option<(Severity, &'static str)> {
        let snippet = snippets::of_set(settings, guest);
        let mut of_owner = own.iter().filter_map(|set| snippets::of_set(settings, set));
        if let Some(common) =
            snippet.and_then(|snippet| of_owner.find(|it| derived.equal(it, snippet)))
        {
            let known = self
                .owner
                .as_mut()?
                .common_snippets
                .entry(guest.name().namespace.clone())
                .or_default();
            if !known.iter().any(|known| Arc::ptr_eq(known, common)) {
                known.push(common.clone());
            }
            return None;
        }
        if snippets::refusal(settings, guest).is_some() || !snippets::fits_routes(snippet?) {
            self.close(Cause::Annotation(SERVER_SNIPPET).of(guest.object()));
            return Some((Severity::Error, CLOSES));
        }
        let snippet = snippet?;
        let known = &mut self.options_of(guest.name()).snippets;
        if !known.iter().any(|known| derived.equal(known, snippet)) {
            known.push(snippet.clone());
        }
        // Any statement could deny requests.
        let severity = if snippet.is_passive() {
            Severity::Warning
        } else {
            Severity::Error
        };
        Some((severity, LIMITED))
    }

    /// Closes the paths of the namespace of an object.
    pub fn close(&mut self, closure: Closure) {
        self.options_of(&closure.object.id)
            .refusal
            .get_or_insert(closure);
    }

    fn options_of(&mut self, guest: &ObjectName) -> &mut GuestOptions {
        self.guests.entry(guest.namespace.clone()).or_default()
    }

    /// Adds `proxy_ssl_*` of the host's snippet to the policy for `effects`. Returns what closes the route.
    pub fn inherit_backend_tls(
        &self,
        effects: &Arc<Effects>,
        store: &Store,
        policy: &mut Arc<RoutePolicy>,
        derived: &Derived,
    ) -> Option<Cause> {
        let of_host = self
            .backend_tls
            .as_ref()
            .filter(|_| backend_tls::applies(&effects.backend))?;
        let change = Change::BackendTls(Identity::of(of_host), Identity::of(effects));
        derived.change(policy, change, |policy| {
            policy.backend_tls =
                backend_tls::resolve(&of_host.inherited_by(effects.backend.tls.as_deref()), store)
                    .ok();
        });
        policy
            .backend_tls
            .is_none()
            .then_some(Cause::Annotation(SERVER_SNIPPET))
    }

    /// Adds the options to the policy of a route of `object`. Returns what closes the route.
    pub fn apply(
        &self,
        object: &ObjectName,
        policy: &mut Arc<RoutePolicy>,
        derived: &Derived,
    ) -> Option<Closure> {
        if policy.is_challenge {
            return None;
        }
        if self.refusal.is_some() && self.is_guest(object) {
            // Both could respond in place of the 503.
            derived.change(policy, Change::Closed, |policy| {
                (policy.snippet, policy.error_pages) = (None, None)
            });
            return self.refusal.clone();
        }
        let Some(guest) = self.guests.get(&object.namespace) else {
            return self.refusal.clone();
        };
        if guest.has_tls && policy.redirect == HttpsRedirect::IfTls {
            derived.change(policy, Change::RedirectToHttps, |policy| {
                policy.redirect = HttpsRedirect::Always
            });
        }
        if let Some(snippet) = derived.joined(guest.snippets.iter().cloned(), |_| ()) {
            let change = Change::GuestSnippet(
                Identity::of(&snippet),
                self.snippet.as_ref().map(Identity::of),
            );
            derived.change(policy, change, |policy| {
                snippets::prepend(policy, &snippet, self.snippet.as_deref())
            });
        }
        self.refusal.as_ref().or(guest.refusal.as_ref()).cloned()
    }
}

const LIMITED: &str = "applies only to the paths of its own namespace. For the whole host, move it to an object of \
                       the owner; otherwise use configuration-snippet";
