//! What stops traffic when it expires, besides the served certificates. Only the admin port reads it.

use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::shared_map::SharedMap;
use portcullis_certs::lifetime::Dated;

pub type Expiries = SharedMap<Source, Arc<[Dated]>>;

/// An object in one of its roles.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source {
    pub role: Role,
    pub object: ObjectRef,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    ClientCa,
    BackendCa,
    /// Presented to backends.
    BackendCredential,
    MeshRoot,
    MeshIdentity,
}

impl Role {
    /// Name of `item` in the API and in metrics.
    pub fn name(self, item: &Dated) -> &'static str {
        match (self, item.subject.is_some()) {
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
