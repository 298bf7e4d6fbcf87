//! Holds that only the clock has ended (`docs/adr/0081-one-way-to-keep-state.md`).
//!
//! A certificate outside its validity holds nothing back. But the clock may be wrong, and the
//! gateway has the only copy of a held key. So the hold is suspended: it is stored, is not served,
//! and is offered to the gate again when the clock is back within its validity.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_certs::map::{Binding, Hold};
use portcullis_store::Store;

use super::Place;

/// In seconds. The gateway notices an expiry within this time, unless the clock has jumped or it
/// was stopped.
const ON_TIME: i64 = 60;
/// How long an expired certificate stays. This is running time, which no jump can skip.
const GRACE: Duration = Duration::from_secs(24 * 3600);

#[derive(Default)]
pub(super) struct SuspendedHolds(BTreeMap<Place, Vec<Suspended>>);

struct Suspended {
    binding: Binding,
    since: Instant,
}

impl SuspendedHolds {
    /// Keeps `binding`, which `place` had before the compile at `now`, if the clock has ended its
    /// hold.
    pub fn suspend(&mut self, place: Place, binding: &Binding, now: Timestamp) {
        let pair = &binding.certificate.pair;
        let is_doubtful = now < pair.accepted_from || now > pair.accepted_until + ON_TIME;
        if binding.hold.is_none() || !is_doubtful {
            return;
        }

        let all = self.0.entry(place).or_default();
        all.retain(|known| !has_same_pair(&known.binding, binding));
        all.push(Suspended {
            binding: binding.clone(),
            since: Instant::now(),
        });
    }

    pub fn contains(&self, place: &Place, binding: &Binding) -> bool {
        let mut all = self.0.get(place).into_iter().flatten();
        all.any(|known| has_same_pair(&known.binding, binding))
    }

    pub fn iter(&self) -> impl Iterator<Item = (Place, &Binding)> {
        self.0.iter().flat_map(|(place, all)| {
            all.iter()
                .map(move |suspended| (place.clone(), &suspended.binding))
        })
    }

    /// Deletes those that are no longer needed. Returns whether there were any.
    pub fn prune(
        &mut self,
        store: &Store,
        is_revoked: impl Fn(&Fingerprint) -> bool,
        now: Timestamp,
    ) -> bool {
        let mut has_changed = false;
        self.0.retain(|_, all| {
            let before = all.len();
            all.retain(|suspended| {
                let leaf = &suspended.binding.certificate.pair.fingerprint;
                !is_revoked(leaf) && !suspended.is_over(store, now)
            });
            has_changed |= all.len() < before;
            !all.is_empty()
        });
        has_changed
    }

    /// Removes and returns those that are valid at `now`.
    pub fn take_valid(&mut self, now: Timestamp) -> Vec<(Place, Binding)> {
        let mut valid = Vec::new();
        self.0.retain(|place, all| {
            let is_valid =
                |suspended: &mut Suspended| suspended.binding.certificate.pair.is_accepted_at(now);
            for suspended in all.extract_if(.., is_valid) {
                valid.push((place.clone(), suspended.binding));
            }
            !all.is_empty()
        });
        valid
    }
}

impl Suspended {
    fn is_over(&self, store: &Store, now: Timestamp) -> bool {
        let certificate = &self.binding.certificate;

        // Deleting a Secret withdraws its keys, whatever the time is. One in an unreadable file only
        // seems to be deleted.
        let is_missing = certificate
            .secret
            .as_ref()
            .is_none_or(|name| store.secret(name).is_none());
        let unreadable = store.unreadable();
        let may_exist = self.binding.hold == Some(Hold::Unreadable)
            && (unreadable.has_manifests || !unreadable.secrets.is_empty());
        if is_missing && !may_exist {
            return true;
        }

        // A certificate that was served and is not valid yet proves that the clock is wrong.
        now > certificate.pair.accepted_until && self.since.elapsed() > GRACE
    }
}

pub(super) fn has_same_pair(one: &Binding, other: &Binding) -> bool {
    one.certificate.pair.digest == other.certificate.pair.digest
}
