//! Checks of a single listener: protocol, route kinds, port, certificates and client certificate
//! validation.

use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_settings::Settings;
use portcullis_snapshot::routing::gateways::{ListenerFilters, SiteKey};
use portcullis_snapshot::tls::client_auth::{ClientAuth, VerifyClient};
use portcullis_store::Store;
use portcullis_store::objects::gateway::{ClientValidation, ListenerSpec};
use portcullis_store::routes::gateway::{GROUP, ObjectKey};
use portcullis_tls::policy::TlsPolicy;

use super::addresses::Placement;
use super::assessments::{ConditionResult, GatewayProblem};
use super::certificates::{CheckedCertificates, authorities};
use super::gateway_annotations::GatewayAnnotations;
use super::listener_certificates::{ListenerSelector, PreviousListener};
pub(super) use super::listener_id::ListenerId;
use super::protocol::{ListenerProtocol, protocol};
use crate::tls::client_auth::validation_rule;

/// A listener with the results of its checks.
#[derive(Clone, PartialEq)]
pub(super) struct CheckedListener {
    pub id: Arc<ListenerId>,
    pub spec: Arc<ListenerSpec>,
    pub protocol: Option<ListenerProtocol>,
    pub placement: Option<Placement>,
    /// Empty if the listener is not served.
    pub sites: Vec<SiteKey>,
    pub accepted: ConditionResult,
    /// The route kinds that the listener accepts.
    pub kinds: Vec<Kind>,
    pub certificates: CheckedCertificates,
    /// Set if the listener has `tls.options`.
    pub policy: Option<ListenerPolicy>,
    pub clients: Option<Arc<PortClientAuth>>,
    /// The Gateway's annotations, which apply to its routes.
    pub for_routes: Option<Arc<GatewayAnnotations>>,
    /// The listener's `ExternalAuth` filters, and the result of resolving their Services.
    pub filters: Option<(Arc<ListenerFilters>, ConditionResult)>,
    /// Set if fields that could restrict access are unknown or cannot be applied. The listener then
    /// keeps its hostname but serves nothing.
    pub closed_by: Option<GatewayProblem>,
    /// A newer listener in another namespace that conflicts with this one.
    pub contested_by: Option<Arc<ListenerId>>,
    /// Whether the hostname overlaps with another HTTPS listener's on the same port.
    pub overlaps: bool,
    /// The result of opening the listener's ports, or `None` until it is known.
    pub opened: Option<ConditionResult>,
}

/// The TLS policy built from a listener's options, without client certificate validation.
#[derive(Clone)]
pub(super) struct ListenerPolicy(pub Arc<TlsPolicy>);

/// Compares by address, because equal options share one policy until the settings change.
impl PartialEq for ListenerPolicy {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The client certificate validation for one port.
pub(super) struct PortClientAuth {
    pub auth: Arc<ClientAuth>,
    pub accepted: ConditionResult,
    pub resolved: ConditionResult,
}

impl CheckedListener {
    /// Whether the listener or its Gateway denies some clients.
    pub fn hides_backend(&self) -> bool {
        let gateway_guards = self.for_routes.as_deref();
        self.clients.is_some()
            || self.filters.is_some()
            || gateway_guards.is_some_and(GatewayAnnotations::hides_backend)
    }

    /// Whether the listener or its Gateway establishes who a client is.
    pub fn authenticates(&self) -> bool {
        let gateway = self.for_routes.as_deref();
        self.clients.is_some()
            || self.filters.is_some()
            || gateway.is_some_and(|gateway| gateway.effects().identity.authenticates)
    }

    /// Checks the protocol, port and route kinds of a listener. Certificates and conflicts with
    /// other listeners are checked later.
    pub fn new(
        store: &Store,
        settings: &Settings,
        parent: &ObjectKey,
        spec: &Arc<ListenerSpec>,
        placement: Option<&Placement>,
    ) -> Self {
        let protocol = protocol(spec);
        let sites = match (&protocol, placement) {
            (Err(problem), _) => Err(problem.clone()),
            (Ok(protocol), Some(placement)) => {
                placement.sites(spec.port, *protocol, store, settings)
            }
            // The Gateway has no address, which its own status reports.
            (Ok(_), None) => Ok(Vec::new()),
        };
        let protocol = protocol.ok();

        // Without `allowedRoutes.kinds`, the listener accepts every kind that fits its protocol.
        let is_listed = |kind: &Kind| {
            spec.kinds.is_empty()
                || spec
                    .kinds
                    .iter()
                    .any(|(group, name)| group == GROUP && name == kind.as_str())
        };

        Self {
            id: Arc::new(ListenerId {
                parent: parent.clone(),
                name: spec.name.clone(),
            }),
            spec: spec.clone(),
            protocol,
            placement: placement.cloned(),
            accepted: sites.clone().map(drop),
            sites: sites.unwrap_or_default(),
            kinds: protocol
                .into_iter()
                .flat_map(ListenerProtocol::route_kinds)
                .filter(is_listed)
                .collect(),
            certificates: CheckedCertificates::default(),
            policy: None,
            clients: None,
            for_routes: None,
            filters: None,
            closed_by: None,
            contested_by: None,
            overlaps: false,
            opened: None,
        }
    }

    pub fn as_previous(&self) -> PreviousListener<'_> {
        PreviousListener {
            spec: &self.spec,
            certificates: &self.certificates,
        }
    }

    /// Applies `tls.options` to the default TLS policy. If no cipher suite is left, the listener
    /// fails closed.
    pub fn check_tls_options(&mut self, default_policy: &TlsPolicy) {
        let Some(options) = self
            .spec
            .tls
            .as_ref()
            .and_then(|tls| tls.options.as_deref())
        else {
            return;
        };

        if let Ok(policy) = default_policy.with_options(options) {
            self.policy = Some(ListenerPolicy(policy));
        } else {
            let why = "tls.options allow no TLS version and cipher suite that the settings allow";
            let problem = GatewayProblem::not_understood(why, "the listener is closed");
            self.closed_by.get_or_insert(problem);
        }
    }

    pub fn own_policy(&self) -> Option<&Arc<TlsPolicy>> {
        self.policy.as_ref().map(|policy| &policy.0)
    }

    pub fn check_certificates(&mut self, certificates: &ListenerSelector<'_>) {
        if self.terminates_tls() {
            self.certificates = certificates.select(&self.id, &self.spec, &self.sites);
        }
    }

    /// Runs the checks that follow conflict resolution. They come last so that a listener that
    /// fails closed, or has no valid CA, keeps its hostname.
    pub fn finish_checks(&mut self, store: &Store) {
        self.opened = self.check_ports(store);
        if let (Ok(()), Some(problem)) = (&self.accepted, &self.closed_by) {
            let effect = match self.protocol {
                Some(ListenerProtocol::Http) => Effect::SERVER_ERROR,
                _ => Effect::Disconnected,
            };
            self.accepted = Err(problem.clone().with_effect(effect));
        }
        if let (Ok(()), Some(clients)) = (&self.accepted, &self.clients) {
            self.accepted = clients.accepted.clone();
        }
    }

    /// Returns `None` until it is known whether the ports could be opened.
    fn check_ports(&self, store: &Store) -> Option<ConditionResult> {
        if self.sites.is_empty() && self.accepted.is_ok() {
            let message = "The Gateway has no address with this port yet.";
            return Some(Err(GatewayProblem::new(Reason::Pending, message)));
        }

        for site in &self.sites {
            if let (SiteKey::Own(address), Some(protocol)) = (site, self.protocol)
                && let Err(reason) = store
                    .gateways()
                    .listening(&(protocol.transport(), *address))?
            {
                let message = format!("{address} cannot be opened: {reason}.");
                return Some(Err(GatewayProblem::new(Reason::Invalid, message)));
            }
        }
        Some(Ok(()))
    }

    pub fn is_https(&self) -> bool {
        self.protocol == Some(ListenerProtocol::Https)
    }

    /// Returns whether the listener has a hostname that is not a wildcard.
    pub fn is_exact(&self) -> bool {
        matches!(self.spec.host, HostPattern::Exact(_))
    }

    pub fn terminates_tls(&self) -> bool {
        matches!(
            self.protocol,
            Some(ListenerProtocol::Https | ListenerProtocol::TlsTerminate)
        )
    }

    pub fn serves_tls(&self) -> bool {
        self.terminates_tls() && self.accepted.is_ok() && !self.sites.is_empty()
    }

    /// Returns whether the listener is served and lets the gateway choose its certificates.
    pub fn requests_certificates(&self) -> bool {
        self.serves_tls() && self.spec.uses_default_certificate()
    }

    /// Returns the names for which the listener has its own certificates.
    pub fn certified_names(&self) -> impl Iterator<Item = &HostPattern> {
        let entries = self.certificates.served.entries().iter();
        entries.map(|(name, _)| name)
    }

    /// Returns whether Ingresses are served on the same port.
    pub fn is_shared(&self) -> bool {
        self.sites
            .iter()
            .any(|site| !matches!(site, SiteKey::Own(_)))
    }

    pub fn allows_namespace(&self, store: &Store, namespace: &str) -> bool {
        store.allows_namespace(
            &self.spec.namespaces,
            &self.id.parent.1.namespace,
            namespace,
        )
    }
}

impl PortClientAuth {
    /// Compiles the client certificate validation that a Gateway requires on a port.
    pub fn new(
        store: &Store,
        tls: &TlsPolicy,
        gateway: &ObjectKey,
        validation: &ClientValidation,
    ) -> Self {
        let (authorities, resolved) = authorities(
            store,
            gateway,
            &validation.authorities,
            Reason::InvalidCACertificateKind,
        );

        // Optional validation is the Gateway API's `AllowInsecureFallback`: all clients are
        // accepted, and the result is only reported.
        let verify = if validation.is_optional {
            VerifyClient::Unenforced
        } else {
            VerifyClient::On
        };
        let auth = match &authorities {
            Ok(authorities) => validation_rule(tls, authorities, verify),
            // Without a usable CA, the port fails closed.
            Err(_) => ClientAuth::Refused,
        };

        Self {
            auth: auth.into(),
            accepted: authorities
                .map(drop)
                .map_err(|problem| problem.with_effect(Effect::Disconnected)),
            resolved,
        }
    }
}

impl PartialEq for PortClientAuth {
    fn eq(&self, other: &Self) -> bool {
        self.auth == other.auth && self.resolved == other.resolved
    }
}
