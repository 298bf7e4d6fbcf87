//! Lists objects as JSON, for kinds or fields that the gateway itself does not read.

use anyhow::Context;
use portcullis_kube::{Api, Collection, List};
use serde_json::Value;

pub(crate) const CONFIG_MAPS: Resource = Resource::new(&["v1"], "ConfigMap", "configmaps");
pub(crate) const DAEMON_SETS: Resource = Resource::new(&["apps/v1"], "DaemonSet", "daemonsets");
pub(crate) const DEPLOYMENTS: Resource = Resource::new(&["apps/v1"], "Deployment", "deployments");
pub(crate) const INGRESS_CLASSES: Resource =
    Resource::new(&["networking.k8s.io/v1"], "IngressClass", "ingressclasses");
pub(crate) const NAMESPACES: Resource = Resource::new(&["v1"], "Namespace", "namespaces");
pub(crate) const NETWORK_POLICIES: Resource = Resource::new(
    &["networking.k8s.io/v1"],
    "NetworkPolicy",
    "networkpolicies",
);
pub(crate) const SERVICES: Resource = Resource::new(&["v1"], "Service", "services");
pub(crate) const WEBHOOKS: Resource = Resource::new(
    &["admissionregistration.k8s.io/v1"],
    "ValidatingWebhookConfiguration",
    "validatingwebhookconfigurations",
);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Resource {
    pub versions: &'static [&'static str],
    pub kind: &'static str,
    plural: &'static str,
}

impl Resource {
    const fn new(
        versions: &'static [&'static str],
        kind: &'static str,
        plural: &'static str,
    ) -> Self {
        Self {
            versions,
            kind,
            plural,
        }
    }

    /// Lists the objects of `namespace`, or of the whole cluster.
    pub async fn list(self, api: &Api, namespace: Option<&str>) -> anyhow::Result<Vec<Value>> {
        let mut collection = Collection::new(self.versions, self.plural);
        if let Some(namespace) = namespace {
            collection = collection.in_namespace(namespace);
        }

        let mut objects = Vec::new();
        let mut list = List::new(api.clone(), collection);
        loop {
            let page = list
                .next_page()
                .await
                .with_context(|| format!("cannot list {}", self.plural))?;
            objects.extend(
                page.objects
                    .iter()
                    .filter_map(|object| serde_json::to_value(&object.document).ok()),
            );
            if page.completes.is_some() {
                return Ok(objects);
            }
        }
    }
}
