//! `portcullis certs renew`. It writes to the ACME state, because the admin port is read-only and
//! has no login.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use portcullis_base::names::object::ObjectName;
use portcullis_base::state_files;
use portcullis_daemon::runtime;
use portcullis_issuers::acme;
use portcullis_issuers::acme::{Storage, Subject};
use portcullis_kube::Collection;
use portcullis_settings::Settings;
use portcullis_settings::load::ConfigMapSettings;
use serde_json::Value;

use crate::own_container;
use crate::tickets::secret_name;

/// Have a running gateway order a new ACME certificate for a host
///
/// The order starts at once, also after earlier failures or beside another certificate, unless the
/// CA has requested a pause.
/// Exits with 1 if it fails or does not end in time; the gateway then keeps trying.
#[derive(Args, Clone, Debug)]
pub struct RenewArgs {
    /// A name, a wildcard or an IP address
    #[arg(value_parser = subject)]
    host: Subject,
    /// The setting `state-dir` of the gateway [default: ~/.local/share/portcullis]
    #[arg(long, value_name = "DIR", env = "PORTCULLIS_STATE_DIR")]
    state_dir: Option<PathBuf>,
    /// In a cluster: the setting `acme-secret`
    #[arg(long, value_name = "NAMESPACE/NAME", env = "PORTCULLIS_ACME_SECRET", value_parser = secret_name)]
    acme_secret: Option<ObjectName>,
    /// Kubeconfig file; the default is the ServiceAccount of the pod, then `~/.kube/config`
    #[arg(long, value_name = "FILE", requires = "acme_secret")]
    kubeconfig: Option<PathBuf>,
    /// Seconds to wait for the certificate; with 0, the command only stores the request
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u64,
}

fn subject(text: &str) -> Result<Subject, &'static str> {
    Subject::parse(text).ok_or("expected a host such as shop.example.com")
}

impl RenewArgs {
    pub fn run(self) -> anyhow::Result<ExitCode> {
        runtime::current_thread()?
            .block_on(self.renew())
            .with_context(|| format!("{} is not renewed", self.host))?;
        Ok(ExitCode::SUCCESS)
    }

    /// Where the ACME state is: as the flags say, or else as the gateway of this container has it.
    async fn storage_settings(&self) -> anyhow::Result<Settings> {
        let mut settings = Settings {
            state_dir: self.state_dir.clone(),
            acme_secret: self.acme_secret.clone(),
            ..Settings::default()
        };
        if self.state_dir.is_none()
            && self.acme_secret.is_none()
            && let Some(own) = own_settings().await?
        {
            settings.state_dir = own.state_dir;
            settings.acme_secret = own.acme_secret;
        }
        Ok(settings)
    }

    /// Leaves a request in the ACME state, and waits until a gateway has ordered the certificate.
    async fn renew(&self) -> anyhow::Result<()> {
        let settings = self.storage_settings().await?;
        let api = if settings.acme_secret.is_some() {
            Some(portcullis_kube::connect(self.kubeconfig.as_deref()).await?)
        } else {
            let state = state_files::folder(settings.state_dir.as_deref())?;
            // The folder of ACME exists only from the first order on.
            let acme = state.join("acme");
            check_owner(if acme.exists() { &acme } else { &state })?;
            None
        };
        let storage = Storage::new(&settings, api.as_ref())?;

        let timeout = Duration::from_secs(self.timeout);
        let (subject, pair) = acme::renew(&storage, &self.host, timeout).await?;
        match pair {
            Some(pair) => {
                outln!(
                    "{subject} has a new certificate with the serial number {}",
                    pair.serial
                );
                if matches!(subject, Subject::Wildcard(_)) {
                    outln!(
                        "A host with its own Secret or file may keep that: see portcullis certs HOST"
                    );
                }
            }
            None if self.timeout == 0 => outln!("Requested a new certificate for {subject}"),
            None => bail!(
                "no order ended within {} s, and the request stays: check that a gateway serves \
                 the host with this --state-dir or --acme-secret, and see portcullis problems",
                self.timeout
            ),
        }
        Ok(())
    }
}

/// The settings of the gateway in this container, including those in its ConfigMap.
async fn own_settings() -> anyhow::Result<Option<Settings>> {
    let Some(mut inputs) = own_container::gateway_inputs() else {
        return Ok(None);
    };

    let settings = inputs.load()?.settings;
    if let Some(name) = settings.configmap
        && settings.source.capabilities().api_server
    {
        // The gateway may list it, but not get it.
        let path = Collection::new(&["v1"], "configmaps")
            .single(&name)
            .path(&[]);
        let found: Value =
            serde_json::from_slice(&portcullis_kube::connect(None).await?.get(&path).await?)?;
        let data = found
            .pointer("/items/0/data")
            .cloned()
            .map(serde_json::from_value)
            .transpose()?;
        inputs.config_map = data.map(|data| ConfigMapSettings { name, data });
    }
    Ok(Some(inputs.load()?.settings))
}

/// A write replaces the file, so the gateway could not read what another user has written.
fn check_owner(folder: &Path) -> anyhow::Result<()> {
    let metadata = folder.metadata();
    let owner = metadata
        .with_context(|| format!("check --state-dir or --acme-secret: {}", folder.display()))?
        .uid();
    ensure!(
        owner == rustix::process::geteuid().as_raw(),
        "{} belongs to the gateway's user: run the command with sudo -u '#{owner}'",
        folder.display()
    );
    Ok(())
}
