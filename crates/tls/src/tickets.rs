//! Session tickets (RFC 5077; RFC 8446, section 4.6.1) with keys that all workers share, so that a
//! client can resume its session on any of them. The newest key encrypts, and older ones still
//! decrypt, so that a rotation does not invalidate tickets. Keys are generated and passed to the
//! next generation, or come from a Secret that several replicas use.
//!
//! rustls announces the ticket lifetime but does not enforce it. Each ticket therefore contains its
//! issue time, and an expired one leads to a full handshake.

mod key;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use portcullis_base::clock;
use rustls::server::ProducesTickets;
use zeroize::Zeroizing;

use key::{KEY_LEN, NAME_LEN};
pub use key::{NoRandom, TicketKey, TicketKeyError};

/// Keys from a Secret, newest first.
pub type SharedKeys = Arc<[Arc<TicketKey>]>;

/// Number of generated keys that are accepted: the newest and its predecessors.
const KEPT: usize = 3;
/// Maximum ticket size. A ticket contains a session of a few hundred bytes and possibly a client
/// certificate chain.
const MAX_TICKET: usize = 16 * 1024;

/// The format version, which is authenticated with each ticket.
const FORMAT: &[u8] = &[1];

/// The keys that encrypt and decrypt session tickets. They are replaced without a lock.
pub struct Tickets {
    keys: ArcSwap<Vec<Arc<TicketKey>>>,
    lifetime: AtomicU32,
}

impl Tickets {
    /// Generates a first key. `lifetime` is announced to clients.
    pub fn new(lifetime: Duration) -> Result<Arc<Self>, NoRandom> {
        let keys = ArcSwap::from_pointee(vec![Arc::new(TicketKey::random()?)]);
        let tickets = Self {
            keys,
            lifetime: AtomicU32::new(0),
        };
        tickets.set_lifetime(lifetime);
        Ok(Arc::new(tickets))
    }

    /// Sets the lifetime that is announced to clients.
    pub fn set_lifetime(&self, lifetime: Duration) {
        let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        // RFC 8446, section 4.6.1, limits it to seven days.
        self.lifetime
            .store(seconds.min(7 * 24 * 3600), Ordering::Relaxed);
    }

    /// Generates a new key for encryption. Tickets of the two keys before it are still accepted.
    pub fn rotate(&self) -> Result<(), NoRandom> {
        let fresh = Arc::new(TicketKey::random()?);
        let old = self.keys.load();
        let kept = old.iter().take(KEPT - 1).cloned();
        let keys = std::iter::once(fresh).chain(kept).collect();
        self.keys.store(Arc::new(keys));
        Ok(())
    }

    /// Uses these keys instead of generated ones: the first encrypts, all decrypt. Returns whether
    /// the keys have changed.
    pub fn use_shared_keys(&self, keys: &SharedKeys) -> bool {
        let old = self.keys.load();
        let old_names = old.iter().map(|key| &key.name);
        if keys.is_empty() || old_names.eq(keys.iter().map(|key| &key.name)) {
            return false;
        }
        self.keys.store(Arc::new(keys.to_vec()));
        true
    }
}

/// Tickets that are only valid in the same context, such as client authentication by the same
/// authorities.
impl Tickets {
    pub(super) fn seal(&self, plain: &[u8], context: &[u8]) -> Option<Vec<u8>> {
        self.seal_at(plain, context, clock::since_epoch())
    }

    pub(super) fn open(&self, cipher: &[u8], context: &[u8]) -> Option<Vec<u8>> {
        self.open_at(cipher, context, clock::since_epoch())
    }

    fn seal_at(&self, plain: &[u8], context: &[u8], now: Duration) -> Option<Vec<u8>> {
        let plain = Zeroizing::new([&milliseconds(now).to_be_bytes(), plain].concat());
        let ticket = self
            .keys
            .load()
            .first()?
            .seal(&plain, &[FORMAT, context].concat())?;
        (ticket.len() <= MAX_TICKET).then_some(ticket)
    }

    fn open_at(&self, cipher: &[u8], context: &[u8], now: Duration) -> Option<Vec<u8>> {
        if cipher.len() > MAX_TICKET {
            return None;
        }

        let (name, sealed) = cipher.split_at_checked(NAME_LEN)?;
        let keys = self.keys.load();
        let key = keys.iter().find(|key| key.name == name)?;
        let mut plain = key.open(sealed, &[FORMAT, context].concat())?;

        let issued = u64::from_be_bytes(*plain.first_chunk()?);
        // The replicas' clocks differ, so the issue time may be slightly in the future.
        let age = milliseconds(now).abs_diff(issued);
        let is_valid = age < u64::from(self.lifetime()) * 1000;
        is_valid.then(|| plain.split_off(size_of::<u64>()))
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Handover to the next generation.
impl Tickets {
    /// Returns all keys, newest first, in base64. They can decrypt sessions, so they may only be
    /// passed to the supervisor.
    pub fn export_keys(&self) -> String {
        let keys = self.keys.load();
        let mut bytes = Zeroizing::new(Vec::with_capacity(keys.len() * (NAME_LEN + KEY_LEN)));
        for key in keys.iter() {
            bytes.extend_from_slice(&key.name);
            bytes.extend_from_slice(&*key.secret);
        }
        BASE64.encode(&*bytes)
    }

    /// Continues with the keys that [`export_keys`](Self::export_keys) returned in the previous
    /// generation. Invalid keys are ignored; their tickets lead to full handshakes.
    pub fn import_keys(&self, keys: &str) {
        let bytes = Zeroizing::new(BASE64.decode(keys).unwrap_or_default());
        let keys = bytes
            .as_chunks::<{ NAME_LEN + KEY_LEN }>()
            .0
            .iter()
            .take(KEPT)
            .filter_map(|key| TicketKey::read(key));
        let keys: Vec<_> = keys.map(Arc::new).collect();
        if !keys.is_empty() {
            self.keys.store(Arc::new(keys));
        }
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.lifetime.load(Ordering::Relaxed)
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.seal(plain, &[])
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.open(cipher, &[])
    }
}

impl fmt::Debug for Tickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tickets").finish_non_exhaustive()
    }
}
