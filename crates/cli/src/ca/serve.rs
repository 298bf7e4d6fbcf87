//! `ca serve`: runs the CA in the foreground.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use portcullis_ambient::ControlPlane;
use portcullis_base::pod::PodIdentity;
use portcullis_ca::accounts::AccountOptions;
use portcullis_ca::authn::impersonation::Impersonation;
use portcullis_ca::authn::issuers::{FetchedKeys, IssuerKeySource, IssuerOptions};
use portcullis_ca::authority::{TrustWarning, TtlPolicy};
use portcullis_ca::controller::ControllerOptions;
use portcullis_ca::hosts::HostOptions;
use portcullis_ca::identity::CustomDnsNames;
use portcullis_ca::instance::{CaListeners, CaProblem, Instance, InstanceOptions};
use portcullis_ca::key::KeyAlgorithm;
use portcullis_ca::metrics::CaMetrics;
use portcullis_ca::pod_certificates::{PodCertificateOptions, SignerName};
use portcullis_ca::renewal::GracePeriod;
use portcullis_ca::roots::RootOptions;
use portcullis_ca::store::any::AnyStore;
use portcullis_daemon::runtime::termination;
use portcullis_settings::Settings;
use portcullis_settings::choices::{LogFormat, LogLevel};
use portcullis_telemetry::logging::Logging;
use prometheus_client::registry::Registry;
use tokio::sync::{Notify, watch};

use super::citadel::CitadelArgs;
use super::unsupported::UnsupportedFlags;
use super::xds::XdsArgs;
use super::{CaContext, Switch as _, duration, metrics_server, read_roots};

const DEFAULT_GRPC_ADDRESS: &str = "127.0.0.1:8060";

#[derive(Args)]
pub struct CaServeArgs {
    /// Address and port of the CSR service. Default: --grpc-port, otherwise 127.0.0.1:8060.
    #[arg(long, value_name = "ADDRESS")]
    grpc_address: Option<String>,
    /// Address and port for /metrics, /healthz and /readyz. Default: --monitoring-port, otherwise
    /// disabled.
    #[arg(long, value_name = "ADDRESS")]
    admin_address: Option<String>,
    /// Copy a file-based signing key into a Secret, so that the CA still signs after a restart if
    /// the files have become unusable.
    #[arg(long, switch(), default_value_t = false)]
    key_copy: bool,
    /// Don't copy a file-based signing key into a Secret, even with --key-copy.
    #[arg(long, switch(), default_value_t = false)]
    no_key_copy: bool,
    /// Port of the SPIFFE bundle endpoint. Default: disabled.
    #[arg(long, value_name = "PORT")]
    bundle_port: Option<u16>,
    /// Listen address for --grpc-port, --monitoring-port and --bundle-port. Default: all addresses.
    #[arg(long, value_name = "IP", env = "PORTCULLIS_CA_BIND_ADDRESS")]
    bind_address: Option<IpAddr>,
    /// DNS names and IP addresses in the CSR service's certificate. Default: localhost and the
    /// istio-ca, istio-citadel and istiod Services in the storage namespace.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    grpc_host_identities: Vec<String>,
    /// Accepted token issuer (`iss`); can be repeated, each with its own --jwks.
    #[arg(long, value_name = "ISSUER", requires = "jwks")]
    jwt_issuer: Vec<String>,
    /// The issuer's key set (JWKS): a file, reloaded on change, or an https URL, fetched every 5
    /// minutes.
    #[arg(long, value_name = "FILE|URL", requires = "jwt_issuer")]
    jwks: Vec<String>,
    /// PEM file with the roots for https URLs in --jwks. Default: the public and system roots.
    #[arg(long, value_name = "FILE", requires = "jwks")]
    jwks_roots: Option<PathBuf>,
    /// Accepted token audiences; a token must match at least one.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAMES",
        default_value = "istio-ca"
    )]
    token_audiences: Vec<String>,
    /// Cluster ID to expect in requests; an empty ID is also accepted.
    #[arg(long, value_name = "NAME", default_value = "Kubernetes")]
    cluster_id: String,
    /// Accounts that may request certificates for workloads on their node, as NAMESPACE/ACCOUNT,…
    #[arg(
        long,
        value_name = "LIST",
        default_value = "",
        env = "CA_TRUSTED_NODE_ACCOUNTS"
    )]
    trusted_node_accounts: String,
    /// Lifetime of certificates in Secrets, and the default lifetime of requested certificates.
    /// Default: 90d and 24h, respectively.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    workload_cert_ttl: Option<Duration>,
    /// Maximum lifetime of requested certificates.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "90d")]
    max_workload_cert_ttl: Duration,
    /// Lifetime of certificates in Secrets, if it differs from --workload-cert-ttl.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    secret_cert_ttl: Option<Duration>,
    /// Renew certificates in Secrets when this fraction of their lifetime (0 to 1) remains.
    #[arg(long, value_name = "RATIO", default_value_t = 0.5)]
    workload_cert_grace_period_ratio: f64,
    /// Key algorithm for certificates in Secrets.
    #[arg(long, value_enum, default_value_t = KeyAlgorithm::EcdsaP256)]
    workload_key_algorithm: KeyAlgorithm,
    /// Additional DNS names for ServiceAccounts, as ACCOUNT.NAMESPACE:DNSNAME,…
    #[arg(long, value_name = "LIST", default_value = "")]
    custom_dns_names: String,
    /// Remove inherited DNS names, such as Citadel's, from certificates in Secrets.
    #[arg(long, switch(), default_value_t = false)]
    prune_dns_names: bool,
    /// Run the CSR service without creating Secrets for ServiceAccounts.
    #[arg(long, switch(), default_value_t = false)]
    server_only: bool,
    /// Sign the PodCertificateRequests for this signer name, such as portcullis.dev/workload, and
    /// publish its ClusterTrustBundle. Requires Kubernetes 1.37.
    #[arg(long, value_name = "NAME")]
    pod_certificate_signer: Option<SignerName>,
    /// Create TLS Secrets for Ingresses that have the portcullis.dev/issue-certificate annotation.
    #[arg(long, switch(), default_value_t = false)]
    ingress_certificates: bool,
    /// How often to recheck all objects, even if no change was detected.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    resync: Duration,
    /// Minimum log level: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL", env = "PORTCULLIS_LOG_LEVEL", default_value_t = LogLevel::Info)]
    log_level: LogLevel,
    /// Log format: text or json.
    #[arg(long, value_name = "FORMAT", env = "PORTCULLIS_LOG_FORMAT", default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    #[command(flatten)]
    xds: XdsArgs,
    #[command(flatten)]
    citadel: CitadelArgs,
    #[command(flatten)]
    pub unsupported: UnsupportedFlags,
}

fn log_settings(args: &CaServeArgs) -> Settings {
    let log_level = args.citadel.log_output_level.unwrap_or(args.log_level);
    let log_format = if args.citadel.log_as_json {
        LogFormat::Json
    } else {
        args.log_format
    };
    Settings {
        log_level,
        log_format,
        ..Settings::default()
    }
}

/// Returns a flag that becomes `true` when the process is asked to terminate.
fn stop_on_termination() -> anyhow::Result<watch::Receiver<bool>> {
    let termination = termination()?;
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        termination.await;
        stop.send_replace(true);
    });
    Ok(stopped)
}

/// Starts the CA, which may have to wait for its signing certificate, and runs it until a signal.
pub async fn serve(context: CaContext, args: CaServeArgs) -> anyhow::Result<ExitCode> {
    let _logging = Logging::start(&log_settings(&args))?;
    args.unsupported.log();
    let mut setup = instance_options(&context, &args)?;
    let metrics = CaMetrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let is_waiting = metrics.is_waiting.clone();
    let stopped = stop_on_termination()?;

    let control_plane = args.xds.control_plane(&setup, &mut registry);
    setup.xds = control_plane.as_ref().map(ControlPlane::server);

    // The control plane needs the API server, and `--xds` requires this store.
    let api = match &context.store {
        AnyStore::Kubernetes(store) => Some(store.api().clone()),
        _ => None,
    };
    let namespace = context.root.storage_namespace.clone();

    // `Instance::start` reports problems while it waits for a signing certificate. This future
    // yields `None` if a signal comes first.
    let waits = Notify::new();
    let mut stop_starting = stopped.clone();
    let mut starting = pin!(async {
        let start = Instance::start(context.store, setup, metrics, |problems| {
            log(problems);
            waits.notify_one();
        });
        tokio::select! {
            instance = start => anyhow::Ok(Some((instance?, listeners(&args)?))),
            _ = stop_starting.wait_for(|stop| *stop) => Ok(None),
        }
    });

    // The admin port normally opens last. If the CA has to wait, the port opens early so that
    // probes can report that.
    let at_once = tokio::select! {
        started = &mut starting => Some(started?),
        () = waits.notified() => None,
    };

    // `at_once` is `None` while the CA waits for its certificate. With xDS, the replica is not
    // ready until it also has its first table, which is the complete configuration for the ztunnel
    // nodes.
    let is_ready = Arc::new(AtomicBool::new(
        at_once.is_some() && control_plane.is_none(),
    ));
    let admin = admin_listener(&args)?;
    let mut admin_task = None;
    if let Some(listener) = admin {
        outln!("serving /metrics on {}", listener.local_addr()?);
        let is_ready = Arc::clone(&is_ready);
        let probe = move || is_ready.load(Ordering::Relaxed) && is_waiting.get() == 0;
        let server = metrics_server::serve(listener, registry, probe, stopped.clone());
        admin_task = Some(tokio::spawn(server));
    }

    let started = match at_once {
        Some(started) => started,
        None => starting.await?,
    };

    // `started` is `None` if a signal came during the wait, and then there is nothing to run.
    if let Some((instance, listeners)) = started {
        let mut feed = None;
        if let (Some(control_plane), Some(api)) = (control_plane, api) {
            // A rollout must not replace a replica with one that has nothing to send yet.
            let first_table = control_plane.first_table();
            tokio::spawn(async move {
                first_table.await;
                is_ready.store(true, Ordering::Relaxed);
            });
            feed =
                Some(control_plane.spawn(api, &namespace, instance.pod_sink(), stopped.clone())?);
        } else {
            is_ready.store(true, Ordering::Relaxed);
        }

        print_addresses(&listeners)?;
        let feed = async move {
            match feed {
                Some(feed) => feed.await,
                None => Ok(()),
            }
        };
        let ca = async { anyhow::Ok(instance.run(listeners, stopped, log).await?) };

        // If the feed fails, the process must exit, because the nodes would get no more updates.
        tokio::try_join!(ca, async {
            feed.await.context("the xDS server has failed")
        })?;
    }

    if let Some(task) = admin_task {
        task.await?;
    }
    Ok(ExitCode::SUCCESS)
}

fn admin_listener(args: &CaServeArgs) -> anyhow::Result<Option<tokio::net::TcpListener>> {
    let address = args.admin_address.as_deref();
    let Some(listener) = listen(address, args.bind_address, args.citadel.monitoring_port)? else {
        return Ok(None);
    };
    listener.set_nonblocking(true)?;
    Ok(Some(tokio::net::TcpListener::from_std(listener)?))
}

fn print_addresses(listeners: &CaListeners) -> anyhow::Result<()> {
    if let Some(listener) = &listeners.csr {
        outln!(
            "serving istio.v1.auth.IstioCertificateService on {}",
            listener.local_addr()?
        );
    }
    if let Some(listener) = &listeners.bundle {
        outln!("serving the SPIFFE bundle on {}", listener.local_addr()?);
    }
    Ok(())
}

fn log(problems: &[CaProblem]) {
    for problem in problems {
        match problem {
            // The controller has already logged this problem.
            CaProblem::Root(_) => {}
            CaProblem::Trust(concern) if !matches!(concern, TrustWarning::Revoked(_)) => {
                tracing::warn!("the CA {problem}")
            }
            _ => tracing::error!("the CA {problem}"),
        }
    }
}

fn listeners(args: &CaServeArgs) -> anyhow::Result<CaListeners> {
    let default = args
        .citadel
        .grpc_port
        .is_none()
        .then_some(DEFAULT_GRPC_ADDRESS);
    let csr = listen(
        args.grpc_address.as_deref().or(default),
        args.bind_address,
        args.citadel.grpc_port,
    )?;
    Ok(CaListeners {
        csr,
        bundle: listen(None, args.bind_address, args.bundle_port)?,
    })
}

/// Listens on `address` if it is given, or else on `port`. Returns `None` if the port is missing or
/// 0.
fn listen(
    address: Option<&str>,
    ip: Option<IpAddr>,
    port: Option<u16>,
) -> anyhow::Result<Option<TcpListener>> {
    if let Some(address) = address {
        return TcpListener::bind(address)
            .map(Some)
            .with_context(|| format!("cannot listen on {address}"));
    }

    let Some(port @ 1..) = port else {
        return Ok(None);
    };
    // The second address is for machines without IPv6.
    let all = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
    let addresses = all.map(|any| SocketAddr::new(ip.unwrap_or(any), port));
    TcpListener::bind(addresses.as_slice())
        .map(Some)
        .with_context(|| format!("cannot listen on port {port}"))
}

fn host_identities(context: &CaContext, args: &CaServeArgs) -> Vec<String> {
    let namespace = &context.root.storage_namespace;
    let mut names = args.grpc_host_identities.clone();
    if names.is_empty() {
        names.extend(["istio-ca", "istio-citadel", "localhost", "127.0.0.1"].map(str::to_owned));
        names.extend(
            ["istio-ca", "istio-citadel", "istiod"].map(|name| format!("{name}.{namespace}.svc")),
        );
    }
    // Citadel adds this name to any list.
    if args.citadel.self_signed_ca.is_some() {
        names.push(format!("istio-citadel.{namespace}.svc.cluster.local"));
    }
    names
}

/// Pairs each `--jwt-issuer` with its `--jwks`.
fn issuers(args: &CaServeArgs) -> anyhow::Result<Vec<IssuerOptions>> {
    let mut issuers = Vec::new();
    for (issuer, keys) in args.jwt_issuer.iter().zip(&args.jwks) {
        let keys = IssuerKeySource::parse(keys)
            .map_err(|reason| anyhow::anyhow!("--jwks {keys}: {reason}"))?;
        issuers.push(IssuerOptions {
            issuer: issuer.clone(),
            keys,
        });
    }
    Ok(issuers)
}

/// Rejects flags that contradict each other.
fn check_combinations(context: &CaContext, args: &CaServeArgs) -> anyhow::Result<()> {
    if !args.citadel.namespaces().is_empty() {
        anyhow::ensure!(
            matches!(context.store, AnyStore::Kubernetes(_)),
            "--listened-namespaces requires --source kubernetes"
        );
        anyhow::ensure!(
            !args.ingress_certificates,
            "--ingress-certificates checks hosts against all namespaces: remove \
             --listened-namespaces"
        );
    }

    anyhow::ensure!(
        args.pod_certificate_signer.is_none() || matches!(context.store, AnyStore::Kubernetes(_)),
        "--pod-certificate-signer requires --source kubernetes"
    );

    // As in Citadel, port 0 disables the CSR service, unless `--grpc-address` gives it an address.
    let has_grpc = args.grpc_address.is_some() || args.citadel.grpc_port != Some(0);

    // `--server-only` creates no Secrets, so the CA needs another way to hand out certificates: the
    // CSR service, or signing PodCertificateRequests.
    anyhow::ensure!(
        !args.server_only || has_grpc || args.pod_certificate_signer.is_some(),
        "--server-only requires a --grpc-port other than 0"
    );

    if args.xds.xds {
        anyhow::ensure!(
            matches!(context.store, AnyStore::Kubernetes(_)),
            "--xds requires --source kubernetes"
        );

        // xDS is served on the same port as the CSR service.
        anyhow::ensure!(has_grpc, "--xds requires a --grpc-port other than 0");
        anyhow::ensure!(
            !args.trusted_node_accounts.trim().is_empty(),
            "--xds serves only node agents: add --trusted-node-accounts istio-system/ztunnel"
        );
        anyhow::ensure!(
            args.citadel.namespaces().is_empty(),
            "--xds needs the pods and policies of all namespaces: remove --listened-namespaces"
        );
    }
    Ok(())
}

/// Checks the flags, and translates them into the options of the CA.
fn instance_options(context: &CaContext, args: &CaServeArgs) -> anyhow::Result<InstanceOptions> {
    anyhow::ensure!(
        args.jwt_issuer.len() == args.jwks.len(),
        "each --jwt-issuer needs its own --jwks, in the same order"
    );
    let issuer_roots = args.jwks_roots.as_deref().map(read_roots).transpose()?;
    check_combinations(context, args)?;

    let default_ttl = args
        .workload_cert_ttl
        .unwrap_or(TtlPolicy::default().default);
    anyhow::ensure!(
        default_ttl.as_secs() > 0,
        "--workload-cert-ttl must be at least 1s"
    );

    let accounts = account_options(context, args)?;
    let pod_certificates =
        args.pod_certificate_signer
            .clone()
            .map(|signer| PodCertificateOptions {
                signer,
                accounts: accounts.clone(),
                kubeconfig: context.kubeconfig.clone(),
            });

    Ok(InstanceOptions {
        // A quarter of the file descriptors is left for everything else.
        max_connections: portcullis_net::files::FileLimit::of_process().0 / 4 * 3,
        controller: controller_options(context, args, accounts.clone()),
        accounts,
        source: args.citadel.ca_source(context)?,
        namespaces: args.citadel.namespaces(),
        pod_certificates,
        token_review: args.citadel.sds_enabled,
        ttl: TtlPolicy {
            default: default_ttl,
            max: args.max_workload_cert_ttl,
        },
        hosts: host_identities(context, args),
        issuers: issuers(args)?,
        issuer_roots,
        fetched_keys: FetchedKeys::default(),
        audiences: args.token_audiences.clone(),
        trusted: Impersonation::parse_trusted(&args.trusted_node_accounts)
            .map_err(anyhow::Error::msg)?,
        cluster: args.cluster_id.clone(),
        // The caller sets `xds` later. `own` is the certificate of a gateway in the same process,
        // which this command does not have.
        xds: None,
        own: None,
        pod: PodIdentity::from_environment(),
        resync: args.resync,
    })
}

/// Returns the options for the Secrets that the CA maintains for service accounts, as Citadel did.
fn account_options(context: &CaContext, args: &CaServeArgs) -> anyhow::Result<AccountOptions> {
    let (dns_names, faults) = CustomDnsNames::parse(&args.custom_dns_names);
    for fault in faults {
        tracing::warn!(%fault, "ignored an entry of --custom-dns-names");
    }
    anyhow::ensure!(
        args.secret_cert_ttl
            .is_none_or(|ttl| ttl >= Duration::from_secs(3600)),
        "--secret-cert-ttl must be at least 1h, because certificates are renewed well before they \
         expire"
    );

    let citadel = &args.citadel;
    let dns_names = citadel
        .append_dns_names
        .then(|| dns_names.with_webhooks(&context.root.storage_namespace));

    let lifetime = args
        .secret_cert_ttl
        .or(args.workload_cert_ttl)
        .unwrap_or(AccountOptions::default().lifetime);
    let grace = GracePeriod {
        ratio: args.workload_cert_grace_period_ratio,
        minimum: citadel.workload_cert_min_grace_period,
        ..GracePeriod::default()
    };
    grace.check()?;

    Ok(AccountOptions {
        trust_domain: context.root.trust_domain.clone(),
        storage_namespace: context.root.storage_namespace.clone(),
        key: args.workload_key_algorithm,
        lifetime,
        grace,
        dns_names: dns_names.unwrap_or_default(),
        ca_hosts: host_identities(context, args),
        prune_dns_names: args.prune_dns_names,
        // Namespaces in `--listened-namespaces` get Secrets regardless of their labels.
        enable_by_default: citadel.enable_namespaces_by_default || !citadel.namespaces().is_empty(),
        // ztunnel requests its certificates over gRPC, so a key in a Secret would only be a risk.
        only_accounts: args.xds.xds.then(|| args.xds.gateway_accounts.clone()),
        pkcs1: !citadel.pkcs8_keys,
        dual_use: citadel.experimental_dual_use,
    })
}

/// Returns the options for the objects that the CA maintains: its root, and the Secrets that it
/// issues.
fn controller_options(
    context: &CaContext,
    args: &CaServeArgs,
    accounts: AccountOptions,
) -> ControllerOptions {
    let hosts = HostOptions {
        storage_namespace: context.root.storage_namespace.clone(),
        key: args.workload_key_algorithm,
        lifetime: accounts.lifetime,
        grace: accounts.grace,
        reserved: host_identities(context, args),
    };
    let hosts = args.ingress_certificates.then_some(hosts);

    let root = RootOptions {
        grace_percent: args.citadel.root_grace_percent(),
        max_workload_ttl: Some(args.max_workload_cert_ttl),
        copies_key_from_files: args.key_copy && !args.no_key_copy,
        ..context.root.clone()
    };
    ControllerOptions {
        root,
        accounts: (!args.server_only).then_some(accounts),
        hosts,
        maps: context.maps,
    }
}
