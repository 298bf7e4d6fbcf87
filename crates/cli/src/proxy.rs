//! `portcullis proxy HOST TARGET…`: generates manifests and serves them with automatic
//! certificates.

mod login;
mod sharing;
mod site;
mod target_tls;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::net::{AddrParseError, IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use aws_lc_rs::digest::{SHA256, digest};
use clap::{Args, value_parser};
use data_encoding::HEXLOWER;
use login::LoginArgs;
use portcullis_base::names::domains::{is_for_development, is_within};
use portcullis_base::outgoing::lookup::loopback_addresses;
use portcullis_base::state_files;
use portcullis_daemon::running::Registry;
use portcullis_daemon::supervisor::ShutdownOptions;
use portcullis_daemon::{running, runtime};
use portcullis_issuers::local_ca;
use portcullis_issuers::local_ca::LocalCa;
use portcullis_proxy::files::folder::PublicFolder;
use portcullis_settings::Settings;
use portcullis_snapshot::access::oidc::CALLBACK_PATH;
use portcullis_sources::sites::{SiteNaming, SiteSpec, SiteTarget};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Signal, getpid, kill_process};
use serde::{Deserialize, Serialize};
use sharing::{GatewayInfo, GatewayOptions, SharingClient, SharingServer, Sites};
use target_tls::TargetTlsArgs;
use tokio::io::AsyncReadExt;

use super::output::{is_terminal, print_error, wrong_usage};
use super::serve::Serve;
use super::trust::TrustArgs;
use crate::{container, expand, quoting};

/// Run an HTTPS reverse proxy, with no configuration file
///
/// If a proxy is already running, a second one adds its sites to the same ports until it exits.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  portcullis proxy app.localhost 3000 api.localhost http://127.0.0.1:4000
  portcullis proxy app.localhost 3000 app.localhost/api 4000 --strip-prefix
  portcullis proxy app.localhost ./dist app.localhost/api 4000 --fallback /index.html
  portcullis proxy nas.localhost https://nas.internal:5001 --target-ca nas.crt
  portcullis proxy shop.example.com 3000 --acme-email you@example.com")]
pub struct ProxyArgs {
    /// One or more host and target pairs. The host can include a path; the target is a local port,
    /// HOST:PORT, a URL, unix:/PATH or a folder
    #[arg(required = true, value_name = "HOST TARGET")]
    sites: Vec<String>,
    /// Strip the site's path prefix from requests: for HOST/api, /api/users is forwarded as /users
    #[arg(long)]
    strip_prefix: bool,
    /// The file that a folder serves in place of a missing one, for a single-page app
    #[arg(long, value_name = "FILE")]
    fallback: Option<String>,
    /// HTTP port, which redirects to HTTPS [default: the first free port from 8080; 80 with
    /// --acme-email]
    #[arg(long, value_name = "PORT", env = "PORTCULLIS_HTTP_PORT", value_parser = value_parser!(u16).range(1..))]
    #[arg(help_heading = "Listeners")]
    http_port: Option<u16>,
    /// HTTPS port [default: the first free port from 8443; 443 with --acme-email]
    #[arg(long, value_name = "PORT", env = "PORTCULLIS_HTTPS_PORT", value_parser = value_parser!(u16).range(1..))]
    #[arg(help_heading = "Listeners")]
    https_port: Option<u16>,
    /// Status page port [default: the first free port from 10254]
    #[arg(long, value_name = "PORT", env = "PORTCULLIS_ADMIN_PORT")]
    #[arg(help_heading = "Listeners")]
    admin_port: Option<u16>,
    /// Addresses to listen on [default: loopback; all with --acme-email and in the container image]
    #[arg(long, value_name = "ADDRESS", env = "PORTCULLIS_BIND_ADDRESS", value_delimiter = ',', value_parser = addresses)]
    #[arg(help_heading = "Listeners")]
    bind_address: Vec<BindAddresses>,
    /// Order publicly trusted certificates using this contact address, and accept the CA's terms of
    /// service
    #[arg(long, value_name = "EMAIL", env = "PORTCULLIS_ACME_EMAIL")]
    #[arg(help_heading = "Certificates")]
    acme_email: Option<String>,
    /// ACME directory URL [default: Let's Encrypt]
    #[arg(long, value_name = "URL", requires = "acme_email")]
    #[arg(help_heading = "Certificates")]
    acme_directory: Option<String>,
    /// Folder for the local CA and ACME certificates [default: ~/.local/share/portcullis]
    #[arg(long, value_name = "DIR", env = "PORTCULLIS_STATE_DIR")]
    #[arg(help_heading = "Certificates")]
    state_dir: Option<PathBuf>,
    /// Write the manifests to this new file and exit
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    #[command(flatten)]
    target_tls: TargetTlsArgs,
    #[command(flatten)]
    login: LoginArgs,
}

/// How long open connections may continue after Ctrl-C. A browser tab would keep its WebSocket for
/// minutes.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a command waits for a stopping gateway to release its ports.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ProxyPorts {
    http: u16,
    https: u16,
    admin: u16,
}

impl ProxyPorts {
    fn all(self) -> [u16; 3] {
        [self.http, self.https, self.admin]
    }
}

/// One value of `--bind-address`.
#[derive(Clone, Debug)]
struct BindAddresses(Vec<IpAddr>);

fn addresses(text: &str) -> Result<BindAddresses, AddrParseError> {
    Ok(BindAddresses(if text == "localhost" {
        loopback_addresses().to_vec()
    } else {
        vec![text.parse()?]
    }))
}

impl ProxyArgs {
    /// Serves the sites until the gateway exits, or with `--save` only writes their manifests.
    ///
    /// # Errors
    /// The manifests or the local CA cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        // Several commands can share a gateway, so the names of their objects must differ. Saved
        // manifests are not added to a shared gateway, and need no suffix.
        let suffix = if self.save.is_some() {
            String::new()
        } else {
            format!("-{}", std::process::id())
        };
        let (sites, secrets) = match self.read_sites(&suffix) {
            Ok(valid) => valid,
            Err(message) => return Ok(wrong_usage(message)),
        };

        // With an OIDC login, the manifests contain secrets, and the provider needs the redirect
        // URIs.
        let has_login = sites
            .iter()
            .any(|it| it.annotations.contains_key("oidc-issuer"));
        let mut manifests = expand::manifests(&sites, &suffix)?;
        for secret in secrets {
            manifests += &format!("---\n{secret}");
        }

        if let Some(file) = &self.save {
            save(file, &manifests, has_login)?;
            let flags =
                self.serve_flags(&self.options(&sites), self.select_ports(&sites, &[], None));
            outln!("Wrote {}. To serve it:", file.display());
            let flags: Vec<_> = flags.iter().map(quoting::shell).collect();
            outln!(
                "  portcullis serve {} {}",
                quoting::shell(file),
                flags.join(" ")
            );
            return Ok(ExitCode::SUCCESS);
        }

        let state_dir = state_files::folder(self.state_dir.as_deref())?;
        if self.uses_local_ca(&sites) {
            prepare_local_ca(&state_dir).map_err(container::with_volume_advice)?;
        }
        stop_with_terminal();

        let hosts = sites.iter().map(|site| site.location.to_string()).collect();
        self.serve(&state_dir, &sites, Sites { hosts, manifests }, has_login)
    }

    /// Adds the sites to a running gateway. Starts a new gateway if none is running, or when the
    /// running one stops.
    fn serve(
        &self,
        state_dir: &Path,
        sites: &[SiteSpec],
        own: Sites,
        has_login: bool,
    ) -> anyhow::Result<ExitCode> {
        let unwritable = || format!("cannot write to {}", state_dir.display());
        let options = self.options(sites);
        let mut previous = None;

        // The registry stays locked from the search until the sites are added or the new gateway is
        // registered, so that two commands don't both start a gateway.
        let (registry, taken) = loop {
            // The registry is not in /tmp, because some systems delete old files there.
            let registry = Registry::lock(state_dir).with_context(unwritable)?;
            let mut taken = Vec::new();
            let Some(client) = self.find_gateway(state_dir, &options, previous, &mut taken)? else {
                break (registry, taken);
            };

            let ports = client.offer.ports;

            // The running gateway's ports are only known now, and a target must not be one of them.
            check_targets(sites, ports).map_err(anyhow::Error::msg)?;
            let connection = client
                .add(&own)
                .context("cannot add to the running portcullis proxy")?;
            drop(registry);

            self.print_sites(sites, ports.https, has_login);
            outln!(
                "Added to the running portcullis proxy, which logs the requests. Ctrl-C removes \
                 the sites again."
            );

            // The wait ends with a signal, which stops this command, or when the other gateway
            // stops. In that case, the loop joins its successor or starts one on the same ports.
            if !wait_for_takeover(connection, ports, state_dir)? {
                return Ok(ExitCode::SUCCESS);
            }
            outln!("That command has stopped; this one continues to serve its sites.");
            previous = Some(ports);
        };

        let ports = self.select_ports(sites, &taken, previous);
        let flags = self.serve_flags(&options, ports);
        let entry = registry
            .add("proxy", ports.admin)
            .with_context(unwritable)?;
        let server = SharingServer::start(entry.path(), GatewayInfo { ports, options }, own)
            .with_context(unwritable)?;
        drop(registry);

        self.print_sites(sites, ports.https, has_login);
        let arguments = [server.manifests().into()]
            .into_iter()
            .chain(flags.into_iter().map(Into::into))
            .collect();
        // The other commands are disconnected as soon as the shutdown starts, so that one of them
        // takes over.
        let on_start: Box<dyn FnOnce()> = Box::new(move || server.close());
        Serve::run_with(
            arguments,
            ShutdownOptions {
                interrupt_timeout: Some(INTERRUPT_TIMEOUT),
                on_start: Some(on_start),
            },
        )
    }

    /// Finds a running gateway that would serve the sites as requested. Adds the ports of
    /// unsuitable gateways to `taken`. `previous` has the ports of the gateway that served these
    /// sites until it stopped.
    fn find_gateway(
        &self,
        state_dir: &Path,
        options: &GatewayOptions,
        previous: Option<ProxyPorts>,
        taken: &mut Vec<u16>,
    ) -> anyhow::Result<Option<SharingClient>> {
        let mut difference = None;
        for (folder, _) in running::list(state_dir) {
            let client = match SharingClient::connect(&folder) {
                Ok(client) => client,
                // The socket's timeout has expired: the process exists, but does not respond.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    bail!(
                        "the running portcullis proxy does not respond: if it is suspended, \
                         resume it with fg"
                    )
                }
                // The entry belongs to a demo, or to a gateway that is stopping.
                Err(_) => continue,
            };

            let ports = client.offer.ports.all();
            // A successor may have a different admin port, because the draining gateway still holds
            // the old one.
            let admin = if previous.is_none() {
                self.admin_port
            } else {
                None
            };
            let mut wanted = [self.http_port, self.https_port, admin]
                .into_iter()
                .zip(ports);
            // A port that the flags leave open matches any port of the running gateway.
            let has_other_ports =
                wanted.any(|(wanted, running)| wanted.is_some_and(|port| port != running));
            difference = match options.difference(&client.offer.options) {
                Some(found) => Some(found),
                None if has_other_ports => Some("it has other ports"),
                None => return Ok(Some(client)),
            };
            taken.extend(ports);
        }

        if let Some(difference) = difference {
            outln!(
                "Starting a gateway alongside the running portcullis proxy, because {difference}."
            );
        }
        Ok(None)
    }

    /// Returns the sites with the options from the flags, and the Secrets that they reference. An
    /// error is a usage message.
    fn read_sites(&self, suffix: &str) -> Result<(Vec<SiteSpec>, Vec<String>), String> {
        let mut sites = site::parse(&self.sites)?;
        self.validate(&sites)?;

        // Each Secret is named after the first site that uses it, because several saved files can
        // share a folder.
        let object_name = |site: &SiteSpec| SiteNaming::Valid(suffix).of(&site.location);
        let login = self
            .login
            .read(&sites.first().map(object_name).unwrap_or_default())?;
        let with_https = sites
            .iter()
            .find(|site| site.targets.iter().any(|it| it.https));
        let (target_tls, ca) = self
            .target_tls
            .read(with_https.map(object_name).as_deref())?;

        for site in &mut sites {
            site.target_tls = target_tls.clone();
            if self.strip_prefix {
                site.stripped = site.location.prefix.clone();
            }
            if let Some(file) = &self.fallback
                && site.targets.iter().any(|it| it.as_folder().is_some())
            {
                site.annotations
                    .insert("fallback-file".into(), file.clone());
            }
            for (name, value) in login.iter().flat_map(|login| &login.annotations) {
                site.annotations.insert((*name).into(), value.clone());
            }
        }
        let secrets = ca.into_iter().chain(login.map(|login| login.secret));
        Ok((sites, secrets.collect()))
    }

    /// Checks that the flags are consistent with each other and with the sites. An error is a usage
    /// message.
    fn validate(&self, sites: &[SiteSpec]) -> Result<(), String> {
        for host in sites.iter().map(|site| &site.location.host) {
            local_ca::check_wildcard(host).map_err(|error| error.to_string())?;

            // Without ACME, the certificates come from the local CA, which is restricted to
            // development domains. Saved manifests are exempt, because they can get their
            // certificates elsewhere.
            if self.acme_email.is_none() && self.save.is_none() && !local_ca::permits(host) {
                return Err(format!(
                    "the local CA cannot issue a certificate for {host}: add --acme-email for a \
                     public one, or use a name such as app.localhost, in {}",
                    local_ca::DOMAINS.join(", ")
                ));
            }
        }

        if self.strip_prefix && sites.iter().all(|site| site.location.prefix.is_empty()) {
            return Err(
                "--strip-prefix: no host has a path: write one, as in app.localhost/api 4000"
                    .into(),
            );
        }

        let folders = Vec::from_iter(targets(sites).filter_map(SiteTarget::as_folder));
        if self.fallback.is_some() && folders.is_empty() {
            return Err(
                "--fallback: no target is a folder: write one, as in app.localhost ./dist".into(),
            );
        }
        let own = Vec::from_iter(state_files::folder(self.state_dir.as_deref()));
        for folder in folders {
            PublicFolder::open(folder, &own)
                .map_err(|fault| format!("{} {fault}", folder.display()))?;
        }

        // Only fixed ports can clash with a target, because `select_ports` avoids the targets'
        // ports. 0 stands for a port that is selected later.
        let [http, https] = self.fixed_ports().map(Option::unwrap_or_default);
        check_targets(
            sites,
            ProxyPorts {
                http,
                https,
                admin: 0,
            },
        )?;

        if self
            .acme_email
            .as_ref()
            .is_some_and(|address| !address.contains('@'))
        {
            return Err("--acme-email: expected an address such as you@example.com".into());
        }

        // `portcullis serve` recognizes the manifests in a folder by their extension.
        let is_manifest = |file: &Path| {
            file.extension()
                .is_some_and(|end| end == "yaml" || end == "yml")
        };
        if !self.save.as_deref().is_none_or(is_manifest) {
            return Err("--save: the file name must end with .yaml, as in site/app.yaml".into());
        }
        Ok(())
    }

    /// Returns the HTTP and HTTPS ports that the flags determine. Public certificates imply 80 and
    /// 443.
    fn fixed_ports(&self) -> [Option<u16>; 2] {
        let public = |port| self.acme_email.as_ref().map(|_| port);
        [
            self.http_port.or(public(80)),
            self.https_port.or(public(443)),
        ]
    }

    /// Selects a free port for each one that the flags leave open. The search starts at the
    /// `previous` ports, so that URLs stay the same.
    fn select_ports(
        &self,
        sites: &[SiteSpec],
        taken: &[u16],
        previous: Option<ProxyPorts>,
    ) -> ProxyPorts {
        let [http, https] = self.fixed_ports();
        // The targets' ports count as taken even if they are free, because a target may not be
        // running yet.
        let targets = targets(sites).map(|target| Some(target.port));
        let mut taken: Vec<_> = targets
            .chain([http, https, self.admin_port])
            .flatten()
            .chain(taken.iter().copied())
            .collect();

        let mut select = |first: u16| {
            // Saved manifests are served later, so it does not matter which ports are in use now.
            let is_usable =
                |port: &u16| !taken.contains(port) && (self.save.is_some() || is_free(*port));
            // If none of 100 ports is free, the first is used, and the gateway reports that it
            // cannot bind it.
            let port = (first..=first.saturating_add(99))
                .find(is_usable)
                .unwrap_or(first);
            taken.push(port);
            port
        };

        let defaults = Settings::default();
        let first = previous.unwrap_or(ProxyPorts {
            http: defaults.http_port,
            https: defaults.https_port,
            admin: defaults.admin_port,
        });
        ProxyPorts {
            http: http.unwrap_or_else(|| select(first.http)),
            https: https.unwrap_or_else(|| select(first.https)),
            // After a takeover, which is when `previous` is set, the draining gateway may still
            // hold the requested admin port. Another one is then selected.
            admin: self
                .admin_port
                .filter(|port| previous.is_none() || is_free(*port))
                .unwrap_or_else(|| select(first.admin)),
        }
    }

    fn uses_local_ca(&self, sites: &[SiteSpec]) -> bool {
        self.acme_email.is_none()
            || sites
                .iter()
                .any(|site| is_for_development(&site.location.host.to_string()))
    }

    /// Returns the options that a gateway needs to serve `sites`, normalized so that commands can
    /// compare them.
    fn options(&self, sites: &[SiteSpec]) -> GatewayOptions {
        let mut addresses: Vec<_> = self
            .bind_address
            .iter()
            .flat_map(|value| &value.0)
            .copied()
            .collect();
        // Sites listen only on loopback, unless a public CA or the container's host must reach
        // them.
        if addresses.is_empty() && self.acme_email.is_none() && !container::is_own_image() {
            addresses = loopback_addresses().to_vec();
        }
        addresses.sort();
        addresses.dedup();

        GatewayOptions {
            addresses,
            acme_email: self.acme_email.clone(),
            acme_directory: self.acme_directory.clone(),
            acme_addresses: sites
                .iter()
                .filter_map(|site| site.location.host.address())
                .collect(),
            local_ca: self.uses_local_ca(sites),
            variables: environment_hash(),
            version: env!("CARGO_PKG_VERSION").into(),
        }
    }

    /// Returns the `portcullis serve` flags for these options, omitting default values.
    fn serve_flags(&self, options: &GatewayOptions, ports: ProxyPorts) -> Vec<String> {
        let mut flags = Vec::new();
        if options.local_ca {
            flags.push("--local-ca".to_owned());
        }
        for address in &options.addresses {
            flags.push(format!("--bind-address={address}"));
        }

        let defaults = Settings::default();
        for (name, port, default) in [
            ("http-port", ports.http, defaults.http_port),
            ("https-port", ports.https, defaults.https_port),
            ("admin-port", ports.admin, defaults.admin_port),
        ] {
            if port != default {
                flags.push(format!("--{name}={port}"));
            }
        }

        if let Some(email) = &self.acme_email {
            flags.push(format!("--acme-email={email}"));
        }
        if let Some(url) = &self.acme_directory {
            flags.push(format!("--acme-directory={url}"));
        }
        if !options.acme_addresses.is_empty() {
            let public: Vec<_> = options
                .acme_addresses
                .iter()
                .map(ToString::to_string)
                .collect();
            flags.push(format!("--acme-addresses={}", public.join(",")));
        }
        if let Some(folder) = &self.state_dir {
            flags.push(format!("--state-dir={}", folder.display()));
        }
        flags
    }

    /// Prints the URL and target of each site, and what the user may still have to set up.
    fn print_sites(&self, sites: &[SiteSpec], https_port: u16, has_login: bool) {
        let port = if https_port == 443 {
            String::new()
        } else {
            format!(":{https_port}")
        };
        let url = |site: &SiteSpec| {
            format!(
                "https://{}{port}{}",
                site.location.host, site.location.prefix
            )
        };
        let hosts: BTreeSet<_> = sites
            .iter()
            .map(|site| site.location.host.to_string())
            .collect();
        let width = sites
            .iter()
            .map(|site| url(site).len())
            .max()
            .unwrap_or_default();

        outln!();
        for site in sites {
            for target in &site.targets {
                outln!("  {:width$}  ->  {}", url(site), target.url());
            }
        }

        // In a container, `localhost` is not the user's machine.
        if container::is_own_image() && targets(sites).any(SiteTarget::is_local) {
            outln!();
            outln!(
                "A local target is inside this container. For another container, write NAME:PORT. \
                 For your"
            );
            outln!(
                "machine, write host.containers.internal:PORT (podman) or \
                 host.docker.internal:PORT (Docker)."
            );
        }

        if has_login {
            outln!();
            outln!("The client at the provider needs these redirect URIs:");
            for host in &hosts {
                outln!("  https://{host}{port}{CALLBACK_PATH}");
            }
        }

        // Names under `localhost` resolve without configuration, and /etc/hosts has no wildcards.
        // With ACME, the names are already in public DNS.
        let unresolved: Vec<_> = hosts
            .into_iter()
            .filter(|host| !is_within(host, "localhost") && !host.contains('*'))
            .collect();
        if self.acme_email.is_none() && !unresolved.is_empty() {
            outln!();
            outln!(
                "If a name does not resolve, add this to /etc/hosts: 127.0.0.1 {}",
                unresolved.join(" ")
            );
        }
        outln!();
    }
}

fn targets(sites: &[SiteSpec]) -> impl Iterator<Item = &SiteTarget> {
    sites.iter().flat_map(|site| &site.targets)
}

/// Rejects a target that is one of the gateway's own ports, because requests would loop.
fn check_targets(sites: &[SiteSpec], ports: ProxyPorts) -> Result<(), String> {
    let is_gateway =
        |target: &SiteTarget| target.is_local() && [ports.http, ports.https].contains(&target.port);
    match sites
        .iter()
        .find(|site| site.targets.iter().any(is_gateway))
    {
        Some(site) => Err(format!(
            "the target of {} is the gateway itself: change --http-port or --https-port",
            site.location.host
        )),
        None => Ok(()),
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Hashes the settings in the environment that are not also flags of this command.
fn environment_hash() -> String {
    const FLAGS: [&str; 6] = [
        "HTTP_PORT",
        "HTTPS_PORT",
        "ADMIN_PORT",
        "BIND_ADDRESS",
        "ACME_EMAIL",
        "STATE_DIR",
    ];
    let is_setting = |name: &str| {
        name.strip_prefix("PORTCULLIS_")
            .is_some_and(|rest| !FLAGS.contains(&rest))
    };
    let mut variables: Vec<_> = std::env::vars_os()
        .filter(|(name, _)| name.to_str().is_some_and(is_setting))
        .collect();
    variables.sort();
    HEXLOWER.encode(digest(&SHA256, format!("{variables:?}").as_bytes()).as_ref())
}

/// Waits until the other command's gateway has stopped and released its ports. Returns `false` if
/// this command gets a termination signal first.
fn wait_for_takeover(
    connection: UnixStream,
    ports: ProxyPorts,
    state_dir: &Path,
) -> io::Result<bool> {
    const POLL: Duration = Duration::from_millis(20);

    // Another waiting command may take over first, and then the ports never become free.
    let has_successor = || {
        let mut clients = running::list(state_dir)
            .into_iter()
            .filter_map(|(folder, _)| SharingClient::connect(&folder).ok());
        clients.any(|client| client.offer.ports.https == ports.https)
    };

    connection.set_nonblocking(true)?;
    runtime::current_thread()?.block_on(async {
        let termination = runtime::termination()?;
        let mut connection = tokio::net::UnixStream::from_std(connection)?;
        let released = async {
            while !(ports.all().into_iter().all(is_free) || has_successor()) {
                tokio::time::sleep(POLL).await;
            }
        };
        let stopped = async {
            // The other command sends nothing more, so the read ends when it closes the connection.
            let _ = connection.read_u8().await;
            let _ = tokio::time::timeout(RELEASE_TIMEOUT, released).await;
        };
        tokio::select! {
            biased;
            () = termination => Ok(false),
            () = stopped => Ok(true),
        }
    })
}

/// Writes the manifests to a new file. If they contain secrets, only the owner can read it.
fn save(file: &Path, manifests: &str, has_secrets: bool) -> anyhow::Result<()> {
    let write = || {
        if let Some(folder) = file.parent() {
            fs::create_dir_all(folder)?;
        }
        let mode = if has_secrets { 0o600 } else { 0o666 };
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(file)?;
        file.write_all(manifests.as_bytes())
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Creates the local CA if necessary, and offers to install a new CA's root. The gateway starts
/// even if the installation fails.
fn prepare_local_ca(state_dir: &Path) -> anyhow::Result<()> {
    let is_new = !LocalCa::exists(state_dir);
    let ca = LocalCa::open(state_dir)?;

    // The trust stores are outside the container.
    if container::is_own_image() {
        outln!("Copy the root certificate to your machine, and import it in your browser:");
        outln!(
            "  {}",
            container::copy_command(&ca.root_file, "portcullis-ca.crt")
        );
        return Ok(());
    }

    // The installation asks for confirmation, so it needs a terminal.
    if is_new && io::stdin().is_terminal() && is_terminal() {
        match TrustArgs::default().change_stores(&ca) {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => print_error(&error),
        }
    }
    outln!(
        "Root certificate: {} (`portcullis trust` installs it)",
        ca.root_file.display()
    );
    Ok(())
}

/// Stops the gateway when its terminal closes. A closed terminal sends SIGHUP, which would only
/// restart the gateway and leave it holding its ports in the background.
fn stop_with_terminal() {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        std::thread::spawn(move || {
            // With no events requested, `poll` returns only on a hangup.
            if retry_on_intr(|| poll(&mut [PollFd::new(&stdin, PollFlags::empty())], None)).is_ok()
            {
                let _ = kill_process(getpid(), Signal::INT);
            }
        });
    }
}
