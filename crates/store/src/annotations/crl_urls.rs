//! The annotation with the URLs of revocation lists, which belongs on no route.

use super::{NGINX_PREFIX, OWN_PREFIX};
use crate::near_misses::words::nearest;

/// Annotation of the object with the CA certificates.
pub const ANNOTATION: &str = "portcullis.dev/crl-urls";
pub(crate) const MISPLACED: &str =
    "set portcullis.dev/crl-urls on the Secret or ConfigMap with the CA certificates instead";

/// Whether `key` is [`ANNOTATION`] or resembles it.
pub(crate) fn is_meant(key: &str) -> bool {
    let (prefix, name) = key.rsplit_once('/').unwrap_or(("", key));
    (prefix.is_empty() || nearest(prefix, [OWN_PREFIX, NGINX_PREFIX]).is_some())
        && (name.to_ascii_lowercase().contains("crl") || nearest(name, ["crl-urls"]).is_some())
}
