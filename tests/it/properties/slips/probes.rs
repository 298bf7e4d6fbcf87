//! Sends a set-up's probes. A probe is a URL, followed by credentials.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;

use portcullis_base::clock::now;
use portcullis_testing::hbone::NodeProxy;
use portcullis_testing::message::Response;
use portcullis_testing::wire::Wire;
use portcullis_tokens::testing::Signer;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use tokio::runtime::{Builder, Runtime};

use super::surroundings::{SERVED_AT, Surroundings, address_of};
use crate::fixtures::gateway::Gateway;
use crate::properties::client::{Client, OFFICE, PASSWORD, PresentedCertificate, Probe, Protocol};

const FRONTEND: &str = "spiffe://cluster.local/ns/web/sa/frontend";
const BATCH: &str = "spiffe://cluster.local/ns/jobs/sa/batch";

pub struct Prober<'a> {
    gateway: &'a Gateway,
    surroundings: &'a Surroundings,
    client: Client,
    /// A connection to the HBONE port for each identity.
    node_proxies: HashMap<&'static str, NodeProxy>,
    runtime: Runtime,
}

impl<'a> Prober<'a> {
    pub fn new(gateway: &'a Gateway, surroundings: &'a Surroundings) -> Self {
        Self {
            gateway,
            surroundings,
            client: Client::new(gateway, &surroundings.authority),
            node_proxies: HashMap::new(),
            runtime: Builder::new_current_thread().enable_all().build().unwrap(),
        }
    }

    /// Whether one of this case's backends responds. Another case's object that has lost its host
    /// does not count.
    pub fn is_served(&mut self, line: &'static str, case: usize) -> bool {
        let mut words = line.split(' ');
        let (scheme, rest) = words.next().unwrap().split_once("://").expect(line);
        let (host, path) = rest.split_at(rest.find('/').expect(line));
        let fill = |template| self.surroundings.fill(template, case);

        let mut probe = Probe::new(Protocol::Plain, &fill(host), "/");
        // A `Probe`'s path is static, so it is leaked. Each is only a few bytes.
        probe.path = fill(path).leak();
        let mut identity = None;
        for word in words {
            match word {
                "frontend" => identity = Some(FRONTEND),
                "batch" => identity = Some(BATCH),
                credential => self.add_credential(&mut probe, credential),
            }
        }

        let response = match scheme {
            "http" => self.over_plain_http(probe),
            "https" => self.over_tls(probe, Protocol::Http2),
            // The backend completes this handshake, and has only HTTP/1.1.
            "tls" => self.over_tls(probe, Protocol::Http1),
            "tcp" => over_tcp(&probe),
            "hbone" => self.over_hbone(&probe, identity.expect(line)),
            other => panic!("unknown scheme {other}"),
        };
        let own_address = address_of(case).to_string();
        response.is_some_and(|response| {
            response.status == 200 && response.field(SERVED_AT).is_none_or(|at| at == own_address)
        })
    }

    fn add_credential(&self, probe: &mut Probe, credential: &str) {
        let signer = &self.surroundings.signer;
        match credential {
            "office" => probe.peer.source = OFFICE,
            "certificate" => probe.peer.certificate = Some(PresentedCertificate::Trusted),
            "untrusted-certificate" => {
                probe.peer.certificate = Some(PresentedCertificate::Untrusted)
            }
            "password" => _ = probe.field("authorization", PASSWORD),
            "token" => self.add_token(probe, signer, "shop"),
            "token-for-blog" => self.add_token(probe, signer, "blog"),
            "forged-token" => self.add_token(probe, &Signer::new("first"), "shop"),
            other => panic!("unknown credential {other}"),
        }
    }

    fn add_token(&self, probe: &mut Probe, signer: &Signer, audience: &str) {
        let issuer = self.surroundings.fill("http://$LOCALHOST:$AUTHPORT", 0);
        let claims = json!({"iss": issuer, "aud": audience, "sub": "ann", "exp": now() + 86_400});
        probe.field("authorization", format!("Bearer {}", signer.sign(&claims)));
    }

    fn over_plain_http(&mut self, mut probe: Probe) -> Option<Response> {
        // All hosts then share a connection.
        probe.peer.sni.clear();
        self.client.send(&probe).response
    }

    fn over_tls(&mut self, mut probe: Probe, protocol: Protocol) -> Option<Response> {
        probe.peer.protocol = protocol;
        let response = self.client.send(&probe).response;
        self.client.disconnect();
        response
    }

    fn over_hbone(&mut self, probe: &Probe, identity: &'static str) -> Option<Response> {
        let node_proxy = self.node_proxies.entry(identity).or_insert_with(|| {
            let pair = self.surroundings.authority.workload(identity).issue();
            let connect = NodeProxy::connect(hbone_address(self.gateway), Some(&pair));
            self.runtime.block_on(connect).unwrap()
        });

        let bytes = self.runtime.block_on(async {
            let mut tunnel = node_proxy.open(&probe.host).await.unwrap();
            if tunnel.status != 200 {
                return None;
            }
            tunnel.send(request(probe).as_bytes()).await;
            tunnel.rest().await.ok()
        })?;

        let status_line = String::from_utf8_lossy(&bytes);
        Some(Response {
            status: status_line.split(' ').nth(1)?.parse().ok()?,
            ..Response::default()
        })
    }
}

fn hbone_address(gateway: &Gateway) -> SocketAddr {
    let settings = fs::read_to_string(gateway.path("settings.yaml")).unwrap();
    let settings: Value = serde_saphyr::from_str(&settings).unwrap();
    let port = settings["hbone-port"].as_u64().unwrap();
    SocketAddr::new(gateway.http.ip(), port.try_into().unwrap())
}

fn over_tcp(probe: &Probe) -> Option<Response> {
    let source = SocketAddr::from((probe.peer.source, 0));
    let listener: SocketAddr = probe.host.parse().unwrap();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&source.into()).unwrap();
    socket.connect(&listener.into()).ok()?;

    let mut wire = Wire::plain(socket.into());
    wire.send(request(probe)).ok()?;
    Response::read(&mut wire, "GET")
}

fn request(probe: &Probe) -> String {
    let mut head = format!("GET {} HTTP/1.1\r\nHost: {}\r\n", probe.path, probe.host);
    for (name, value) in &probe.fields {
        head += &format!("{name}: {value}\r\n");
    }
    head + "Connection: close\r\n\r\n"
}
