//! Request head for a backend, for HTTP/1 and HTTP/2.

use http::request::Parts;

use crate::proxy::exchange::headers::client_fields::ClientFields;
use crate::proxy::exchange::interim::Interim;
use crate::snapshot::hosts::Persistence;

#[derive(Clone, Copy)]
pub struct OutgoingHead<'a> {
    pub parts: &'a Parts,
    /// Header fields about the client.
    pub client_fields: &'a ClientFields,
    /// Receives interim responses, if the client supports them.
    pub interim: Option<&'a Interim>,
    pub persistence: Persistence,
}
