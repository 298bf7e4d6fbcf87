//! Files with only certificates, which can verify clients and backends.
//!
//! Unlike a key pair, such a file has no last good version: a failed edit may have been meant to
//! remove a CA.

use std::path::Path;
use std::sync::Arc;

use portcullis_store::objects::ObjectName;
use portcullis_store::{Event, TrustFile};

use super::{RankedFileGroup, Tree};

impl Tree {
    /// Returns what a reference to a CA finds in `file`, which has no key. `certificates` is the
    /// file's content, unless that is damaged.
    pub(super) fn as_trust_file(
        &self,
        place: &RankedFileGroup,
        file: &Path,
        certificates: Option<&[u8]>,
    ) -> Option<TrustFile> {
        // Subfolders hold the issuers of served certificates, often public CAs.
        let root = self.roots.path(place.root);
        let is_at_top = file == root || file.parent() == Some(root);
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if self.is_mounted() || !TrustFile::allows_name(&name.to_ascii_lowercase()) {
            return None;
        }

        Some(match certificates {
            _ if !is_at_top => TrustFile::InSubfolder,
            None => TrustFile::Invalid("is empty or damaged: save the CA certificate again"),
            Some(bytes) => TrustFile::Certificates(bytes.to_vec()),
        })
    }

    /// Sends the CA file for `place`, or its removal, if that is a change.
    pub(super) fn set_trust_file(&mut self, place: &Arc<RankedFileGroup>, file: Option<TrustFile>) {
        let digest = file.as_ref().map(|file| self.hasher.hash_one(file));
        let before = match digest {
            Some(digest) => self.trust_files.insert(place.clone(), digest),
            None => self.trust_files.remove(place),
        };
        if before != digest {
            self.events.push(Event::TrustFile(
                ObjectName::new(self.namespace.clone(), place.unit.ca_name()),
                place.unit.path.to_path_buf(),
                file,
            ));
        }
    }
}
