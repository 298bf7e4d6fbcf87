//! Verifies the API server's certificate. rustls builds the path, and two of kubectl's rules are
//! added: a certificate that is itself among the roots needs no path, and a root only counts while
//! it is a valid CA.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use kube::Config;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::ApiError;

type RootCertificates = Arc<[CertificateDer<'static>]>;

static SYSTEM_ROOTS: LazyLock<RootCertificates> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs.into());

/// Returns the certificates of a PEM bundle, in DER. Like Go, it skips invalid ones.
pub(super) fn certificates(pem: &[u8]) -> Vec<Vec<u8>> {
    CertificateDer::pem_slice_iter(pem)
        .flatten()
        .filter(|der| parse_x509_certificate(der).is_ok())
        .map(|der| der.to_vec())
        .collect()
}

#[derive(Debug)]
pub(super) struct ApiServerVerifier {
    trust: ServerTrust,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
enum ServerTrust {
    /// `insecure-skip-tls-verify`.
    AnyServer,
    System,
    Configured {
        /// The file is read for each handshake, so that the cluster's CA can rotate.
        file: Option<PathBuf>,
        last_good: Mutex<RootCertificates>,
    },
}

impl ServerTrust {
    fn new(config: &Config) -> Result<Self, ApiError> {
        let roots: RootCertificates = match (&config.root_cert, config.accept_invalid_certs) {
            (None, true) => return Ok(Self::AnyServer),
            (None, false) => return Ok(Self::System),
            (Some(_), true) => {
                return Err(ApiError::credentials(
                    "`certificate-authority` conflicts with `insecure-skip-tls-verify`: remove one",
                ));
            }
            (Some(roots), false) => roots.iter().cloned().map(Into::into).collect(),
        };
        if roots.is_empty() {
            return Err(ApiError::credentials(
                "`certificate-authority` has no certificate in PEM",
            ));
        }

        Ok(Self::Configured {
            file: config.root_cert_file.clone(),
            last_good: Mutex::new(roots),
        })
    }

    /// Returns the current roots, or `None` if any server is accepted.
    fn roots(&self) -> Option<RootCertificates> {
        let (file, last_good) = match self {
            Self::AnyServer => return None,
            Self::System => return Some(SYSTEM_ROOTS.clone()),
            Self::Configured { file, last_good } => (file, last_good),
        };

        let pem = file.as_ref().and_then(|path| std::fs::read(path).ok());
        let found = certificates(&pem.unwrap_or_default());
        let mut roots = last_good.lock().unwrap_or_else(PoisonError::into_inner);
        if !found.is_empty() {
            *roots = found.into_iter().map(Into::into).collect();
        }
        Some(roots.clone())
    }
}

impl ApiServerVerifier {
    pub fn new(config: &Config, algorithms: WebPkiSupportedAlgorithms) -> Result<Self, ApiError> {
        Ok(Self {
            trust: ServerTrust::new(config)?,
            algorithms,
        })
    }

    /// Returns whether to skip the handshake signature check. With verification disabled, a server
    /// may present a certificate that webpki cannot parse, such as one of X.509 version 1.
    fn skips_signature_check(&self, leaf: &CertificateDer<'_>) -> bool {
        matches!(self.trust, ServerTrust::AnyServer) && ParsedCertificate::try_from(leaf).is_err()
    }
}

/// Returns whether a root may issue server certificates. rustls does not check that, so a pinned
/// server or an expired CA could otherwise vouch for others.
fn may_issue(root: &[u8], now: UnixTime) -> bool {
    let Ok((_, root)) = parse_x509_certificate(root) else {
        return false;
    };

    // Certificates before version 3 have no extensions.
    let is_ca = root.is_ca() || root.version() != X509Version::V3;
    let signs_certificates = root
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    is_ca && signs_certificates && check_dates_and_purpose(&root, now).is_ok()
}

fn check_dates_and_purpose(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = now.as_secs().cast_signed();
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }

    match certificate.extended_key_usage() {
        Ok(None) => Ok(()),
        Ok(Some(usage)) if usage.value.server_auth || usage.value.any => Ok(()),
        _ => Err(CertificateError::InvalidPurpose),
    }
}

impl ServerCertVerifier for ApiServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = self.trust.roots() else {
            return Ok(ServerCertVerified::assertion());
        };

        let (_, fields) =
            parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
        check_dates_and_purpose(&fields, now)?;
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_name(&parsed, name)?;

        // A pinned certificate needs no issuer.
        if roots.contains(leaf) {
            return Ok(ServerCertVerified::assertion());
        }

        let mut anchors = RootCertStore::empty();
        anchors
            .add_parsable_certificates(roots.iter().filter(|root| may_issue(root, now)).cloned());
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &anchors,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips_signature_check(leaf) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips_signature_check(leaf) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
