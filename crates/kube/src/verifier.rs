//! Verifies the API server's certificate as kubectl does.
//!
//! webpki builds the path, and two of Go's rules are added. A certificate that is itself among the
//! roots needs no path. And a root's validity period and constraints apply, which webpki ignores.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use kube::Config;
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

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
    Inline(RootCertificates),
    /// The file is read for each handshake, so that the cluster's CA can rotate.
    File {
        path: PathBuf,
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

        Ok(match config.root_cert_file.clone() {
            Some(path) => Self::File {
                path,
                last_good: Mutex::new(roots),
            },
            None => Self::Inline(roots),
        })
    }
}

fn reload(path: &Path, last_good: &Mutex<RootCertificates>) -> RootCertificates {
    let found = certificates(&std::fs::read(path).unwrap_or_default());
    let mut roots = last_good.lock();
    if !found.is_empty() {
        *roots = found.into_iter().map(Into::into).collect();
    }
    roots.clone()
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
        matches!(self.trust, ServerTrust::AnyServer) && EndEntityCert::try_from(leaf).is_err()
    }

    fn find_path(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        roots: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let anchors: Vec<_> = roots.iter().flat_map(anchor_from_trusted_cert).collect();
        EndEntityCert::try_from(leaf)?.verify_for_usage(
            self.algorithms.all,
            &anchors,
            intermediates,
            now,
            KeyUsage::server_auth(),
            None,
            Some(&|path| check_issuers(path, roots, now)),
        )?;
        Ok(())
    }
}

/// Applies Go's issuer checks to the intermediates and the root of `path`. webpki ignores a root's
/// validity period and constraints.
fn check_issuers(
    path: &VerifiedPath<'_>,
    roots: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), webpki::Error> {
    let mut depth = 0;
    for intermediate in path.intermediate_certificates() {
        if !may_issue(&intermediate.der(), depth, now) {
            return Err(webpki::Error::UnknownIssuer);
        }
        depth += 1;
    }

    // A renewed root and its expired predecessor are the same trust anchor, so one valid match is
    // enough.
    let mut candidates = roots
        .iter()
        .filter(|root| anchor_from_trusted_cert(root).is_ok_and(|anchor| anchor == *path.anchor()));
    if !candidates.any(|root| may_issue(root, depth, now)) {
        return Err(webpki::Error::UnknownIssuer);
    }
    Ok(())
}

/// Returns whether a certificate may act as an issuer. `depth` is the number of intermediates below
/// it.
fn may_issue(der: &[u8], depth: u32, now: UnixTime) -> bool {
    let Ok((_, issuer)) = parse_x509_certificate(der) else {
        return false;
    };

    let is_ca = match issuer.basic_constraints() {
        Ok(Some(constraints)) => {
            let limit = constraints.value.path_len_constraint;
            constraints.value.ca && limit.is_none_or(|limit| depth <= limit)
        }
        // Certificates before version 3 have no extensions, so Go does not require basic
        // constraints for them.
        Ok(None) => issuer.version() != X509Version::V3,
        Err(_) => false,
    };
    let signs_certificates = issuer
        .key_usage()
        .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    is_ca && signs_certificates && check_certificate(&issuer, now).is_ok()
}

/// Runs the checks that Go applies to each certificate, from the leaf to the root.
fn check_certificate(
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

    // A serial number must not be negative (RFC 5280, section 4.1.2.2).
    if matches!(certificate.raw_serial(), [0x80..=0xff, ..]) {
        return Err(CertificateError::BadEncoding);
    }

    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            // A certificate that restricts its usage must allow server authentication.
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.server_auth && !usage.any => {
                return Err(CertificateError::InvalidPurpose);
            }

            // Go recognizes these extensions, so they may be critical.
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::InhibitAnyPolicy(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}

impl ServerCertVerifier for ApiServerVerifier {
    /// Verifies the server as kubectl does: Go's checks on the leaf, its name, and then a path to a
    /// configured root.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let roots = match &self.trust {
            ServerTrust::AnyServer => return Ok(ServerCertVerified::assertion()),
            ServerTrust::System => SYSTEM_ROOTS.clone(),
            ServerTrust::Inline(roots) => roots.clone(),
            ServerTrust::File { path, last_good } => reload(path, last_good),
        };

        let (_, parsed) =
            parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
        check_certificate(&parsed, now)?;
        verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;

        // A pinned certificate needs no issuer.
        if roots.contains(leaf) {
            return Ok(ServerCertVerified::assertion());
        }

        match self.find_path(leaf, intermediates, &roots, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(webpki::Error::UnknownIssuer) => Err(CertificateError::UnknownIssuer.into()),
            Err(webpki::Error::RequiredEkuNotFoundContext(_)) => {
                Err(CertificateError::InvalidPurpose.into())
            }
            Err(other) => Err(CertificateError::Other(OtherError(Arc::new(other))).into()),
        }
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
