//! Causes of created and deleted Secrets, for Citadel's metrics.
//!
//! Reconciliation sees states, not events, so the causes follow from comparing two runs.

use std::collections::{BTreeMap, BTreeSet};

use crate::store::Account;

/// The Secret of an account after a reconciliation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretState {
    Missing,
    Created,
    Existing,
}

/// How many Secrets one reconciliation created or deleted, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Causes {
    pub account_created: usize,
    /// Includes Secrets that the garbage collector deleted first.
    pub account_deleted: usize,
    /// The Secret was re-created for an account that still exists.
    pub secret_deleted: usize,
}

/// The accounts that have had a Secret.
#[derive(Default)]
pub struct History(BTreeSet<Account>);

impl History {
    pub fn record(&mut self, accounts: &BTreeMap<Account, SecretState>) -> Causes {
        let before = self.0.len();
        self.0.retain(|account| accounts.contains_key(account));
        let mut causes = Causes {
            account_deleted: before - self.0.len(),
            ..Causes::default()
        };

        for (account, state) in accounts {
            if *state == SecretState::Missing {
                continue;
            }
            let is_first = self.0.insert(account.clone());
            match state {
                SecretState::Created if is_first => causes.account_created += 1,
                SecretState::Created => causes.secret_deleted += 1,
                SecretState::Missing | SecretState::Existing => {}
            }
        }
        causes
    }
}
