//! Decoding of a Pod, reduced to the fields that the gateway reads.
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};

use super::field::Short;
use super::{
    DecodeObject, Diagnostics, Element, Field, Kind, Metadata, ObjectName, is_label, ready_policy,
};

/// Pod annotation with references to `Authorization` documents.
const LISTED_POLICIES: &str = "portcullis.dev/authorization-policies";
/// Pod annotation that istio-cni writes.
const REDIRECTION: &str = "ambient.istio.io/redirection";

/// Pod annotation that Istio's injector writes.
const SIDECAR_STATUS: &str = "sidecar.istio.io/status";
const INJECT: &str = "sidecar.istio.io/inject";

/// `v1 Pod`: a workload of the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub metadata: Metadata,
    /// `status.podIPs` or `status.podIP`, canonical and without duplicates. Empty if the pod has
    /// finished, because another pod may have its address.
    pub addresses: Vec<IpAddr>,
    pub service_account: String,
    /// `metadata.uid` and `spec.nodeName`, or empty. They determine which pods' certificates a node
    /// agent may request.
    pub uid: Box<str>,
    pub node: Box<str>,
    /// The phase is `Failed`.
    pub failed: bool,
    /// `metadata.deletionTimestamp` is set.
    pub terminating: bool,
    /// The pod uses its node's address, where other processes listen too.
    pub host_network: bool,
    /// The pod or its node proxy accepts HBONE tunnels: the `ambient.istio.io/redirection`
    /// annotation is `enabled`, or the `networking.istio.io/tunnel` label or annotation contains
    /// `http`.
    pub hbone: bool,
    /// The `ambient.istio.io/redirection` annotation is `pending`: istio-cni has redirected the
    /// pod's traffic, but no ztunnel has taken it over, so the pod is cut off.
    pub awaits_ztunnel: bool,
    pub membership: Membership,
    /// The policies that the annotation lists. See [`read_listed`](Self::read_listed).
    pub listed: Vec<ObjectName>,
}

/// How a pod takes part in the mesh, as far as that changes its policies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Membership {
    /// An ambient pod, or one without mesh labels, for which the gateway may be the only enforcer.
    #[default]
    Usual,
    Sidecar,
    /// The pod has opted out, and no proxy serves it.
    Outside,
}

impl Membership {
    fn of(metadata: &Metadata) -> Self {
        let Metadata {
            labels,
            annotations,
            ..
        } = metadata;
        if annotations.contains_key(SIDECAR_STATUS) {
            return Self::Sidecar;
        }

        let inject = labels.get(INJECT).or(annotations.get(INJECT));
        let opts_out = match labels.get("istio.io/dataplane-mode") {
            Some(mode) => mode == "none",
            None => inject.is_some_and(|value| value == "false"),
        };
        let is_redirected = annotations
            .get(REDIRECTION)
            .is_some_and(|value| value != "disabled");
        if opts_out && !is_redirected && !accepts_hbone(metadata) {
            Self::Outside
        } else {
            Self::Usual
        }
    }
}

impl Pod {
    /// Decodes without diagnostics. Returns `None` without a valid name.
    pub fn read(document: &Element<'_>) -> Option<Self> {
        Self::decode(
            Metadata::read(Kind::Pod, document)?,
            &Field::root(document),
            &mut Diagnostics::new(),
        )
    }

    /// Reads the pod's policy references. Call this only for the operator's own files: in a
    /// cluster, anyone who can annotate a pod could choose its policies. An invalid reference is
    /// reported and kept as a missing policy, which denies connections.
    pub fn read_listed(&mut self, pod: &Element<'_>, diagnostics: &mut Diagnostics) {
        let annotations = pod
            .get("metadata")
            .and_then(|metadata| metadata.get("annotations"));
        let Some(value) = annotations.and_then(|annotations| annotations.get(LISTED_POLICIES))
        else {
            return;
        };

        let mut errors = Vec::new();
        let mut seen = BTreeSet::new();
        let entries = match value {
            Element::String(text) => text
                .split(',')
                .map(str::trim)
                .filter(|key| !key.is_empty())
                .collect(),
            // A value that is not a string becomes one invalid entry.
            other => vec![other.shape()],
        };

        for entry in entries {
            let key = entry
                .split_once('/')
                .filter(|(namespace, name)| is_label(namespace) && ready_policy::is_name(name));
            let listed = match key {
                Some((namespace, name)) => ObjectName::new(namespace, name),
                None => {
                    let message = format!(
                        "{} is not of the form NAMESPACE/NAME: all connections to the pod are \
                         denied",
                        super::quoted(entry)
                    );
                    errors.push(self.policy_list_error(Reason::InvalidPolicyKey, message));
                    // No policy has an empty namespace, so this one is always missing.
                    ObjectName::new("", Short(entry).to_string())
                }
            };
            if seen.insert(listed.clone()) {
                self.listed.push(listed);
            }
        }
        diagnostics.extend(errors);
    }

    /// Returns whether `other`, which lists the same address, has taken it over. The network can
    /// reuse an address before a terminating pod's status shows that it has finished.
    pub(crate) fn has_lost_address_to(&self, other: &Self) -> bool {
        // Pods on the host network really do share the address.
        if self.host_network || other.host_network {
            return false;
        }
        // If the other pod is older, its own status may be the outdated one.
        self.terminating && !other.terminating && other.metadata.created >= self.metadata.created
    }

    /// Returns an error for the annotation that lists the policies.
    pub fn policy_list_error(&self, reason: Reason, message: String) -> Diagnostic {
        let field = format!("metadata.annotations[{LISTED_POLICIES}]");
        let object = ObjectRef::new(Kind::Pod, &self.metadata.name);
        Diagnostic::new(Severity::Error, object, field, reason, message)
    }
}

impl DecodeObject for Pod {
    fn decode(
        mut metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let hbone = accepts_hbone(&metadata);

        // `pending` means that istio-cni has redirected the pod's traffic, but no ztunnel has taken
        // it over yet.
        let redirection = metadata.annotations.get(REDIRECTION);
        let awaits_ztunnel = redirection.is_some_and(|value| value == "pending");
        let membership = Membership::of(&metadata);
        // Nothing else reads the annotations, and clusters have many pods, so this saves memory.
        metadata.annotations.clear();
        let addresses = decode_addresses(object, diagnostics);

        let spec = object.member("spec");

        // Kubernetes treats an empty name as the `default` ServiceAccount.
        let account = spec
            .text_of("serviceAccountName", diagnostics)
            .filter(|name| !name.is_empty());
        let host_network = spec
            .get("hostNetwork")
            .and_then(|field| field.bool(diagnostics))
            .unwrap_or(false);
        let service_account = account.unwrap_or("default").into();

        let text = |keys| object.element().text_at::<2>(keys).unwrap_or_default();
        Some(Self {
            metadata,
            addresses,
            service_account,
            uid: text(["metadata", "uid"]).into(),
            node: text(["spec", "nodeName"]).into(),
            failed: text(["status", "phase"]) == "Failed",
            terminating: !text(["metadata", "deletionTimestamp"]).is_empty(),
            host_network,
            hbone,
            awaits_ztunnel,
            membership,
            // Only the folder source fills this in, with `read_listed`.
            listed: Vec::new(),
        })
    }
}

fn accepts_hbone(metadata: &Metadata) -> bool {
    let redirection = metadata.annotations.get(REDIRECTION);
    let has_tunnel = |values: &BTreeMap<String, String>| {
        let protocols = values.get("networking.istio.io/tunnel");
        protocols.is_some_and(|list| list.split(',').any(|protocol| protocol.trim() == "http"))
    };

    redirection.is_some_and(|value| value == "enabled")
        || has_tunnel(&metadata.labels)
        || has_tunnel(&metadata.annotations)
}

fn decode_addresses(pod: &Field<'_>, diagnostics: &mut Diagnostics) -> Vec<IpAddr> {
    let Some(status) = pod.get("status") else {
        return Vec::new();
    };
    // Another pod may already have the address of a finished one.
    if let Some("Succeeded" | "Failed") = status.text_of("phase", diagnostics) {
        return Vec::new();
    }

    let mut addresses = Vec::new();
    if let Some(field) = status.get("podIP") {
        addresses.extend(decode_address(&field, diagnostics));
    }
    addresses.extend(status.list_of("podIPs", diagnostics, |item, diagnostics| {
        decode_address(&item.get("ip")?, diagnostics)
    }));

    let mut seen = BTreeSet::new();
    addresses.retain(|address| seen.insert(*address));
    addresses
}
fn decode_address(field: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<IpAddr> {
    Some(field.address(diagnostics)?.to_canonical())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Object;
    use super::*;

    #[test]
    fn tunnel_protocols_are_a_comma_separated_list() {
        let hbone = |metadata: serde_json::Value| {
            let text = json!({ "metadata": metadata }).to_string();
            let element: Element<'_> = serde_json::from_str(&text).unwrap();
            match Object::decode("v1", "Pod", &element, &mut Diagnostics::new()).sound() {
                Some(Object::Pod(pod)) => pod.hbone,
                _ => panic!("not decoded: {text}"),
            }
        };
        let name = "networking.istio.io/tunnel";
        assert!(hbone(json!({ "name": "a", "labels": { name: "http" } })));
        assert!(hbone(
            json!({ "name": "a", "annotations": { name: "http,quic" } })
        ));
        assert!(hbone(
            json!({ "name": "a", "annotations": { name: "quic, http" } })
        ));
        assert!(!hbone(
            json!({ "name": "a", "annotations": { name: "https,none" } })
        ));
    }
}
