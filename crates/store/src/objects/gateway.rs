//! Decoding of GatewayClasses, Gateways and ListenerSets.

mod covering;
pub mod load_balancer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Reason};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_tls::policy::TlsOptions;

use super::gateway_route::{annotated, auth_filter};
use super::label_selector::LabelSelector;
use super::metadata::decode_map;
use super::reference_grant::{Referent, decode_authority, decode_referent};
use super::{DecodeObject, Diagnostics, Element, Field, Kind, Metadata};
use crate::annotations::{self, on_gateway};
use crate::guard_annotations;
use crate::routes::gateway::{AuthFilterRef, GROUP};
use crate::routes::{RouteOwner, RouteSet};

/// A key for the `tls.options` of a listener without `certificateRefs`.
pub const DEFAULT_CERTIFICATE: &str = "portcullis.dev/default-certificate";

/// The path of the listener list. A mistake in one listener makes only that listener fail closed.
const LISTENERS: &str = "spec.listeners";

/// `gateway.networking.k8s.io/v1 GatewayClass`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayClass {
    pub metadata: Metadata,
    pub generation: i64,
    pub controller: String,
    /// `spec.parametersRef`, which is not supported.
    pub has_parameters: bool,
    /// Describes unknown or invalid fields that could restrict access.
    pub not_understood: Option<Box<str>>,
}

/// `gateway.networking.k8s.io/v1 Gateway`.
#[derive(Clone, Debug, PartialEq)]
pub struct Gateway {
    pub metadata: Metadata,
    pub generation: i64,
    pub class: String,
    pub listeners: Box<[Arc<ListenerSpec>]>,
    pub requested: Vec<RequestedAddress>,
    /// `status.addresses`.
    pub assigned: Vec<IpAddr>,
    /// `spec.infrastructure.parametersRef`, which is not supported.
    pub has_parameters: bool,
    /// The namespaces whose ListenerSets this Gateway accepts.
    pub sets: AllowedNamespaces,
    pub frontend: FrontendTls,
    /// `spec.tls.backend.clientCertificateRef`.
    pub client_certificate: Option<Referent>,
    /// `spec.infrastructure.labels`.
    pub service_labels: BTreeMap<String, String>,
    /// `spec.infrastructure.annotations`.
    pub service_annotations: BTreeMap<String, String>,
    /// Describes unknown or invalid fields outside the listeners that could restrict access.
    pub not_understood: Option<Box<str>>,
    /// Set if the Gateway's annotations apply to its routes.
    pub for_routes: Option<InheritedAnnotations>,
}

/// The annotations that a Gateway passes on to its routes.
#[derive(Clone, Debug, PartialEq)]
pub struct InheritedAnnotations {
    /// The annotations, as a route set without rules.
    pub annotated: Arc<RouteSet>,
    /// The annotations that a route can override, with their values.
    pub defaults: Box<[(&'static str, Box<str>)]>,
}

impl InheritedAnnotations {
    /// Reads a Gateway's annotations in the same way as a route's. Returns `None` without
    /// `apply-to-routes`.
    fn read(metadata: &Metadata) -> Option<Self> {
        let owner = RouteOwner {
            kind: Kind::Gateway,
            name: metadata.name.clone(),
            created: metadata.created,
        };
        let selected = on_gateway::select(&owner.object(), &metadata.annotations)?;
        let metadata = Metadata {
            annotations: selected.annotations,
            ..metadata.clone()
        };

        // The empty slice means that no snippet outside the object assigns variables for it.
        let mut set = annotated::read_all(&owner, &metadata, &[]);

        // An annotation that may restrict access cannot be enforced, so the routes fail closed.
        if let Some(name) = selected.refusal {
            Arc::make_mut(&mut set.effects).refusal = Some(FailClosedCause::Annotation(name));
            let guard = guard_annotations::fail_closed_guard(name);
            set.guards = set.guards.iter().copied().chain([guard]).collect();
        }

        set.diagnostics = selected
            .diagnostics
            .into_iter()
            .chain(set.diagnostics)
            .collect();
        Some(Self {
            annotated: set.into(),
            defaults: selected.defaults.into(),
        })
    }
}

/// `spec.tls.frontend`: client certificate validation for HTTPS listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontendTls {
    default: Option<ClientValidation>,
    per_port: BTreeMap<u16, Option<ClientValidation>>,
}

/// The CAs whose client certificates a port accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientValidation {
    pub authorities: Vec<Referent>,
    /// `mode: AllowInsecureFallback`.
    pub is_optional: bool,
}

/// `gateway.networking.k8s.io/v1 ListenerSet`: more listeners for a Gateway.
#[derive(Clone, Debug, PartialEq)]
pub struct ListenerSet {
    pub metadata: Metadata,
    pub generation: i64,
    /// The Gateway.
    pub parent: Referent,
    pub listeners: Box<[Arc<ListenerSpec>]>,
}

/// An entry of `spec.addresses`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedAddress {
    pub kind: String,
    pub value: Option<String>,
}

impl RequestedAddress {
    fn decode(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<Self> {
        let kind = item.text_of("type", diagnostics).unwrap_or("IPAddress");
        let value = item.text_of("value", diagnostics);
        Some(Self {
            kind: kind.to_owned(),
            value: value.filter(|value| !value.is_empty()).map(str::to_owned),
        })
    }
}

/// An entry of `spec.listeners`.
#[derive(Clone, Debug, PartialEq)]
pub struct ListenerSpec {
    pub name: String,
    pub host: HostPattern,
    pub port: u16,
    pub protocol: String,
    pub tls: Option<ListenerTls>,
    pub namespaces: AllowedNamespaces,
    /// `allowedRoutes.kinds` as group and kind. If empty, all kinds that the protocol supports are
    /// allowed.
    pub kinds: Vec<(String, String)>,
    /// `filters.requests`.
    pub filters: Vec<AuthFilterRef>,
    /// Describes unknown or invalid fields, in the listener or its ListenerSet, that could restrict
    /// access.
    pub not_understood: Option<Box<str>>,
}

/// The `tls` section of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerTls {
    pub is_passthrough: bool,
    pub certificates: Vec<Referent>,
    /// The [`DEFAULT_CERTIFICATE`] option is set.
    pub allows_default: bool,
    /// The versions and cipher suites in `options`.
    pub options: Option<Box<TlsOptions>>,
}

/// Namespaces whose routes a listener accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedNamespaces {
    All,
    Same,
    Selected(Box<LabelSelector>),
    None,
}

/// Returns `metadata.generation`, which counts the versions of the spec.
pub(super) fn generation(object: &Field<'_>) -> i64 {
    match object.element().at(["metadata", "generation"]) {
        Some(Element::Integer(generation)) => *generation,
        _ => 0,
    }
}

impl DecodeObject for GatewayClass {
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let spec = object.member("spec");
        let controller = spec
            .member("controllerName")
            .some_text(diagnostics)?
            .to_owned();
        Some(Self {
            metadata,
            generation: generation(object),
            controller,
            has_parameters: spec.get("parametersRef").is_some(),
            not_understood: diagnostics.mistakes.outside_of(&[]),
        })
    }
}

impl Gateway {
    /// Returns the annotations that apply to the Gateway's routes.
    pub fn annotated(&self) -> Option<&Arc<RouteSet>> {
        self.for_routes
            .as_ref()
            .map(|for_routes| &for_routes.annotated)
    }

    pub fn requested_addresses(&self) -> impl Iterator<Item = &str> {
        self.requested
            .iter()
            .filter_map(|address| address.value.as_deref())
    }
}

impl DecodeObject for Gateway {
    /// Decodes a Gateway. A mistake outside its listeners sets `not_understood`, which makes the
    /// Gateway fail closed.
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let spec = object.member("spec");
        let listeners = decode_listeners(&spec, &metadata.name.namespace, None, diagnostics);
        Self::with_listeners(metadata, listeners, object, diagnostics)
    }
}

impl Gateway {
    /// Decodes everything in a Gateway except its listeners. Returns `None` if the class or the
    /// port of a client certificate rule is invalid.
    fn with_listeners(
        metadata: Metadata,
        listeners: Box<[Arc<ListenerSpec>]>,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let spec = object.member("spec");
        let class = spec
            .member("gatewayClassName")
            .some_text(diagnostics)?
            .to_owned();
        let namespace = metadata.name.namespace.clone();

        let requested = spec.list_of("addresses", diagnostics, RequestedAddress::decode);
        let status = object.member("status");
        // An address can also be a host name, which is skipped without a diagnostic.
        let assigned = status.list_of("addresses", diagnostics, |item, _| {
            item.element().text_at(["value"])?.parse().ok()
        });

        let infrastructure = spec.member("infrastructure");
        let has_parameters = infrastructure.get("parametersRef").is_some();

        // The Gateway API's default is to accept no ListenerSets.
        let sets = match spec.get("allowedListeners") {
            Some(allowed) => decode_namespaces(&allowed, "None", diagnostics),
            None => AllowedNamespaces::None,
        };
        let tls = spec.member("tls");
        let backend = tls.member("backend");
        let client_certificate = backend.get("clientCertificateRef");

        Some(Self {
            for_routes: InheritedAnnotations::read(&metadata),
            metadata,
            generation: generation(object),
            class,
            listeners,
            requested,
            assigned,
            has_parameters,
            sets,
            frontend: FrontendTls::decode(&tls.member("frontend"), &namespace, diagnostics)?,
            client_certificate: client_certificate
                .and_then(|field| decode_referent(&field, "Secret", &namespace, diagnostics)),
            service_labels: decode_map(&infrastructure, "labels", diagnostics),
            service_annotations: decode_map(&infrastructure, "annotations", diagnostics),
            // This has the unknown or invalid fields that could restrict access. Those in a
            // listener are left out, because each listener fails closed on its own.
            not_understood: diagnostics.mistakes.outside_of(&[LISTENERS]),
        })
    }
}

impl DecodeObject for ListenerSet {
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let spec = object.member("spec");
        let namespace = metadata.name.namespace.clone();
        let parent = decode_referent(
            &spec.member("parentRef"),
            "Gateway",
            &namespace,
            diagnostics,
        )?;
        let not_understood = diagnostics.mistakes.outside_of(&[LISTENERS]);
        let listeners = decode_listeners(&spec, &namespace, not_understood.as_deref(), diagnostics);
        Some(Self {
            metadata,
            generation: generation(object),
            parent,
            listeners,
        })
    }
}

impl ListenerSpec {
    pub fn certificates(&self) -> &[Referent] {
        self.tls.as_ref().map_or(&[], |tls| &tls.certificates)
    }

    /// Returns whether the gateway provides the listener's certificates, as it does for an Ingress
    /// `tls` entry without `secretName`.
    pub fn uses_default_certificate(&self) -> bool {
        self.tls
            .as_ref()
            .is_some_and(|tls| tls.allows_default && tls.certificates.is_empty())
    }

    /// Returns `None` if the name, port, protocol or hostname is invalid.
    fn decode(item: &Field<'_>, namespace: &str, diagnostics: &mut Diagnostics) -> Option<Self> {
        let name = item.member("name").some_text(diagnostics)?.to_owned();
        let port = item.member("port").port(diagnostics)?;
        let protocol = item.member("protocol").some_text(diagnostics)?.to_owned();
        Self::decode_rest(name, port, protocol, item, namespace, diagnostics)
    }

    /// Decodes a listener whose name, port and protocol are already known. Returns `None` if its
    /// hostname is invalid. Other mistakes set `not_understood`, which makes the listener fail
    /// closed.
    fn decode_rest(
        name: String,
        port: u16,
        protocol: String,
        item: &Field<'_>,
        namespace: &str,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        // TCP and UDP carry no name, so their hostname is ignored.
        let host = match item.get("hostname") {
            Some(field) if !matches!(&*protocol, "TCP" | "UDP") => {
                decode_host(&field, diagnostics)?
            }
            _ => HostPattern::Any,
        };

        let tls_options = decode_tls_options(&item.member("tls"));
        let tls = item.get("tls").map(|tls| ListenerTls {
            is_passthrough: tls.text_of("mode", diagnostics) == Some("Passthrough"),
            certificates: tls.list_of("certificateRefs", diagnostics, |item, diagnostics| {
                decode_referent(item, "Secret", namespace, diagnostics)
            }),
            // This option lets a listener without `certificateRefs` use the default certificate.
            allows_default: tls.member("options").element().get_str(DEFAULT_CERTIFICATE)
                == Some("true"),
            options: tls_options.clone().unwrap_or_default().map(Box::new),
        });

        let allowed = item.member("allowedRoutes");
        let kinds = allowed.list_of("kinds", diagnostics, |item, diagnostics| {
            let group = item.text_of("group", diagnostics).unwrap_or(GROUP);
            // An entry without a kind is kept and admits nothing, because an empty list would admit
            // all kinds.
            let kind = item.member("kind").some_text(diagnostics);
            Some((group.to_owned(), kind.unwrap_or_default().to_owned()))
        });
        let namespaces = decode_namespaces(&allowed, "Same", diagnostics);

        // An invalid filter makes the listener fail closed, as an unknown field does.
        let filters = auth_filter::listener_filters(item, namespace);
        let phases = item.member("filters");
        for filter in phases.member("requests").items_or_none() {
            auth_filter::check_size(&filter, diagnostics);
        }

        Some(Self {
            name,
            host,
            port,
            protocol,
            tls,
            namespaces,
            kinds,
            not_understood: diagnostics
                .mistakes
                .within(item)
                .or(filters.as_ref().err().cloned())
                .or(tls_options.err()),
            filters: filters.unwrap_or_default(),
        })
    }
}

/// Decodes `spec.listeners`. If `not_understood` is set, all listeners fail closed.
fn decode_listeners(
    spec: &Field<'_>,
    namespace: &str,
    not_understood: Option<&str>,
    diagnostics: &mut Diagnostics,
) -> Box<[Arc<ListenerSpec>]> {
    let Some(list) = spec.get("listeners") else {
        return Box::default();
    };

    let mut listeners = Vec::new();
    let mut names = BTreeSet::new();
    let mut places = ahash::HashSet::default();
    for item in list.items(diagnostics) {
        let start = diagnostics.mark();
        // Without a valid name, port, protocol and hostname, it is unknown which requests should
        // fail closed. The listener is left out, so no route attaches to it. The other listeners
        // are served.
        let Some(mut listener) = ListenerSpec::decode(&item, namespace, diagnostics) else {
            diagnostics.set_effect_since(start, Effect::Ignored);
            continue;
        };
        // An API server refuses both kinds of twins, so only a folder can have them.
        let place = ["port", "protocol", "hostname"].map(|key| item.element().get(key));
        let twin = if !names.insert(listener.name.clone()) {
            Some((
                Reason::InvalidName,
                "another listener has the same name: rename this one",
            ))
        } else if !places.insert(place) {
            let message = "another listener has the same port, protocol and hostname: give this one a \
                           hostname, or add its certificateRefs to the other";
            Some((Reason::Duplicate, message))
        } else {
            None
        };
        if let Some((reason, message)) = twin {
            diagnostics.error(&item, reason, message);
            diagnostics.set_effect_since(start, Effect::Ignored);
            continue;
        }

        listener.not_understood = listener.not_understood.or(not_understood.map(Into::into));
        listeners.push(Arc::new(listener));
    }
    listeners.into()
}

impl FrontendTls {
    pub fn of_port(&self, port: u16) -> Option<&ClientValidation> {
        self.per_port.get(&port).unwrap_or(&self.default).as_ref()
    }

    /// Returns each validation with its port, which is `None` for the default.
    pub fn stated(&self) -> impl Iterator<Item = (Option<u16>, &ClientValidation)> {
        let per_port = self.per_port.iter().map(|(port, tls)| (Some(*port), tls));
        let all = per_port.chain([(None, &self.default)]);
        all.filter_map(|(port, tls)| Some((port, tls.as_ref()?)))
    }

    pub fn all(&self) -> impl Iterator<Item = &ClientValidation> {
        self.per_port.values().flatten().chain(&self.default)
    }

    /// Returns `None` if an entry has no valid port, because ignoring the entry would allow clients
    /// without a certificate.
    fn decode(
        frontend: &Field<'_>,
        namespace: &str,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let mut per_port = BTreeMap::new();
        if let Some(list) = frontend.get("perPort") {
            for item in list.items(diagnostics) {
                let port = item.member("port").port(diagnostics)?;
                let tls = item.member("tls");
                per_port.insert(port, ClientValidation::decode(&tls, namespace, diagnostics));
            }
        }

        Some(Self {
            default: ClientValidation::decode(&frontend.member("default"), namespace, diagnostics),
            per_port,
        })
    }
}

impl ClientValidation {
    fn decode(tls: &Field<'_>, namespace: &str, diagnostics: &mut Diagnostics) -> Option<Self> {
        let validation = tls.get("validation")?;
        // The validation stays even if no reference is valid, because `None` would admit clients
        // without a certificate. `compile` reports that there is no usable CA.
        let authorities =
            validation.list_of("caCertificateRefs", diagnostics, |item, diagnostics| {
                decode_authority(item, namespace, diagnostics)
            });
        Some(Self {
            authorities,
            is_optional: validation.element().text_at(["mode"]) == Some("AllowInsecureFallback"),
        })
    }
}

/// Decodes `namespaces.from`. An unknown value or an invalid selector allows no namespace.
fn decode_namespaces(
    allowed: &Field<'_>,
    default: &str,
    diagnostics: &mut Diagnostics,
) -> AllowedNamespaces {
    let namespaces = allowed.member("namespaces");
    match namespaces.text_of("from", diagnostics).unwrap_or(default) {
        "Same" => AllowedNamespaces::Same,
        "All" => AllowedNamespaces::All,
        "Selector" => {
            let selector = namespaces.get("selector");
            let selector =
                selector.and_then(|selector| LabelSelector::decode(&selector, diagnostics));
            match selector {
                Some(selector) => AllowedNamespaces::Selected(Box::new(selector)),
                None => AllowedNamespaces::None,
            }
        }
        _ => AllowedNamespaces::None,
    }
}

/// Decodes a hostname, and reports an invalid one.
pub(super) fn decode_host(field: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<HostPattern> {
    let text = field.text(diagnostics)?;
    match HostPattern::parse(text) {
        Ok(pattern) => Some(pattern),
        Err(error) => {
            diagnostics.error(
                field,
                Reason::InvalidHost,
                format!("{}: {error}", super::quoted(text)),
            );
            None
        }
    }
}

/// Decodes a listener's TLS versions and cipher suites. An error makes the listener fail closed.
fn decode_tls_options(tls: &Field<'_>) -> Result<Option<TlsOptions>, Box<str>> {
    let field = tls.member("options");
    let options = annotations::tls::read_listener_options(|key| field.element().get_str(key))
        .map_err(|why| format!("{field} is invalid: {why}"))?;

    if options.is_some() && tls.element().get_str("mode") == Some("Passthrough") {
        let why = "the backend does the handshake, so set its versions and cipher suites there";
        return Err(format!("{field} cannot be enforced: {why}").into());
    }
    Ok(options)
}
