//! Options for a whole host, for Ingresses and for routes of the Gateway API. Those of the owner apply to all paths.
//! Those of a guest apply to the paths of its namespace, or close them if they cannot be limited to paths.
//!
//! The exception is a guest's requirement for client certificates, which covers the host if it can be enforced.

pub(super) mod snippets;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::client_auth::{ClientAuths, CompiledClientAuth};
use super::ownership::{CLOSES, Ownership};
use crate::annotations;
use crate::diagnostics::{Diagnostic, Severity};
use crate::names::HostPattern;
use crate::names::object::ObjectName;
use crate::routes::RouteSet;
use crate::settings::Settings;
use crate::snapshot::client_auth::ClientAuth;
use crate::snapshot::hosts::{HttpsRedirect, RoutePolicy};
use crate::snippets::Snippet;
use crate::tls::policy::TlsPolicy;

const SERVER_SNIPPET: &str = "server-snippet";

#[derive(Default)]
pub(super) struct HostWide {
    /// `None` if the cipher suites of the settings apply.
    pub tls: Option<Arc<TlsPolicy>>,
    pub client_auth: Option<Arc<ClientAuth>>,
    /// When to compile the host again without a change, in seconds since the Unix epoch.
    pub recheck_at: Option<i64>,
    pub snippet: Option<Arc<Snippet>>,
    /// An annotation of the owner that closes all paths.
    refusal: Option<&'static str>,
    /// By namespace.
    guests: BTreeMap<Arc<str>, GuestOptions>,
}

#[derive(Default)]
struct GuestOptions {
    refusal: Option<&'static str>,
    snippets: Vec<Arc<Snippet>>,
    has_tls: bool,
}

impl HostWide {
    /// `sets` are sorted, the oldest first. `context` has the TLS policy of the settings.
    pub fn compile(
        context: ClientAuths<'_>,
        ownership: Ownership<'_>,
        sets: &[&Arc<RouteSet>],
        previous: Option<&Arc<ClientAuth>>,
        found: &mut Vec<Diagnostic>,
    ) -> Self {
        let settings = context.settings;
        let (guests, own): (Vec<_>, Vec<_>) = sets.iter().partition(|set| ownership.is_guest(&set.owner));
        let ciphers = own.iter().find_map(|set: &&Arc<RouteSet>| set.host_effects.ciphers.as_ref());
        // The annotation only accepts supported suites.
        let tls = ciphers.and_then(|ciphers| context.tls.with_ciphers(ciphers).ok());
        let context = ClientAuths { tls: tls.as_deref().unwrap_or(context.tls), ..context };
        let CompiledClientAuth { auth, found: about_clients, recheck_at, closed } =
            context.compile(ownership, sets, previous);
        found.extend(about_clients);
        let mut host = Self {
            client_auth: auth,
            recheck_at,
            snippet: snippets::of_host(settings, &own),
            refusal: own.iter().find_map(|set| snippets::refusal(settings, set)),
            guests: BTreeMap::new(),
            tls,
        };
        for (guest, annotation) in closed {
            host.close(&guest, annotation);
        }
        for guest in guests {
            let mut report = |annotation, (severity, consequence): (Severity, &str)| {
                let field = annotations::field_in(guest, annotation, settings);
                found.extend(ownership.report(guest.object(), field, severity, consequence));
            };
            if let Some(outcome) = host.limit_snippet(settings, &own, guest) {
                report(SERVER_SNIPPET, outcome);
            }
            // The oldest preference of the owner has always applied.
            match guest.host_effects.ciphers.as_ref().filter(|_| ciphers.is_none()) {
                None => {}
                Some(stated) if stated.suites.is_empty() => {
                    report("ssl-prefer-server-ciphers", (Severity::Warning, "has no effect: remove it"));
                }
                Some(_) => {
                    host.close(guest.name(), "ssl-ciphers");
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
        own: &[&Arc<RouteSet>],
        guest: &RouteSet,
    ) -> Option<(Severity, &'static str)> {
        let snippet = snippets::of_set(settings, guest);
        if snippet.is_some() && own.iter().any(|set| snippets::of_set(settings, set) == snippet) {
            return None;
        }
        if snippets::refusal(settings, guest).is_some() || !snippets::fits_routes(snippet?) {
            self.close(guest.name(), SERVER_SNIPPET);
            return Some((Severity::Error, CLOSES));
        }
        let (snippet, known) = (snippet?, &mut self.options_of(guest.name()).snippets);
        if !known.contains(snippet) {
            known.push(snippet.clone());
        }
        // Any statement could deny requests.
        let severity = if snippet.is_passive() { Severity::Warning } else { Severity::Error };
        Some((severity, LIMITED))
    }

    /// Closes the paths of the guest's namespace.
    pub fn close(&mut self, guest: &ObjectName, annotation: &'static str) {
        self.options_of(guest).refusal.get_or_insert(annotation);
    }

    fn options_of(&mut self, guest: &ObjectName) -> &mut GuestOptions {
        self.guests.entry(guest.namespace.clone()).or_default()
    }

    /// Adds the options to the policy of a route of `object`. Returns the annotation that closes the route.
    pub fn apply(&self, object: &ObjectName, policy: &mut Arc<RoutePolicy>) -> Option<&'static str> {
        // Such as the path of ACME challenges.
        if policy.redirect == HttpsRedirect::Exempt {
            return None;
        }
        let Some(guest) = self.guests.get(&object.namespace) else { return self.refusal };
        if guest.has_tls && policy.redirect == HttpsRedirect::IfTls {
            Arc::make_mut(policy).redirect = HttpsRedirect::Always;
        }
        if let Some(snippet) = snippets::joined(guest.snippets.iter().cloned()) {
            snippets::prepend(Arc::make_mut(policy), &snippet, self.snippet.as_deref());
        }
        self.refusal.or(guest.refusal)
    }
}

const LIMITED: &str = "applies only to the paths of its own namespace. For the whole host, move it to an object of \
                       the owner; otherwise use configuration-snippet";
