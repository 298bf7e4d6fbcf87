//! One client for all HTTP versions, with a choice of source address and client certificate.

use std::collections::HashMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;

use http::{HeaderMap, HeaderName, Request};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::http2::Http2;
use portcullis_testing::message::Response;
use portcullis_testing::wire::{Wire, client_config, mutual_config};
use rustls::pki_types::{CertificateDer, ServerName};
use socket2::{Domain, Socket, Type};
use tokio::runtime::{self, Runtime};
use tokio_rustls::TlsConnector;

use super::servers::PROBE;
use crate::fixtures::gateway::Gateway;
use crate::protocols::http3::client::{self as http3, Http3, soon};

/// Source addresses. Address lists allow [`OFFICE_NETWORK`].
pub const OFFICE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
pub const OUTSIDE: Ipv4Addr = Ipv4Addr::LOCALHOST;
pub const OFFICE_NETWORK: &str = "127.0.0.2/31";

/// `ann:secret`, for `htpasswd` and for `Authorization`.
pub const USERS: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
pub const PASSWORD: &str = "Basic YW5uOnNlY3JldA==";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    Plain,
    Http1,
    Http2,
    Http3,
}

impl Protocol {
    pub const ALL: [Self; 4] = [Self::Plain, Self::Http1, Self::Http2, Self::Http3];

    pub fn is_http1(self) -> bool {
        matches!(self, Self::Plain | Self::Http1)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PresentedCertificate {
    Trusted,
    /// A certificate with the same subject, from a CA with the same name but another key.
    Untrusted,
}

/// Probes with the same peer share a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Peer {
    pub protocol: Protocol,
    pub source: Ipv4Addr,
    pub sni: String,
    pub certificate: Option<PresentedCertificate>,
}

#[derive(Clone)]
pub struct Probe {
    pub peer: Peer,
    /// POST has a body. CONNECT requests a WebSocket over HTTP/2 or HTTP/3.
    pub method: &'static str,
    pub host: String,
    pub path: &'static str,
    pub fields: Vec<(String, String)>,
    pub trailers: Vec<(String, String)>,
}

impl Probe {
    /// Creates a GET without credentials.
    pub fn new(protocol: Protocol, host: &str, path: &'static str) -> Self {
        let peer = Peer {
            protocol,
            source: OUTSIDE,
            sni: host.into(),
            certificate: None,
        };
        Self {
            peer,
            method: "GET",
            host: host.into(),
            path,
            fields: Vec::new(),
            trailers: Vec::new(),
        }
    }

    pub fn field(&mut self, name: impl Into<String>, value: impl Into<String>) -> &mut Self {
        self.fields.push((name.into(), value.into()));
        self
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            peer,
            method,
            host,
            path,
            fields,
            trailers,
        } = self;
        write!(
            f,
            "{peer:?}: {method} {host}{path} {fields:?}, trailers {trailers:?}"
        )
    }
}

pub struct Outcome {
    /// Identifies the probe at the servers.
    pub number: usize,
    /// The response, or `None` if the handshake or the stream failed.
    pub response: Option<Response>,
    pub certificate: Option<CertificateDer<'static>>,
}

impl Outcome {
    pub fn status(&self) -> Option<u16> {
        self.response.as_ref().map(|response| response.status)
    }
}

enum Transport {
    Http1(Wire),
    Http2(Http2),
    Http3(Http3),
}

type Connection = (Transport, Option<CertificateDer<'static>>);

pub struct Client {
    http: SocketAddr,
    https: SocketAddr,
    trusted: PemPair,
    untrusted: PemPair,
    sent: usize,
    connections: HashMap<Peer, Connection>,
    runtime: Runtime,
}

impl Client {
    /// `authority` is named `clients`, and issues [`PresentedCertificate::Trusted`].
    pub fn new(gateway: &Gateway, authority: &Authority) -> Self {
        let issue =
            |authority: &Authority| authority.leaf(&[]).common_name("ann").for_clients().issue();
        Self {
            http: gateway.http,
            https: gateway.https,
            trusted: issue(authority),
            untrusted: issue(&Authority::new("clients")),
            sent: 0,
            connections: HashMap::new(),
            runtime: runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap(),
        }
    }

    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    pub fn send(&mut self, probe: &Probe) -> Outcome {
        self.sent += 1;
        let number = self.sent;
        let mut probe = probe.clone();
        probe.field(PROBE, number.to_string());
        // The gateway may have closed an open connection after its last response.
        let open = self.connections.remove(&probe.peer);
        let result = self.runtime.block_on(async {
            if let Some(connection) = open
                && let Some(result) = exchange(connection, &probe).await
            {
                return Some(result);
            }
            exchange(self.connect(&probe.peer).await?, &probe).await
        });
        let Some((response, connection)) = result else {
            return Outcome {
                number,
                response: None,
                certificate: None,
            };
        };
        let certificate = connection.1.clone();
        if response.field("connection") != Some("close") {
            self.connections.insert(probe.peer, connection);
        }
        Outcome {
            number,
            response: Some(response),
            certificate,
        }
    }

    async fn connect(&self, peer: &Peer) -> Option<Connection> {
        let pair = peer.certificate.map(|certificate| match certificate {
            PresentedCertificate::Trusted => &self.trusted,
            PresentedCertificate::Untrusted => &self.untrusted,
        });
        match peer.protocol {
            Protocol::Plain => Some((
                Transport::Http1(Wire::plain(tcp(peer.source, self.http))),
                None,
            )),
            Protocol::Http1 => {
                let tcp = tcp(peer.source, self.https);
                let wire = match pair {
                    Some(pair) => {
                        Wire::mutual(tcp, &peer.sni, &pair.certificates_pem(), &pair.key_pem)
                    }
                    None => Wire::client(tcp, Some(&peer.sni), &["http/1.1"]),
                };
                let wire = wire.ok()?;
                let certificate = wire.certificate();
                Some((Transport::Http1(wire), Some(certificate)))
            }
            Protocol::Http2 => {
                soon(connect_http2(tcp(peer.source, self.https), &peer.sni, pair)).await
            }
            Protocol::Http3 => {
                let config = http3::config(pair);
                let mut client = Http3::handshake_from(peer.source, self.https, &peer.sni, config)
                    .await
                    .ok()?;
                client.open_uni(&http3::control(&[])).await;
                let chain = client
                    .quic
                    .peer_identity()?
                    .downcast::<Vec<CertificateDer>>()
                    .unwrap();
                Some((Transport::Http3(client), chain.first().cloned()))
            }
        }
    }
}

pub fn tcp(source: Ipv4Addr, address: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source, 0)).into()).unwrap();
    socket.connect(&address.into()).unwrap();
    socket.set_tcp_nodelay(true).unwrap();
    socket.into()
}

async fn connect_http2(tcp: TcpStream, sni: &str, pair: Option<&PemPair>) -> Option<Connection> {
    let mut config = match pair {
        Some(pair) => mutual_config(&pair.certificates_pem(), &pair.key_pem).unwrap(),
        None => client_config(&[]),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    tcp.set_nonblocking(true).unwrap();
    let (name, tcp) = (
        ServerName::try_from(sni.to_owned()),
        tokio::net::TcpStream::from_std(tcp),
    );
    let tls = TlsConnector::from(Arc::new(config))
        .connect(name.unwrap(), tcp.unwrap())
        .await
        .ok()?;
    let certificate = tls.get_ref().1.peer_certificates()?.first().cloned();
    let (sender, connection) = h2::client::handshake(tls).await.ok()?;
    Some((
        Transport::Http2(Http2 {
            sender,
            driver: tokio::spawn(connection),
        }),
        certificate,
    ))
}

const BODY: &str = "amount=100";

async fn exchange(mut connection: Connection, probe: &Probe) -> Option<(Response, Connection)> {
    let response = match &mut connection.0 {
        Transport::Http1(wire) => exchange_http1(wire, probe),
        Transport::Http2(client) => soon(exchange_http2(client, probe)).await,
        Transport::Http3(client) => exchange_http3(client, probe).await,
    };
    Some((response?, connection))
}

fn exchange_http1(wire: &mut Wire, probe: &Probe) -> Option<Response> {
    let lines = |fields: &[(String, String)]| -> String {
        fields
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect()
    };
    let Probe {
        method,
        host,
        path,
        fields,
        trailers,
        ..
    } = probe;
    let rest = match *method {
        "POST" => {
            let chunk = format!("{:x}\r\n{BODY}\r\n", BODY.len());
            format!(
                "Transfer-Encoding: chunked\r\n\r\n{chunk}0\r\n{}",
                lines(trailers)
            )
        }
        _ => String::new(),
    };
    wire.send(format!(
        "{method} {path} HTTP/1.1\r\nHost: {host}\r\n{}{rest}\r\n",
        lines(fields)
    ))
    .ok()?;
    Response::read(wire, method)
}

async fn exchange_http2(client: &mut Http2, probe: &Probe) -> Option<Response> {
    let map = |fields: &[(String, String)]| -> HeaderMap {
        fields
            .iter()
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()))
            .collect()
    };
    let url = format!("https://{}{}", probe.host, probe.path);
    let mut request = Request::builder()
        .method(probe.method)
        .uri(url)
        .body(())
        .unwrap();
    *request.headers_mut() = map(&probe.fields);
    if probe.method == "CONNECT" {
        request
            .extensions_mut()
            .insert(h2::ext::Protocol::from_static("websocket"));
    }
    let (response, mut stream) = client.begin(request, probe.method != "POST").await.ok()?;
    if probe.method == "POST" {
        // The gateway may refuse the request before it has the body.
        let _ = stream.send_data(BODY.into(), probe.trailers.is_empty());
        if !probe.trailers.is_empty() {
            let _ = stream.send_trailers(map(&probe.trailers));
        }
    }
    portcullis_testing::http2::receive(response).await.ok()
}

async fn exchange_http3(client: &Http3, probe: &Probe) -> Option<Response> {
    fn borrowed(fields: &[(String, String)]) -> Vec<(&str, &str)> {
        fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }
    if client.quic.close_reason().is_some() {
        return None;
    }
    let mut fields = borrowed(&probe.fields);
    if probe.method == "CONNECT" {
        fields.insert(0, (":protocol", "websocket"));
    }
    let mut bytes = http3::head(probe.method, &probe.host, probe.path, &fields);
    if probe.method == "POST" {
        bytes.extend(http3::frame(http3::DATA, BODY.as_bytes()));
        if !probe.trailers.is_empty() {
            bytes.extend(http3::block(&borrowed(&probe.trailers)));
        }
    }
    client.ask(&bytes).await.ok()
}
