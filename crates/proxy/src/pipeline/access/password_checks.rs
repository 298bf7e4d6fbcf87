//! Verifies passwords for basic authentication.
//!
//! Slow hashes run on another thread, one at a time per worker, so that attempts to guess passwords
//! cannot use up the CPU. Namespaces take turns, and so do the hosts of each. Requests with the
//! same credentials share one check, and valid passwords are cached.

use std::cell::RefCell;
use std::hash::Hash;
use std::rc::Rc;
use std::sync::Arc;

use ahash::AHashMap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use portcullis_base::fields::Fields;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::access::passwords::{PasswordHash, Users};
use portcullis_snapshot::routing::hosts::Route;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use crate::exchange::budgets::shares::NamespacePool;
use crate::exchange::guards::UserCredentials;
use crate::exchange::password_cache::{PasswordCache, PasswordDigest};

/// The maximum number of checks that wait for a slow hash. One namespace gets at most 256.
const MAX_WAITING: usize = 320;
/// Less than a namespace gets, so that guesses at one host leave room for its other hosts.
const MAX_WAITING_PER_HOST: usize = 64;

/// A worker's password checks.
pub struct Passwords {
    pub known: Arc<PasswordCache>,
    permit: Arc<Semaphore>,
    namespaces: Turns<Arc<str>>,
    hosts: Turns<(Arc<str>, HostPattern)>,
    waiting: NamespacePool,
}

/// The host that asks for a password, and the namespace of its route.
#[derive(Clone, Copy)]
pub struct Asker<'a> {
    pub namespace: &'a Arc<str>,
    pub host: &'a HostPattern,
}

/// A lock for each key, which exists while a check holds it or waits for it.
struct Turns<K>(RefCell<AHashMap<K, Rc<Semaphore>>>);

/// The result of checking a name and a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordCheck {
    Valid,
    Invalid,
    /// Too many requests are waiting.
    Busy,
}

/// Parses the credentials (RFC 7617). Returns `None` if there are several `Authorization` fields.
pub fn basic_credentials(headers: &Fields) -> Option<UserCredentials> {
    let mut fields = headers.get_all(AUTHORIZATION);
    let (Some(field), None) = (fields.next(), fields.next()) else {
        return None;
    };
    let (scheme, encoded) = field.as_bytes().split_at_checked("Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }

    let decoded = Zeroizing::new(STANDARD.decode(encoded.trim_ascii()).ok()?);
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let (name, password) = decoded.split_at_checked(colon)?;
    Some(UserCredentials {
        name: name.to_vec(),
        password: Zeroizing::new(password.get(1..)?.to_vec()),
    })
}

impl<'a> From<&'a Route> for Asker<'a> {
    fn from(route: &'a Route) -> Self {
        Self {
            namespace: &route.owner.namespace,
            host: &route.host,
        }
    }
}

impl<K: Hash + Eq> Turns<K> {
    fn lock_of(&self, key: K) -> Rc<Semaphore> {
        let mut locks = self.0.borrow_mut();
        locks.retain(|_, lock| Rc::strong_count(lock) > 1);
        let lock = locks.entry(key).or_insert_with(|| Semaphore::new(1).into());
        lock.clone()
    }
}

impl Passwords {
    pub fn new(known: Arc<PasswordCache>) -> Self {
        Self {
            known,
            permit: Arc::new(Semaphore::new(1)),
            namespaces: Turns(RefCell::default()),
            hosts: Turns(RefCell::default()),
            waiting: NamespacePool::default(),
        }
    }

    pub async fn check(
        &self,
        users: &Users,
        credentials: &UserCredentials,
        asker: Asker<'_>,
    ) -> PasswordCheck {
        // An unknown user gets a decoy hash, so that timing does not reveal which names exist.
        let Some((hash, user_exists)) = users.find(&credentials.name) else {
            return PasswordCheck::Invalid;
        };

        let is_valid = if hash.is_slow() {
            self.check_slow_hash(hash, credentials, asker).await
        } else {
            Some(hash.verify(&credentials.password))
        };
        match is_valid {
            Some(true) if user_exists => PasswordCheck::Valid,
            Some(_) => PasswordCheck::Invalid,
            None => PasswordCheck::Busy,
        }
    }

    /// Returns whether the password is valid, or `None` if too many checks are waiting.
    async fn check_slow_hash(
        &self,
        hash: &Arc<PasswordHash>,
        credentials: &UserCredentials,
        asker: Asker<'_>,
    ) -> Option<bool> {
        // Without a random key there is no entry, and nothing is cached or shared.
        let Some(entry) = self.known.entry(hash, &credentials.password) else {
            return self.hash_in_turn(hash, credentials, None, asker).await;
        };
        if self.known.contains(&entry) {
            return Some(true);
        }

        // One request computes the result. If its client leaves, the next one takes over.
        let result = self.known.pending_result(entry, &credentials.name);
        let compute = || async move {
            let is_valid = self.hash_in_turn(hash, credentials, Some(entry), asker);
            is_valid.await.ok_or(PasswordCheck::Busy)
        };
        result.get_or_try_init(compute).await.ok().copied()
    }

    /// Computes the hash, and caches `entry` if the password is valid.
    async fn hash_in_turn(
        &self,
        hash: &Arc<PasswordHash>,
        credentials: &UserCredentials,
        entry: Option<PasswordDigest>,
        Asker { namespace, host }: Asker<'_>,
    ) -> Option<bool> {
        let host_lock = self.hosts.lock_of((namespace.clone(), host.clone()));
        // Each waiting check has one reference, and so has the map.
        if Rc::strong_count(&host_lock) - 1 > MAX_WAITING_PER_HOST {
            return None;
        }
        let _waiting = self.waiting.take(namespace, 1, MAX_WAITING)?;

        // Only one check of each host waits for the namespace, and one of each namespace for the
        // thread. So a flood delays the others by one hash.
        let _host_turn = host_lock.acquire().await.ok()?;
        let namespace_lock = self.namespaces.lock_of(namespace.clone());
        let _namespace_turn = namespace_lock.acquire().await.ok()?;
        let permit = self.permit.clone().acquire_owned().await.ok()?;

        // The check of a client that has left may have finished meanwhile.
        if entry.is_some_and(|entry| self.known.contains(&entry)) {
            return Some(true);
        }

        let (hash, known) = (hash.clone(), self.known.clone());
        let password = credentials.password.clone();
        // If the client disconnects, the permit is kept until the check has finished.
        let check = spawn_blocking(move || {
            let is_valid = hash.verify(&password);
            if is_valid && let Some(entry) = entry {
                known.insert(entry);
            }
            drop(permit);
            is_valid
        });
        check.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Future, poll_fn};
    use std::pin::Pin;
    use std::task::Poll;

    use http::HeaderValue;
    use tokio::task::coop::unconstrained;

    use super::*;

    /// Two entries for the password `secret`, with a slow and a fast hash.
    const SLOW: &str = "ann:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
    const QUICK: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

    struct Site(Arc<str>, HostPattern);

    impl Site {
        fn new(namespace: &str, host: &str) -> Self {
            Self(namespace.into(), HostPattern::parse(host).unwrap())
        }

        fn asker(&self) -> Asker<'_> {
            Asker {
                namespace: &self.0,
                host: &self.1,
            }
        }
    }

    fn headers(fields: &[&str]) -> Fields {
        fields
            .iter()
            .map(|field| (AUTHORIZATION, HeaderValue::from_str(field).unwrap()))
            .collect()
    }

    fn credentials(pair: &str) -> UserCredentials {
        basic_credentials(&headers(&[&format!("Basic {}", STANDARD.encode(pair))])).unwrap()
    }

    #[test]
    fn parses_credentials() {
        let read = credentials("ann:se:cret");
        assert_eq!(
            (&*read.name, &**read.password),
            (&b"ann"[..], &b"se:cret"[..])
        );
        assert!(basic_credentials(&headers(&["bAsIc  YTpi"])).is_some());
        for fields in [
            &[][..],
            &["Basic"],
            &["Basic "],
            &["Basic !"],
            &["Basic YQ=="],
            &["Bearer YTpi"],
            &["Basic YTpi", "Basic YTpi"],
        ] {
            assert!(basic_credentials(&headers(fields)).is_none(), "{fields:?}");
        }
    }

    #[tokio::test]
    async fn verifies_passwords() {
        let site = Site::new("default", "a.test");
        for file in [SLOW, QUICK] {
            let passwords = Passwords::new(Arc::default());
            let users = Users::of_file(file.as_bytes());
            for _ in 0..2 {
                for (pair, check) in [
                    ("ann:secret", PasswordCheck::Valid),
                    ("ann:secret2", PasswordCheck::Invalid),
                    ("ann:", PasswordCheck::Invalid),
                    // The decoy hash for unknown users has this password.
                    ("ben:secret", PasswordCheck::Invalid),
                ] {
                    assert_eq!(
                        passwords
                            .check(&users, &credentials(pair), site.asker())
                            .await,
                        check,
                        "{pair} {file}"
                    );
                }
            }
            assert_eq!(
                passwords
                    .check(&Users::default(), &credentials("ann:secret"), site.asker())
                    .await,
                PasswordCheck::Invalid
            );
        }
    }

    #[tokio::test]
    async fn the_next_process_inherits_the_cache() {
        let site = Site::new("default", "a.test");
        let users = Users::of_file(SLOW.as_bytes());
        let known = Arc::<PasswordCache>::default();
        assert!(known.save_state().is_empty());
        let before = Passwords::new(known.clone());
        assert_eq!(
            before
                .check(&users, &credentials("ann:secret"), site.asker())
                .await,
            PasswordCheck::Valid
        );
        assert_eq!(
            before
                .check(&users, &credentials("ann:wrong"), site.asker())
                .await,
            PasswordCheck::Invalid
        );

        let after = Passwords::new(Arc::new(PasswordCache::restore_state(&known.save_state())));
        let _turn = after.permit.clone().acquire_owned().await.unwrap();
        let all: Vec<_> = (0..MAX_WAITING)
            .map(|_| after.waiting.take(&site.0, 1, MAX_WAITING))
            .collect();
        assert_eq!(
            after
                .check(&users, &credentials("ann:secret"), site.asker())
                .await,
            PasswordCheck::Valid
        );
        assert_eq!(
            after
                .check(&users, &credentials("ann:wrong"), site.asker())
                .await,
            PasswordCheck::Busy
        );
        drop(all);
        for damaged in ["", "!", "YQ=="] {
            assert!(
                PasswordCache::restore_state(damaged)
                    .save_state()
                    .is_empty(),
                "{damaged}"
            );
        }
    }

    /// Starts a check for each of `all`, and expects that none finishes yet.
    async fn queue<'a>(
        passwords: &'a Passwords,
        users: &'a Users,
        all: impl IntoIterator<Item = &'a UserCredentials>,
        site: &'a Site,
    ) -> Vec<Pin<Box<impl Future<Output = PasswordCheck>>>> {
        let mut checks = Vec::new();
        for credentials in all {
            // Otherwise the task's budget runs out, and a check is pending before it has queued.
            let check = unconstrained(passwords.check(users, credentials, site.asker()));
            let mut check = Box::pin(check);
            assert!(poll_fn(|cx| Poll::Ready(check.as_mut().poll(cx).is_pending())).await);
            checks.push(check);
        }
        checks
    }

    fn guesses(count: usize) -> Vec<UserCredentials> {
        let guess = |number| credentials(&format!("ann:{number}"));
        (0..count).map(guess).collect()
    }

    #[tokio::test]
    async fn a_flood_delays_other_hosts_and_namespaces_by_one_hash() {
        let passwords = Passwords::new(Arc::default());
        let users = Users::of_file(SLOW.as_bytes());
        let flooded = Site::new("default", "a.test");
        let (neighbor, tenant) = (Site::new("default", "b.test"), Site::new("other", "a.test"));
        let right = credentials("ann:secret");
        let check = |credentials| passwords.check(&users, credentials, flooded.asker());
        assert_eq!(check(&right).await, PasswordCheck::Valid);

        let permit = passwords.permit.clone().acquire_owned().await.unwrap();
        let guesses = guesses(67);
        let mut flood = queue(&passwords, &users, &guesses[..64], &flooded).await;
        assert_eq!(check(&guesses[64]).await, PasswordCheck::Busy);
        // Cached passwords do not wait.
        assert_eq!(check(&right).await, PasswordCheck::Valid);

        let mut of_neighbor = queue(&passwords, &users, &guesses[65..66], &neighbor).await;
        let mut of_tenant = queue(&passwords, &users, &guesses[66..], &tenant).await;
        drop(permit);
        for checks in [&mut flood, &mut of_tenant, &mut of_neighbor] {
            assert_eq!(checks.remove(0).await, PasswordCheck::Invalid);
        }

        drop(flood);
        let all = passwords.waiting.take(&tenant.0, MAX_WAITING, MAX_WAITING);
        assert!(all.is_some());
    }

    #[tokio::test]
    async fn many_hosts_do_not_give_a_namespace_the_whole_queue() {
        let passwords = Passwords::new(Arc::default());
        let users = Users::of_file(SLOW.as_bytes());
        let _permit = passwords.permit.acquire().await.unwrap();
        let guesses = guesses(257);
        let sites = ["a", "b", "c", "d", "e"].map(|host| Site::new("default", host));
        let mut flood = Vec::new();
        for (guesses, site) in guesses[..256].chunks(64).zip(&sites) {
            flood.push(queue(&passwords, &users, guesses, site).await);
        }

        let last = &guesses[256];
        let check = passwords.check(&users, last, sites[4].asker());
        assert_eq!(check.await, PasswordCheck::Busy);
        queue(&passwords, &users, [last], &Site::new("other", "a")).await;
    }

    #[tokio::test]
    async fn a_burst_shares_one_hash_across_workers() {
        let users = Users::of_file(SLOW.as_bytes());
        let site = Site::new("default", "a.test");
        for (pair, expected) in [
            ("ann:secret", PasswordCheck::Valid),
            ("ann:old", PasswordCheck::Invalid),
        ] {
            let known = Arc::<PasswordCache>::default();
            let (first, second) = (Passwords::new(known.clone()), Passwords::new(known));
            let credentials = credentials(pair);
            let burst = || [&credentials; 1000];

            // The second worker never gets its thread.
            let _never = second.permit.acquire().await.unwrap();
            let permit = first.permit.acquire().await.unwrap();
            let mut checks = queue(&first, &users, burst(), &site).await;
            checks.extend(queue(&second, &users, burst(), &site).await);
            drop(permit);

            // The first client leaves, and the first worker's thread is free for one hash.
            drop(checks.remove(0));
            assert_eq!(checks.remove(0).await, expected);
            let _no_more = first.permit.acquire().await.unwrap();
            for check in checks {
                assert_eq!(check.await, expected);
            }
        }
    }

    /// Unknown names have the same decoy hash. Sharing its check would show that they are unknown.
    #[tokio::test]
    async fn different_names_share_no_hash() {
        let passwords = Passwords::new(Arc::default());
        let users = Users::of_file(SLOW.as_bytes());
        let site = Site::new("default", "a.test");
        let _permit = passwords.permit.acquire().await.unwrap();
        let unknown: Vec<_> = (0..65).map(|n| credentials(&format!("{n}:x"))).collect();

        let _waiting = queue(&passwords, &users, &unknown[..64], &site).await;
        let check = passwords.check(&users, &unknown[64], site.asker());
        assert_eq!(check.await, PasswordCheck::Busy);
    }
}
