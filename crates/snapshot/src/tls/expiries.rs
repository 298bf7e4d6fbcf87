//! CAs, CRLs and credentials whose expiry stops traffic. Only the admin port reads them.

use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::shared_map::SharedMap;
use portcullis_certs::lifetime::ValiditySummary;

/// Certificates and CRLs with their validity, by the object that holds them.
pub type Expiries = SharedMap<ExpirySource, Arc<[ValiditySummary]>>;

/// An object in one of its roles.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExpirySource {
    pub role: ExpiryRole,
    pub object: ObjectRef,
    /// The CA file that stands for `object`.
    pub file: Option<Arc<PathBuf>>,
}

/// What the gateway uses an object for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExpiryRole {
    ClientCa,
    BackendCa,
    /// Presented to backends.
    BackendCredential,
    MeshRoot,
    MeshIdentity,
}

impl ExpiryRole {
    /// Returns the name for `item` in the API and in metrics.
    pub fn name(self, item: &ValiditySummary) -> &'static str {
        let is_certificate = item.subject.is_some();
        match (self, is_certificate) {
            (Self::ClientCa, true) => "client_ca",
            (Self::ClientCa, false) => "client_crl",
            (Self::BackendCa, true) => "backend_ca",
            (Self::BackendCa, false) => "backend_crl",
            (Self::BackendCredential, _) => "backend_credential",
            (Self::MeshRoot, true) => "mesh_root",
            (Self::MeshRoot, false) => "mesh_crl",
            (Self::MeshIdentity, _) => "mesh_identity",
        }
    }
}
