//! The flags of `ca serve` for its xDS server.

use clap::Args;
use portcullis_ambient::{ControlPlane, ControlPlaneOptions, XdsMetrics};
use portcullis_base::names::object::{ObjectName, is_label, is_subdomain};
use portcullis_ca::instance::InstanceOptions;
use portcullis_compile::mesh::policies::MeshSettings;
use prometheus_client::registry::Registry;

use super::Switch as _;

#[derive(Args)]
pub struct XdsArgs {
    /// Experimental: send pods, Services and policies to ztunnel over the CSR service port.
    #[arg(long, switch(), default_value_t = false)]
    pub xds: bool,
    /// With --xds: DNS domain of the cluster's Services.
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local", requires = "xds", value_parser = domain)]
    cluster_domain: String,
    /// With --xds: namespace whose policies apply to the whole mesh.
    #[arg(long, value_name = "NAMESPACE", default_value = "istio-system", requires = "xds", value_parser = namespace)]
    mesh_root_namespace: String,
    /// With --xds: trust domain alias for policies; can be repeated.
    #[arg(
        long = "trust-domain-alias",
        value_name = "NAME",
        requires = "xds",
        value_delimiter = ','
    )]
    trust_domain_aliases: Vec<String>,
    /// With --xds: the Service that exposes the gateway's HBONE port. Without it, Services that
    /// request a waypoint fail closed.
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "xds", value_parser = object_name)]
    waypoint_service: Option<ObjectName>,
    /// With --xds: the gateway's ServiceAccounts. Other accounts get a new Secret only if their
    /// namespace has the ca.istio.io/override or ca.istio.io/env label.
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "xds", value_delimiter = ',', value_parser = object_name)]
    pub gateway_accounts: Vec<ObjectName>,
    /// With --xds: controller name in waypoint GatewayClasses.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "portcullis.dev/waypoint-controller",
        requires = "xds"
    )]
    waypoint_controller: String,
}

impl XdsArgs {
    /// Creates the control plane and registers its metrics. Returns `None` without `--xds`.
    pub fn control_plane(
        &self,
        ca: &InstanceOptions,
        registry: &mut Registry,
    ) -> Option<ControlPlane> {
        if !self.xds {
            return None;
        }

        let options = ControlPlaneOptions {
            cluster: ca.cluster.clone(),
            cluster_domain: self.cluster_domain.clone(),
            mesh: MeshSettings {
                root_namespace: self.mesh_root_namespace.clone(),
                trust_domain: ca.controller.root.trust_domain.clone(),
                trust_domain_aliases: self.trust_domain_aliases.clone(),
            },
            waypoint_service: self.waypoint_service.clone(),
            waypoint_controller: self.waypoint_controller.clone(),
        };
        let metrics = XdsMetrics::default();
        metrics.register(registry);
        Some(ControlPlane::new(options, metrics))
    }
}

fn domain(text: &str) -> Result<String, &'static str> {
    is_subdomain(text)
        .then(|| text.to_owned())
        .ok_or("expected a DNS name in lower case, such as cluster.local")
}

fn namespace(text: &str) -> Result<String, &'static str> {
    is_label(text)
        .then(|| text.to_owned())
        .ok_or("expected the name of a namespace")
}

fn object_name(text: &str) -> Result<ObjectName, &'static str> {
    match text.split_once('/') {
        Some((namespace, name)) if is_label(namespace) && is_subdomain(name) => {
            Ok(ObjectName::new(namespace, name))
        }
        _ => Err("expected NAMESPACE/NAME"),
    }
}
