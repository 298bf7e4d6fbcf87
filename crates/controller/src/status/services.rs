//! Creates, updates and deletes the LoadBalancer Services of Gateways
//! (`gateway-addresses: service`).
//!
//! `publish-service` is their template and their owner, so they are deleted with the installation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, Patch, PatchParams};
use kube::{Client, Resource};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::fair_queue::in_turns;
use portcullis_base::names::object::{ObjectName, PortProtocol};
use portcullis_compile::routing::gateways::assessments::Assessments;
use portcullis_compile::routing::gateways::services::GatewayService;
use portcullis_kube::Collection;
use portcullis_settings::Settings;
use portcullis_settings::gateway_addresses::GatewayAddresses;
use portcullis_store::gateways::SERVICE_LABEL;
use portcullis_store::objects::Gateway;
use portcullis_store::objects::gateway::load_balancer::{
    SERVICE_TYPE, SOURCE_RANGES, is_internal, source_ranges,
};
use tokio::time::{Instant, timeout};

use super::addresses::{PublishedAddress, service_addresses};
use super::api::{MANAGER, REQUEST_TIMEOUT};
use super::records::WRITES_PER_PASS;
use super::refresh::{Refresh, WriterWatches};
use super::rights::general_warning;

/// The range for target ports, which lies below node ports and Linux's ephemeral ports.
const TARGET_PORTS: Range<i32> = 20_000..30_000;
/// How often the Services are read while neither they nor the Gateways change.
const RESYNC: Duration = Duration::from_secs(120);
/// Delay after a failed request.
const RETRY: Duration = Duration::from_secs(5);
/// The annotation with the Gateway's namespace and name.
const GATEWAY: &str = "portcullis.dev/gateway";

/// The reason and message for a false `Programmed` condition.
type Unassigned = (Reason, String);

/// The Services of Gateways, as they were last written and read.
#[derive(Default)]
pub(super) struct GatewayServices {
    /// Input and time of the last reconciliation.
    last: Option<(Vec<GatewayService>, Instant)>,
    /// The template Service, and the schedule for reading the Services in its namespace.
    refresh: Option<(ObjectName, Refresh)>,
    states: BTreeMap<ObjectName, ServiceState>,
    error: Option<String>,
}

#[derive(Default)]
struct ServiceState {
    applied: Option<Service>,
    observed: Option<Service>,
    error: Option<String>,
}

impl GatewayServices {
    /// Updates the Services if the Gateways have changed, and periodically. Returns whether another
    /// pass must follow.
    ///
    /// `assessments` must come from a complete compile, because Services without a Gateway are
    /// deleted.
    pub async fn reconcile(
        &mut self,
        client: &Client,
        watches: &WriterWatches,
        settings: &Settings,
        assessments: &Assessments,
    ) -> bool {
        // After the setting is switched off, the remaining Services (`states`) must still be
        // deleted.
        let is_used =
            settings.gateway_addresses == GatewayAddresses::Service || !self.states.is_empty();
        // The published Service is the template, so nothing can be written without one. Without any
        // class, the permission to read the Gateway API may be missing, and all Services would then
        // be deleted.
        let published = match &settings.publish_service {
            Some(published) if is_used && !assessments.classes.is_empty() => published,
            _ => {
                self.error = None;
                self.stop_watching();
                return false;
            }
        };

        // Gateways that share the gateway's addresses have no Service of their own.
        let wanted: Vec<_> = assessments
            .gateways
            .values()
            .filter_map(|gateway| gateway.service.clone())
            .collect();
        let is_due = self.take_due(watches, published);

        // Nothing is written until the Gateways or Services change, or a resync or retry is due.
        if let Some((last, at)) = &self.last
            && *last == wanted
            && !is_due
            && (!self.has_failed() || at.elapsed() < RETRY)
        {
            return false;
        }

        let api = Api::namespaced(client.clone(), &published.namespace);
        let written = self.write(&api, published, &wanted).await;
        let has_more = written == Ok(true);
        self.error = written.err();

        // An unfinished pass is not recorded, so that the next one continues it.
        self.last = (!has_more).then(|| (wanted, Instant::now()));
        has_more
    }

    pub fn stop_watching(&mut self) {
        self.refresh = None;
    }

    /// Returns whether the Services must be read again. Starts their watch if necessary.
    fn take_due(&mut self, watches: &WriterWatches, published: &ObjectName) -> bool {
        if let Some((template, refresh)) = &mut self.refresh
            && template == published
        {
            return refresh.take_due(RESYNC);
        }

        let services = Collection::new(&["v1"], "services").in_namespace(&published.namespace);
        self.refresh = Some((published.clone(), watches.start(services)));
        true
    }

    fn has_failed(&self) -> bool {
        self.error.is_some() || self.states.values().any(|state| state.error.is_some())
    }

    /// Makes the Services in the cluster match `wanted`, with the gateway's own Service,
    /// `published`, as their template. Returns whether some must wait for the next pass.
    async fn write(
        &mut self,
        api: &Api<Service>,
        published: &ObjectName,
        wanted: &[GatewayService],
    ) -> Result<bool, String> {
        let template = request(api.get(&published.name)).await?;
        let ours = ListParams::default().labels(&format!("{SERVICE_LABEL}={}", published.name));
        let existing = request(api.list(&ours)).await?.items;
        // All these Services route to the same pods, so each target port may be used only once.
        let mut taken_ports = existing
            .iter()
            .flat_map(ports)
            .filter_map(target_port)
            .collect();
        let mut existing: BTreeMap<_, _> = existing
            .into_iter()
            .filter_map(|service| Some((service.metadata.name.clone()?, service)))
            .collect();

        // Namespaces take turns and have a write limit, so that one with many Gateways does not
        // delay the others.
        let namespace = |service: &&GatewayService| service.gateway.metadata.name.namespace.clone();
        let mut writes = BTreeMap::<_, usize>::new();
        let mut has_more = false;
        for service in in_turns(wanted, namespace) {
            let observed = existing.remove(&*service.name.name);
            let writes = writes.entry(namespace(&service)).or_default();
            if *writes == WRITES_PER_PASS {
                has_more = true;
                continue;
            }

            let desired = desired(service, &template, observed.as_ref(), &mut taken_ports);
            let state = self.states.entry(service.name.clone()).or_default();
            // The API server adds defaults, so `observed` cannot be compared with `desired`. Each
            // is compared with its value after the last write.
            if state.applied.as_ref() == Some(&desired) && state.observed == observed {
                continue;
            }
            *state = apply(api, &service.name.name, desired, observed).await;
            // Failures do not count, or Services that always fail would block those after them.
            if state.error.is_none() {
                *writes += 1;
            }
        }

        // The remaining Services belong to no Gateway.
        for name in existing.keys() {
            request(api.delete(name, &DeleteParams::default())).await?;
        }
        self.states
            .retain(|name, _| wanted.iter().any(|service| service.name == *name));
        Ok(has_more)
    }

    /// Returns the addresses of a Gateway's Service, or the reason why the Gateway is not
    /// programmed. Returns `None` until the Service has been read.
    pub fn addresses(
        &self,
        service: &GatewayService,
    ) -> Option<Result<Vec<PublishedAddress>, Unassigned>> {
        let name = &service.name;
        let state = self.states.get(&service.name)?;
        let addresses = state
            .observed
            .as_ref()
            .map(service_addresses)
            .unwrap_or_default();
        if addresses.is_empty() {
            let message = match &state.error {
                Some(error) => format!("Cannot write Service {name}: {error}."),
                None => format!("Service {name} has no address yet."),
            };
            return Some(Err((Reason::AddressNotAssigned, message)));
        }

        // A load balancer may ignore a requested address, so the Service's addresses are checked
        // against the Gateway's spec.
        let missing = service
            .gateway
            .requested_addresses()
            .find(|requested| !has_address(&addresses, requested));
        if let Some(address) = missing {
            let message = format!(
                "Service {name} did not get the address {address}. Its loadBalancerIP requests \
                 only the first of spec.addresses: if the load balancer needs an annotation, add \
                 it to spec.infrastructure.annotations."
            );
            return Some(Err((Reason::AddressNotUsable, message)));
        }
        Some(Ok(addresses))
    }

    pub fn diagnostic(&self) -> Option<Diagnostic> {
        let error = self
            .error
            .as_ref()
            .or_else(|| self.states.values().find_map(|state| state.error.as_ref()))?;
        Some(general_warning(
            Reason::ServiceNotWritten,
            format!("Cannot update the Services of Gateways: {error}."),
        ))
    }
}

/// Compares by value, because an address has several spellings, such as `::ffff:192.0.2.1`.
fn has_address(addresses: &[PublishedAddress], requested: &str) -> bool {
    let parse = |text: &str| text.parse().ok().map(|ip: IpAddr| ip.to_canonical());
    let Some(requested) = parse(requested) else {
        return false;
    };
    addresses.iter().any(
        |address| matches!(address, PublishedAddress::Ip(text) if parse(text) == Some(requested)),
    )
}

async fn apply(
    api: &Api<Service>,
    name: &str,
    desired: Service,
    observed: Option<Service>,
) -> ServiceState {
    let params = PatchParams::apply(MANAGER).force();
    match request(api.patch(name, &params, &Patch::Apply(&desired))).await {
        Ok(written) => ServiceState {
            applied: Some(desired),
            observed: Some(written),
            error: None,
        },
        Err(error) => ServiceState {
            applied: None,
            observed,
            error: Some(error),
        },
    }
}

async fn request<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, String> {
    match timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(kube::Error::Api(status))) => Err(status.message),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("the request to the API server timed out".into()),
    }
}

fn ports(service: &Service) -> impl Iterator<Item = &ServicePort> {
    service
        .spec
        .iter()
        .flat_map(|spec| spec.ports.iter().flatten())
}

fn target_port(port: &ServicePort) -> Option<i32> {
    match port.target_port {
        Some(IntOrString::Int(target)) => Some(target),
        _ => None,
    }
}

/// Allocates a free target port. It is random, so that a load balancer that is being deleted is
/// unlikely to reach the next Gateway.
fn allocate(taken: &mut BTreeSet<i32>) -> Option<i32> {
    (fastrand::i32(TARGET_PORTS)..TARGET_PORTS.end)
        .chain(TARGET_PORTS)
        .find(|port| taken.insert(*port))
}

/// Builds the Service port for a listener. An existing port keeps its target port, and a new one
/// gets a free target port. Returns `None` if none is free.
fn desired_port(
    protocol: PortProtocol,
    number: u16,
    observed: Option<&Service>,
    taken: &mut BTreeSet<i32>,
) -> Option<ServicePort> {
    let protocol = match protocol {
        PortProtocol::Tcp => "TCP",
        PortProtocol::Udp => "UDP",
    };
    let name = Some(format!("{}-{number}", protocol.to_lowercase()));

    let existing = observed
        .into_iter()
        .flat_map(ports)
        .find(|port| port.name == name);
    let target = match existing.and_then(target_port) {
        Some(target) => target,
        None => allocate(taken)?,
    };
    Some(ServicePort {
        name,
        protocol: Some(protocol.into()),
        port: number.into(),
        target_port: Some(IntOrString::Int(target)),
        ..ServicePort::default()
    })
}

/// Builds a Gateway's Service from the Gateway's ports and metadata, and the pod selector and
/// options of `template`.
fn desired(
    service: &GatewayService,
    template: &Service,
    observed: Option<&Service>,
    taken: &mut BTreeSet<i32>,
) -> Service {
    let gateway = &service.gateway;
    let mut labels = gateway.service_labels.clone();
    let mut annotations = gateway.load_balancer_annotations();
    let template_spec = template.spec.clone().unwrap_or_default();
    let exposure = take_exposure(gateway, &mut annotations, &template_spec);
    labels.insert(
        SERVICE_LABEL.into(),
        template.metadata.name.clone().unwrap_or_default(),
    );
    annotations.insert(GATEWAY.into(), gateway.metadata.name.to_string());

    // The template owns the Service, so that it is deleted with the installation.
    let metadata = ObjectMeta {
        name: Some(service.name.name.to_string()),
        labels: Some(labels),
        annotations: Some(annotations),
        owner_references: template.owner_ref(&()).map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };

    let mut ports = Vec::new();

    // A port is omitted if no target port is free.
    for &(protocol, number) in &service.ports {
        ports.extend(desired_port(protocol, number, observed, taken));
    }

    let spec = ServiceSpec {
        ports: Some(ports),
        selector: template_spec.selector,
        ip_family_policy: template_spec.ip_family_policy,
        ..exposure
    };
    Service {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Returns the fields of a Gateway's Service that decide who can reach it. The annotation with the
/// source ranges becomes a field, because Kubernetes would ignore it in favor of the template's.
fn take_exposure(
    gateway: &Gateway,
    annotations: &mut BTreeMap<String, String>,
    template: &ServiceSpec,
) -> ServiceSpec {
    let of_type = |name: &str| ServiceSpec {
        type_: Some(name.into()),
        ..ServiceSpec::default()
    };

    // A Gateway can narrow the operator's ranges, but not widen them.
    let mut ranges = template.load_balancer_source_ranges.clone();
    if let Some(requested) = annotations.remove(SOURCE_RANGES)
        && is_internal(SOURCE_RANGES, &requested)
    {
        let allowed = source_ranges(&requested, &ranges.unwrap_or_default());

        // A load balancer without ranges would allow all clients instead of none.
        if allowed.is_empty() {
            return of_type("ClusterIP");
        }
        ranges = Some(allowed);
    }

    let external_traffic_policy = template.external_traffic_policy.clone();
    match annotations.get(SERVICE_TYPE) {
        Some(name) if name == "NodePort" => ServiceSpec {
            external_traffic_policy,
            ..of_type(name)
        },
        Some(name) if is_internal(SERVICE_TYPE, name) => of_type("ClusterIP"),
        _ => ServiceSpec {
            external_traffic_policy,
            load_balancer_ip: gateway.requested_addresses().next().map(str::to_owned),
            load_balancer_class: template.load_balancer_class.clone(),
            load_balancer_source_ranges: ranges,
            ..of_type("LoadBalancer")
        },
    }
}
