//! `ca issue`: issues a certificate with a new key, for workloads outside a cluster and for tests.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use portcullis_base::state_files;
use portcullis_ca::authority::TtlPolicy;
use portcullis_ca::certificate::ParsedCertificate;
use portcullis_ca::csr::PublicKey;
use portcullis_ca::identity::WorkloadNames;
use portcullis_ca::key::{KeyAlgorithm, PrivateKey};
use portcullis_tls::spiffe::SpiffeId;
use serde::Serialize;

use super::output::{CertificateView, Printer};
use super::{Context, duration, now};
use crate::output::Text;

#[derive(Args)]
pub struct IssueArgs {
    /// SPIFFE ID, such as spiffe://cluster.local/ns/default/sa/web.
    #[arg(long, value_name = "ID")]
    spiffe: String,
    /// Additional DNS name; may be repeated.
    #[arg(long, value_name = "NAME")]
    dns: Vec<String>,
    /// Lifetime of the certificate, limited by that of the CA.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "24h")]
    ttl: Duration,
    /// Key algorithm.
    #[arg(long, value_enum, default_value_t = KeyAlgorithm::EcdsaP256)]
    key: KeyAlgorithm,
    /// Directory for cert-chain.pem, key.pem and root-cert.pem. Default: standard output.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// A new certificate with its key, chain and roots, all in PEM.
#[derive(Serialize)]
pub struct IssuedBundle {
    pub certificate: CertificateView,
    pub cert_chain: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    pub root_cert: String,
}

/// Signs with the CA's key directly, so that no CSR service has to run.
pub async fn issue(
    context: &Context,
    args: IssueArgs,
    output: Printer,
) -> anyhow::Result<ExitCode> {
    let authority = context.authority().await?;
    let id = SpiffeId::parse(&args.spiffe).with_context(|| args.spiffe.clone())?;
    if id.trust_domain() != context.root.trust_domain {
        errln!(
            "warning: the trust domain of {id} is not {}: workloads of this mesh will reject the \
             certificate",
            context.root.trust_domain
        );
    }

    let names = WorkloadNames::new(id, args.dns)?;
    let seconds = i64::try_from(args.ttl.as_secs()).unwrap_or(i64::MAX);
    let ttl = TtlPolicy::default().resolve(seconds)?;
    let key = PrivateKey::generate(args.key)?;
    let issued = authority.issue(&PublicKey::from_own_key(&key), &names, ttl, now())?;
    let leaf = ParsedCertificate::from_der(issued.leaf)?;

    let bundle = IssuedBundle {
        certificate: CertificateView::new(&leaf, now()),
        cert_chain: authority.chain_pem(leaf.der()),
        key: Some(key.to_pem().to_string()),
        root_cert: authority.roots().to_pem(),
    };
    write_bundle(bundle, args.out.as_deref(), output)?;
    Ok(ExitCode::SUCCESS)
}

/// Writes the files to `folder` if there is one, and prints the rest.
pub fn write_bundle(
    mut bundle: IssuedBundle,
    folder: Option<&Path>,
    output: Printer,
) -> anyhow::Result<()> {
    let Some(folder) = folder else {
        return output.print(&bundle, |bundle| {
            let key = bundle.key.as_deref().unwrap_or_default();
            Text::document(&[&*bundle.cert_chain, key, &*bundle.root_cert].concat())
        });
    };

    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    write(&folder.join("cert-chain.pem"), &bundle.cert_chain, 0o644)?;
    // The key is taken out of the bundle, so that JSON output does not print it.
    if let Some(key) = bundle.key.take() {
        write(&folder.join("key.pem"), &key, 0o600)?;
    }
    write(&folder.join("root-cert.pem"), &bundle.root_cert, 0o644)?;

    let place = folder.display().to_string();
    output.print(&bundle, |bundle| {
        Text::from_iter([
            bundle.certificate.line(),
            format!("wrote cert-chain.pem, key.pem and root-cert.pem to {place}"),
        ])
    })
}

fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let draft = path.with_extension("draft");
    let _ = std::fs::remove_file(&draft);
    let place = || path.display().to_string();
    let staged = state_files::stage_at(&draft, mode, text.as_bytes()).with_context(place)?;
    staged
        .persist(path)
        .map_err(|failed| failed.error)
        .with_context(place)?;
    Ok(())
}
