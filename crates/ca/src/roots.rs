//! Self-signed root: creation, renewal with the same key, and replacement of the key.
//!
//! The state is one Secret, `istio-ca-secret`. Every change is a single write against the version
//! that was read, so concurrent replicas cannot overwrite each other. An invalid Secret is reported
//! and never overwritten.
//!
//! A renewal only adds a root, and the current time selects the one that signs. What a wrong clock
//! has caused therefore ends with its correction.

mod material;
pub mod rollover;

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

pub use self::material::{RolloverState, RootMaterial};
use super::authority::{Authority, BACKDATE, CaMaterialError};
use super::bundle::{Edition, RootBundle};
use super::certificate::{ParsedCertificate, RootFingerprint};
use super::clock;
use super::history;
use super::key::{KeyAlgorithm, KeyError, PrivateKey};
use super::plugged_in::{self, GENERATED_MARKER};
use super::profile::{self, ProfileError, RootProfile};
use super::store::{CaStore, RawSecret, StoreError};

pub const SECRET_NAME: &str = "istio-ca-secret";
pub const SECRET_TYPE: &str = "istio.io/ca-root";

/// A root that starts later than this was probably signed by a wrong clock. For less, the CA
/// suspects the current time, and waits.
const MAX_WAIT_FOR_ROOT: time::Duration = time::Duration::days(365);

/// The first root has no earlier version that could sign after the correction of a clock that was
/// ahead. A day covers every wrong time zone.
const FIRST_ROOT_BACKDATE: time::Duration = time::Duration::DAY;
/// Up to this lifetime, the first root starts like any other: its start also moves its renewal.
const SHORT_LIFETIME: time::Duration = time::Duration::days(365);

/// Where the self-signed root is stored, and how it is created and renewed.
#[derive(Clone, Debug)]
pub struct RootOptions {
    /// Namespace and name of the Secret.
    pub storage_namespace: String,
    pub secret: String,
    /// Organization in the subject of a new root.
    pub trust_domain: String,
    pub key: KeyAlgorithm,
    pub lifetime: Duration,
    /// The last part of a root's lifetime in which it is renewed, in percent.
    pub grace_percent: u32,
    /// Additional trusted roots, which are not written to the Secret.
    pub extra_roots: RootBundle,
    /// The maximum TTL of the CSR service in this process. The Secret stores the highest value,
    /// which a replacement of the key has to wait for.
    pub max_workload_ttl: Option<Duration>,
    pub next: NextRoot,
    /// A published root that the operator gives up, together with those beside it.
    pub replaced_root: Option<RootFingerprint>,
}

/// How the root of a new key differs from the current one; `None` inherits.
#[derive(Clone, Debug, Default)]
pub struct NextRoot {
    pub organization: Option<String>,
    pub key: Option<KeyAlgorithm>,
}

impl Default for RootOptions {
    fn default() -> Self {
        Self {
            storage_namespace: "istio-system".to_owned(),
            secret: SECRET_NAME.to_owned(),
            trust_domain: super::identity::DEFAULT_TRUST_DOMAIN.to_owned(),
            key: KeyAlgorithm::default(),
            lifetime: Duration::from_secs(3650 * 24 * 3600),
            grace_percent: 20,
            extra_roots: RootBundle::default(),
            max_workload_ttl: None,
            next: NextRoot::default(),
            replaced_root: None,
        }
    }
}

impl RootOptions {
    pub fn secret_name(&self) -> ObjectName {
        ObjectName::new(self.storage_namespace.as_str(), self.secret.as_str())
    }
}

/// Why the self-signed root could not be loaded or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RootError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("Secret {secret}: {reason}; the Secret was not changed, repair or restore it")]
    Refused {
        secret: ObjectName,
        reason: CaMaterialError,
    },
    #[error("Secret {0} does not exist: there is no root certificate yet")]
    Missing(ObjectName),
    #[error(
        "the change was not made, because it requires the permissions list and patch for the \
         ConfigMap istio-security: {0}"
    )]
    HistoryForbidden(String),
    #[error(
        "Secret {secret} was deleted and cannot be written back ({reason}); restore it before the \
         CA restarts, or the key is lost"
    )]
    Deleted {
        secret: ObjectName,
        reason: StoreError,
    },
    #[error("{0}; before the CA restarts, restore it, or delete it so that the CA writes it back")]
    Damaged(StoreError),
    #[error("the clock shows {0}, which is before the start of the root: correct the clock first")]
    ClockBehind(OffsetDateTime),
    #[error("no root is created while the clock shows a year before 2026")]
    ClockImplausible,
    #[error(
        "Secret {secret}: the root is not valid before {start} (if the clock is right, \
         `portcullis ca rotate` renews it with the same key)"
    )]
    NotYetValid {
        secret: ObjectName,
        start: OffsetDateTime,
    },
    #[error("Secret {0} now contains a plugged-in CA")]
    PluggedIn(ObjectName),
    #[error("cannot create a root certificate: {0}")]
    Generation(#[from] ProfileError),
    #[error("cannot generate a CA key: {0}")]
    Key(#[from] KeyError),
}

/// A loaded root: the authority, and the Secret that it was built from.
#[derive(Debug)]
pub struct SelfSignedRoot {
    pub authority: Arc<Authority>,
    pub rollover: RolloverState,
    pub material: RootMaterial,
}

impl SelfSignedRoot {
    /// When the root is due for renewal, or the next root enters or leaves the bundle.
    pub fn next_change(&self, options: &RootOptions, now: OffsetDateTime) -> OffsetDateTime {
        let mut next = due_at(self.authority.signer(), options.grace_percent);
        for root in self.material.roots.iter().chain(options.extra_roots.iter()) {
            // A certificate is still valid at its `notAfter`.
            let expired = root.not_after.saturating_add(time::Duration::SECOND);
            for change in [root.not_before, expired] {
                if change > now {
                    next = next.min(change);
                }
            }
        }
        next
    }
}

/// The result of comparing the root in memory with its Secret.
#[derive(Debug)]
pub enum RootCheck {
    /// The root in memory is current and renewal is not due.
    Unchanged,
    /// The Secret was changed by another writer, or the time selects other roots.
    Reloaded(Box<SelfSignedRoot>),
    Renewed(Box<SelfSignedRoot>),
}

/// The options for the root of an existing mesh: without `istio-ca-secret`, it can be in a Secret
/// `cacerts` that istiod generated.
pub async fn locate<S: CaStore>(
    store: &S,
    options: &RootOptions,
) -> Result<RootOptions, StoreError> {
    if store.secret(&options.secret_name()).await?.is_some() {
        return Ok(options.clone());
    }

    let in_cacerts = RootOptions {
        secret: plugged_in::SECRET_NAME.to_owned(),
        ..options.clone()
    };
    match store.secret(&in_cacerts.secret_name()).await? {
        Some(secret) if secret.data.contains_key(GENERATED_MARKER) => Ok(in_cacerts),
        _ => Ok(options.clone()),
    }
}

/// Re-creates the deleted Secret of `root`.
pub async fn restore<S: CaStore>(store: &S, root: &SelfSignedRoot) -> Result<(), RootError> {
    let secret = RawSecret {
        version: None,
        // The garbage collector would delete the Secret again if its owners are gone.
        owner: None,
        other_owners: Vec::new(),
        ..root.material.secret.clone()
    };
    match store.write_secret(&secret).await {
        Ok(()) | Err(StoreError::AlreadyExists(_)) => Ok(()),
        Err(reason) => Err(RootError::Deleted {
            secret: secret.name,
            reason,
        }),
    }
}

/// Creates a root only if the Secret certainly does not exist. Concurrent callers all get the root
/// that was created first.
pub async fn load_or_create<S: CaStore>(
    store: &S,
    options: &RootOptions,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    match load(store, options, now).await {
        Err(RootError::Missing(_)) => {}
        other => return other,
    }

    match store.write_secret(&create(options, now)?).await {
        Ok(()) => tracing::info!(secret = %options.secret_name(), "created a root with a new key"),
        Err(StoreError::AlreadyExists(_)) => {}
        Err(error) => return Err(error.into()),
    }
    load(store, options, now).await
}

/// Renews a root first that cannot sign now.
pub async fn load<S: CaStore>(
    store: &S,
    options: &RootOptions,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    let material = read(store, options).await?;
    if is_out_of_date(material.signer_at(now), now) {
        renew(store, options, material, now).await
    } else {
        material.into_self_signed(options, now)
    }
}

/// Reloads the root if the Secret changed. Renews it if that is due and `may_renew` is set.
pub async fn check<S: CaStore>(
    store: &S,
    options: &RootOptions,
    current: &SelfSignedRoot,
    may_renew: bool,
    now: OffsetDateTime,
) -> Result<RootCheck, RootError> {
    let mut material = read(store, options).await?;
    // A later replacement of the key must know how long issued certificates can be valid.
    if may_renew && material.record_max_workload_ttl(options.max_workload_ttl) {
        store.write_secret(&material.secret).await?;
        material = read(store, options).await?;
    }

    let signer = material.signer_at(now);
    if may_renew && (is_due(signer, options.grace_percent, now) || is_out_of_date(signer, now)) {
        let renewed = renew(store, options, material, now).await?;
        return Ok(RootCheck::Renewed(Box::new(renewed)));
    }

    // The time can select other roots even if the Secret has not changed.
    let is_same_version = material.secret.version == current.material.secret.version;
    let has_same_roots = signer == current.authority.signer()
        && material
            .trusted_at(options, now)
            .same_as(current.authority.roots());
    if is_same_version && has_same_roots {
        return Ok(RootCheck::Unchanged);
    }

    let reloaded = material.into_self_signed(options, now)?;
    Ok(RootCheck::Reloaded(Box::new(reloaded)))
}

/// Renews the root with the same key and subject, due or not. The old root stays in the bundle
/// until it expires.
pub async fn rotate<S: CaStore>(
    store: &S,
    options: &RootOptions,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    let material = read(store, options).await?;

    // A root of that time would replace the good one in all namespaces.
    if !clock::is_plausible(now) && now < material.certificate.not_before {
        return Err(RootError::ClockBehind(now));
    }
    renew(store, options, material, now).await
}

/// Adds and removes roots that workloads trust besides those of the signing key.
///
/// Fails before it writes the Secret if the history needs a change that cannot be made.
pub async fn change_trusted<S: CaStore>(
    store: &S,
    options: &RootOptions,
    (added, removed): (&RootBundle, &RootBundle),
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    let mut material = read(store, options).await?;
    let previous = material.edition();
    material.change_foreign_roots(added, removed);
    write_edit(store, options, previous, &material, now).await
}

pub fn is_due(root: &ParsedCertificate, grace_percent: u32, now: OffsetDateTime) -> bool {
    now >= due_at(root, grace_percent)
}

/// Whether `root` has expired, or starts so late that waiting for it is pointless.
fn is_out_of_date(root: &ParsedCertificate, now: OffsetDateTime) -> bool {
    root.not_after < now || (clock::is_plausible(now) && root.not_before - now > MAX_WAIT_FOR_ROOT)
}

/// Start of the last `grace_percent` of the lifetime.
pub fn due_at(root: &ParsedCertificate, grace_percent: u32) -> OffsetDateTime {
    let lifetime = root.not_after - root.not_before;
    // Floating point, because whole seconds times a percentage overflow for very long lifetimes.
    let grace = lifetime.as_seconds_f64() * f64::from(grace_percent) / 100.0;
    root.not_after - time::Duration::saturating_seconds_f64(grace)
}

pub(crate) async fn read<S: CaStore>(
    store: &S,
    options: &RootOptions,
) -> Result<RootMaterial, RootError> {
    let name = options.secret_name();
    let secret = store
        .secret(&name)
        .await?
        .ok_or_else(|| RootError::Missing(name.clone()))?;

    // Without istiod's marker, `cacerts` belongs to the operator and must not be renewed.
    if options.secret == plugged_in::SECRET_NAME && !secret.data.contains_key(GENERATED_MARKER) {
        return Err(RootError::PluggedIn(name));
    }

    RootMaterial::from_secret(secret).map_err(|reason| RootError::Refused {
        secret: name,
        reason,
    })
}

/// Signs a new root with the key, subject and key identifier of the old one, so that certificates
/// verify against both.
async fn renew<S: CaStore>(
    store: &S,
    options: &RootOptions,
    mut material: RootMaterial,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    let old = &material.certificate;
    let root = self_sign(
        &material.key,
        &old.subject,
        old.subject_key_id.as_deref(),
        options,
        BACKDATE,
        now,
    )?;

    // A running CA renews its root long before the end, so an expired one suggests a wrong clock.
    if material.signer_at(now).not_after < now {
        material.add_stand_in(root, now);
    } else {
        material.set_signer(root, None, now);
    }
    write_and_reload(store, options, &material, now).await
}

/// Stores what a command has made of the edition `previous`.
///
/// Removing a root can lead back to an earlier edition. While the history lists that, a service
/// would take the Secret for a backup, and add the root again.
async fn write_edit<S: CaStore>(
    store: &S,
    options: &RootOptions,
    previous: Edition,
    material: &RootMaterial,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    // A command that changes no root must not remove the entry of the current edition.
    if material.edition() != previous {
        history::forget(store, &options.storage_namespace, material.edition())
            .await
            .map_err(history_error)?;
    }
    write_and_reload(store, options, material, now).await
}

/// Fails unless a command may read the history. Without that it cannot recognize a backup, and its
/// change would remove the roots that were published since.
pub async fn require_history<S: CaStore>(
    store: &S,
    options: &RootOptions,
) -> Result<(), RootError> {
    let name = ObjectName::new(options.storage_namespace.as_str(), history::HISTORY_MAP);
    match store.config_map(&name).await {
        // No permission would make a damaged history readable, so it must not stop the command.
        Ok(_) | Err(StoreError::Malformed { .. }) => Ok(()),
        Err(error) => Err(history_error(error)),
    }
}

fn history_error(error: StoreError) -> RootError {
    match error {
        StoreError::Forbidden(reason) => RootError::HistoryForbidden(reason),
        other => other.into(),
    }
}

/// Stores the Secret and reads it back, for the version that the next write needs.
async fn write_and_reload<S: CaStore>(
    store: &S,
    options: &RootOptions,
    material: &RootMaterial,
    now: OffsetDateTime,
) -> Result<SelfSignedRoot, RootError> {
    store.write_secret(&material.secret).await?;
    read(store, options).await?.into_self_signed(options, now)
}

/// Generates a key and a root. The Secret has the same five keys as the one that `istio_ca`
/// creates; two of them stay empty.
fn create(options: &RootOptions, now: OffsetDateTime) -> Result<RawSecret, RootError> {
    // Such a root would be expired after the correction, and stay published.
    if !clock::is_plausible(now) {
        return Err(RootError::ClockImplausible);
    }

    let backdate = if options.lifetime > SHORT_LIFETIME {
        FIRST_ROOT_BACKDATE
    } else {
        BACKDATE
    };
    let key = PrivateKey::generate(options.key)?;
    let name = profile::organization_name(&options.trust_domain)?;
    let root = self_sign(&key, &name, None, options, backdate, now)?;

    let mut secret = RawSecret::new(options.secret_name(), SECRET_TYPE);
    for (data_key, value) in [
        (material::CA_CERT, root.to_pem()),
        (material::CA_KEY, key.to_pem().to_string()),
        (material::CERT_CHAIN, String::new()),
        (material::KEY, String::new()),
        (material::ROOT_CERT, root.to_pem()),
    ] {
        secret.data.insert(data_key.to_owned(), value.into());
    }
    Ok(secret)
}

fn self_sign(
    key: &PrivateKey,
    name: &[u8],
    key_id: Option<&[u8]>,
    options: &RootOptions,
    backdate: time::Duration,
    now: OffsetDateTime,
) -> Result<ParsedCertificate, RootError> {
    let now = now.replace_nanosecond(0).unwrap_or(now);
    let lifetime = time::Duration::try_from(options.lifetime).unwrap_or(time::Duration::MAX);
    let not_after = now
        .checked_add(lifetime)
        .ok_or(ProfileError::Encoding("time"))?;

    let root = RootProfile {
        name,
        key_id,
        not_before: now - backdate,
        not_after,
    };
    let signed = profile::sign_root(&root, key)?;
    ParsedCertificate::from_der(signed.der).map_err(|_| ProfileError::Encoding("root").into())
}

#[cfg(test)]
mod tests;
