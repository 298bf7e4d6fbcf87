//! API discovery: which resource types the API server has, in which versions.

use serde::Deserialize;

use super::{Api, ApiError};

/// `v1 APIGroupList`.
#[derive(Deserialize)]
struct Groups {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    versions: Vec<GroupVersion>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupVersion {
    group_version: String,
}

impl Groups {
    fn has(&self, api_version: &str) -> bool {
        let mut versions = self.groups.iter().flat_map(|group| &group.versions);
        versions.any(|version| version.group_version == api_version)
    }
}

/// `v1 APIResourceList`.
#[derive(Deserialize)]
struct Kinds {
    resources: Vec<KindName>,
}

#[derive(Deserialize)]
struct KindName {
    name: String,
}

impl Api {
    /// The first of `versions`, such as `networking.k8s.io/v1`, in which the server has the
    /// resource type `plural`. `None` only if discovery reports no such version: a 404 alone may
    /// come from a proxy in front of the API server.
    ///
    /// # Errors
    /// The server did not respond, or returned an error.
    pub async fn first_version(
        &self,
        versions: &[&'static str],
        plural: &str,
    ) -> Result<Option<&'static str>, ApiError> {
        let unreadable = |_| ApiError::Unreadable;
        let groups: Groups =
            serde_json::from_slice(&self.get("/apis").await?).map_err(unreadable)?;

        for version in versions.iter().copied() {
            // The core group has no name and always exists.
            if !version.contains('/') {
                return Ok(Some(version));
            }
            if groups.has(version) {
                let text = self.get(&format!("/apis/{version}")).await?;
                let kinds: Kinds = serde_json::from_slice(&text).map_err(unreadable)?;
                if kinds
                    .resources
                    .iter()
                    .any(|resource| resource.name == plural)
                {
                    return Ok(Some(version));
                }
            }
        }
        Ok(None)
    }
}
