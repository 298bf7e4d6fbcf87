//! The host in the URL of a subrequest.

use std::sync::Arc;

use crate::backends::clusters::{ClusterKey, Endpoint};

/// The kind of server that a configured URL names.
#[derive(Clone, Debug, PartialEq)]
pub enum SubrequestHost {
    /// A Service, and its DNS name as fallback if the gateway does not know the Service.
    Service(Arc<ClusterKey>, Endpoint),
    Name(Endpoint),
    /// The host depends on the request. The client can choose it, so it is never looked up in DNS.
    Variable,
}
