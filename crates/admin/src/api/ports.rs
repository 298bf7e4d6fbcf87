//! `/api/v1/ports`: the ports of the settings, the listeners of Gateways, and TCP and UDP services.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::gateways::{Listener, ListenerMode};
use serde::{Deserialize, Serialize};

use super::access::{RouteAccess, RuleJson};
use super::endpoint_counts::EndpointCounts;
use super::query::{ApiRejection, Query, SearchTerm};
use super::routes::{EndpointJson, PerBackend, addresses};
use crate::monitor::configuration::Configuration;
use crate::monitor::health_report::HealthReport;
use crate::monitor::hosts::Weight;
use crate::monitor::problem::{ServingState, sentence};
use crate::monitor::relays::{ListeningPort, PortTransport, RelayedPort};
use crate::rfc3339::Rfc3339Time;
use crate::{AdminState, to_json};

/// One row of the list of ports.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PortJson {
    #[serde(flatten)]
    pub port: ListeningPort,
    pub protocol: String,
    pub setting: Option<String>,
    pub listener: Option<String>,
    pub hostname: Option<String>,
    /// Hosts with routes on a listener.
    pub hosts: Option<usize>,
    /// The ConfigMap or route with the backends.
    pub object: Option<String>,
    pub state: ServingState,
    pub cause: Option<String>,
    pub message: Option<String>,
    pub since: Option<Rfc3339Time>,
    pub access_rules: Vec<RuleJson>,
    pub backends: Vec<BackendJson>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendJson {
    pub backend: Option<String>,
    #[serde(flatten)]
    pub weight: Option<Weight>,
    pub endpoints: EndpointCounts,
    pub addresses: Rc<[EndpointJson]>,
}

impl BackendJson {
    fn new(
        key: Option<&ClusterKey>,
        cluster: Option<&Arc<Cluster>>,
        link: BackendLink,
        configuration: &Configuration,
        lists: &mut PerBackend<EndpointJson>,
    ) -> Self {
        Self {
            backend: key.map(ToString::to_string),
            weight: None,
            endpoints: cluster
                .map(|cluster| EndpointCounts::of(cluster, configuration))
                .unwrap_or_default(),
            addresses: lists.of(cluster, |cluster| addresses(cluster, link, configuration)),
        }
    }
}

/// A port, classified by where it is configured. Only the rows on the requested page are converted
/// to JSON.
#[derive(Clone, Copy)]
enum PortRow<'a> {
    Setting {
        port: ListeningPort,
        protocol: &'static str,
        key: &'static str,
    },
    Listener {
        port: ListeningPort,
        is_tls: bool,
        listener: &'a Listener,
    },
    Relay(&'a RelayedPort),
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PortsResponse {
    pub bind_addresses: Vec<IpAddr>,
    pub rows: usize,
    pub ports: Vec<PortJson>,
}

/// Returns one page of the ports that match the search, wherever they are configured.
pub fn ports(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let observed = state.monitor.observe(now);
    let survey = &observed.survey;
    let offset = query.offset()?;
    let snapshot = &*survey.configuration.snapshot;

    // A site is one listening address and port. Its TCP listeners are left out here, because they
    // are among the relays, the TCP and UDP ports that are forwarded as bytes.
    let listeners = snapshot.gateways.0.iter().flat_map(|(key, site)| {
        let port = ListeningPort::of_site(*key, snapshot);
        let is_tls = site.is_tls;
        let named = site
            .listeners
            .values()
            .filter(|listener| listener.mode != ListenerMode::Tcp);
        named.map(move |listener| PortRow::Listener {
            port,
            is_tls,
            listener,
        })
    });

    let all = setting_rows(&snapshot.settings)
        .into_iter()
        .chain(listeners)
        .chain(survey.relays.iter().map(PortRow::Relay));
    let (ports, rows) = page(all, &survey.configuration, query, offset)?;
    Ok(to_json(&PortsResponse {
        bind_addresses: snapshot.settings.bind_address.to_vec(),
        rows,
        ports,
    }))
}

/// Returns the first page of TCP and UDP services, and the number of remaining ones.
pub fn services(
    survey: &HealthReport,
    query: &Query,
    is_listed: impl Fn(&RelayedPort) -> bool,
) -> Result<(Vec<PortJson>, usize), ApiRejection> {
    let all = survey
        .relays
        .iter()
        .filter(|relay| is_listed(relay))
        .map(PortRow::Relay);
    let (first, rows) = page(all, &survey.configuration, query, 0)?;
    let more = rows - first.len();
    Ok((first, more))
}

/// Returns the requested page of rows, worst first and then by port, and the number of rows that
/// match the search.
fn page<'a>(
    all: impl Iterator<Item = PortRow<'a>>,
    configuration: &Configuration,
    query: &Query,
    offset: usize,
) -> Result<(Vec<PortJson>, usize), ApiRejection> {
    let search = query.search();
    let mut rows: Vec<_> = all
        .filter(|row| row.matches(&search, configuration))
        .collect();
    rows.sort_by_cached_key(|row| (row.state(configuration), row.port(), row.listener()));

    let shown = rows.iter().skip(offset).take(query.limit()?);

    // The backends on the page share one limit on listed endpoints.
    let backends = shown.clone().map(|row| {
        if let PortRow::Relay(relay) = row {
            relay.backends.len()
        } else {
            0
        }
    });
    let backends = backends.sum();
    // TCP and UDP have separate lists, because a Service can have different endpoints for each on
    // the same port.
    let mut lists = [PerBackend::new(backends), PerBackend::new(backends)];
    let page = shown.map(|row| row.json(configuration, &mut lists));
    Ok((page.collect(), rows.len()))
}

/// Returns the ports that the settings open.
fn setting_rows<'a>(settings: &Settings) -> Vec<PortRow<'a>> {
    let mut rows = Vec::new();
    let mut add = |key, protocol, port| {
        rows.push(PortRow::Setting {
            port,
            protocol,
            key,
        })
    };
    let tcp = |address, number| ListeningPort {
        number,
        transport: PortTransport::Tcp,
        address,
    };

    let https = tcp(None, settings.https_port);
    add("http-port", "HTTP", tcp(None, settings.http_port));
    add("https-port", "HTTPS", https);

    // HTTP/3 uses the HTTPS port number, over UDP.
    if settings.serves_http3() {
        let transport = PortTransport::Udp;
        add("use-http3", "HTTP/3", ListeningPort { transport, ..https });
    }
    if let Some(number) = settings.redirect_port {
        add("redirect-port", "HTTP", tcp(None, number));
    }
    if let Some(number) = settings.mesh_port {
        add("mesh-port", "HTTPS", tcp(None, number));
    }
    if let Some(number) = settings.hbone_port {
        add("hbone-port", "HBONE", tcp(None, number));
    }

    // The remaining ports have their own bind addresses.
    let admin = tcp(Some(settings.admin_bind_address), settings.admin_port);
    add("admin-port", "HTTP", admin);
    if settings.ca {
        let address = Some(settings.ca_bind_address);
        add("ca-port", "gRPC", tcp(address, settings.ca_port));
        if let Some(number) = settings.ca_bundle_port {
            add("ca-bundle-port", "HTTPS", tcp(address, number));
        }
    }

    // The webhook only runs with an API server.
    if let Some(address) = settings.validating_webhook
        && settings.source.capabilities().api_server
    {
        add(
            "validating-webhook",
            "HTTPS",
            tcp(Some(address.ip()), address.port()),
        );
    }
    rows
}

/// Returns the backend for requests that match no route on the port of `setting`.
fn default_backend(setting: &str, settings: &Settings) -> Option<ClusterKey> {
    let serves_hosts = matches!(
        setting,
        "http-port" | "https-port" | "use-http3" | "mesh-port"
    );
    if !serves_hosts {
        return None;
    }
    settings
        .default_backend_service
        .as_ref()
        .map(ClusterKey::default_of)
}

impl<'a> PortRow<'a> {
    fn port(self) -> ListeningPort {
        match self {
            Self::Setting { port, .. } | Self::Listener { port, .. } => port,
            Self::Relay(relay) => relay.port,
        }
    }

    fn listener(self) -> Option<&'a str> {
        match self {
            Self::Setting { .. } => None,
            Self::Listener { listener, .. } => Some(&listener.id),
            Self::Relay(relay) => relay.listener.as_deref(),
        }
    }

    fn protocol(self) -> &'static str {
        match self {
            Self::Setting { protocol, .. } => protocol,
            Self::Listener {
                listener, is_tls, ..
            } => match listener.mode {
                ListenerMode::TlsPassthrough => "TLS passthrough",
                ListenerMode::TlsTerminate => "TLS",
                _ if is_tls => "HTTPS",
                _ => "HTTP",
            },
            Self::Relay(relay) if relay.port.transport == PortTransport::Udp => "UDP",
            Self::Relay(_) => "TCP",
        }
    }

    /// Returns the row's state. A listener with an error only counts as degraded, because it may
    /// still serve its last good certificate. Its hosts show the exact state.
    fn state(self, configuration: &Configuration) -> ServingState {
        match self {
            Self::Relay(relay) => relay.state(),
            Self::Listener { listener, .. }
                if configuration.listener_error(&listener.id).is_some() =>
            {
                ServingState::Degraded
            }
            _ => ServingState::Works,
        }
    }

    /// Whether the search matches the port, its setting or listener, a backend or a problem.
    fn matches(self, search: &SearchTerm, configuration: &Configuration) -> bool {
        let is_own = match self {
            Self::Setting { key, .. } => {
                search.finds(key)
                    || default_backend(key, &configuration.snapshot.settings)
                        .is_some_and(|backend| search.finds(backend))
            }
            Self::Listener { listener, .. } => configuration
                .inventory
                .listener(&listener.id)
                .is_some_and(|source| search.finds(source.host())),
            Self::Relay(relay) => {
                relay.owner.iter().any(|owner| search.finds(owner))
                    || relay
                        .backends
                        .iter()
                        .flat_map(|backend| &backend.key)
                        .any(|key| search.finds(key))
                    || relay
                        .problems
                        .iter()
                        .any(|problem| search.finds(&problem.message))
            }
        };

        is_own || search.finds(self.port()) || self.listener().is_some_and(|id| search.finds(id))
    }

    /// Converts the row to JSON. `tcp` and `udp` cache the endpoint lists, which rows with the same
    /// backend share.
    fn json(
        self,
        configuration: &Configuration,
        [tcp, udp]: &mut [PerBackend<EndpointJson>; 2],
    ) -> PortJson {
        let mut json = PortJson {
            port: self.port(),
            protocol: self.protocol().into(),
            setting: None,
            listener: self.listener().map(Into::into),
            hostname: None,
            hosts: None,
            object: None,
            state: self.state(configuration),
            cause: None,
            message: None,
            since: None,
            access_rules: Vec::new(),
            backends: Vec::new(),
        };

        match self {
            Self::Setting { key, .. } => {
                json.setting = Some(key.into());
                let snapshot = &configuration.snapshot;

                // A port that serves hosts lists `default-backend-service`, which gets the requests
                // that match no route.
                if let Some(backend) = default_backend(key, &snapshot.settings) {
                    let cluster = snapshot.clusters.get(&backend);
                    json.backends.push(BackendJson::new(
                        Some(&backend),
                        cluster,
                        BackendLink::Plain,
                        configuration,
                        tcp,
                    ));
                }
            }
            Self::Listener { listener, .. } => {
                json.hostname = configuration
                    .inventory
                    .listener(&listener.id)
                    .map(|source| source.host().to_string());
                // `hosts` has the hosts of HTTP routes, and `backends` has the hosts of TLS routes.
                json.hosts =
                    Some(listener.hosts.values().count() + listener.backends.values().count());
                json.message = configuration
                    .listener_error(&listener.id)
                    .map(|error| sentence(&error.message()));
            }
            Self::Relay(relay) => {
                let lists = match relay.port.transport {
                    PortTransport::Tcp => tcp,
                    PortTransport::Udp => udp,
                };
                json.describe_relay(relay, configuration, lists);
            }
        }
        json
    }
}

impl PortJson {
    /// Adds the worst problem, the access rules and the backends of a TCP or UDP port.
    fn describe_relay(
        &mut self,
        relay: &RelayedPort,
        configuration: &Configuration,
        lists: &mut PerBackend<EndpointJson>,
    ) {
        let problem = relay.problems.first();
        self.object = relay.owner.as_ref().map(ToString::to_string);
        self.cause = problem.map(|problem| problem.cause());
        self.message = problem.map(|problem| problem.message.clone());
        self.since = problem.map(|problem| Rfc3339Time(problem.since));

        // A listener without a route has no access rules of its own.
        let access = relay
            .route
            .as_ref()
            .map(|relayed| RouteAccess::for_relayed(&relayed.route.policy));
        self.access_rules = access
            .unwrap_or_default()
            .rules(&configuration.snapshot.settings);

        let backends = relay.backends.iter().map(|backend| BackendJson {
            weight: backend.weight,
            ..BackendJson::new(
                backend.key.as_deref(),
                backend.cluster.as_ref(),
                relay.link(),
                configuration,
                lists,
            )
        });
        self.backends = backends.collect();
    }
}
