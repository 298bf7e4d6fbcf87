//! What the stage passes on to access control.

use std::sync::Arc;

use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::routing::hosts::Route;

use crate::pipeline::access::certificate::CertificateFields;

/// The route of a request, before its access rules have run.
pub struct Matched {
    pub route: Arc<Route>,
    /// Set if the host requests client certificates.
    pub certificate: Option<Box<CertificateFields>>,
    /// At a waypoint: the Service of the tunnel.
    pub service: Option<Arc<Cluster>>,
}
