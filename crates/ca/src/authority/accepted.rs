//! A cache of the stored chains that an authority has verified, so that reconciling thousands of
//! Secrets only checks the signatures of those that changed.
//!
//! Only chains that expire together with the authority are cached. The others have a renewal time,
//! so `CheckedSecrets` covers them and drops them with their Secrets.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use aws_lc_rs::digest::{Context, SHA256};
use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_tls::path::{PeerRole, Trust};

use crate::certificate::ParsedCertificate;

/// A full cache is cleared, and all chains are verified again.
const MAX_CHAINS: usize = 200_000;

/// Verified chains by their digest, each with the period in which it is known to be valid.
#[derive(Debug, Default)]
pub struct AcceptedChains(Mutex<HashMap<Box<[u8]>, RangeInclusive<Timestamp>>>);

impl AcceptedChains {
    /// Returns whether `chain`, given leaf first, is valid at `now`. Successes are cached by the
    /// chain alone, so `trust` must be the same in every call. The authority expires at `end`.
    pub fn check(
        &self,
        trust: &Trust,
        chain: &[ParsedCertificate],
        end: Timestamp,
        now: Timestamp,
    ) -> bool {
        let Some((leaf, above)) = chain.split_first() else {
            return false;
        };

        let mut digest = Context::new(&SHA256);
        for link in chain {
            digest.update(link.der());
        }
        let digest = digest.finish();

        let mut known = self.0.lock();
        if known
            .get(digest.as_ref())
            .is_some_and(|valid| valid.contains(&now))
        {
            return true;
        }

        let Ok(path) = trust.validate(leaf.der(), &super::ders(above), PeerRole::Server, now)
        else {
            return false;
        };

        // A leaf that expires before the authority has a renewal time, and the reconciler caches
        // its whole result until then. Only the others are checked on every run, so only they are
        // cached here.
        if Timestamp::from(leaf.not_after) < end {
            return true;
        }

        // Clearing bounds the memory, and only costs verifying the chains again.
        if known.len() >= MAX_CHAINS {
            known.clear();
        }
        known.insert(digest.as_ref().into(), now..=path.until);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::csr::CertifiableKey;
    use crate::fixtures::{HOUR, NOW, self_signed};
    use crate::profile::SubjectName;
    use crate::store::memory::MemoryStore;

    #[tokio::test]
    async fn only_chains_expiring_with_the_authority_are_cached() {
        let authority = self_signed(&MemoryStore::default()).await.authority;
        let key = CertifiableKey::from_own_key(&authority.key);
        let names = [SubjectName::Dns("a.example".to_owned())];

        for (ttl, cached) in [(HOUR, 0), (Duration::MAX, 1)] {
            let issued = authority.issue_server(&key, &names, ttl, NOW).unwrap();
            let leaf = ParsedCertificate::from_der(issued.leaf).unwrap();
            assert!(authority.accepts(&[leaf], NOW));
            assert_eq!(authority.accepted.0.lock().len(), cached);
        }
    }
}
