//! The TLS configuration for the API server, with the client certificate.

use std::sync::Arc;

use data_encoding::BASE64_MIME_PERMISSIVE;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use kube::Config;
use kube::config::AuthInfo;
use portcullis_base::pem;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use secrecy::ExposeSecret;
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

use super::ApiError;
use super::verifier::ApiServerVerifier;

/// Adds TLS to the connections of `inner`, for `https` URLs.
pub(super) fn connector<C>(config: &Config, inner: C) -> Result<HttpsConnector<C>, ApiError> {
    let mut builder = HttpsConnectorBuilder::new()
        .with_tls_config(client_config(config)?)
        .https_or_http();

    if let Some(name) = &config.tls_server_name {
        let name = ServerName::try_from(name.clone()).map_err(|_| {
            ApiError::credentials("`tls-server-name` is not a host name or an IP address")
        })?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(inner))
}

fn client_config(config: &Config) -> Result<ClientConfig, ApiError> {
    let provider = aws_lc_rs::default_provider();
    let verifier = ApiServerVerifier::new(config, provider.signature_verification_algorithms)?;
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(|error| ApiError::Unreachable(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    Ok(match client_certificate(&config.auth_info)? {
        Some(pair) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair))),
        None => builder.with_no_client_auth(),
    })
}

/// Loads the user's client certificate and key, if there is one, and checks that they match.
fn client_certificate(user: &AuthInfo) -> Result<Option<CertifiedKey>, ApiError> {
    let chain = data_or_file(
        "client-certificate",
        user.client_certificate_data.as_deref(),
        user.client_certificate.as_deref(),
    )?;
    let Some(chain) = chain else {
        return Ok(None);
    };
    let chain = pem::certificates(&chain).unwrap_or_default();
    let Some((_, leaf)) = chain
        .first()
        .and_then(|der| parse_x509_certificate(der).ok())
    else {
        return Err(ApiError::credentials(
            "the client certificate is not a certificate in PEM",
        ));
    };

    let key = data_or_file(
        "client-key",
        user.client_key_data
            .as_ref()
            .map(ExposeSecret::expose_secret),
        user.client_key.as_deref(),
    )?;
    let Some(key) = key.and_then(|text| signing_key(&text)) else {
        return Err(ApiError::credentials(
            "the client certificate has no usable key: expected unencrypted PEM with ECDSA, \
             Ed25519, or RSA of at least 2048 bits",
        ));
    };

    // The keys are compared here because the same check in rustls rejects X.509 version 1, which is
    // for the server to decide.
    if key.public_key().as_deref() != Some(leaf.public_key().raw) {
        return Err(ApiError::credentials(
            "the client key does not match the client certificate",
        ));
    }
    Ok(Some(CertifiedKey::new(chain, key)))
}

/// Parses a private key. Like Go, it detects the format from the contents instead of the PEM label.
fn signing_key(text: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let der = pem::private_key(text).ok()?;
    let key = PrivateKeyDer::try_from(der.as_slice()).ok()?;
    aws_lc_rs::sign::any_supported_type(&key).ok()
}

/// Decodes the field `FIELD-data`, or else reads the file that `FIELD` names.
pub(super) fn data_or_file(
    field: &str,
    data: Option<&str>,
    file: Option<&str>,
) -> Result<Option<Zeroizing<Vec<u8>>>, ApiError> {
    let bytes = match (data, file) {
        (Some(data), _) => BASE64_MIME_PERMISSIVE
            .decode(data.as_bytes())
            .map_err(|_| format!("`{field}-data` is not valid base64")),
        (None, Some(file)) => {
            std::fs::read(file).map_err(|error| format!("cannot read the `{field}` file: {error}"))
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(bytes.map_err(ApiError::Credentials)?.into()))
}
