//! The URL of a Valkey or Redis server.

use std::fmt;

use portcullis_base::names::responder::ResponderUrl;
use serde_json::Value as Json;

use super::value::{Scalar, Unit};

const DEFAULT_PORT: u16 = 6379;

/// Has no credentials, so it may be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    pub is_tls: bool,
    /// Without brackets.
    pub host: String,
    pub port: u16,
    pub database: u16,
}

impl Scalar for ServerUrl {
    fn read(text: &str, _: Unit) -> Option<Self> {
        let (is_tls, rest) = match text.split_once("://")? {
            ("redis" | "valkey", rest) => (false, rest),
            ("rediss" | "valkeys", rest) => (true, rest),
            _ => return None,
        };
        let url = ResponderUrl::parse_trusted(&format!("http://{rest}")).ok()?;
        let has_port = rest.rsplit(']').next()?.contains(':');
        let database = match url.path.strip_prefix('/')? {
            "" => 0,
            number => number.parse().ok()?,
        };
        Some(Self {
            is_tls,
            host: url.host(),
            port: if has_port { url.port } else { DEFAULT_PORT },
            database,
        })
    }

    fn write(&self, _: Unit) -> Json {
        Json::from(self.to_string())
    }

    fn expected(_: Unit) -> String {
        "a URL such as redis://valkey:6379/0, or rediss:// for TLS, without user name and password".into()
    }

    /// Clients of these servers also take a password from the query.
    fn redacted(text: &str) -> String {
        if text.contains(['@', '?']) { "***".into() } else { text.to_owned() }
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_tls, host, port, database } = self;
        let scheme = if *is_tls { "rediss" } else { "redis" };
        let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
        write!(f, "{scheme}://{open}{host}{close}:{port}/{database}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_server_and_a_database_but_no_password() {
        let read = |text| ServerUrl::read(text, Unit::None).map(|url| url.to_string());
        for (text, written) in [
            ("valkey://Counts", "redis://counts:6379/0"),
            ("rediss://counts:80/3", "rediss://counts:80/3"),
            ("valkeys://[::1]/", "rediss://[::1]:6379/0"),
            ("redis://[::1]:7000", "redis://[::1]:7000/0"),
        ] {
            assert_eq!([read(text), read(written)], [Some(written.to_owned()), Some(written.to_owned())]);
        }
        for text in ["counts:6379", "http://counts", "redis://", "redis://counts/a", "redis://counts:0"] {
            assert_eq!(read(text), None, "{text}");
        }
        for text in ["redis://:secret@counts", "redis://counts/0?password=secret"] {
            assert!(read(text).is_none() && !ServerUrl::redacted(text).contains("secret"), "{text}");
        }
    }
}
