//! The candidate signing keys in Secrets and files. They confer no trust: the [root
//! list](crate::root_list) decides which of them may sign.

pub(crate) mod copy;

use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use self::copy::StoredCopy;
use crate::authority::{Authority, CaMaterialError};
use crate::plugged_in::{self, CaFiles, CaPaths, GENERATED_MARKER, PluggedInCaError};
use crate::roots::{RootError, RootMaterial, RootOptions};
use crate::store::{CaStore, RawSecret, StoreError};

/// Where the CA looks for its signing certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaSource {
    /// Uses the first that exists: a plugged-in CA in `cacerts`, `istio-ca-secret`, a `cacerts`
    /// that istiod generated, or a new root.
    Store,
    /// Like `Store`, but `cacerts` is ignored if there is a self-signed root.
    SelfSigned,
    /// A self-signed root that another process creates.
    ExistingRoot,
    Directory(PathBuf),
    Paths(CaPaths),
}

impl CaSource {
    /// Reads the CA's files, or returns `None` if the CA is not stored in files.
    pub(crate) fn read_files(&self) -> Option<Result<CaFiles, PluggedInCaError>> {
        match self {
            Self::Directory(directory) => Some(CaFiles::read(directory)),
            Self::Paths(paths) => Some(CaFiles::read_paths(paths)),
            Self::Store | Self::SelfSigned | Self::ExistingRoot => None,
        }
    }
}

/// Where a key was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOrigin {
    /// A plugged-in CA's files, or the `cacerts` Secret.
    PluggedIn,
    /// The Secret of a self-signed root.
    SelfSigned,
    /// A key that the CA has set aside: in its stored copy, in memory, or as the next key of a
    /// rotation.
    Spare,
}

/// A key with its certificates.
#[derive(Clone, Debug)]
pub struct CandidateKey {
    pub place: KeyOrigin,
    /// The Secret or files, as named in messages.
    pub location: String,
    /// An authority that trusts only the roots that came with the key.
    pub authority: Arc<Authority>,
    /// The Secret of a self-signed root.
    pub own: Option<RootMaterial>,
    /// Whether `own` has a renewed root, which must be stored before it signs.
    pub is_renewed: bool,
    /// The files next to the key that the CA does not read.
    pub ignored: Vec<String>,
}

/// Why a Secret or folder has no usable key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFault {
    #[error(transparent)]
    SelfSigned(#[from] RootError),
    #[error(transparent)]
    PluggedIn(#[from] PluggedInCaError),
}

impl KeyFault {
    /// Returns whether the key would work at another time, which suggests that the clock may be
    /// wrong.
    pub fn is_about_time(&self) -> bool {
        match self {
            Self::SelfSigned(RootError::NotYetValid { .. }) => true,
            Self::SelfSigned(RootError::Refused { reason, .. })
            | Self::PluggedIn(PluggedInCaError::Material { reason, .. }) => matches!(
                reason,
                CaMaterialError::Expired(_)
                    | CaMaterialError::NotYetValid(_)
                    | CaMaterialError::ChainExpired { .. }
            ),
            _ => false,
        }
    }
}

/// A candidate key, or the reason why a location that should have one does not.
pub type CandidateResult = Result<CandidateKey, KeyFault>;

/// Which self-signed roots are renewed before they become candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RootRenewal {
    /// Only roots that could not sign otherwise.
    IfOutOfDate,
    IfDue,
}

/// The contents of every location that can hold a key, as they were read.
pub(crate) struct KeyLocations {
    plugged_in: Option<Result<CaFiles, PluggedInCaError>>,
    /// `istio-ca-secret` and a `cacerts` that istiod generated, if they exist.
    own: Vec<(ObjectName, Result<RootMaterial, RootError>)>,
    pub copy: StoredCopy,
    /// The key that this process last signed with.
    remembered: Option<RawSecret>,
    /// The Secret to which a self-signed root can be written back.
    own_name: ObjectName,
    has_cacerts: bool,
}

impl KeyLocations {
    /// Reads every key location: the operator's (plugged-in) CA in files or in `cacerts`, the
    /// Secrets of a self-signed root (`own`), and the CA's backup copy. `remembered` is the key
    /// that this process last signed with.
    ///
    /// Fails if the store is unavailable, because an unreadable key must not be mistaken for a lost
    /// one.
    pub async fn read<S: CaStore>(
        store: &S,
        source: &CaSource,
        options: &RootOptions,
        remembered: Option<RawSecret>,
    ) -> Result<Self, StoreError> {
        let own_name = options.secret_name();
        let cacerts_name =
            ObjectName::new(options.storage_namespace.as_str(), plugged_in::SECRET_NAME);
        let mut own_secret = read_secret(store, &own_name).await?;
        let mut cacerts = read_secret(store, &cacerts_name).await?;
        let copy = StoredCopy::read(store, &options.storage_namespace).await?;

        // A CA in files may have no permission for these Secrets, and needs none. So a Secret that
        // is forbidden or damaged counts as absent.
        let files = source.read_files();
        if files.is_some() {
            own_secret = own_secret.filter(Result::is_ok);
            cacerts = cacerts.filter(Result::is_ok);
        }

        let has_cacerts = cacerts.is_some();

        // A `cacerts` that istiod generated holds a self-signed root, not a plugged-in CA.
        let generated = cacerts.take_if(|found| found.as_ref().is_ok_and(is_self_signed));
        let mut own = Vec::new();
        for (name, found) in [(own_name.clone(), own_secret), (cacerts_name, generated)] {
            if let Some(found) = found {
                own.push((
                    name,
                    found
                        .map_err(RootError::Store)
                        .and_then(RootMaterial::parse),
                ));
            }
        }

        let mut locations = Self {
            plugged_in: files,
            own,
            copy,
            remembered,
            own_name,
            has_cacerts,
        };
        let reads_cacerts = match source {
            CaSource::Store => true,
            // A self-signed root takes precedence, even if only a spare copy of it is left.
            CaSource::SelfSigned => {
                locations.own.is_empty() && !locations.spares().any(is_self_signed)
            }
            // These sources name their CA explicitly, so `cacerts` must not override it.
            CaSource::ExistingRoot | CaSource::Directory(_) | CaSource::Paths(_) => false,
        };
        if reads_cacerts {
            locations.plugged_in = match cacerts {
                // A `cacerts` without any CA file is no candidate, whereas one that cannot be read
                // is reported as a fault.
                Some(Ok(secret)) => Some(CaFiles::from_secret(&secret))
                    .filter(CaFiles::has_ca)
                    .map(Ok),
                Some(Err(error)) => Some(Err(error.into())),
                None => None,
            };
        }
        Ok(locations)
    }

    /// Returns the files or Secret of a plugged-in CA, if there is one.
    pub fn plugged_in(&self) -> Option<&Result<CaFiles, PluggedInCaError>> {
        self.plugged_in.as_ref()
    }

    /// Returns the first readable Secret with a self-signed root.
    pub fn self_signed(&self) -> Option<&RootMaterial> {
        self.own.iter().find_map(|(_, found)| found.as_ref().ok())
    }

    /// Returns the name of the Secret that `own` belongs in, and that Secret's current content.
    pub fn target_secret(
        &self,
        own: &RootMaterial,
    ) -> (ObjectName, Option<&Result<RootMaterial, RootError>>) {
        let content_of = |name: &ObjectName| {
            let (_, content) = self.own.iter().find(|(found, _)| found == name)?;
            Some(content)
        };

        // The operator has replaced the `cacerts` that istiod generated with a plugged-in CA.
        let name = &own.secret.name;
        if content_of(name).is_none() && *name.name == *plugged_in::SECRET_NAME && self.has_cacerts
        {
            return (self.own_name.clone(), content_of(&self.own_name));
        }
        (name.clone(), content_of(name))
    }

    fn spares(&self) -> impl Iterator<Item = &RawSecret> {
        let copy = self.copy.content();
        let remembered = self
            .remembered
            .as_ref()
            .filter(|secret| Some(*secret) != copy);
        copy.into_iter().chain(remembered)
    }

    /// Returns all candidate keys at `now`, in order of precedence: the operator's (plugged-in) CA,
    /// self-signed roots, and then spares. A spare is a key that the CA has set aside: in its
    /// backup copy, in memory, or as the next key of a rotation.
    pub fn candidates(
        &self,
        options: &RootOptions,
        renewal: RootRenewal,
        now: OffsetDateTime,
    ) -> Vec<CandidateResult> {
        let own_candidate =
            |own: &RootMaterial, place| self_signed_key(own.clone(), place, options, renewal, now);

        let mut candidates = Vec::new();
        if let Some(files) = self.plugged_in.clone() {
            let candidate =
                files.and_then(|files| plugged_in_key(&files, KeyOrigin::PluggedIn, now));
            candidates.push(candidate.map_err(KeyFault::from));
        }

        // An unusable spare key is not the operator's fault, so it is not reported.
        let mut spare_roots = Vec::new();
        for (_, found) in &self.own {
            match found {
                Ok(own) => {
                    candidates
                        .push(own_candidate(own, KeyOrigin::SelfSigned).map_err(KeyFault::from));
                    // During a rotation, the Secret also holds the next key.
                    spare_roots.extend(own.next_key());
                }
                Err(error) => candidates.push(Err(error.clone().into())),
            }
        }
        for secret in self.spares() {
            // A spare is a copy of either a plugged-in CA or a self-signed root, and the two have
            // different formats.
            if !is_self_signed(secret) {
                let files = CaFiles::from_secret(secret);
                candidates.extend(plugged_in_key(&files, KeyOrigin::Spare, now).ok().map(Ok));
            } else if let Ok(own) = RootMaterial::parse(secret.clone()) {
                let next = own.next_key();
                spare_roots.push(own);
                spare_roots.extend(next);
            }
        }
        for own in &spare_roots {
            candidates.extend(own_candidate(own, KeyOrigin::Spare).ok().map(Ok));
        }
        candidates
    }
}

/// Reads a Secret. Returns `None` if it does not exist, and an inner error if it is damaged or
/// forbidden.
async fn read_secret<S: CaStore>(
    store: &S,
    name: &ObjectName,
) -> Result<Option<Result<RawSecret, StoreError>>, StoreError> {
    match store.secret(name).await {
        Err(error @ StoreError::Unavailable(_)) => Err(error),
        found => Ok(found.transpose()),
    }
}

/// Returns whether `secret` holds a self-signed root. Without istiod's marker, `cacerts` belongs to
/// the operator, and the CA must not change it.
fn is_self_signed(secret: &RawSecret) -> bool {
    *secret.name.name != *plugged_in::SECRET_NAME || secret.data.contains_key(GENERATED_MARKER)
}

fn plugged_in_key(
    files: &CaFiles,
    place: KeyOrigin,
    now: OffsetDateTime,
) -> Result<CandidateKey, PluggedInCaError> {
    Ok(CandidateKey {
        place,
        location: files.location().to_owned(),
        authority: Arc::new(files.authority(now)?),
        own: None,
        is_renewed: false,
        ignored: files.ignored(),
    })
}

fn self_signed_key(
    mut own: RootMaterial,
    place: KeyOrigin,
    options: &RootOptions,
    renewal: RootRenewal,
    now: OffsetDateTime,
) -> Result<CandidateKey, RootError> {
    let is_renewed =
        own.is_out_of_date(now) || (renewal == RootRenewal::IfDue && own.is_due(options, now));
    if is_renewed {
        own.renew(options, now)?;
    }

    Ok(CandidateKey {
        place,
        location: format!("Secret {}", own.secret.name),
        authority: Arc::new(own.authority(now)?),
        is_renewed,
        ignored: own.ignored(),
        own: Some(own),
    })
}
