//! The client that observes effects.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};

use portcullis_testing::message::Response;
use portcullis_testing::wire::Wire;

use super::fixtures::{API_KEY, Fixtures};
use super::table::{Row, Transport};
use crate::properties::client::PASSWORD;

/// The response that a client gets, without the values that differ between two gateways.
#[derive(Debug, Default, PartialEq)]
pub struct Answer {
    /// The status, or `None` if the connection or the handshake fails.
    pub status: Option<u16>,
    pub backend: Option<String>,
    /// The request target that the backend received.
    target: Option<String>,
    field_names: String,
    certificate: Option<String>,
    pub serial: Option<String>,
    /// Whether a certificate is presented that a verifying client rejects.
    pub is_untrusted: bool,
}

impl Answer {
    pub fn works(&self) -> bool {
        self.status == Some(200) && self.backend.is_some() && !self.is_untrusted
    }

    /// Returns `untrusted`, the backend's name, `status CODE` or `nothing`.
    pub fn summary(&self) -> String {
        match (&self.backend, self.status) {
            _ if self.is_untrusted => "untrusted".into(),
            (Some(backend), _) => backend.clone(),
            (None, Some(status)) => format!("status {status}"),
            (None, None) => "nothing".into(),
        }
    }
}

pub fn ask(address: SocketAddr, fixtures: &Fixtures, row: &Row) -> Answer {
    let mut answer = Answer::default();
    let Ok(mut wire) = connect(address, fixtures, row) else {
        return answer;
    };
    if row.over == Transport::Https {
        (answer.certificate, answer.serial) =
            fixtures.identify(&wire.certificate(), &row.name).unzip();
        let tcp = TcpStream::connect(address).unwrap();
        answer.is_untrusted =
            Wire::with_config(tcp, Some(&row.host()), fixtures.verifying.clone()).is_err();
    }

    if let Some(response) = exchange(&mut wire, row) {
        let names: Vec<_> = response
            .fields
            .0
            .iter()
            .map(|(name, _)| name.as_str())
            .collect();
        answer.status = Some(response.status);
        answer.backend = response.field("backend").map(str::to_owned);
        answer.target = response.field("target").map(str::to_owned);
        answer.field_names = names.join(" ");
    }
    answer
}

fn connect(address: SocketAddr, fixtures: &Fixtures, row: &Row) -> io::Result<Wire> {
    let tcp = TcpStream::connect(address)?;
    let own = &fixtures.client;
    match row.over {
        Transport::Http | Transport::Tcp => Ok(Wire::plain(tcp)),
        Transport::Https if !row.anonymous => {
            Wire::mutual(tcp, &row.host(), &own.certificates_pem(), &own.key_pem)
        }
        Transport::Https => Wire::client(tcp, Some(&row.host()), &[]),
    }
}

fn exchange(wire: &mut Wire, row: &Row) -> Option<Response> {
    let path = row.path.as_deref().unwrap_or("/");
    let credentials = if row.anonymous {
        String::new()
    } else {
        format!("Authorization: {PASSWORD}\r\nX-API-Key: {API_KEY}\r\n")
    };
    let host = row.host();
    wire.send(format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\n{credentials}\r\n"
    ))
    .ok()?;

    // With TLS 1.3, the alert about a client certificate arrives after the handshake.
    if let Err(error) = wire.fill() {
        assert_ne!(error.kind(), ErrorKind::WouldBlock, "{host} hangs");
        return None;
    }
    Response::read(wire, "GET")
}
