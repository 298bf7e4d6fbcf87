//! `portcullis proxy HOST TARGET…`: generates manifests and serves them with automatic certificates.

mod login;
mod site;

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, value_parser};
use portcullis_base::causes::with_causes;
use portcullis_base::names::domains::{is_for_development, is_within};
use portcullis_base::state_files;
use portcullis_settings::Settings;
use portcullis_snapshot::oidc::CALLBACK_PATH;
use portcullis_sources::local_ca::{self, LocalCa};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Signal, getpid, kill_process};

use super::serve::Serve;
use super::trust::TrustArgs;
use login::{Login, LoginArgs};
use site::Site;

/// Serve hosts over HTTPS and forward their requests, without any configuration file
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  portcullis proxy app.localhost 3000 api.localhost http://127.0.0.1:4000
  portcullis proxy shop.example.com 3000 --acme-email you@example.com")]
pub struct ProxyArgs {
    /// Pairs of a host name and its target: a local port, HOST:PORT, a URL or unix:/PATH
    #[arg(required = true, value_name = "HOST TARGET")]
    sites: Vec<String>,
    /// HTTP port, which redirects to HTTPS [default: the first free one from 8080; 80 with --acme-email]
    #[arg(long, value_name = "PORT", env = "PORTCULLIS_HTTP_PORT", value_parser = value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// HTTPS port [default: the first free one from 8443; 443 with --acme-email]
    #[arg(long, value_name = "PORT", env = "PORTCULLIS_HTTPS_PORT", value_parser = value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// Port of the status page [default: the first free one from 10254]
    #[arg(long, value_name = "PORT", env = "PORTCULLIS_ADMIN_PORT")]
    admin_port: Option<u16>,
    /// Addresses to listen on [default: loopback; all with --acme-email]
    #[arg(long, value_name = "ADDRESS", env = "PORTCULLIS_BIND_ADDRESS", value_delimiter = ',')]
    bind_address: Vec<IpAddr>,
    /// Order public certificates with this contact address, and accept the terms of service of the CA
    #[arg(long, value_name = "EMAIL", env = "PORTCULLIS_ACME_EMAIL")]
    acme_email: Option<String>,
    /// Directory URL of the ACME CA [default: Let's Encrypt]
    #[arg(long, value_name = "URL", requires = "acme_email")]
    acme_directory: Option<String>,
    /// Folder for the local CA and ACME certificates [default: ~/.local/share/portcullis]
    #[arg(long, value_name = "DIR", env = "PORTCULLIS_STATE_DIR")]
    state_dir: Option<PathBuf>,
    /// Write the manifests to this new file and exit
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    #[command(flatten)]
    login: LoginArgs,
}

const WRONG_USAGE: u8 = 2;

struct Ports {
    http: u16,
    https: u16,
    admin: u16,
}

impl ProxyArgs {
    /// Runs until the gateway exits.
    ///
    /// # Errors
    /// The manifests or the local CA cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let (sites, ports, login) = match self.validate() {
            Ok(valid) => valid,
            Err(message) => {
                eprintln!("error: {message}");
                return Ok(ExitCode::from(WRONG_USAGE));
            }
        };
        let flags = self.serve_flags(&sites, &ports);
        if let Some(file) = &self.save {
            save(file, &sites, login.as_ref())?;
            println!("Wrote {0}. To serve it:\n  portcullis serve {0} {1}", file.display(), flags.join(" "));
            return Ok(ExitCode::SUCCESS);
        }
        let state_dir = state_files::folder(self.state_dir.as_deref())?;
        if self.uses_local_ca(&sites) {
            prepare_local_ca(&state_dir)?;
        }
        // Not in /tmp, from which systems delete old files.
        let folder = fs::create_dir_all(&state_dir).and_then(|()| tempfile::tempdir_in(&state_dir));
        let folder = folder.with_context(|| format!("cannot write to {}", state_dir.display()))?;
        let file = folder.path().join("proxy.yaml");
        save(&file, &sites, login.as_ref())?;
        self.print_sites(&sites, ports.https, login.is_some());
        stop_with_terminal();
        Serve::run_with([file.into()].into_iter().chain(flags.into_iter().map(Into::into)).collect())
    }

    fn validate(&self) -> Result<(Vec<Site>, Ports, Option<Login>), String> {
        let sites = site::parse(&self.sites)?;
        let ports = self.ports(&sites);
        for Site { host, target } in &sites {
            local_ca::check_wildcard(host).map_err(|error| error.to_string())?;
            if self.acme_email.is_none() && self.save.is_none() && !local_ca::permits(host) {
                return Err(format!(
                    "the local CA cannot issue a certificate for {host}: add --acme-email for a public one, or use \
                     a name in {}",
                    local_ca::DOMAINS.join(", ")
                ));
            }
            if target.is_local() && [ports.http, ports.https].contains(&target.port) {
                return Err(format!(
                    "the target of {host} is the gateway itself: change --http-port or --https-port"
                ));
            }
        }
        let is_manifest = |file: &Path| file.extension().is_some_and(|end| end == "yaml" || end == "yml");
        if !self.save.as_deref().is_none_or(is_manifest) {
            return Err("--save: the file name must end with .yaml".into());
        }
        Ok((sites, ports, self.login.read()?))
    }

    fn ports(&self, sites: &[Site]) -> Ports {
        // A target may not be running yet.
        let targets = sites.iter().map(|site| Some(site.target.port));
        let taken: Vec<_> =
            targets.chain([self.http_port, self.https_port, self.admin_port]).flatten().collect();
        let is_free = |port: &u16| {
            !taken.contains(port)
                && (self.save.is_some() || TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        };
        let free = |first: u16| (first..first + 100).find(is_free).unwrap_or(first);
        let public = |port| self.acme_email.as_ref().map(|_| port);
        let defaults = Settings::default();
        Ports {
            http: self.http_port.or(public(80)).unwrap_or_else(|| free(defaults.http_port)),
            https: self.https_port.or(public(443)).unwrap_or_else(|| free(defaults.https_port)),
            admin: self.admin_port.unwrap_or_else(|| free(defaults.admin_port)),
        }
    }

    fn uses_local_ca(&self, sites: &[Site]) -> bool {
        self.acme_email.is_none() || sites.iter().any(|site| is_for_development(&site.host.to_string()))
    }

    fn serve_flags(&self, sites: &[Site], ports: &Ports) -> Vec<String> {
        let mut addresses = self.bind_address.clone();
        if addresses.is_empty() && self.acme_email.is_none() {
            addresses.push(Ipv4Addr::LOCALHOST.into());
            addresses
                .extend(TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).map(|_| IpAddr::V6(Ipv6Addr::LOCALHOST)));
        }
        let defaults = Settings::default();
        let unless_default = |port: u16, default| (port != default).then(|| port.to_string());
        let public: Vec<_> = sites.iter().filter_map(|site| Some(site.host.address()?.to_string())).collect();
        let values = [
            ("http-port", unless_default(ports.http, defaults.http_port)),
            ("https-port", unless_default(ports.https, defaults.https_port)),
            ("admin-port", unless_default(ports.admin, defaults.admin_port)),
            ("acme-email", self.acme_email.clone()),
            ("acme-directory", self.acme_directory.clone()),
            ("acme-addresses", Some(public.join(",")).filter(|list| !list.is_empty())),
            ("state-dir", self.state_dir.as_ref().map(|folder| folder.display().to_string())),
        ];
        let addresses = addresses.iter().map(|address| ("bind-address", Some(address.to_string())));
        let flags = addresses.chain(values).filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
        self.uses_local_ca(sites).then(|| "--local-ca".to_owned()).into_iter().chain(flags).collect()
    }

    fn print_sites(&self, sites: &[Site], https_port: u16, has_login: bool) {
        let port = if https_port == 443 { String::new() } else { format!(":{https_port}") };
        let url = |site: &Site| format!("https://{}{port}", site.host);
        let width = sites.iter().map(|site| url(site).len()).max().unwrap_or_default();
        println!();
        sites.iter().for_each(|site| println!("  {:width$}  ->  {}", url(site), site.target.url()));
        if has_login {
            println!("\nThe client at the provider needs these redirect URIs:");
            sites.iter().for_each(|site| println!("  {}{CALLBACK_PATH}", url(site)));
        }
        let hosts = sites.iter().map(|site| site.host.to_string());
        let unresolved: Vec<_> =
            hosts.filter(|host| !is_within(host, "localhost") && !host.contains('*')).collect();
        if self.acme_email.is_none() && !unresolved.is_empty() {
            println!(
                "\nIf a name does not resolve, add this to /etc/hosts: 127.0.0.1 {}",
                unresolved.join(" ")
            );
        }
        println!();
    }
}

fn save(file: &Path, sites: &[Site], login: Option<&Login>) -> anyhow::Result<()> {
    let write = || {
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        // A login has secrets.
        let mode = if login.is_some() { 0o600 } else { 0o666 };
        let mut file = File::options().write(true).create_new(true).mode(mode).open(file)?;
        file.write_all(site::manifests(sites, login).as_bytes())
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}

/// Offers to install the root of a new CA. The gateway also starts if that fails.
fn prepare_local_ca(state_dir: &Path) -> anyhow::Result<()> {
    let is_new = !LocalCa::exists(state_dir);
    let ca = LocalCa::open(state_dir)?;
    if is_new && io::stdin().is_terminal() && io::stdout().is_terminal() {
        match TrustArgs::default().change_stores(&ca) {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) => eprintln!("error: {}", with_causes(&error)),
        }
    }
    println!("Root certificate: {} (`portcullis trust` installs it)", ca.root_file.display());
    Ok(())
}

/// A closed terminal sends SIGHUP, which only restarts the gateway: it would keep its ports in the background.
fn stop_with_terminal() {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        std::thread::spawn(move || {
            // Without requested events, `poll` returns only for a hangup.
            if retry_on_intr(|| poll(&mut [PollFd::new(&stdin, PollFlags::empty())], None)).is_ok() {
                let _ = kill_process(getpid(), Signal::TERM);
            }
        });
    }
}
