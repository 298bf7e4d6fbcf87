//! The ClusterTrustBundle of the signer. It also records which installation owns the signer name.

use portcullis_kube::ApiObject;
use serde_json::{Value, json};

use super::SignerName;
use crate::bundle::RootBundle;

/// Installations with the same storage namespace share root and leader, so it identifies the writer.
pub const OWNER: &str = "ca.portcullis.dev/storage-namespace";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTrustBundle {
    /// The annotation [`OWNER`].
    pub owner: Option<String>,
    pub pem: String,
    /// `None` if the object is not stored yet.
    pub version: Option<String>,
}

impl ClusterTrustBundle {
    /// Omits roots without `CA:TRUE`, for which the API server would reject the whole object.
    pub fn new(roots: &RootBundle, storage_namespace: &str, version: Option<String>) -> Self {
        let pem = roots.iter().filter(|root| root.permissions.is_ca).map(|root| root.to_pem()).collect();
        Self { owner: Some(storage_namespace.to_owned()), pem, version }
    }

    pub fn decode(object: &ApiObject<'_>) -> Self {
        Self {
            owner: object.document.text_at(["metadata", "annotations", OWNER]).map(str::to_owned),
            pem: object.document.text_at(["spec", "trustBundle"]).unwrap_or_default().to_owned(),
            version: Some(object.version().to_owned()),
        }
    }

    /// The object to create, or a merge patch for exactly this version.
    pub fn encode(&self, signer: &SignerName) -> Value {
        json!({
            "apiVersion": "certificates.k8s.io/v1",
            "kind": "ClusterTrustBundle",
            "metadata": {
                "name": signer.bundle_name(),
                "resourceVersion": self.version,
                "annotations": { OWNER: self.owner },
            },
            "spec": { "signerName": signer.to_string(), "trustBundle": self.pem },
        })
    }
}
