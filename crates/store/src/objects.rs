//! Types for the Kubernetes objects that Portcullis reads, one file for each kind.
//!
//! They contain only what `compile` needs, because full API types would take far too much memory
//! for 10,000 Secrets.
//!
//! Start reading at `kinds`. It checks a document against its kind's table in `schema`, and calls
//! the decoder. `mistakes` make an object invalid. One that cannot be used has a `coverage`.

mod authorization_policy;
pub mod backend_tls_policy;
mod cluster_trust_bundle;
mod config_map;
mod coverage;
mod declare;
mod endpoint_slice;
pub mod entries;
mod field;
pub mod foreign_policy;
pub mod gateway;
mod gateway_route;
mod ingress;
mod ingress_class;
mod kinds;
mod label_selector;
mod metadata;
mod mistakes;
mod namespace;
mod near_misses;
mod peer_authentication;
mod pod;
pub mod policy_document;
mod principal;
pub mod raw;
mod ready_policy;
pub mod reference_grant;
mod request_authentication;
mod schema;
mod secret;
mod selector;
mod service;
#[cfg(test)]
mod tests;
pub(crate) mod written_hosts;

use std::collections::BTreeMap;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::quoted;
use portcullis_base::with_kinds;

use super::table::ObjectTable;
pub use crate::routes::PathType;
pub use authorization_policy::{
    AuthorizationPolicy, ClauseValues, HttpValues, PolicyAction, PolicyClause, PolicyRule, Term,
};
pub use backend_tls_policy::BackendTlsPolicy;
pub use cluster_trust_bundle::ClusterTrustBundle;
pub use config_map::ConfigMap;
pub use coverage::{Coverage, DocumentExtent};
use declare::objects;
pub use endpoint_slice::{EndpointPort, EndpointSlice, SliceEndpoint};
pub use field::{Diagnostics, Field};
pub use gateway::{Gateway, GatewayClass, ListenerSet};
pub use gateway_route::RouteObject;
pub use ingress::{
    Ingress, IngressBackend, IngressPath, IngressRule, IngressTls, TlsHost, TlsSecretName,
};
pub use ingress_class::IngressClass;
pub use kinds::{DecodedDocument, Provenance, Unknown};
pub use namespace::Namespace;
pub use peer_authentication::{MtlsMode, PeerAuthentication};
pub use pod::{Membership, Pod};
pub use portcullis_base::document::Element;
pub use portcullis_base::names::kind::Kind;
pub use portcullis_base::names::object::{
    ObjectName, PortProtocol, ServicePortRef, is_label, is_subdomain,
};
pub use ready_policy::ReadyPolicy;
pub use reference_grant::ReferenceGrant;
pub use request_authentication::RequestAuthentication;
pub use schema::known_fields;
pub use secret::{
    ACCEPT as ACCEPT_CERTIFICATE, ACCEPT_ISSUER, Authorities, Completion, CredentialsError,
    FALLBACKS_TYPE, PairFields, REJECT_CERTIFICATE, Secret, SecretOrigin, TICKET_KEYS_TYPE,
    UserLists,
};
pub use service::{Service, ServiceKind, ServicePort};

/// The parts of `metadata` that the gateway reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub name: ObjectName,
    /// `metadata.creationTimestamp`. Objects without one sort as the newest.
    pub created: Option<Timestamp>,
    pub labels: BTreeMap<String, String>,
    /// A Secret keeps only the few annotations that the gateway reads.
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    /// Returns the sort key for conflicts: oldest first, then by namespace and name.
    pub fn age_order(&self) -> (Timestamp, &str, &str) {
        (
            self.created.unwrap_or(Timestamp::MAX),
            &self.name.namespace,
            &self.name.name,
        )
    }
}

// Each of these has a setter in `store::updates` that maintains its indexes.
with_kinds!(objects {
    AuthorizationPolicy(AuthorizationPolicy),
    BackendTlsPolicy(BackendTlsPolicy),
    ConfigMap(ConfigMap),
    EndpointSlice(EndpointSlice),
    Gateway(Box<Gateway>),
    GatewayClass(GatewayClass),
    Ingress(Ingress),
    IngressClass(IngressClass),
    ListenerSet(ListenerSet),
    PeerAuthentication(PeerAuthentication),
    Pod(Pod),
    ReferenceGrant(ReferenceGrant),
    RequestAuthentication(RequestAuthentication),
    Secret(Secret),
    Service(Service),
});

/// An object of one kind, decoded from the root of its document.
trait DecodeObject: Sized {
    /// Returns the parts that can be served, or `None` if there are none. Each error makes the
    /// object invalid.
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self>;
}

impl Object {
    pub fn kind(&self) -> Kind {
        self.identity().0
    }

    pub fn metadata(&self) -> &Metadata {
        self.identity().1
    }
}
