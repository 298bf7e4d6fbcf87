//! The CA's own copy of the key that signs.
//!
//! Operators, backup tools and cert-manager overwrite the other Secrets. Without this one, a
//! running CA would then have the only copy of its key, and a restart would lose it.

use portcullis_base::names::object::ObjectName;

use crate::store::{CaStore, RawSecret, ResourceVersion, StoreError, documents};

/// In the storage namespace.
pub const SECRET_NAME: &str = "portcullis-ca-signer";
/// The manifest of a Secret `istio-ca-secret` or `cacerts`, which `kubectl apply` can restore.
const MANIFEST: &str = "secret.json";

/// The Secret with the copy, as it was read.
pub struct StoredCopy {
    name: ObjectName,
    secret: Result<Option<RawSecret>, StoreError>,
    content: Option<RawSecret>,
}

impl StoredCopy {
    /// Fails only if the store is unavailable. [`Self::write`] reports the other errors.
    pub async fn read<S: CaStore>(store: &S, storage_namespace: &str) -> Result<Self, StoreError> {
        let name = ObjectName::new(storage_namespace, SECRET_NAME);
        let secret = store.secret(&name).await;
        if let Err(error @ StoreError::Unavailable(_)) = secret {
            return Err(error);
        }

        let stored = secret.as_ref().ok().and_then(Option::as_ref);
        let content = stored.and_then(|stored| decode(stored.bytes(MANIFEST), storage_namespace));
        Ok(Self {
            name,
            secret,
            content,
        })
    }

    pub fn name(&self) -> &ObjectName {
        &self.name
    }

    /// The Secret that was copied.
    pub fn content(&self) -> Option<&RawSecret> {
        self.content.as_ref()
    }

    /// Makes this a copy of `original`, unless it is one.
    pub async fn write<S: CaStore>(
        &self,
        store: &S,
        original: &RawSecret,
    ) -> Result<(), StoreError> {
        let manifest = documents::encode_secret(original);
        let mut secret = match self.secret.clone()? {
            Some(secret) if secret.bytes(MANIFEST) == manifest.as_bytes() => return Ok(()),
            Some(secret) => secret,
            None => RawSecret::new(self.name.clone(), "Opaque"),
        };
        secret
            .data
            .insert(MANIFEST.to_owned(), manifest.as_str().into());
        store.write_secret(&secret).await
    }
}

/// `secret` as it would be created anew.
pub fn detached(secret: &RawSecret) -> RawSecret {
    RawSecret {
        version: None,
        // The garbage collector would delete the Secret again if its owners are gone.
        owner: None,
        other_owners: Vec::new(),
        ..secret.clone()
    }
}

fn decode(manifest: &[u8], storage_namespace: &str) -> Option<RawSecret> {
    let object = documents::parse(manifest, "Secret").ok()?;
    // The copy may have been moved to another storage namespace together with the CA.
    let name = ObjectName::new(storage_namespace, object.name.name.clone());
    let secret = RawSecret::decode(name, &object.document, ResourceVersion(String::new())).ok()?;
    Some(detached(&secret))
}
