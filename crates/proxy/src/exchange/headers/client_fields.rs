//! Header fields about the client, such as `X-Forwarded-For`. They are the same for most requests
//! of a connection. They are therefore encoded once and are not copied into the header map of each
//! request.

use std::net::IpAddr;

use http::{HeaderName, HeaderValue};
use portcullis_base::fields::{AsName, Fields, Known, OwnedName};

use super::{X_FORWARDED_PROTO, X_REAL_IP};
use crate::exchange::field_line::write_field;

type ClientField = (OwnedName, HeaderValue);

/// An immutable set of these fields. Each change returns a copy.
#[derive(Default)]
pub struct ClientFields {
    fields: Vec<ClientField>,
    /// Encoded for HTTP/1.1.
    lines: Vec<u8>,
    /// The request comes from a trusted proxy.
    pub(super) is_proxied: bool,
    /// The client's addresses according to proxies, whatever header rules do to the fields. Empty if
    /// the connection's peer is the only one.
    pub reported: Box<[IpAddr]>,
    /// If set, this replaces the client's scheme in the choice between HTTP and HTTPS to a backend.
    connection_has_tls: Option<bool>,
}

impl ClientFields {
    pub fn new(client: &HeaderValue, chain: &HeaderValue, port: HeaderValue, https: bool) -> Self {
        let scheme = HeaderValue::from_static(if https { "https" } else { "http" });
        let fields = vec![
            (Known::XRealIp.as_name().into(), client.clone()),
            (Known::XForwardedFor.as_name().into(), chain.clone()),
            (Known::XForwardedPort.as_name().into(), port),
            (Known::XForwardedProto.as_name().into(), scheme.clone()),
            (Known::XForwardedScheme.as_name().into(), scheme.clone()),
            (Known::XScheme.as_name().into(), scheme),
        ];
        Self::from_fields(fields)
    }

    fn from_fields(fields: Vec<ClientField>) -> Self {
        let length = fields
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len())
            .sum();
        let mut lines = Vec::with_capacity(length);
        for (name, value) in &fields {
            write_field(&mut lines, name.as_str(), value.as_bytes());
        }
        Self {
            fields,
            lines,
            ..Self::default()
        }
    }

    fn with_fields(&self, fields: Vec<ClientField>) -> Self {
        Self {
            is_proxied: self.is_proxied,
            reported: self.reported.clone(),
            connection_has_tls: self.connection_has_tls,
            ..Self::from_fields(fields)
        }
    }

    /// Returns a copy for which `AUTO_HTTP` follows the connection instead of the client's scheme.
    pub fn on_connection(&self, has_tls: bool) -> Self {
        Self {
            connection_has_tls: Some(has_tls),
            ..self.and(&[])
        }
    }

    /// Whether a backend with `AUTO_HTTP` is reached with TLS.
    pub fn selects_tls(&self) -> bool {
        self.connection_has_tls.unwrap_or_else(|| self.is_https())
    }

    /// Returns a copy with a different value for a field, or without the field. Returns `None` if
    /// `name` is not one of the fields.
    pub fn with(&self, name: &HeaderName, value: Option<&HeaderValue>) -> Option<Self> {
        let position = self.fields.iter().position(|(known, _)| **known == *name)?;
        let mut fields = self.fields.clone();
        match value {
            Some(value) => fields.get_mut(position)?.1 = value.clone(),
            None => _ = fields.remove(position),
        }
        Some(self.with_fields(fields))
    }

    /// Returns a copy with `value` appended to a field's list. Returns `None` if `name` is not one
    /// of the fields.
    pub fn extended(&self, name: &HeaderName, value: &HeaderValue) -> Option<Self> {
        let (_, first) = self.fields.iter().find(|(known, _)| **known == *name)?;
        let joined =
            HeaderValue::from_bytes(&[first.as_bytes(), b", ", value.as_bytes()].concat()).ok()?;
        self.with(name, Some(&joined))
    }

    /// Returns a copy with further fields.
    pub fn and(&self, more: &[(HeaderName, HeaderValue)]) -> Self {
        let mut fields = self.fields.clone();
        for (name, value) in more {
            fields.push((name.clone().into(), value.clone()));
        }
        self.with_fields(fields)
    }

    /// Returns the client address that the backend gets.
    pub fn address(&self) -> Option<IpAddr> {
        let (_, value) = self.fields.iter().find(|(name, _)| **name == X_REAL_IP)?;
        value.to_str().ok()?.parse().ok()
    }

    pub fn is_https(&self) -> bool {
        self.fields
            .iter()
            .any(|(name, value)| **name == X_FORWARDED_PROTO && value == "https")
    }

    pub fn lines(&self) -> &[u8] {
        &self.lines
    }

    /// Replaces fields with the same names.
    pub fn insert_into(&self, headers: &mut Fields) {
        for (name, value) in &self.fields {
            headers.insert(name, value);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &ClientField> {
        self.fields.iter()
    }
}
