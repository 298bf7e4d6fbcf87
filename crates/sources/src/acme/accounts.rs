//! Configuration of ACME accounts, from the settings and the file `acme-accounts`.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, anyhow, ensure};
use data_encoding::BASE64URL_NOPAD;
use instant_acme::ExternalAccountKey;
use portcullis_base::names::HostName;
use portcullis_base::names::domains::is_within;
use portcullis_base::names::responder::ResponderUrl;
use portcullis_base::text;
use portcullis_settings::Settings;
use serde::Deserialize;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

pub fn is_enabled(settings: &Settings) -> bool {
    settings.acme_email.is_some() || settings.acme_accounts.is_some()
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct AccountConfig {
    /// Empty for the account of all other hosts.
    domains: Vec<String>,
    pub email: String,
    pub directory: String,
    pub roots: Option<PathBuf>,
    eab_key_id: Option<String>,
    eab_key_file: Option<PathBuf>,
    /// Concurrent orders must not each register the account.
    #[serde(skip)]
    pub registering: Mutex<()>,
}

pub struct Accounts(Vec<Rc<AccountConfig>>);

impl Accounts {
    pub fn load(settings: &Settings) -> anyhow::Result<Self> {
        let mut accounts = match &settings.acme_accounts {
            Some(file) => read(file).with_context(|| format!("acme-accounts: {}", file.display()))?,
            None => Vec::new(),
        };
        if let Some(email) = &settings.acme_email {
            let account = AccountConfig {
                domains: Vec::new(),
                email: email.clone(),
                directory: settings.acme_directory.clone(),
                roots: settings.acme_roots.clone(),
                eab_key_id: settings.acme_eab_key_id.clone(),
                eab_key_file: settings.acme_eab_key_file.clone(),
                registering: Mutex::default(),
            };
            accounts.push(account.validated().map_err(|error| anyhow!("acme-{error:#}"))?);
        }
        Ok(Self(accounts.into_iter().map(Rc::new).collect()))
    }

    /// The account with the longest domain that contains `host`.
    pub fn of(&self, host: &HostName) -> Option<&Rc<AccountConfig>> {
        let domains =
            self.0.iter().flat_map(|account| account.domains.iter().map(move |domain| (domain, account)));
        let matching = domains.filter(|(domain, _)| is_within(host.as_str(), domain));
        let longest = matching.max_by_key(|(domain, _)| domain.len()).map(|(_, account)| account);
        longest.or_else(|| self.0.iter().find(|account| account.domains.is_empty()))
    }
}

fn read(file: &Path) -> anyhow::Result<Vec<AccountConfig>> {
    let mut options = serde_saphyr::Options::default();
    options.with_snippet = false;
    let accounts: Vec<AccountConfig> = serde_saphyr::from_str_with_options(&read_text(file)?, options)?;
    let validate = |(account, number): (AccountConfig, usize)| {
        ensure!(!account.domains.is_empty(), "account {number}: domains: list at least one");
        account.validated().with_context(|| format!("account {number}"))
    };
    accounts.into_iter().zip(1..).map(validate).collect()
}

fn read_text(file: &Path) -> anyhow::Result<Zeroizing<String>> {
    Ok(text::read_to_string(file)?.into())
}

impl AccountConfig {
    /// Errors start with the name of the field.
    fn validated(mut self) -> anyhow::Result<Self> {
        ensure!(self.email.contains('@'), "email: expected an address such as you@example.com");
        ensure!(
            ResponderUrl::parse_trusted(&self.directory).context("directory")?.https,
            "directory: must start with https://"
        );
        ensure!(
            self.eab_key_id.is_some() == self.eab_key_file.is_some(),
            "eab-key-id: external account binding requires both the key ID and the key file"
        );
        for domain in &mut self.domains {
            *domain = HostName::new(domain.trim_start_matches("*.")).context("domains")?.to_string();
        }
        Ok(self)
    }

    /// Key of the stored credentials. A binding can often be used only once, so it outlives a change of the address.
    pub fn id(&self) -> String {
        format!("{} {}", self.directory, self.eab_key_id.as_ref().unwrap_or(&self.email))
    }

    /// External account binding (RFC 8555, section 7.3.4).
    pub fn binding(&self) -> anyhow::Result<Option<ExternalAccountKey>> {
        let (Some(id), Some(file)) = (&self.eab_key_id, &self.eab_key_file) else { return Ok(None) };
        let text = read_text(file).with_context(|| format!("cannot read {}", file.display()))?;
        let key = BASE64URL_NOPAD.decode(text.trim().trim_end_matches('=').as_bytes());
        let key =
            key.map_err(|_| anyhow!("{} must contain only the HMAC key, in base64url", file.display()))?;
        Ok(Some(ExternalAccountKey::new(id.clone(), &Zeroizing::new(key))))
    }
}
