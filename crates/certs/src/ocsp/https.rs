//! TLS connections to OCSP responders and other servers of a CA with an https URL.
//!
//! OCSP responses are signed themselves; TLS only hides which certificate is requested. Therefore the responder's
//! certificate may be issued by a public root, by a root of the operator, or by the same CA that issued the checked
//! certificate, as is common in private PKIs.

use std::io;
use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::crypto::provider;

static PUBLIC_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    roots
});

/// Performs the handshake. `host` is a name, or an IP address without brackets. `anchors` are trusted in addition to
/// the public roots.
pub async fn connect<S>(stream: S, host: &str, anchors: &[CertificateDer<'_>]) -> io::Result<TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let config = client_config(anchors).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

fn client_config(anchors: &[CertificateDer<'_>]) -> Result<ClientConfig, rustls::Error> {
    let mut roots = PUBLIC_ROOTS.clone();
    // Ignores an issuer that cannot be a trust anchor.
    roots.add_parsable_certificates(anchors.iter().cloned());
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(config)
}
