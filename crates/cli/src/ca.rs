//! `portcullis ca`: commands for the root, certificates and the CSR service.
//!
//! They use a state directory or the objects of a cluster. Exit codes: 0 success, 1 error or
//! negative result, 2 wrong usage.

pub(super) mod citadel;
mod csr;
mod issue;
mod metrics_server;
mod namespace;
mod output;
mod root;
mod root_view;
mod serve;
mod trust;
mod unsupported;
mod verify;
mod xds;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args, Subcommand, ValueEnum};
use portcullis_base::text;
use portcullis_ca::authority::Authority;
use portcullis_ca::bundle::RootBundle;
use portcullis_ca::certificate::RootFingerprint;
use portcullis_ca::commands::{CommandError, Commands};
use portcullis_ca::distribution::RootConfigMaps;
use portcullis_ca::identity;
use portcullis_ca::key::KeyAlgorithm;
use portcullis_ca::roots::{NextRoot, RootOptions};
use portcullis_ca::signing_ca::CaSource;
use portcullis_ca::store::any::AnyStore;
use portcullis_ca::store::directory::DirectoryStore;
use portcullis_ca::store::kubernetes::KubernetesStore;
use portcullis_daemon::runtime;
use portcullis_settings::value::parse_duration_up_to;
use time::OffsetDateTime;

use self::output::Printer;
use super::output::OutputFormat;

#[derive(Args)]
pub struct CaArgs {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Box<CaCommand>,
}

#[derive(Subcommand)]
enum CaCommand {
    /// Create the self-signed root certificate, or show the existing one.
    Init,
    /// Create the storage namespace in the cluster if it doesn't exist. The Helm chart runs this
    /// before installing.
    CreateNamespace,
    /// Show the signing certificate, the roots and the next rotation step.
    Show(root::ShowArgs),
    /// Renew the root certificate with the same key and subject.
    Rotate(root::RotateArgs),
    /// Start the next phase of a CA key rotation: trust the new root, sign with it, then remove the
    /// old one.
    RotateKey(root::RotateKeyArgs),
    /// Make workloads trust another root of the same trust domain, such as your company's before
    /// you switch to it.
    Trust(trust::CaTrustArgs),
    /// Issue a certificate with a new key.
    Issue(issue::IssueArgs),
    /// Request a certificate from a running CSR service, authenticating with a token or the
    /// certificate being renewed.
    Csr(csr::CsrArgs),
    /// Verify a certificate chain against the trusted roots.
    Verify(verify::VerifyArgs),
    /// Run the CA: serve CSRs, maintain ServiceAccount Secrets and root ConfigMaps, and renew
    /// certificates.
    #[command(args_override_self = true)]
    Serve(Box<serve::CaServeArgs>),
}

#[derive(Args)]
#[command(next_help_heading = "Options for all ca commands")]
struct Common {
    /// Where the CA reads and writes its objects.
    #[arg(long, global = true, value_enum, env = "PORTCULLIS_SOURCE", default_value_t = StoreSource::Directory)]
    source: StoreSource,
    /// Kubeconfig file. Default: the pod's ServiceAccount, then ~/.kube/config.
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        alias = "kube-config",
        env = "PORTCULLIS_KUBECONFIG"
    )]
    kubeconfig: Option<PathBuf>,
    /// Directory where Secrets and ConfigMaps are stored with --source directory.
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "PORTCULLIS_STATE_DIR",
        default_value = "portcullis-state"
    )]
    state_dir: PathBuf,
    /// Directory containing ServiceAccount, Namespace and Ingress manifests.
    #[arg(long, global = true, value_name = "DIR")]
    manifests: Vec<PathBuf>,
    /// Directory containing a plugged-in CA (ca-cert.pem, ca-key.pem, cert-chain.pem,
    /// root-cert.pem; or tls.crt, tls.key, ca.crt).
    #[arg(long, global = true, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
    /// SPIFFE trust domain. Default: cluster.local; `rotate-key` keeps the current root's subject.
    #[arg(long, global = true, value_name = "NAME")]
    trust_domain: Option<String>,
    /// Namespace of the CA's own Secret.
    #[arg(
        long,
        global = true,
        value_name = "NAMESPACE",
        alias = "citadel-storage-namespace",
        default_value = "istio-system"
    )]
    storage_namespace: String,
    /// Key algorithm for a new root certificate. Default: ecdsa-p256; `rotate-key` keeps the
    /// current root's algorithm.
    #[arg(long, global = true, value_enum)]
    key_algorithm: Option<KeyAlgorithm>,
    /// Lifetime of a new root certificate, such as 365d. Default: 3650d; commands other than
    /// `serve` use the CA service's value.
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration)]
    #[arg(
        alias = "self-signed-ca-cert-ttl",
        env = "CITADEL_SELF_SIGNED_CA_CERT_TTL"
    )]
    ca_ttl: Option<Duration>,
    /// PEM file with additional root certificates that workloads should trust.
    #[arg(long, global = true, value_name = "FILE")]
    root_cert: Option<PathBuf>,
    /// SHA-256 fingerprint of a published root that `init` and `serve` may discard to start over.
    /// Running workloads won't trust the new certificates.
    #[arg(
        long,
        global = true,
        value_name = "FINGERPRINT",
        env = "PORTCULLIS_CA_REPLACE_ROOT"
    )]
    replace_root: Option<RootFingerprint>,
    /// Output format.
    #[arg(long, global = true, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum StoreSource {
    /// A state directory and manifest directories.
    Directory,
    /// The Kubernetes API.
    Kubernetes,
}

impl CaArgs {
    /// Runs the subcommand.
    ///
    /// # Errors
    ///
    /// The command failed and the output format is text. With JSON, the error is printed here.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let output = Printer(self.common.output);
        execute(self, output).or_else(|error| output.report_error(error))
    }
}

fn execute(args: CaArgs, output: Printer) -> anyhow::Result<ExitCode> {
    let source = args.common.source;
    let state_dir = args.common.state_dir.clone();
    let result = runtime::current_thread()?.block_on(dispatch(args, output));

    // The error mentions a Secret. Without the folder, an operator could think that the cluster's
    // Secret is lost.
    if let Err(error) = &result
        && error
            .downcast_ref()
            .is_some_and(CommandError::is_missing_root)
        && source == StoreSource::Directory
    {
        anyhow::bail!(
            "{error} in the folder {}; run `ca init`, or add `--source kubernetes` for a cluster",
            state_dir.display()
        );
    }
    result
}

/// Opens the store, and runs the subcommand on it.
async fn dispatch(args: CaArgs, output: Printer) -> anyhow::Result<ExitCode> {
    if let CaCommand::Serve(serve) = &*args.command {
        serve.unsupported.check()?;
    }

    let context = CaContext::new(args.common).await?;
    match *args.command {
        CaCommand::Init => root::init(&context, output).await,
        CaCommand::CreateNamespace => namespace::create(&context).await,
        CaCommand::Show(args) => root::show(&context, args, output).await,
        CaCommand::Rotate(args) => root::rotate(&context, args, output).await,
        CaCommand::RotateKey(args) => root::rotate_key(&context, args, output).await,
        CaCommand::Trust(args) => trust::trust(&context, args, output).await,
        CaCommand::Issue(args) => issue::issue(&context, args, output).await,
        CaCommand::Csr(args) => csr::csr(&context, args, output).await,
        CaCommand::Verify(args) => verify::verify(&context, args, output).await,
        CaCommand::Serve(args) => serve::serve(context, *args).await,
    }
}

/// The state that all `ca` commands share: the store and the root options.
struct CaContext {
    store: AnyStore,
    kubeconfig: Option<PathBuf>,
    root: RootOptions,
    ca_source: CaSource,
    root_cert: Option<PathBuf>,
    maps: RootConfigMaps,
}

impl CaContext {
    /// Reads the flags that all `ca` commands share, and opens the store that they name.
    async fn new(common: Common) -> anyhow::Result<Self> {
        let trust_domain = identity::trust_domain(
            common
                .trust_domain
                .as_deref()
                .unwrap_or(identity::DEFAULT_TRUST_DOMAIN),
        )?;
        let extra_roots = match &common.root_cert {
            Some(path) => read_roots(path)?,
            None => RootBundle::default(),
        };
        let root = RootOptions {
            storage_namespace: common.storage_namespace,
            trust_domain: trust_domain.clone(),
            key: common.key_algorithm.unwrap_or_default(),
            // Only flags that were given change the next root in a rollover.
            next: NextRoot {
                organization: common.trust_domain.map(|_| trust_domain.clone()),
                key: common.key_algorithm,
                lifetime: common.ca_ttl,
            },
            lifetime: common.ca_ttl.unwrap_or(RootOptions::default().lifetime),
            extra_roots,
            replaced_root: common.replace_root,
            ..RootOptions::default()
        };

        let store = match common.source {
            StoreSource::Directory => {
                let store = DirectoryStore::new(common.state_dir, common.manifests);

                // A process that crashed during a write leaves its temporary file behind.
                store.remove_abandoned_drafts();
                AnyStore::Directory(store)
            }
            StoreSource::Kubernetes => AnyStore::Kubernetes(KubernetesStore::new(
                portcullis_kube::connect(common.kubeconfig.as_deref()).await?,
            )),
        };
        let ca_source = common.ca_dir.map_or(CaSource::Store, CaSource::Directory);
        Ok(Self {
            store,
            kubeconfig: common.kubeconfig,
            root,
            ca_source,
            root_cert: common.root_cert,
            maps: RootConfigMaps::default(),
        })
    }

    fn commands(&self) -> Commands<'_, AnyStore> {
        Commands {
            store: &self.store,
            source: &self.ca_source,
            options: &self.root,
            maps: &self.maps,
            now: now(),
        }
    }

    /// Returns the authority that a running CA would use. Warns if it differs from the one in the
    /// CA's files.
    async fn authority(&self) -> anyhow::Result<Arc<Authority>> {
        let signer = self.commands().signer().await?;
        signer.require_sound_files()?;
        for problem in &signer.problems {
            errln!("warning: {problem}");
        }
        Ok(signer.authority)
    }
}

fn now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}

fn read_roots(path: &Path) -> anyhow::Result<RootBundle> {
    let roots = RootBundle::from_pem(&read(path)?).with_context(|| path.display().to_string())?;
    anyhow::ensure!(
        !roots.is_empty(),
        "{} contains no certificate",
        path.display()
    );
    Ok(roots)
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    text::read(path).with_context(|| path.display().to_string())
}

/// Parses a duration as the settings do, with a limit that suits root certificates.
fn duration(text: &str) -> Result<Duration, &'static str> {
    const MAX: Duration = Duration::from_secs(1000 * 366 * 24 * 3600);
    parse_duration_up_to(text, MAX)
        .ok_or("expected a duration such as 90d, 24h or 1h30m, up to 1000 years")
}

/// Boolean flags as in Go programs: `--flag`, `--flag=true` or `--flag=false`.
trait Switch {
    fn switch(self) -> Self;
}

impl Switch for Arg {
    fn switch(self) -> Self {
        self.action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .value_name("BOOL")
            .value_parser(BoolishValueParser::new())
            .hide_possible_values(true)
    }
}
