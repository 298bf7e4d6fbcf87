//! ACME account configuration, from the settings and the `acme-accounts` file.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, anyhow, ensure};
use data_encoding::BASE64URL_NOPAD;
use instant_acme::ExternalAccountKey;
use portcullis_base::names::HostName;
use portcullis_base::names::domains::is_within;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_base::text;
use portcullis_settings::Settings;
use portcullis_settings::choices::AcmeKeyType;
use portcullis_settings::issuers::is_private_directory;
use serde::{Deserialize, Deserializer, de};
use zeroize::Zeroizing;

use super::subject::AcmeSubject;

pub fn is_enabled(settings: &Settings) -> bool {
    settings.has_acme()
}

/// One account at one CA, and the domains for which it orders.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct AccountConfig {
    /// Empty for the default account, which serves all other hosts, and for its fallback.
    #[serde(default)]
    domains: Vec<String>,
    pub email: String,
    pub directory: String,
    pub roots: Option<PathBuf>,
    eab_key_id: Option<String>,
    eab_key_file: Option<PathBuf>,
    pub profile: Option<String>,
    #[serde(default, deserialize_with = "key_type")]
    pub key_type: Option<AcmeKeyType>,
    pub preferred_chain: Option<String>,
    /// The account is used only if a name's first CA does not issue.
    #[serde(default)]
    fallback: bool,
}

fn key_type<'de, D: Deserializer<'de>>(field: D) -> Result<Option<AcmeKeyType>, D::Error> {
    String::deserialize(field)?
        .parse()
        .map(Some)
        .map_err(|error| de::Error::custom(format!("key-type: {error}")))
}

/// All configured accounts. The planner calls an account's index its `issuer`.
#[derive(Clone, Default)]
pub struct AcmeAccounts(Vec<Rc<AccountConfig>>);

impl AcmeAccounts {
    /// Reads the accounts in `acme-accounts`, and adds the `acme-email` account for all other
    /// names.
    pub fn load(settings: &Settings) -> anyhow::Result<Self> {
        let mut accounts = match &settings.acme_accounts {
            Some(file) => read_text(file)
                .and_then(|text| parse(&text))
                .with_context(|| format!("acme-accounts: {}", file.display()))?,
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
                profile: settings.acme_profile.clone(),
                key_type: settings.acme_key_type,
                preferred_chain: settings.acme_preferred_chain.clone(),
                fallback: false,
            };

            // An error starts with its field name, and the prefix turns that into the setting name.
            let account = account
                .validated()
                .map_err(|error| anyhow!("acme-{error:#}"))?;
            accounts.push(account);
        }
        Ok(Self(accounts.into_iter().map(Rc::new).collect()))
    }

    #[cfg(test)]
    pub fn from_yaml(text: &str) -> Self {
        Self(parse(text).unwrap().into_iter().map(Rc::new).collect())
    }

    pub fn all(&self) -> &[Rc<AccountConfig>] {
        &self.0
    }

    /// Returns the indexes of the account with the longest domain that contains `subject`, and of
    /// its fallback.
    ///
    /// The fallback's domain must be at least as long, so that by default a public CA never learns
    /// a private CA's names.
    pub fn for_subject(&self, subject: &AcmeSubject) -> Vec<usize> {
        let Some((length, first)) = self.longest_match(subject, |account| !account.fallback) else {
            return Vec::new();
        };

        let first_ca = &self.0[first].directory;
        let fallback = self.longest_match(subject, |account| {
            account.fallback && account.directory != *first_ca
        });
        match fallback {
            Some((fallback_length, fallback)) if fallback_length >= length => vec![first, fallback],
            _ => vec![first],
        }
    }

    /// Returns whether the CA for `subject` may certify internal names: it is private, or the
    /// operator has chosen it for that domain.
    pub fn has_private_ca(&self, subject: &AcmeSubject) -> bool {
        let first = self.longest_match(subject, |account| !account.fallback);
        first.is_some_and(|(length, it)| length > 0 || is_private_directory(&self.0[it].directory))
    }

    /// Returns the length of the longest domain that contains `subject`, and the position of its
    /// account.
    fn longest_match(
        &self,
        subject: &AcmeSubject,
        is_candidate: impl Fn(&AccountConfig) -> bool,
    ) -> Option<(usize, usize)> {
        self.0
            .iter()
            .enumerate()
            .filter(|(_, account)| is_candidate(account))
            .filter_map(|(position, account)| Some((account.match_length(subject)?, position)))
            .max()
    }
}

fn parse(text: &str) -> anyhow::Result<Vec<AccountConfig>> {
    let accounts: Vec<AccountConfig> = super::yaml::parse(text)?;
    let validate = |(account, number): (AccountConfig, usize)| {
        ensure!(
            account.fallback || !account.domains.is_empty(),
            "account {number}: domains: list at least one"
        );
        account
            .validated()
            .with_context(|| format!("account {number}"))
    };
    accounts.into_iter().zip(1..).map(validate).collect()
}

fn read_text(file: &Path) -> anyhow::Result<Zeroizing<String>> {
    Ok(text::read_to_string(file)?.into())
}

impl AccountConfig {
    /// Returns the length of the longest domain that contains `subject`, or 0 for an account
    /// without domains.
    fn match_length(&self, subject: &AcmeSubject) -> Option<usize> {
        let name = subject.domain().cloned().or_else(|| subject.host())?;
        if self.domains.is_empty() {
            return Some(0);
        }
        self.domains
            .iter()
            .filter(|domain| is_within(name.as_str(), domain))
            .map(String::len)
            .max()
    }

    /// Checks the account and normalizes its domains. Errors start with the field name.
    fn validated(mut self) -> anyhow::Result<Self> {
        ensure!(
            self.email.contains('@'),
            "email: expected an address such as you@example.com"
        );
        let directory = HttpUrl::parse_trusted(&self.directory).context("directory")?;
        ensure!(directory.https, "directory: must start with https://");
        ensure!(
            self.eab_key_id.is_some() == self.eab_key_file.is_some(),
            "eab-key-id: external account binding requires both the key ID and the key file"
        );

        for domain in &mut self.domains {
            *domain = HostName::new(domain.trim_start_matches("*."))
                .context("domains")?
                .to_string();
        }
        Ok(self)
    }

    /// Returns the key under which the credentials are stored. An external account binding can
    /// often be used only once, so its ID survives a change of email address.
    pub fn id(&self) -> String {
        format!(
            "{} {}",
            self.directory,
            self.eab_key_id.as_ref().unwrap_or(&self.email)
        )
    }

    pub fn has_binding(&self) -> bool {
        self.eab_key_id.is_some()
    }

    /// Loads the key for external account binding (RFC 8555, section 7.3.4), if one is configured.
    pub fn binding(&self) -> anyhow::Result<Option<ExternalAccountKey>> {
        let (Some(id), Some(file)) = (&self.eab_key_id, &self.eab_key_file) else {
            return Ok(None);
        };

        // The error omits the path, because the key itself may have been pasted there.
        let text = read_text(file).context("cannot read eab-key-file")?;
        let key = BASE64URL_NOPAD.decode(text.trim().trim_end_matches('=').as_bytes());
        let key = key.map_err(|_| {
            anyhow!(
                "{} must contain only the HMAC key, in base64url",
                file.display()
            )
        })?;
        Ok(Some(ExternalAccountKey::new(
            id.clone(),
            &Zeroizing::new(key),
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acme::testing::subject;

    #[test]
    fn a_fallback_covers_no_name_of_a_more_specific_account() {
        let accounts = AcmeAccounts::from_yaml(
            "- { domains: [example], email: a@example.com, directory: 'https://public.example/' }
- { domains: [corp.example], email: a@example.com, directory: 'https://private.example/' }
- { domains: [example, test], email: a@example.com, directory: 'https://second.example/', fallback: true }
- { email: a@example.com, directory: 'https://third.example/', fallback: true }",
        );
        assert_eq!(accounts.for_subject(&subject("shop.example")), [0, 2]);
        assert_eq!(accounts.for_subject(&subject("*.corp.example")), [1]);
        assert!(accounts.for_subject(&subject("a.test")).is_empty());
    }

    #[test]
    fn an_account_has_its_own_key_type() {
        let account = |fields| {
            parse(&format!(
                "- {{ domains: [example], email: a@b, directory: 'https://ca.example/', {fields} \
                 }}"
            ))
            .map(|accounts| accounts[0].key_type)
        };
        assert_eq!(account("").unwrap(), None);
        assert_eq!(
            account("key-type: rsa-3072").unwrap(),
            Some(AcmeKeyType::Rsa3072)
        );
        let error = account("key-type: rsa").unwrap_err().to_string();
        assert!(
            error.contains("key-type: expected one of ecdsa-p256, "),
            "{error}"
        );
    }
}
