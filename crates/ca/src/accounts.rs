//! Secrets with a key and certificate for each ServiceAccount in the managed namespaces.
//!
//! [`plan`] decides what one account needs from the current state alone (level-triggered), and
//! [`reconcile_all`] applies the plans.

mod history;
mod names;
mod plan;
mod reconcile;

use std::time::Duration;

use portcullis_base::names::object::ObjectName;

pub use self::history::{AccountHistory, SecretChangeCauses};
pub(crate) use self::names::AccountNames;
pub use self::plan::{managed, plan};
pub(super) use self::reconcile::{
    AccountCache, ReconcileProgress, SecretWriter, reconcile_changed,
};
pub use self::reconcile::{ReconcileSummary, SecretUpdateError, reconcile_all};
use super::identity::CustomDnsNames;
use super::key::KeyAlgorithm;
use super::renewal::GracePeriod;

pub const SECRET_TYPE: &str = "istio.io/key-and-cert";
pub const CERT_CHAIN: &str = "cert-chain.pem";
pub const KEY: &str = "key.pem";
pub const ROOT_CERT: &str = "root-cert.pem";

/// Citadel's environment variable for [`AccountOptions::enable_by_default`].
pub const ENABLE_BY_DEFAULT: &str = "CITADEL_ENABLE_NAMESPACES_BY_DEFAULT";

const ACCOUNT_ANNOTATION: &str = "istio.io/service-account.name";
/// The Secret annotation that lists the DNS names that its account requested. A renewal keeps a
/// certificate's other names, but drops these once they are no longer requested.
const REQUESTED_NAMES_ANNOTATION: &str = "ca.portcullis.dev/requested-dns-names";
/// The same for the names that the CA's options give the account.
const CONFIGURED_NAMES_ANNOTATION: &str = "ca.portcullis.dev/configured-dns-names";
const NAME_PREFIX: &str = "istio.";

/// Which ServiceAccounts get a Secret, and what its certificate contains.
#[derive(Clone, Debug)]
pub struct AccountOptions {
    pub trust_domain: String,
    /// The CA's own namespace, which the `ca.istio.io/env` label refers to.
    pub storage_namespace: String,
    /// Applies to namespaces without `ca.istio.io/*` labels.
    pub enable_by_default: bool,
    /// If set, only these accounts get a new Secret in a namespace without `ca.istio.io/*` labels.
    /// Existing Secrets are still renewed.
    pub only_accounts: Option<Vec<ObjectName>>,
    pub key: KeyAlgorithm,
    pub lifetime: Duration,
    pub grace: GracePeriod,
    pub dns_names: CustomDnsNames,
    /// The names of the CA's own service. No account can request them, and the cluster domain is
    /// derived from them.
    pub ca_hosts: Vec<String>,
    /// Removes inherited DNS names, such as Citadel's, from valid certificates.
    pub prune_dns_names: bool,
    /// Writes RSA keys as PKCS#1 instead of PKCS#8.
    pub pkcs1: bool,
    /// Repeats the SPIFFE ID as the common name.
    pub dual_use: bool,
}

impl Default for AccountOptions {
    fn default() -> Self {
        Self {
            trust_domain: super::identity::DEFAULT_TRUST_DOMAIN.to_owned(),
            storage_namespace: "istio-system".to_owned(),
            enable_by_default: true,
            only_accounts: None,
            key: KeyAlgorithm::default(),
            lifetime: Duration::from_secs(90 * 24 * 3600),
            grace: GracePeriod::default(),
            dns_names: CustomDnsNames::default(),
            ca_hosts: Vec::new(),
            prune_dns_names: false,
            pkcs1: false,
            dual_use: false,
        }
    }
}

pub fn secret_name(account: &ObjectName) -> ObjectName {
    ObjectName::new(
        account.namespace.clone(),
        format!("{NAME_PREFIX}{}", account.name),
    )
}

/// Returns the account that a Secret belongs to, or `None` if the Secret's name does not start with
/// `istio.`.
pub fn account_name(secret: &ObjectName) -> Option<ObjectName> {
    let account = secret
        .name
        .strip_prefix(NAME_PREFIX)
        .filter(|name| !name.is_empty())?;
    Some(ObjectName::new(secret.namespace.clone(), account))
}

#[cfg(test)]
mod tests;
