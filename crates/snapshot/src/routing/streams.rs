//! Ports whose connections or datagrams are relayed unchanged to a Service.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_net::proxy_protocol::ProxyVersion;

use crate::backends::clusters::{Cluster, ClusterKey};

/// The TCP and UDP services by port.
#[derive(Clone, Debug, Default)]
pub struct Layer4Services {
    pub tcp: BTreeMap<u16, TcpService>,
    /// Separate from `ClusterMap`, because a Service may use the same port number for TCP.
    pub udp: BTreeMap<u16, Arc<Cluster>>,
}

/// The backend of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpService {
    pub cluster: Arc<ClusterKey>,
    /// Connections start with a PROXY protocol header.
    pub reads_header: bool,
    /// The PROXY protocol header that the backend gets first.
    pub proxy_header: Option<ProxyVersion>,
}
