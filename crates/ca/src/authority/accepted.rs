//! The stored chains that an authority has verified, so that a reconciliation of thousands of
//! Secrets costs signature checks only for those that changed.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};

use aws_lc_rs::digest::{Context, SHA256};
use portcullis_base::clock::Timestamp;
use portcullis_tls::path::{Purpose, Trust};

use crate::certificate::ParsedCertificate;

/// A full cache is cleared, and all chains are verified again.
const MAX_CHAINS: usize = 200_000;

/// Verified chains by their digest, each with the period in which it is known to be valid.
#[derive(Debug, Default)]
pub struct AcceptedChains(Mutex<HashMap<Box<[u8]>, RangeInclusive<Timestamp>>>);

impl AcceptedChains {
    /// Whether `chain`, leaf first, is valid at `now`. Successes are cached by the chain alone, so
    /// `trust` must be the same in each call.
    pub fn check(&self, trust: &Trust, chain: &[ParsedCertificate], now: Timestamp) -> bool {
        let Some((leaf, above)) = chain.split_first() else {
            return false;
        };

        let mut digest = Context::new(&SHA256);
        for link in chain {
            digest.update(link.der());
        }
        let digest = digest.finish();

        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known
            .get(digest.as_ref())
            .is_some_and(|valid| valid.contains(&now))
        {
            return true;
        }

        let Ok(path) = trust.validate(leaf.der(), &super::ders(above), Purpose::Server, now) else {
            return false;
        };
        if known.len() >= MAX_CHAINS {
            known.clear();
        }
        known.insert(digest.as_ref().into(), now..=path.until);
        true
    }
}
