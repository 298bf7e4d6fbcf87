//! The ServiceAccounts whose certificates can renew themselves.
//!
//! A token ends with its account. Without this check, a certificate would not.

use std::collections::BTreeSet;

use portcullis_base::names::object::ObjectName;
use portcullis_tls::spiffe::SpiffeId;

use crate::authority::ClientCertificateError;
use crate::certificate::ParsedCertificate;
use crate::store::Accounts;

/// The accounts of the namespaces that the CA reads.
#[derive(Clone, Debug)]
pub struct KnownAccounts {
    /// Empty means all.
    namespaces: Vec<String>,
    names: BTreeSet<ObjectName>,
    is_complete: bool,
}

impl KnownAccounts {
    /// The state before the first list.
    pub fn unread(namespaces: &[String]) -> Self {
        Self {
            namespaces: namespaces.to_vec(),
            names: BTreeSet::new(),
            is_complete: false,
        }
    }

    pub fn new(namespaces: &[String], accounts: Accounts) -> Self {
        let names = accounts.list.into_iter().map(|account| account.name);
        Self {
            namespaces: namespaces.to_vec(),
            names: names.collect(),
            is_complete: accounts.complete,
        }
    }

    /// Fails if `certificate` names an account that the CA would know if it existed.
    pub fn check(&self, certificate: &ParsedCertificate) -> Result<(), ClientCertificateError> {
        // Authentication rejects a certificate without a SPIFFE ID, with its own reason.
        let Some(Ok(id)) = certificate.uris.first().map(|uri| SpiffeId::parse(uri)) else {
            return Ok(());
        };

        let is_read =
            self.namespaces.is_empty() || self.namespaces.iter().any(|name| name == id.namespace());
        let name = ObjectName::new(id.namespace(), id.service_account());
        if !is_read || self.names.contains(&name) {
            Ok(())
        } else if self.is_complete {
            Err(ClientCertificateError::NoAccount(name))
        } else {
            Err(ClientCertificateError::AccountsUnavailable(name))
        }
    }
}
