//! `MeshPolicy` documents: the JSON form of the protobuf message `istio.security.MeshPolicy`,
//! with lowerCamelCase names, base64 bytes and omitted defaults. The fields `trustDomains` and
//! `notTrustDomains` are extensions of Portcullis.
//!
//! Decoding is strict: ignoring an unknown field could widen the policy.

mod read;
mod write;

use portcullis_snapshot::mesh::policies::MeshPolicy;
pub use read::{DocumentError, decode, recover_scope};
use serde_saphyr::SerializeError;
pub use write::to_value;

/// Encodes the policies as YAML documents with sorted keys, separated by `---`.
pub fn to_yaml<'a>(
    policies: impl IntoIterator<Item = &'a MeshPolicy>,
) -> Result<String, SerializeError> {
    // Block scalars would wrap long values.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    let print = |policy| serde_saphyr::to_string_with_options(&to_value(policy), options.clone());
    let documents: Vec<_> = policies.into_iter().map(print).collect::<Result<_, _>>()?;
    Ok(documents.join("---\n"))
}
