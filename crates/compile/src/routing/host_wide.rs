//! Host-wide options, for Ingresses and Gateway API routes. The owner's options apply to all paths.
//! A guest's options apply to its namespace's paths, which fail closed if an option cannot be
//! limited to paths.
//!
//! The exception is a guest's requirement for client certificates. It covers the whole host with
//! `auth-tls-scope: host`, which is the default with `ingress-nginx-behavior`.

mod guest_snippets;
mod guests;
mod locations;
pub(crate) mod snippets;

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::{CommonSnippets, HostOwner, HttpsRedirect, RoutePolicy};
use portcullis_snapshot::tls::client_auth::ClientAuth;
use portcullis_snippets::Snippet;
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::effects::Effects;
use portcullis_store::{Store, annotations};
use portcullis_tls::policy::TlsPolicy;

use self::locations::SnippetForwarding;
use super::ownership::{CLOSES, GuestOutcome, OwnedHost};
use crate::backends::backend_tls;
use crate::derived::{Derived, PointerKey, RoutePolicyChange};
use crate::tls::certificates::backends::BackendClientCertificates;
use crate::tls::client_auth::{ClientAuths, RouteRules};
use crate::tls::host_policy::{self, HostPolicy};

const SERVER_SNIPPET: &str = "server-snippet";

/// The diagnostic text for a guest's `server-snippet`.
const LIMITED: &str = "applies only to the paths of its own namespace. For the whole host, move \
                       it to one of the owner's objects; otherwise use configuration-snippet";
/// Like [`LIMITED`], for a snippet that forwards.
const LIMITED_AND_OPEN: &str = "applies only to the paths of its own namespace and to free ones. A \
                                location with proxy_pass has none of their passwords and \
                                allowlists: to protect it, replace it with an Ingress";
/// The diagnostic text for a guest's TLS options that exclude some of the host's cipher suites.
const REFUSES_SUITES: &str = "cannot change the handshake, which precedes the path. A client that \
                              negotiates another version or suite gets 503 for the paths of its \
                              own namespace. Add it to one of the owner's objects, or remove it";

/// The options that apply to a whole host, or to all paths of one of its guests.
#[derive(Default)]
pub(crate) struct HostWide {
    /// `None` if the owner states no TLS versions or cipher suites.
    pub tls: Option<Arc<TlsPolicy>>,
    pub client_auth: Option<Arc<ClientAuth>>,
    pub client_rules: RouteRules,
    /// When to recompile the host even if nothing changes.
    pub recheck_at: Option<Timestamp>,
    pub snippet: Option<Arc<Snippet>>,
    pub owner: Option<HostOwner>,
    forwarding: SnippetForwarding,
    /// The `location-snippet` setting.
    location_setting: Option<Arc<Snippet>>,
    /// Set if the owner makes all paths fail closed.
    refusal: Option<FailClosed>,
    /// The guests' options, by namespace.
    guests: BTreeMap<Arc<str>, GuestOptions>,
}

/// Options for all paths of one namespace.
#[derive(Default)]
struct GuestOptions {
    refusal: Option<FailClosed>,
    snippets: Vec<Arc<Snippet>>,
    forwarding: SnippetForwarding,
    has_tls: bool,
}

/// A guest's annotation that does not apply as written.
struct GuestLimit {
    annotation: &'static str,
    outcome: GuestOutcome,
    consequence: &'static str,
}

impl HostWide {
    /// Compiles the host-wide options of the owner and its guests, the other namespaces with paths
    /// on the host. `sets` are sorted oldest first. `context` has the TLS policy from the listener
    /// or the settings.
    pub fn compile(
        context: ClientAuths<'_>,
        derived: &Derived,
        ownership: OwnedHost<'_>,
        sets: &[&Arc<RouteSet>],
        previous: Option<&Arc<ClientAuth>>,
        found: &mut Vec<Diagnostic>,
    ) -> Self {
        let settings = context.settings;
        let (guests, own): (Vec<_>, Vec<_>) =
            sets.iter().partition(|set| ownership.is_guest(&set.owner));
        let mut host = Self::from_owner(settings, derived, ownership, &own);

        // Cipher suites come before client certificates, whose TLS policy builds on them.
        let policy = HostPolicy {
            settings,
            inherited: context.tls,
            host: ownership.host,
        };
        match policy.compile(&own, found) {
            Ok(policy) => host.tls = policy,
            // Unusable TLS options make the whole host fail closed.
            Err(fail_closed) => _ = host.refusal.get_or_insert(fail_closed),
        }
        let context = ClientAuths {
            tls: host.tls.as_deref().unwrap_or(context.tls),
            ..context
        };
        let offered = context.tls.suites();
        let clients = context.compile(ownership, sets, previous);
        host.client_auth = clients.auth;
        host.client_rules = clients.by_route;
        host.recheck_at = clients.recheck_at;
        found.extend(clients.found);
        for fail_closed in clients.closed {
            host.close(fail_closed);
        }

        host.report_restricted_guests(settings, ownership, &guests, found);

        // A guest's snippet and cipher suites must not affect the paths of other namespaces.
        for guest in guests {
            let mut limits = Vec::from_iter(host.limit_snippet(settings, derived, &own, guest));
            limits.extend(host.limit_suites(offered, guest));
            for limit in limits {
                let field = annotations::field_in(guest, limit.annotation, settings);
                found.extend(ownership.report(
                    guest.object(),
                    field,
                    limit.outcome,
                    limit.consequence,
                ));
            }

            // A guest's `spec.tls` redirects its own paths to HTTPS. Rules without a host have no
            // certificate to redirect to.
            host.guest_options_mut(guest.name()).has_tls |=
                !guest.tls.is_empty() && *ownership.host != HostPattern::Any;
        }
        host
    }

    /// Returns the options that follow from the owner's snippets and invalid objects.
    fn from_owner(
        settings: &Settings,
        derived: &Derived,
        ownership: OwnedHost<'_>,
        own: &[&Arc<RouteSet>],
    ) -> Self {
        let with_snippet = own
            .iter()
            .filter_map(|set| Some((*set, snippets::server_snippet(settings, set)?)));
        let owner = HostOwner {
            namespace: ownership.oldest.name.namespace.clone(),
            // A passive snippet only sets header fields, so it restricts nothing.
            restricts_access: with_snippet
                .clone()
                .any(|(_, snippet)| !snippet.is_passive()),
            common_snippets: CommonSnippets::default(),
        };

        let mut host = Self {
            snippet: snippets::host_snippet(settings, own, derived),
            owner: Some(owner),
            location_setting: settings.location_snippet.snippet(),
            ..Self::default()
        };

        for (set, snippet) in with_snippet {
            host.forwarding.add(set, snippet);
        }
        for set in own {
            // An invalid annotation may have restricted the whole host, so all paths fail closed,
            // and the first cause is reported. A refused Gateway API route without a
            // `server-snippet` cannot have restricted other namespaces, so it closes only its own.
            if closes_only_its_namespace(settings, set) {
                host.close(FailClosedCause::Object.of(set.object()));
            } else if host.refusal.is_none() {
                host.refusal = snippets::refusal(settings, set).map(|cause| cause.of(set.object()));
            }
        }
        host
    }

    /// Enforces a guest's TLS versions and cipher suites per request, because the handshake happens
    /// before the path is known. `offered` are the host's suites. Returns the limitation to report,
    /// if any.
    fn limit_suites(&mut self, offered: SuiteSet, guest: &RouteSet) -> Option<GuestLimit> {
        let stated = guest.host_effects.tls_options.as_ref()?;
        let annotation = host_policy::options_annotation(stated);

        let unwanted = offered.without(stated.allowed());
        if unwanted.is_empty() {
            // A guest may repeat the options of the owner, in case it owns the host later.
            return self.tls.is_none().then_some(GuestLimit {
                annotation,
                outcome: GuestOutcome::Limited,
                consequence: "has no effect: remove it",
            });
        }

        for suite in unwanted.names() {
            // If a suite cannot be checked per request, the guest's paths fail closed.
            let Some(check) = guest_snippets::refusing_suite(suite) else {
                return Some(self.close_guest(guest, annotation));
            };
            // The check comes first, so that no `break` skips it.
            let known = &mut self.guest_options_mut(guest.name()).snippets;
            if !known.iter().any(|known| Arc::ptr_eq(known, &check)) {
                known.insert(0, check);
            }
        }
        Some(GuestLimit {
            annotation,
            outcome: GuestOutcome::Impaired,
            consequence: REFUSES_SUITES,
        })
    }

    fn close_guest(&mut self, guest: &RouteSet, annotation: &'static str) -> GuestLimit {
        self.close(FailClosedCause::Annotation(annotation).of(guest.object()));
        GuestLimit {
            annotation,
            outcome: GuestOutcome::Closed,
            consequence: CLOSES,
        }
    }

    /// Limits a guest's `server-snippet` to the guest's own paths, or makes them fail closed if it
    /// is invalid. Returns the limitation to report, if any.
    fn limit_snippet(
        &mut self,
        settings: &Settings,
        derived: &Derived,
        own: &[&Arc<RouteSet>],
        guest: &Arc<RouteSet>,
    ) -> Option<GuestLimit> {
        let snippet = snippets::server_snippet(settings, guest);

        // A copy of the owner's snippet already applies to the whole host.
        let mut owner_snippets = own
            .iter()
            .filter_map(|set| snippets::server_snippet(settings, set));
        if let Some(snippet) = snippet
            && let Some(common) = owner_snippets.find(|other| derived.equal(other, snippet))
        {
            let owner = self.owner.as_mut()?;
            owner.common_snippets.add(&guest.name().namespace, common);
            return None;
        }

        match snippets::refusal(settings, guest) {
            // An invalid snippet may have restricted access. The report names the annotation at
            // fault, or else the snippet.
            Some(FailClosedCause::Annotation(name)) => return Some(self.close_guest(guest, name)),
            Some(_) => return Some(self.close_guest(guest, SERVER_SNIPPET)),
            None => {}
        }

        // A guest without a snippet has nothing to limit.
        let snippet = snippet?;
        let options = self.guest_options_mut(guest.name());
        options.forwarding.add(guest, snippet);

        let known = &mut options.snippets;

        // Equal snippets run only once.
        if !known.iter().any(|known| derived.equal(known, snippet)) {
            known.push(snippet.clone());
        }

        // The outcome is more serious if, applied to the whole host, the snippet could have denied
        // requests for the owner's paths.
        let outcome = if guest_snippets::could_restrict_owner(snippet, own) {
            GuestOutcome::Impaired
        } else {
            GuestOutcome::Limited
        };
        Some(GuestLimit {
            annotation: SERVER_SNIPPET,
            outcome,
            // If the snippet forwards to Services, the report adds that annotations do not protect
            // those locations.
            consequence: if snippet.services.is_empty() {
                LIMITED
            } else {
                LIMITED_AND_OPEN
            },
        })
    }

    /// Makes all paths fail closed in the namespace of the object that is the cause.
    pub fn close(&mut self, fail_closed: FailClosed) {
        self.guest_options_mut(&fail_closed.object.id)
            .refusal
            .get_or_insert(fail_closed);
    }

    fn guest_options_mut(&mut self, guest: &ObjectName) -> &mut GuestOptions {
        self.guests.entry(guest.namespace.clone()).or_default()
    }

    /// Adds the `proxy_ssl_*` directives from the host's snippet, or else from the guest's, to the
    /// policy for the `effects` of `object`. Returns a cause if they are unusable and the route
    /// must fail closed.
    pub fn inherit_backend_tls(
        &self,
        object: &ObjectName,
        effects: &Arc<Effects>,
        (store, for_backends): (&Store, &BackendClientCertificates),
        policy: &mut Arc<RoutePolicy>,
        derived: &Derived,
    ) -> Option<FailClosedCause> {
        let guest_tls = || self.guests.get(&object.namespace)?.forwarding.tls.as_ref();
        let inherited = self.forwarding.tls.as_ref().or_else(guest_tls)?;
        if !backend_tls::applies(&effects.backend) {
            return None;
        }

        let change =
            RoutePolicyChange::BackendTls(PointerKey::of(inherited), PointerKey::of(effects));
        derived.change(policy, change, |policy| {
            let stated = inherited.inherited_by(effects.backend.tls.as_deref());
            policy.backend_tls = backend_tls::resolve(&stated, store, for_backends).ok();
        });
        policy
            .backend_tls
            .is_none()
            .then_some(FailClosedCause::Annotation(SERVER_SNIPPET))
    }

    /// Adds the host-wide options to the policy of a route of `object`. Returns the reason why the
    /// route fails closed, if it does.
    pub fn apply(
        &self,
        object: &ObjectName,
        policy: &mut Arc<RoutePolicy>,
        derived: &Derived,
    ) -> Option<FailClosed> {
        // ACME challenges are served even on a host that fails closed, so that certificates still
        // renew.
        if policy.is_challenge {
            return None;
        }

        if self.refusal.is_some() && self.is_guest(object) {
            // The whole host fails closed, and a guest, a namespace that does not own the host,
            // must not override that: its snippet or error pages could respond in place of the 503.
            derived.change(policy, RoutePolicyChange::Closed, |policy| {
                policy.snippet = None;
                policy.error_pages = None;
            });
            return self.refusal.clone();
        }

        // Only guests, the namespaces that do not own the host, have options of their own.
        let Some(guest) = self.guests.get(&object.namespace) else {
            return self.refusal.clone();
        };

        // The host as a whole may have no TLS, but a guest's `spec.tls` still redirects its own
        // paths. `IfTls` only considers the owner's TLS, so it is not enough. Any other value is an
        // explicit choice, and stays.
        if guest.has_tls && policy.redirect == HttpsRedirect::IfTls {
            derived.change(policy, RoutePolicyChange::RedirectToHttps, |policy| {
                policy.redirect = HttpsRedirect::Always
            });
        }
        if let Some(snippet) = derived.joined(guest.snippets.iter().cloned(), |_| ()) {
            let change = RoutePolicyChange::GuestSnippet(
                PointerKey::of(&snippet),
                self.snippet.as_ref().map(PointerKey::of),
            );
            derived.change(policy, change, |policy| {
                let setting = self.location_setting.as_deref();
                guest_snippets::enclose(policy, &snippet, self.snippet.as_deref(), setting)
            });
        }

        self.refusal.as_ref().or(guest.refusal.as_ref()).cloned()
    }
}

/// Returns whether a refused route spares the paths of guests. They fail closed only if the route's
/// snippet could have restricted them.
fn closes_only_its_namespace(settings: &Settings, set: &RouteSet) -> bool {
    let has_snippet =
        settings.allow_snippet_annotations && set.own_annotations.contains(&SERVER_SNIPPET);
    set.owner.kind.is_route()
        && set.host_effects.refusal == Some(FailClosedCause::Object)
        && !has_snippet
}
