//! Index of certificate and key files that no naming convention pairs. They are matched by public
//! key, within one folder.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ahash::AHashMap;
use portcullis_base::digests::KeyId;
use portcullis_certs::keys::FileContents;

use super::file_group::RankedFileGroup;

/// The only existing file of a pair, or the certificate of a whole pair.
#[derive(Clone, PartialEq, Eq)]
pub struct UnpairedFile {
    pub file: PathBuf,
    pub contents: FileContents,
    /// The key of a whole pair. A renewal under another name can have the same key.
    pub key_file: Option<PathBuf>,
}

/// The unpaired files, indexed by file group and by folder and public key.
#[derive(Default)]
pub struct UnpairedFiles {
    by_unit: AHashMap<Arc<RankedFileGroup>, UnpairedFile>,
    by_key: AHashMap<(PathBuf, KeyId), BTreeSet<Arc<RankedFileGroup>>>,
}

impl UnpairedFile {
    fn group(&self) -> Option<(PathBuf, KeyId)> {
        Some((self.file.parent()?.to_owned(), self.contents.key()?))
    }
}

impl UnpairedFiles {
    /// Adds, replaces or removes the unpaired file of `place`. Returns the other file groups whose
    /// match may have changed.
    pub fn set(
        &mut self,
        place: &Arc<RankedFileGroup>,
        half: Option<UnpairedFile>,
    ) -> Vec<Arc<RankedFileGroup>> {
        let mut affected = Vec::new();
        if self.by_unit.get(place) == half.as_ref() {
            return affected;
        }

        // Files are matched within a `group`: the same folder and public key. A file without a
        // readable public key has none and matches nothing, so it is not recorded.
        if let Some(group) = self.by_unit.remove(place).and_then(|old| old.group())
            && let Some(members) = self.by_key.get_mut(&group)
        {
            members.remove(place);
            affected.extend(members.iter().cloned());
            if members.is_empty() {
                self.by_key.remove(&group);
            }
        }

        if let Some(half) = half
            && let Some(group) = half.group()
        {
            let members = self.by_key.entry(group).or_default();
            affected.extend(members.iter().cloned());
            members.insert(place.clone());
            self.by_unit.insert(place.clone(), half);
        }
        affected
    }

    /// Returns a key file for a certificate, or a certificate file for a key.
    pub fn counterpart(&self, half: &UnpairedFile) -> Option<&Path> {
        let is_key = |half: &UnpairedFile| matches!(half.contents, FileContents::Key(_));
        let mut singles = self
            .with_same_key(half)
            .filter(|other| other.key_file.is_none());
        if let Some(other) = singles.find(|other| is_key(other) != is_key(half)) {
            return Some(&other.file);
        }

        // A copy of a pair's certificate is no renewal, and may be meant for verifying a peer.
        let leaf = half.contents.leaf()?;
        let mut pairs = self
            .with_same_key(half)
            .filter(|other| other.key_file.is_some());
        let first = pairs.next()?;
        let is_copy = pairs
            .chain([first])
            .any(|pair| pair.contents.leaf() == Some(leaf));
        let is_placeholder = half.contents.is_self_issued() && !first.contents.is_self_issued();
        first
            .key_file
            .as_deref()
            .filter(|_| !is_copy && !is_placeholder)
    }

    /// Returns the file that is served instead of `half`: the first one with the longest chain for
    /// the same leaf.
    pub fn superseding(&self, half: &UnpairedFile) -> Option<&Path> {
        let FileContents::Certificates {
            fingerprint: leaf, ..
        } = half.contents
        else {
            return None;
        };

        let chains = self
            .with_same_key(half)
            .filter_map(|other| match other.contents {
                FileContents::Certificates {
                    fingerprint, count, ..
                } if fingerprint == leaf && other.key_file.is_none() => {
                    Some((Reverse(count), &*other.file))
                }
                _ => None,
            });
        chains
            .min()
            .map(|(_, file)| file)
            .filter(|file| *file != half.file)
    }

    fn with_same_key(&self, half: &UnpairedFile) -> impl Iterator<Item = &UnpairedFile> + use<'_> {
        let members = half.group().and_then(|group| self.by_key.get(&group));
        members
            .into_iter()
            .flatten()
            .filter_map(|place| self.by_unit.get(place))
    }
}
