//! Handshakes between rustls clients and a server with a resolver.

mod selection;
mod staples;

use std::sync::{Arc, Mutex};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, SupportedKxGroup, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, Connection, DigitallySignedStruct, ServerConfig,
    ServerConnection, SignatureScheme, SupportedCipherSuite,
};

use crate::crypto::provider;
use crate::{KeyPair, Resolver};

/// Accepts every certificate, so that tests see expired ones too, and records the staple.
#[derive(Debug)]
struct Recorder {
    schemes: Vec<SignatureScheme>,
    staple: Mutex<Vec<u8>>,
}

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        staple: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        *self.staple.lock().unwrap() = staple.to_vec();
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            leaf,
            signature,
            &provider().signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            leaf,
            signature,
            &provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}

struct Client {
    schemes: Vec<SignatureScheme>,
    suites: Vec<SupportedCipherSuite>,
    groups: Vec<&'static dyn SupportedKxGroup>,
}

#[derive(Debug)]
struct Served {
    chain: Vec<CertificateDer<'static>>,
    staple: Vec<u8>,
}

impl Client {
    fn new() -> Self {
        let schemes = provider()
            .signature_verification_algorithms
            .supported_schemes();
        Self {
            schemes,
            suites: provider().cipher_suites.clone(),
            groups: provider().kx_groups.clone(),
        }
    }

    /// An IP address as `name` sends no SNI.
    fn start(&self, name: &str) -> (Connection, Arc<Recorder>) {
        let recorder = Arc::new(Recorder {
            schemes: self.schemes.clone(),
            staple: Mutex::default(),
        });
        let crypto = CryptoProvider {
            cipher_suites: self.suites.clone(),
            kx_groups: self.groups.clone(),
            ..CryptoProvider::clone(&provider())
        };
        let versions: Vec<_> = self
            .suites
            .iter()
            .map(SupportedCipherSuite::version)
            .collect();
        let config =
            ClientConfig::builder_with_provider(crypto.into()).with_protocol_versions(&versions);
        let config = config
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(recorder.clone());
        let name = name.to_owned().try_into().unwrap();
        (
            ClientConnection::new(config.with_no_client_auth().into(), name)
                .unwrap()
                .into(),
            recorder,
        )
    }

    fn handshake(&self, resolver: &Arc<Resolver>, name: &str) -> Result<Served, rustls::Error> {
        let ((mut client, recorder), mut server) = (self.start(name), server(resolver));
        while client.is_handshaking() {
            receive(&mut server, &sent(&mut client))?;
            receive(&mut client, &sent(&mut server))?;
        }
        let staple = recorder.staple.lock().unwrap().clone();
        Ok(Served {
            chain: client.peer_certificates().unwrap().to_vec(),
            staple,
        })
    }

    #[track_caller]
    fn expect(&self, resolver: &Arc<Resolver>, name: &str, pair: &KeyPair) {
        assert!(
            self.handshake(resolver, name).unwrap().chain == pair.chain(),
            "{name} lacks {pair:?}"
        );
    }
}

fn server(resolver: &Arc<Resolver>) -> Connection {
    let config =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(resolver.clone());
    ServerConnection::new(config.into()).unwrap().into()
}

fn sent(connection: &mut Connection) -> Vec<u8> {
    let mut bytes = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut bytes).unwrap();
    }
    bytes
}

fn receive(connection: &mut Connection, mut bytes: &[u8]) -> Result<(), rustls::Error> {
    while !bytes.is_empty() {
        connection.read_tls(&mut bytes).unwrap();
        connection.process_new_packets()?;
    }
    Ok(())
}
