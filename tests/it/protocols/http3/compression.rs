//! Certificate compression (RFC 8879).

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_testing::TEST_TIMEOUT;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::wire::client_config;
use quinn::crypto::rustls::QuicClientConfig;
use rustls::CertificateCompressionAlgorithm;
use rustls::compress::{CertDecompressor, DecompressionFailed};
use rustls::pki_types::CertificateDer;

use super::client::Http3;
use super::*;
use crate::fixtures::manifests::{self, Ingress};

#[derive(Debug, Default)]
struct Decompressor {
    was_used: AtomicBool,
}

impl CertDecompressor for Decompressor {
    fn decompress(&self, input: &[u8], output: &mut [u8]) -> Result<(), DecompressionFailed> {
        self.was_used.store(true, Ordering::Relaxed);
        brotli::Decompressor::new(input, 4096)
            .read_exact(output)
            .map_err(|_| DecompressionFailed)
    }

    fn algorithm(&self) -> CertificateCompressionAlgorithm {
        CertificateCompressionAlgorithm::Brotli
    }
}

/// Whether the gateway sends `pair`, and whether it compresses the message.
async fn handshake(gateway: &Gateway, pair: &PemPair) -> (bool, bool) {
    let (mut tls, decompressor) = (
        client_config(&[]),
        &*Box::leak(Box::<Decompressor>::default()),
    );
    tls.alpn_protocols = vec![b"h3".to_vec()];
    tls.cert_decompressors = vec![decompressor];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let client = Http3::with(gateway.https, HOST, config).await;
    let chain = client
        .quic
        .peer_identity()
        .unwrap()
        .downcast::<Vec<CertificateDer<'_>>>()
        .unwrap();
    (
        chain[0] == pair.parse().certified.cert[0],
        decompressor.was_used.load(Ordering::Relaxed),
    )
}

#[tokio::test]
async fn later_handshakes_get_the_current_chain_compressed() {
    let (backend, authority) = (
        Backend::echo(),
        Authority::new("root").intermediate("issuer"),
    );
    let [first, second] = [1, 2].map(|serial| authority.leaf(&[HOST]).serial(serial).issue());
    let gateway = Setup::new()
        .setting("use-http3: true")
        .service("web", &[backend.address()])
        .ingress(&Ingress::new("a", HOST).path("Prefix", "/", "web").tls("a"))
        .named("a.yaml", &manifests::secret("a", &first))
        .start();
    let until_compressed = async |pair| {
        let waiting = async { while handshake(&gateway, pair).await != (true, true) {} };
        tokio::time::timeout(TEST_TIMEOUT, waiting)
            .await
            .expect("a compressed chain");
    };
    assert_eq!(handshake(&gateway, &first).await, (true, false));
    until_compressed(&first).await;
    gateway.write("a.yaml", &manifests::secret("a", &second));
    until_compressed(&second).await;
    // This client offers no compression.
    assert_eq!(connect(&gateway).await.get(HOST, "/").await.status, 200);
}
