//! SHA-256 digests, with one type for each thing that they identify.
//!
//! A leaf can be served with several chains, so a lookup by the wrong digest would silently find
//! nothing. Each type is ordered, hashed, printed and serialized like its array of bytes.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! digest {
    ($(#[$doc:meta])* $name:ident $(from $plain:ident)?) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub [u8; 32]);

        impl $name {
            #[inline]
            pub fn as_bytes(&self) -> &[u8] {
                &self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        $(impl From<$plain> for $name {
            #[inline]
            fn from(digest: $plain) -> Self {
                Self(digest.0)
            }
        })?
    };
}

digest! {
    /// A digest whose meaning is private to its user, such as the key of a cache.
    Sha256
}

digest! {
    /// Identifies a leaf certificate by its DER, regardless of the chain that it is served with.
    Fingerprint from Sha256
}

digest! {
    /// Identifies a served chain together with its public key.
    ChainDigest from Sha256
}

digest! {
    /// Identifies a public key, and so matches a private key with its certificates.
    KeyId from Sha256
}

digest! {
    /// Identifies a bundle of trusted CAs together with their revocation lists.
    BundleId from Sha256
}

digest! {
    /// Identifies a certificate revocation list by its DER.
    CrlId from Sha256
}

impl Sha256 {
    /// Copies the output of the hash function.
    ///
    /// # Panics
    ///
    /// If `output` is not 32 bytes long, which means that it comes from another algorithm.
    #[inline]
    pub fn from_output(output: impl AsRef<[u8]>) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(output.as_ref());
        Self(bytes)
    }
}
