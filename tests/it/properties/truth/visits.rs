//! A client that follows redirects and verifies certificates.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use http::Uri;
use portcullis_testing::eventually;
use portcullis_testing::message::Response;
use portcullis_testing::wire::Wire;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};

use super::sites::{Address, Port, Round};

/// The generated sites need at most two redirects.
const MAX_REDIRECTS: usize = 3;

/// One request.
#[derive(Clone, Debug)]
pub struct Hop {
    /// Whether the client trusts the connection, which is always true for plain HTTP. If not, the
    /// response is the one for a client that ignores certificates.
    pub is_trusted: bool,
    /// The status, or `None` if the port is closed or the handshake fails.
    pub status: Option<u16>,
    /// The name of the backend that has responded.
    pub backend: Option<String>,
    redirect: Option<Port>,
}

/// The requests for one URL, until one is not redirected.
#[derive(Debug)]
pub struct Visit(pub Vec<Hop>);

impl Visit {
    pub fn first(&self) -> &Hop {
        &self.0[0]
    }

    pub fn last(&self) -> &Hop {
        self.0.last().unwrap()
    }

    pub fn succeeds(&self) -> bool {
        self.last().is_trusted && self.last().status == Some(200)
    }
}

/// A stand-in for DNS and the load balancers.
pub struct Network {
    /// The HTTP and HTTPS ports. The shared address maps all ports without a listener to them.
    shared: [SocketAddr; 2],
    of_listeners: BTreeMap<(Address, Port), SocketAddr>,
    config: ClientConfig,
    known: BTreeMap<(Address, Port, String), Hop>,
}

impl Network {
    /// Waits until all ports are open. `socket_of` returns the socket address for a port of a
    /// site's Gateway.
    pub fn new(
        round: &Round,
        shared: [SocketAddr; 2],
        socket_of: impl Fn(usize, u16) -> SocketAddr,
    ) -> Self {
        let mut of_listeners = BTreeMap::new();
        for (number, site) in round.sites.iter().enumerate() {
            let Some(address) = round.mode.address_of(number) else {
                continue;
            };
            for port in site.listeners.iter().map(|listener| listener.port) {
                if address != Address::Shared || !port.is_standard() {
                    let socket = socket_of(number, port.number);
                    eventually("the port is open", || TcpStream::connect(socket).is_ok());
                    of_listeners.insert((address, port), socket);
                }
            }
        }

        let mut roots = RootCertStore::empty();
        roots.add(round.authority.der()).unwrap();
        let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        // A resumed session would skip another port's certificate.
        config.resumption = Resumption::disabled();
        Self {
            shared,
            of_listeners,
            config,
            known: BTreeMap::new(),
        }
    }

    pub fn visit(&mut self, address: Address, mut port: Port, name: &str) -> Visit {
        let mut hops = Vec::new();
        loop {
            let key = (address, port, name.to_owned());
            let hop = match self.known.get(&key) {
                Some(hop) => hop.clone(),
                None => self.request(address, port, name),
            };
            self.known.insert(key, hop.clone());

            let next = hop.redirect.filter(|_| hop.is_trusted);
            hops.push(hop);
            match next {
                Some(next) if hops.len() <= MAX_REDIRECTS => port = next,
                _ => return Visit(hops),
            }
        }
    }

    fn request(&self, address: Address, port: Port, name: &str) -> Hop {
        // Any other port is closed unless a listener has it.
        let is_shared = address == Address::Shared && port.is_standard();
        let shared = is_shared.then_some(&self.shared[usize::from(port.is_tls)]);
        let socket = self.of_listeners.get(&(address, port)).or(shared);
        let (wire, is_trusted) = match socket {
            Some(socket) => self.connect(*socket, port, name),
            None => (None, false),
        };

        let response = wire.map(|mut wire| {
            let url: Uri = port.url(name).parse().unwrap();
            let host = url.authority().unwrap();
            wire.send(format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n"))
                .unwrap();
            Response::read(&mut wire, "GET").unwrap()
        });
        let response = response.as_ref();
        let location = response.and_then(|response| response.field("location"));
        Hop {
            is_trusted,
            status: response.map(|response| response.status),
            backend: response
                .filter(|response| response.status == 200)
                .map(Response::text),
            redirect: location.map(|location| {
                let url: Uri = location.parse().unwrap();
                assert_eq!((url.scheme_str(), url.host()), (Some("https"), Some(name)));
                Port::new(true, url.port_u16().unwrap_or(443))
            }),
        }
    }

    /// Connects, and also returns whether the client trusts the connection.
    fn connect(&self, socket: SocketAddr, port: Port, name: &str) -> (Option<Wire>, bool) {
        let tcp = || TcpStream::connect(socket).unwrap();
        if !port.is_tls {
            return (Some(Wire::plain(tcp())), true);
        }
        match Wire::with_config(tcp(), Some(name), self.config.clone()) {
            Ok(wire) => (Some(wire), true),
            Err(_) => (Wire::client(tcp(), Some(name), &[]).ok(), false),
        }
    }
}
