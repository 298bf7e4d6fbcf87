//! A request with the configuration of its host.

use std::sync::Arc;

use crate::proxy::pipeline::connection::ClientConnection;
use crate::proxy::pipeline::receive::request::ClientRequest;
use crate::settings::Settings;
use crate::snapshot::Snapshot;
use crate::snapshot::gateways::Listener;
use crate::snapshot::hosts::Host;

#[derive(Clone, Copy)]
pub struct RouteView<'a> {
    pub request: &'a ClientRequest<'a>,
    pub snapshot: &'a Snapshot,
    /// Routes and TLS settings of the host.
    pub rules: Option<&'a Arc<Host>>,
    /// The listener of a Gateway that serves the host.
    pub listener: Option<&'a Arc<Listener>>,
}

impl<'a> RouteView<'a> {
    pub fn connection(&self) -> &'a ClientConnection {
        self.request.visitor().connection
    }

    pub fn settings(&self) -> &'a Settings {
        &self.request.visitor().settings.settings
    }
}
