//! The documented API. Its types wrap the hidden modules' types, so that those can change (ADR 42).
//!
//! Writers change the [`ResolverInventory`] under a lock and publish a copy of its [`ResolverTable`], which
//! handshakes read.

pub mod error;
pub mod gate;
mod inventory;
pub mod key_pair;
pub mod settings;
pub mod status;
mod table;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use portcullis_base::clock;
use portcullis_base::names::canonical_host;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::mpsc;

use self::error::Error;
use self::gate::{Gate, Renewal};
use self::inventory::ResolverInventory;
use self::key_pair::KeyPair;
use self::settings::OcspSettings;
use self::status::OcspStatus;
use self::table::ResolverTable;
use crate::keys::ClientKeys;
use crate::stapler::{self, StapleEvent, StaplerEnvironment};

/// Maximum number of OCSP results that are published at once.
const EVENT_BATCH: usize = 256;
/// The TLS 1.3 cipher suites (RFC 8446, appendix B.4).
const TLS13_SUITES: RangeInclusive<u16> = 0x1301..=0x1305;

/// Selects the certificate for each handshake of a rustls server.
///
/// This type is for other programs. The Portcullis gateway does not use it: it selects certificates
/// with the same building blocks in `tls/handshake.rs` of the crate `portcullis-snapshot`.
///
/// Pass it to [`with_cert_resolver`](rustls::ConfigBuilder::with_cert_resolver), and keep a clone
/// of the [`Arc`] to change certificates while serving. Any thread may do so. Each change is atomic
/// and applies from the next handshake on; handshakes never wait for one. A resumed session
/// presents no certificate, so it outlives the one with which it started.
///
/// # Selection
///
/// 1. The server name (SNI) selects the certificates with exactly that name or with a wildcard for
///    its first label, otherwise that of the [fallback](Self::set_fallback), or the default. Case
///    and a trailing dot are ignored. Without a default, the handshake fails.
/// 2. Of these, only certificates whose key the client supports are considered.
/// 3. A certificate that is valid now precedes one that is expired or not yet valid. The latter is
///    served if there is no other, so that the client can report the cause.
/// 4. The exact name precedes the wildcard.
/// 5. ML-DSA precedes ECDSA on any curve, then Ed25519, then RSA.
/// 6. The certificate that was inserted last precedes earlier ones. If more than nine unexpired
///    ones share a name and an algorithm, the earliest are not considered until later ones are
///    removed.
pub struct Resolver {
    table: ArcSwap<ResolverTable>,
    inventory: Mutex<ResolverInventory>,
}

impl Resolver {
    /// Creates a resolver that serves `default` to clients that send an unknown server name, or
    /// none.
    pub fn new(default: KeyPair) -> Arc<Self> {
        let resolver = Self::without_default();
        resolver.set_default([default]);
        resolver
    }

    /// Creates a resolver that fails the handshake of clients that send an unknown server name, or
    /// none.
    pub fn without_default() -> Arc<Self> {
        Arc::new(Self {
            table: ArcSwap::default(),
            inventory: Mutex::default(),
        })
    }

    /// Serves `pair` for its [names](KeyPair::names).
    ///
    /// It replaces certificates with the same names and key algorithm (ML-DSA, any ECDSA, Ed25519
    /// or RSA), so a renewal needs no other call. If `pair` is expired or not yet valid, a valid
    /// predecessor stays and is served while `pair` is not valid.
    ///
    /// A certificate that shares only some names stays: it serves its other names, and the shared
    /// ones again when `pair` is removed. Use [`replace`](Self::replace) if the names change in a
    /// rotation.
    ///
    /// ```
    /// # use portcullis_certs::{KeyPair, Resolver};
    /// # let issue = |names: &[&str]| {
    /// #     let it = rcgen::generate_simple_self_signed(names.iter().map(|it| it.to_string()).collect::<Vec<_>>());
    /// #     it.map(|it| KeyPair::parse(it.cert.pem(), it.signing_key.serialize_pem())).unwrap().unwrap()
    /// # };
    /// let resolver = Resolver::without_default();
    /// resolver.insert(issue(&["example.com"]));
    ///
    /// let renewed = issue(&["example.com"]);
    /// resolver.insert(renewed.clone());
    /// assert_eq!(resolver.key_pairs(), [renewed]);
    /// ```
    pub fn insert(&self, pair: KeyPair) {
        self.change(|inventory| inventory.insert(pair, clock::now()));
    }

    /// Stops serving `pair` for its names, and returns whether the resolver had it. The default
    /// does not change.
    pub fn remove(&self, pair: &KeyPair) -> bool {
        self.change(|inventory| inventory.remove(pair))
    }

    /// [Inserts](Self::insert) `new` and [removes](Self::remove) `old` in one step, even if `new`
    /// is not valid now. Returns whether the resolver had `old`.
    ///
    /// ```
    /// # use portcullis_certs::{KeyPair, Resolver};
    /// # let issue = |names: &[&str]| {
    /// #     let it = rcgen::generate_simple_self_signed(names.iter().map(|it| it.to_string()).collect::<Vec<_>>());
    /// #     it.map(|it| KeyPair::parse(it.cert.pem(), it.signing_key.serialize_pem())).unwrap().unwrap()
    /// # };
    /// let resolver = Resolver::without_default();
    /// let old = issue(&["example.com", "legacy.example.com"]);
    /// resolver.insert(old.clone());
    ///
    /// let new = issue(&["example.com"]);
    /// resolver.replace(&old, new.clone()); // legacy.example.com is no longer served.
    /// assert_eq!(resolver.key_pairs(), [new]);
    /// ```
    pub fn replace(&self, old: &KeyPair, new: KeyPair) -> bool {
        self.change(|inventory| inventory.replace(old, new, clock::now()))
    }

    /// Replaces `old` with `new`, also as the default, if that passes the `gate`. Anything may
    /// replace a certificate that OCSP reports as revoked.
    ///
    /// # Errors
    ///
    /// Clients would reject `new`, and `old` stays in use. Call it again before `old` expires, or
    /// use [`replace`](Self::replace) if the change is intended.
    ///
    /// ```
    /// # use portcullis_certs::{ErrorKind, Gate, KeyPair, Resolver};
    /// # let issue = |names: &[&str]| {
    /// #     let it = rcgen::generate_simple_self_signed(names.iter().map(|it| it.to_string()).collect::<Vec<_>>());
    /// #     it.map(|it| KeyPair::parse(it.cert.pem(), it.signing_key.serialize_pem())).unwrap().unwrap()
    /// # };
    /// let resolver = Resolver::without_default();
    /// let old = issue(&["example.com", "www.example.com"]);
    /// resolver.insert(old.clone());
    ///
    /// let error = resolver.renew(Gate::new(), &old, issue(&["example.com"])).unwrap_err();
    /// assert_eq!(error.kind(), ErrorKind::NameMissing);
    /// assert_eq!(resolver.key_pairs(), [old]);
    /// ```
    pub fn renew(&self, gate: Gate, old: &KeyPair, new: KeyPair) -> Result<Renewal, Error> {
        let renewal = gate.check_with(old, new, |pair| self.lock().is_revoked(pair))?;
        self.change(|inventory| inventory.renew(old, &renewal.pair, clock::now()));
        Ok(renewal)
    }

    /// Sets the resolver for server names without a certificate, and for clients that send none. If
    /// it returns nothing, the default is served. Its certificates are neither checked nor stapled.
    pub fn set_fallback(&self, fallback: Option<Arc<dyn ResolvesServerCert>>) {
        self.change(|inventory| inventory.set_fallback(fallback));
    }

    /// Replaces all certificates except the default in one step, for example after a folder was
    /// read again.
    ///
    /// Certificates that the resolver already has keep their staples. `pairs` count as inserted in
    /// the order in which they become valid, so the newest serves a shared name; they do not
    /// replace each other.
    pub fn replace_all(&self, pairs: impl IntoIterator<Item = KeyPair>) {
        // The iterator may be slow or call the resolver, so it does not run under the lock.
        let pairs = pairs.into_iter().collect();
        self.change(|inventory| inventory.replace_all(pairs));
    }

    /// Replaces the default: `[pair]`, `[ecdsa, rsa]`, or `[]` for none.
    ///
    /// The default is only the last resort of the [selection](Self#selection). Also
    /// [`insert`](Self::insert) it if its names must precede the wildcard of another certificate.
    pub fn set_default(&self, pairs: impl IntoIterator<Item = KeyPair>) {
        let pairs = pairs.into_iter().collect();
        self.change(|inventory| inventory.set_default(pairs));
    }

    /// Returns all certificates except the default, in the order of insertion.
    pub fn key_pairs(&self) -> Vec<KeyPair> {
        self.lock().pairs()
    }

    /// Returns the task that fetches and renews the OCSP staples of all present and future
    /// certificates, including the default. Spawn it on a Tokio runtime with I/O and time enabled.
    ///
    /// The task exits when the resolver is dropped, or when the task of a later call starts, which
    /// is how settings are changed. If it is aborted, existing staples are served until they
    /// expire.
    ///
    /// ```
    /// # use portcullis_certs::{OcspSettings, Resolver};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let resolver = Resolver::without_default();
    /// let task = tokio::spawn(resolver.staple(OcspSettings::default()));
    ///
    /// drop(resolver);
    /// task.await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "staples are only fetched while this future is polled"]
    pub fn staple(
        self: &Arc<Self>,
        settings: OcspSettings,
    ) -> impl Future<Output = ()> + Send + 'static + use<> {
        let resolver = Arc::downgrade(self);
        let task = self.lock().next_task();
        async move {
            // The task connects on its first poll, so that a future that never runs collects no
            // updates. It exits if the resolver has been dropped or a later task has already
            // started.
            let Some(updates) = resolver
                .upgrade()
                .and_then(|resolver| resolver.lock().connect(task))
            else {
                return;
            };

            let (sender, mut receiver) = mpsc::channel(EVENT_BATCH);
            let publish = async {
                let mut events = Vec::new();
                while receiver.recv_many(&mut events, EVENT_BATCH).await > 0 {
                    let Some(resolver) = resolver.upgrade() else {
                        return;
                    };
                    resolver.change(|inventory| {
                        for event in events.drain(..) {
                            // Removals need no handling, because the inventory itself requested
                            // them.
                            if let StapleEvent::Status(status) = event {
                                inventory.report(task, status);
                            }
                        }
                    });
                }
            };

            let fetch = stapler::run(
                StaplerEnvironment::system(),
                None,
                settings.into_inner(),
                updates,
                sender,
            );
            tokio::join!(fetch, publish);
        }
    }

    /// Returns whether `pair` is stapled, and why not. `None` if it is neither inserted nor the
    /// default.
    ///
    /// ```
    /// # let resolver = portcullis_certs::Resolver::without_default();
    /// for pair in resolver.key_pairs() {
    ///     if let Some(status) = resolver.ocsp_status(&pair) {
    ///         println!("{pair:?}: {status}");
    ///     }
    /// }
    /// ```
    pub fn ocsp_status(&self, pair: &KeyPair) -> Option<OcspStatus> {
        self.lock().ocsp_status(pair, clock::now())
    }

    /// Applies a change and publishes the new table. Both happen under the lock, so that an older
    /// table never replaces a newer one.
    fn change<T>(&self, change: impl FnOnce(&mut ResolverInventory) -> T) -> T {
        let mut inventory = self.lock();
        let result = change(&mut inventory);
        self.table.store(Arc::new(inventory.table(clock::now())));
        result
    }

    fn lock(&self) -> MutexGuard<'_, ResolverInventory> {
        self.inventory.lock()
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let sni = hello
            .server_name()
            .and_then(|name| canonical_host(name).ok());

        // rustls has already removed the schemes that none of the common cipher suites can use.
        let mut client = ClientKeys::of_schemes(hello.signature_schemes());
        let offers_tls13 = hello
            .cipher_suites()
            .iter()
            .any(|suite| TLS13_SUITES.contains(&u16::from(*suite)));
        // Only in TLS 1.2 do the client's groups also restrict the certificate's curve.
        if !offers_tls13 {
            client = client.on_curves(hello.named_groups());
        }

        let table = self.table.load();
        let own = table.resolve(sni.as_deref(), client, clock::now()).cloned();
        match table.fallback_for(sni.as_deref()) {
            Some(fallback) => fallback.resolve(hello).or(own),
            None => own,
        }
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = self.table.load();
        f.debug_struct("Resolver")
            .field("names", &(table.exact.len() + table.wildcard.len()))
            .field("default", &table.default)
            .finish_non_exhaustive()
    }
}
