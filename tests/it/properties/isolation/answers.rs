//! Everything that a client and an owner's servers can observe about a request.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;

use portcullis_testing::message::Fields;
use portcullis_testing::{TEST_TIMEOUT, eventually};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::owners::{COPY, Owner};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::site::{self, Hello};
use crate::properties::client::{Client, Probe};
use crate::properties::servers::{PROBE, Servers};

pub struct Answer {
    pub request: String,
    /// The probe's number.
    pub number: Option<usize>,
    pub seen: BTreeMap<String, String>,
}

impl Answer {
    pub fn difference(&self, after: &Self) -> String {
        let only = |sign: char, one: &Self, other: &Self| -> String {
            let changed = one
                .seen
                .iter()
                .filter(|(name, value)| other.seen.get(*name) != Some(value));
            changed
                .map(|(name, value)| format!("{sign} {name}: {value}\n"))
                .collect()
        };
        only('-', self, after) + &only('+', after, self)
    }
}

/// Returns one response for each of `owner`'s probes, then the result of a TLS 1.2 handshake. The
/// probes are sent lazily.
pub fn observe(
    owner: &Owner,
    gateway: &Gateway,
    client: &mut Client,
    servers: &Servers,
) -> impl Iterator<Item = Answer> {
    client.disconnect();
    let answers = owner
        .probes
        .iter()
        .map(|(probe, _)| answer(owner, probe, client, servers));
    answers.chain(
        owner
            .has_certificate
            .then_some(&owner.host)
            .into_iter()
            .map(|host| handshake(gateway, host)),
    )
}

/// Performs a TLS 1.2 handshake, because only that shows the effect of `ssl-ciphers`.
fn handshake(gateway: &Gateway, host: &str) -> Answer {
    let mut tcp = TcpStream::connect(gateway.https).unwrap();
    tcp.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    tcp.write_all(&site::record(&Hello::new().name(host).message()))
        .unwrap();
    let result = match site::Answer::read(tcp) {
        site::Answer::Certificate(der) => issuer(&der),
        failure => format!("{failure:?}"),
    };
    let request = format!("TLS 1.2 handshake for {host}");
    Answer {
        request,
        number: None,
        seen: [("certificate".into(), result)].into(),
    }
}

fn answer(owner: &Owner, probe: &Probe, client: &mut Client, servers: &Servers) -> Answer {
    let outcome = client.send(probe);
    let mut seen = BTreeMap::from([("status".into(), format!("{:?}", outcome.status()))]);
    if let Some(response) = &outcome.response {
        record(&mut seen, "response", &response.fields);
        seen.insert("body".into(), response.text());
    }
    if owner.has_certificate {
        seen.extend(
            outcome
                .certificate
                .map(|der| ("certificate".into(), issuer(&der))),
        );
    } else {
        // Any namespace can replace the default certificate with one for the host.
        seen.remove("response strict-transport-security");
    }
    if owner.mirrored
        && seen
            .get("response x-server")
            .is_some_and(|server| server == "web" || server == "api")
    {
        eventually(&format!("a copy of {probe}"), || {
            servers
                .arrivals(outcome.number)
                .iter()
                .any(|arrival| arrival.request.target == COPY)
        });
    }
    for arrival in servers.arrivals(outcome.number) {
        seen.insert(
            arrival.server.into(),
            format!("{} {}", arrival.request.method, arrival.request.target),
        );
        record(&mut seen, arrival.server, &arrival.request.fields);
    }
    Answer {
        request: probe.to_string(),
        number: Some(outcome.number),
        seen,
    }
}

fn record(seen: &mut BTreeMap<String, String>, place: &str, fields: &Fields) {
    for (name, _) in &fields.0 {
        let name = name.to_lowercase();
        if !["date", "x-request-id", PROBE].contains(&&*name) {
            seen.insert(
                format!("{place} {name}"),
                fields.all(&name).collect::<Vec<_>>().join(", "),
            );
        }
    }
}

/// Returns the certificate's issuer. Each namespace has its own CA.
fn issuer(der: &[u8]) -> String {
    X509Certificate::from_der(der)
        .unwrap()
        .1
        .issuer()
        .to_string()
}
