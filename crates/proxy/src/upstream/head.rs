//! Request head for a backend, for HTTP/1 and HTTP/2.

use portcullis_base::message::RequestParts;
use portcullis_snapshot::hosts::Persistence;

use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::interim::Interim;

#[derive(Clone, Copy)]
pub struct OutgoingHead<'a> {
    pub parts: &'a RequestParts,
    /// Header fields about the client.
    pub client_fields: &'a ClientFields,
    /// Receives interim responses, if the client supports them.
    pub interim: Option<&'a Interim>,
    pub persistence: Persistence,
    /// Field names keep their case over HTTP/1.
    pub keeps_case: bool,
}
