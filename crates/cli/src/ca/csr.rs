//! `ca csr`: requests a certificate from a running CSR service.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use portcullis_ca::authn::impersonation;
use portcullis_ca::certificate::ParsedCertificate;
use portcullis_ca::key::{CaPrivateKey, KeyAlgorithm};
use portcullis_ca::proto::IstioCertificateRequest;
use portcullis_ca::proto::istio_certificate_service_client::IstioCertificateServiceClient;
use portcullis_ca::requested_services::SERVICES_ANNOTATION;
use portcullis_ca::{client, csr};
use portcullis_tls::spiffe::SpiffeId;
use prost_types::value::Kind;
use prost_types::{Struct, Value};
use rustls_pki_types::CertificateDer;

use super::issue::{IssuedBundle, write_bundle};
use super::output::{CertificateView, Printer};
use super::{CaContext, Switch as _, duration, now, read, read_roots};

#[derive(Args)]
pub struct CsrArgs {
    /// Address and port of the CSR service.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8060")]
    address: String,
    /// Name to expect in the server certificate, if it differs from the host in --address.
    #[arg(long, value_name = "NAME")]
    server_name: Option<String>,
    /// ServiceAccount token file to authenticate with.
    #[arg(long, value_name = "FILE", required_unless_present = "client_cert")]
    token: Option<PathBuf>,
    /// PEM file with the certificate chain to renew; used instead of a token.
    #[arg(long, value_name = "FILE", requires = "client_key")]
    client_cert: Option<PathBuf>,
    /// PEM file with the private key for --client-cert.
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    client_key: Option<PathBuf>,
    /// Request a certificate for another workload's SPIFFE ID (trusted node agents only).
    #[arg(long, value_name = "ID")]
    impersonate: Option<String>,
    /// PEM file with the roots used to verify the service. Default: the CA's trusted roots.
    #[arg(long, value_name = "FILE")]
    roots: Option<PathBuf>,
    /// Certificate lifetime. Default: chosen by the service.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    ttl: Option<Duration>,
    /// Key algorithm.
    #[arg(long, value_enum, default_value_t = KeyAlgorithm::EcdsaP256)]
    key: KeyAlgorithm,
    /// Output directory for cert-chain.pem, key.pem and root-cert.pem. Default: standard output.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Accept a certificate that lacks DNS names of the one that it replaces. Otherwise the command
    /// fails and writes nothing.
    #[arg(long, switch(), default_value_t = false)]
    prune_dns_names: bool,
}

/// Generates a key, requests a certificate for it as a workload would, and writes the result.
pub async fn csr(context: &CaContext, args: CsrArgs, output: Printer) -> anyhow::Result<ExitCode> {
    // Without `--roots`, the service is verified against the roots in the CA's store.
    let roots = match &args.roots {
        Some(path) => read_roots(path)?,
        None => context.authority().await?.roots().clone(),
    };
    let key = CaPrivateKey::generate(args.key)?;
    let request = request(&args, &key)?;

    let identity = identity(&args)?;
    let replaced = replaced_certificates(identity.as_ref(), args.out.as_deref());

    let anchors = roots.iter().map(ParsedCertificate::der);
    let sender = client::connect(
        &args.address,
        args.server_name.as_deref(),
        anchors,
        identity,
    )
    .await?;
    let origin = format!("https://{}", args.address).parse()?;
    let mut service =
        IstioCertificateServiceClient::with_origin(client::GrpcService(sender), origin);
    let answer = service
        .create_certificate(request)
        .await
        .map_err(|status| {
            anyhow::anyhow!(
                "the CSR service rejected the request: {} ({:?})",
                status.message(),
                status.code()
            )
        })?;

    // The service sends the leaf first and the root last.
    let chain = answer.into_inner().cert_chain;
    let (root_cert, chain) = chain
        .split_last()
        .context("the CSR service returned no certificate")?;
    let cert_chain = chain.concat();
    let leaf = ParsedCertificate::first_from_pem(cert_chain.as_bytes())?;
    anyhow::ensure!(
        leaf.public_key_info == key.public_key_info(),
        "the CSR service returned a certificate for another key"
    );

    if !args.prune_dns_names {
        for previous in &replaced {
            require_dns_names(previous, &leaf)?;
        }
    }

    let bundle = IssuedBundle {
        certificate: CertificateView::new(&leaf, now()),
        cert_chain,
        key: Some(key.to_pem().to_string()),
        root_cert: root_cert.clone(),
    };
    write_bundle(bundle, args.out.as_deref(), output)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the client certificate and the certificate in `out`, as far as they are valid.
fn replaced_certificates(
    identity: Option<&ClientKeyPair>,
    out: Option<&Path>,
) -> Vec<ParsedCertificate> {
    let presented = identity.and_then(|(chain, _)| chain.first().cloned());
    let stored = out.and_then(|out| read(&out.join("cert-chain.pem")).ok());

    let mut leaves = Vec::new();
    leaves.extend(presented.and_then(|der| ParsedCertificate::from_der(der).ok()));
    leaves.extend(stored.and_then(|pem| ParsedCertificate::first_from_pem(&pem).ok()));
    leaves.retain(|leaf| leaf.is_valid_at(now()));
    leaves
}

/// Fails if `renewed` lacks a DNS name that the same workload has in `previous`. The service does
/// not copy names from the previous certificate, or a withdrawn name would renew itself forever.
fn require_dns_names(
    previous: &ParsedCertificate,
    renewed: &ParsedCertificate,
) -> anyhow::Result<()> {
    let mut lost = previous.dns_names.clone();
    lost.retain(|name| !renewed.dns_names.contains(name));
    if lost.is_empty() || previous.uris != renewed.uris {
        return Ok(());
    }

    let id = SpiffeId::parse(renewed.uris.first().map_or("", String::as_str))?;
    let account = format!("{}.{}", id.service_account(), id.namespace());
    let entries = Vec::from_iter(lost.iter().map(|name| format!("{account}:{name}")));
    anyhow::bail!(
        "the certificate of {id} was not replaced, because the new one does not cover {}. To keep \
         the names, list the Service in the account's {SERVICES_ANNOTATION} annotation, or run \
         `ca serve` with --custom-dns-names {}, and renew again. To drop them, add \
         --prune-dns-names",
        lost.join(", "),
        entries.join(",")
    )
}

/// Builds the gRPC request for a certificate for `key`, with the caller's token if there is one.
fn request(
    args: &CsrArgs,
    key: &CaPrivateKey,
) -> anyhow::Result<tonic::Request<IstioCertificateRequest>> {
    // With 0, the service chooses its default lifetime.
    let seconds = args
        .ttl
        .map_or(0, |ttl| i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX));
    let metadata = args.impersonate.as_ref().map(|identity| {
        let value = Value {
            kind: Some(Kind::StringValue(identity.clone())),
        };
        Struct {
            fields: [(impersonation::METADATA_KEY.to_owned(), value)].into(),
        }
    });
    let message = IstioCertificateRequest {
        csr: csr::create(key)?,
        validity_duration: seconds,
        metadata,
    };

    let mut request = tonic::Request::new(message);
    if let Some(path) = &args.token {
        let token = String::from_utf8(read(path)?)
            .with_context(|| format!("{}: not a text file", path.display()))?;
        let header = format!("Bearer {}", token.trim())
            .parse()
            .context("the token contains invalid characters")?;
        request.metadata_mut().insert("authorization", header);
    }
    Ok(request)
}

type ClientKeyPair = (
    Vec<CertificateDer<'static>>,
    rustls_pki_types::PrivateKeyDer<'static>,
);

fn identity(args: &CsrArgs) -> anyhow::Result<Option<ClientKeyPair>> {
    let (Some(chain), Some(key)) = (&args.client_cert, &args.client_key) else {
        return Ok(None);
    };
    let chain =
        ParsedCertificate::from_pem(&read(chain)?).with_context(|| chain.display().to_string())?;
    let key = CaPrivateKey::from_pem(&read(key)?).with_context(|| key.display().to_string())?;
    let key = key.to_der().context("the key has an unsupported format")?;
    Ok(Some((
        chain.iter().map(|link| link.der().clone()).collect(),
        key,
    )))
}
