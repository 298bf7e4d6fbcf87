//! The servers, keys and settings that all set-ups share.

use std::net::{Ipv4Addr, TcpListener, TcpStream};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::grpc::Grpc;
use portcullis_testing::message::Request;
use portcullis_testing::ports;
use portcullis_testing::tcp::TcpBackend;
use portcullis_testing::wire::Wire;
use portcullis_tokens::testing::Signer;

use super::setups::{self, Setup};
use crate::fixtures::gateway;
use crate::fixtures::manifests::secret;
use crate::istio::mesh::setup::{GATEWAY, bundle};
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{gateway_class, yaml};

/// The response header with the address at which the application got the request.
pub const SERVED_AT: &str = "x-served-at";

pub struct Surroundings {
    /// The CA that issues all certificates: for hosts, backends, clients and the mesh.
    pub authority: Authority,
    pub signer: Signer,
    hosts: PemPair,
    application: TcpBackend,
    secured: Backend,
    grpc: Grpc,
    authorization: Backend,
    listener_port: u16,
}

impl Surroundings {
    pub fn start() -> Self {
        let authority = Authority::new("clients");
        let backend = authority.leaf(&["backend.shop.test"]).issue();
        // Each case has its own loopback address, because policies find a pod by its address.
        let all_addresses = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let [listener_port] = ports::free();
        Self {
            signer: Signer::new("first"),
            hosts: authority.leaf(&["*.shop.test"]).issue(),
            application: TcpBackend::serve(all_addresses, serve_application),
            secured: Backend::secured(&backend, |_, wire| respond(wire, 200, "")),
            grpc: Grpc::plain(),
            authorization: Backend::on_request(|request, wire| {
                let is_known = request.field("authorization") == Some(PASSWORD);
                respond(wire, if is_known { 200 } else { 401 }, "")
            }),
            listener_port,
            authority,
        }
    }

    /// Sets up a gateway without any case's objects.
    pub fn gateway(&self, setup: &Setup) -> gateway::Setup {
        let mut gateway = gateway::Setup::new()
            .setting("state-dir: state\nlog-level: error\naccess-log: false")
            .manifest(yaml([&gateway_class()]));
        for line in &setup.settings {
            gateway = gateway.setting(line);
        }

        if !setup.working.iter().any(|url| url.starts_with("hbone:")) {
            return gateway;
        }

        let [mesh, hbone] = ports::free();
        gateway
            .setting(&format!("mesh-port: {mesh}\nhbone-port: {hbone}"))
            .setting("hbone-certificate: default/mesh")
            .manifest(bundle(&self.authority.pem(), ""))
            .manifest(secret("mesh", &self.authority.workload(GATEWAY).issue()))
    }

    pub fn application_port(&self) -> u16 {
        self.application.address.port()
    }

    pub fn fill(&self, template: &str, case: usize) -> String {
        setups::fill(template, |name| match name {
            "N" => case.to_string(),
            "IP" => address_of(case).to_string(),
            "LOCALHOST" => Ipv4Addr::LOCALHOST.to_string(),
            "PORT" => self.application.address.port().to_string(),
            "TLSPORT" => self.secured.address().port().to_string(),
            "GRPCPORT" => self.grpc.address().port().to_string(),
            "AUTHPORT" => self.authorization.address().port().to_string(),
            "LISTENERPORT" => self.listener_port.to_string(),
            "CA" => self.authority.pem(),
            "CERTIFICATE" => self.hosts.certificates_pem(),
            "KEY" => self.hosts.key_pem.clone(),
            "USERS" => USERS.into(),
            "JWKS" => self.signer.key_set(),
            other => panic!("no value for ${other}"),
        })
    }
}

pub fn address_of(case: usize) -> Ipv4Addr {
    let first = Ipv4Addr::new(127, 1, 0, 1).to_bits();
    Ipv4Addr::from_bits(first + u32::try_from(case).unwrap())
}

fn serve_application(tcp: TcpStream) {
    const TLS_HANDSHAKE: u8 = 0x16;

    let address = tcp.local_addr().unwrap().ip();
    let mut first_byte = [0];
    if !address.is_loopback() || tcp.peek(&mut first_byte).is_err() || first_byte == [TLS_HANDSHAKE]
    {
        return;
    }

    let mut wire = Wire::plain(tcp);
    if Request::read_head(&mut wire).is_some() {
        respond(&mut wire, 200, &format!("{SERVED_AT}: {address}\r\n"));
    }
}

/// Responds and closes the connection, because an idle one for each case would use up the file
/// descriptors.
fn respond(wire: &mut Wire, status: u16, fields: &str) -> After {
    let _ = wire.send(format!(
        "HTTP/1.1 {status} \r\n{fields}Content-Length: 0\r\nConnection: close\r\n\r\n"
    ));
    After::Close
}
