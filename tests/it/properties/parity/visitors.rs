//! Clients with different TLS versions, certificates, addresses and passwords.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::Ipv4Addr;
use std::sync::Arc;

use portcullis_testing::certificates::Authority;
use portcullis_testing::message::Response;
use portcullis_testing::wire::{Wire, mutual_config};
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};

use crate::fixtures::gateway::Gateway;
use crate::properties::client::{OFFICE, OUTSIDE, PASSWORD, tcp};
use crate::properties::handshakes::{AES_128, tls12_config};
use crate::properties::servers::{PROBE, Servers};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Plain,
    Tls12,
    Tls13,
}

/// The client certificate. `Web` and `Intern` are from the first CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    Anonymous,
    Web,
    Intern,
    /// A certificate with the same names as `Web`, from the second CA.
    Stranger,
}

#[derive(Debug)]
pub struct Visitor {
    pub version: Version,
    pub identity: Identity,
    source: Ipv4Addr,
    password: Option<&'static str>,
}

pub const VISITORS: [Visitor; 10] = [
    Visitor::staff(Version::Plain, Identity::Anonymous),
    Visitor::staff(Version::Tls12, Identity::Anonymous),
    Visitor::staff(Version::Tls12, Identity::Web),
    Visitor::staff(Version::Tls13, Identity::Anonymous),
    Visitor::staff(Version::Tls13, Identity::Web),
    Visitor::staff(Version::Tls13, Identity::Intern),
    Visitor::staff(Version::Tls13, Identity::Stranger),
    Visitor {
        source: OUTSIDE,
        ..Visitor::staff(Version::Tls13, Identity::Web)
    },
    Visitor {
        password: None,
        ..Visitor::staff(Version::Tls13, Identity::Web)
    },
    Visitor {
        source: OUTSIDE,
        password: None,
        ..Visitor::staff(Version::Plain, Identity::Anonymous)
    },
];

impl Visitor {
    /// Returns a visitor that passes address lists and passwords.
    const fn staff(version: Version, identity: Identity) -> Self {
        Self {
            version,
            identity,
            source: OFFICE,
            password: Some(PASSWORD),
        }
    }

    pub fn is_staff(&self) -> bool {
        self.source == OFFICE && self.password.is_some()
    }

    /// Returns a client configuration that verifies the server's certificate.
    fn config(&self, issuer: &Authority, clients: &[Authority; 2]) -> Option<ClientConfig> {
        let mut config = match self.version {
            Version::Plain => return None,
            Version::Tls12 => tls12_config(issuer, &[AES_128]),
            Version::Tls13 => {
                let mut roots = RootCertStore::empty();
                roots.add(issuer.der()).unwrap();
                ClientConfig::builder_with_provider(Arc::new(default_provider()))
                    .with_protocol_versions(&[&rustls::version::TLS13])
                    .unwrap()
                    .with_root_certificates(roots)
                    .with_no_client_auth()
            }
        };
        config.resumption = Resumption::disabled();

        let (authority, name) = match self.identity {
            Identity::Anonymous => return Some(config),
            Identity::Web => (&clients[0], "web"),
            Identity::Intern => (&clients[0], "intern"),
            Identity::Stranger => (&clients[1], "web"),
        };
        let host = format!("{name}.example");
        let leaf = authority.leaf(&[host.as_str()]).common_name(name);
        let pair = leaf.for_clients().issue();
        let mutual = mutual_config(&pair.certificates_pem(), &pair.key_pem).unwrap();
        config.client_auth_cert_resolver = mutual.client_auth_cert_resolver;
        Some(config)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// The status, or `None` if the handshake failed.
    pub status: Option<u16>,
    pub server: Option<&'static str>,
    /// The verification result for the client certificate, as the backend receives it.
    verdict: Option<String>,
    subject: Option<String>,
    has_client_certificate: bool,
    /// Distinguishes a host's exact certificate from its neighbor's wildcard.
    server_certificate: Option<u64>,
}

pub struct Visits<'a> {
    servers: &'a Servers,
    /// One configuration for each of [`VISITORS`].
    configs: Vec<Option<ClientConfig>>,
    sent: usize,
    pub statuses: BTreeSet<Option<u16>>,
}

impl<'a> Visits<'a> {
    pub fn new(servers: &'a Servers, issuer: &Authority, clients: &[Authority; 2]) -> Self {
        let configs = VISITORS.iter().map(|it| it.config(issuer, clients));
        Self {
            servers,
            configs: configs.collect(),
            sent: 0,
            statuses: BTreeSet::new(),
        }
    }

    /// Returns the responses for each of [`VISITORS`] and `paths`.
    pub fn all(&mut self, gateway: &Gateway, name: &str, paths: &[&str]) -> Vec<Vec<Answer>> {
        let mut all = Vec::new();
        for (index, visitor) in VISITORS.iter().enumerate() {
            let config = self.configs[index].clone();
            let connect = || match &config {
                Some(config) => {
                    let tcp = tcp(visitor.source, gateway.https);
                    Wire::with_config(tcp, Some(name), config.clone()).ok()
                }
                None => Some(Wire::plain(tcp(visitor.source, gateway.http))),
            };

            let mut answers = Vec::new();
            let mut open = None;
            for path in paths {
                let Some(mut wire) = open.take().or_else(connect) else {
                    break;
                };
                let Some((answer, response)) = self.get(&mut wire, visitor, name, path) else {
                    break;
                };
                answers.push(answer);
                if response.field("connection") != Some("close") {
                    open = Some(wire);
                }
            }

            // A handshake does not depend on the path.
            answers.resize(paths.len(), Answer::default());
            self.statuses.extend(answers.iter().map(|it| it.status));
            all.push(answers);
        }
        all
    }

    fn get(
        &mut self,
        wire: &mut Wire,
        visitor: &Visitor,
        name: &str,
        path: &str,
    ) -> Option<(Answer, Response)> {
        self.sent += 1;
        let number = self.sent;
        let password = match visitor.password {
            Some(password) => format!("Authorization: {password}\r\n"),
            None => String::new(),
        };
        let head =
            format!("GET {path} HTTP/1.1\r\nHost: {name}\r\n{PROBE}: {number}\r\n{password}\r\n");
        wire.send(head).ok()?;
        // With TLS 1.3, the alert for a refused certificate only arrives now.
        wire.fill().ok()?;
        let response = Response::read(wire, "GET")?;

        let arrival = self.servers.arrivals(number).pop();
        let field = |name: &str| Some(arrival.as_ref()?.request.field(name)?.to_owned());
        let is_tls = visitor.version != Version::Plain;
        let answer = Answer {
            status: Some(response.status),
            server: arrival.as_ref().map(|arrival| arrival.server),
            verdict: field("ssl-client-verify"),
            subject: field("ssl-client-subject-dn"),
            has_client_certificate: field("ssl-client-cert").is_some(),
            server_certificate: is_tls.then(|| digest(&wire.certificate())),
        };
        Some((answer, response))
    }
}

fn digest(bytes: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(bytes)
}
