//! Pairs certificate and key files by their content, if their names do not pair them.

use std::path::Path;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::pem;
use portcullis_certs::keys::{CaCertificate, FileContents, KeyPairError, KeyPairPart};
use portcullis_store::{Event, TrustFile};
use zeroize::Zeroizing;

use super::super::diagnostics::file_error;
use super::super::file_group::is_ca_bundle;
use super::super::misnamed_files;
use super::super::read::{self, FileProblem, GroupContents, ReadError, Stamps};
use super::super::unpaired_files::UnpairedFile;
use super::{RankedFileGroup, Tree};

pub(super) enum GroupRead {
    Contents(GroupContents),
    /// The file defines no Secret: it is another file group's key, or it is unused.
    NoSecret(Option<Diagnostic>),
}

/// A file that has no partner by name.
struct SingleFile {
    half: UnpairedFile,
    bytes: Zeroizing<Vec<u8>>,
    authorities: Vec<CaCertificate>,
    /// Whether the file has the name of its group's key, not of its certificate.
    is_key_file: bool,
    /// Whether its group defined a Secret before this read.
    had_pair: bool,
}

impl Tree {
    /// Reads a manifest, or a certificate with its key. `stamps` says which files of a pair exist.
    pub(super) fn read(
        &mut self,
        place: &Arc<RankedFileGroup>,
        stamps: Stamps,
    ) -> Result<(GroupRead, Stamps), ReadError> {
        let unit = &place.unit;
        self.keyless_hosts.remove(place);

        // A pair is read from one file if its key or certificate is missing, or both have one path.
        let only_file = match (&unit.key, stamps) {
            (Some(key), [None, Some(_)]) => Some(key),
            (Some(key), [Some(_), stamp]) if stamp.is_none() || *key == *unit.path => {
                Some(&*unit.path)
            }
            _ => None,
        };
        if let Some(file) = only_file {
            return Ok((self.read_single(place, file)?, stamps));
        }

        let read = read::read(unit);
        let pair = match (&read, &unit.key) {
            (Ok(([certificate, _], _)), Some(key)) => {
                FileContents::certificates(certificate).map(|contents| UnpairedFile {
                    file: unit.path.to_path_buf(),
                    contents,
                    key_file: Some(key.clone()),
                })
            }
            _ => None,
        };
        self.again.extend(self.unpaired.set(place, pair));
        self.set_ca_file(place, &[]);
        self.set_trust_file(place, None);
        read.map(|(contents, stamps)| (GroupRead::Contents(contents), stamps))
    }

    /// Reports the CA certificates of a single file, if it has an intermediate or had one before.
    pub(super) fn set_ca_file(
        &mut self,
        place: &Arc<RankedFileGroup>,
        authorities: &[CaCertificate],
    ) {
        let certificates = if authorities.iter().any(|ca| !ca.is_root) {
            self.ca_files.insert(place.clone());
            authorities.to_vec()
        } else if self.ca_files.remove(place) {
            Vec::new()
        } else {
            return;
        };

        let path = place.unit.path.to_path_buf();
        self.events
            .push(Event::CaFile(self.namespace.clone(), path, certificates));
    }

    /// Reads a file that has no partner by name. It can hold a certificate with its key, only one
    /// of the two (which is then matched by public key within the folder), or only intermediates.
    fn read_single(
        &mut self,
        place: &Arc<RankedFileGroup>,
        file: &Path,
    ) -> Result<GroupRead, ReadError> {
        let (bytes, _) = read::read_file(file)?;
        let known = self.units.get(place);
        let single = SingleFile {
            half: UnpairedFile {
                file: file.to_owned(),
                contents: FileContents::of(&bytes),
                key_file: None,
            },
            authorities: CaCertificate::all_of(&bytes),
            bytes,
            is_key_file: file != *place.unit.path,
            had_pair: known.is_some_and(|known| !known.objects.is_empty()),
        };
        self.set_ca_file(place, &single.authorities);

        // A CA bundle is never served, so it is not matched with a key.
        if is_ca_bundle(file) {
            let trust_file = self.trust_file_of(place, &single);
            self.set_trust_file(place, trust_file);
            return Ok(GroupRead::NoSecret(None));
        }

        self.again
            .extend(self.unpaired.set(place, Some(single.half.clone())));
        if let Some(hosts) = single.keyless_hosts() {
            self.keyless_hosts.insert(place.clone(), hosts);
        }

        // Only a certificate without a key can serve as a CA for verifying peers.
        let trust_file = match self.unpaired.counterpart(&single.half) {
            Some(_) => None,
            None => self.trust_file_of(place, &single),
        };
        let read = self.secret_of(place, single, trust_file.as_ref());
        self.set_trust_file(place, trust_file);
        read
    }

    /// Returns what a file without a partner offers for verifying peers.
    fn trust_file_of(
        &self,
        place: &Arc<RankedFileGroup>,
        single: &SingleFile,
    ) -> Option<TrustFile> {
        // A served leaf does not become a pinned certificate by losing its key.
        if single.is_key_file || (single.had_pair && !single.has_only_cas()) {
            return None;
        }

        let file = &single.half.file;
        match single.half.contents {
            FileContents::Certificates { .. } => {
                self.as_trust_file(place, file, Some(single.bytes.as_slice()))
            }
            FileContents::Other => self.as_trust_file(place, file, None),
            _ => None,
        }
    }

    /// Returns the certificate and key that `single` defines, or the reason why it defines none.
    fn secret_of(
        &self,
        place: &RankedFileGroup,
        single: SingleFile,
        trust_file: Option<&TrustFile>,
    ) -> Result<GroupRead, ReadError> {
        match (
            single.half.contents,
            self.unpaired.counterpart(&single.half),
        ) {
            (FileContents::Both, _) => Ok(single.into_pair()),
            // `expects_pair` means that the file is named like half of a pair, or was one before.
            // Only then is an unusable file an error, because folders also hold unrelated files.
            (FileContents::Pkcs12, _) if !single.expects_pair() => Ok(unused_pkcs12()),
            // Decoding reports how to convert it.
            (FileContents::Pkcs12, _) => Ok(single.into_pair()),

            // The certificate's file group defines the Secret.
            (FileContents::Key(_), Some(_)) => Ok(GroupRead::NoSecret(None)),
            (FileContents::Key(_), None) => Err(single.error(FileProblem::CertificateMissing)),

            (FileContents::Certificates { .. }, Some(key)) => self.pair_with_key(single, key),
            (FileContents::Certificates { .. }, None) => single.without_key(place, trust_file),

            // A certificate file with an unparsable key block is meant to hold both. Decoding
            // reports why the key is invalid, and in which line.
            (FileContents::Other, _) if !single.is_key_file && has_key_block(&single.bytes) => {
                Ok(single.into_pair())
            }
            (FileContents::Other, _) if single.expects_pair() => {
                Err(single.error(FileProblem::Unrecognized))
            }
            // CRLs are not read from such a file, and the operator must not assume that they apply.
            (FileContents::Other, _) if pem::has_revocation_list(&single.bytes) => {
                Ok(GroupRead::NoSecret(Some(misnamed_files::revocation_list())))
            }
            (FileContents::Other, _) => Ok(unused(&FileProblem::Unrecognized.to_string())),
        }
    }

    fn pair_with_key(&self, certificate: SingleFile, key: &Path) -> Result<GroupRead, ReadError> {
        // If several files have the same leaf, only the one with the longest chain is served.
        if let Some(other) = self.unpaired.superseding(&certificate.half) {
            let reason = format!("{} has the same certificate", other.display());
            return Ok(unused(&reason));
        }

        match read::read_file(key) {
            Ok((key, _)) => Ok(GroupRead::Contents([certificate.bytes, key])),
            Err(error) if error.is_absence() => Err(certificate.error(FileProblem::KeyMissing)),
            Err(error) => Err(error),
        }
    }
}

impl SingleFile {
    /// Returns whether a missing partner is an error. Extensions other than `.crt` are also common
    /// for CA bundles and DH parameters.
    fn expects_pair(&self) -> bool {
        let extension = self.half.file.extension();
        let is_crt = extension.is_some_and(|extension| extension.eq_ignore_ascii_case("crt"));
        self.had_pair || is_crt || self.is_key_file
    }

    /// Returns the hosts that a file without a key is for, or `None` if its content does not say.
    fn keyless_hosts(&self) -> Option<Vec<HostPattern>> {
        let contains = |text: &str| memchr::memmem::find(&self.bytes, text.as_bytes()).is_some();
        match self.half.contents {
            FileContents::Certificates { .. } => FileContents::names(&self.bytes).ok(),
            // Other PEM blocks, such as DH parameters or a CRL, are no damaged certificate. Neither is
            // a lone `.key` file with a token or a ticket key.
            FileContents::Other if !contains("CERTIFICATE-----") && !has_key_block(&self.bytes) => {
                (contains("-----END ") || self.is_key_file && !self.had_pair).then(Vec::new)
            }
            _ => None,
        }
    }

    fn has_only_cas(&self) -> bool {
        matches!(
            self.half.contents,
            FileContents::Certificates { count, .. } if count == self.authorities.len()
        )
    }

    /// Decides whether certificates without a key have another use, or are an error.
    fn without_key(
        &self,
        place: &RankedFileGroup,
        trust_file: Option<&TrustFile>,
    ) -> Result<GroupRead, ReadError> {
        // A file that was served is no CA file: many self-signed server certificates are CAs too.
        let is_ca_file = self.has_only_cas() && !self.had_pair;
        let completes_chains = is_ca_file && self.authorities.iter().any(|ca| !ca.is_root);

        // certbot's copy of the leaf defines no Secret, even if it was paired with the key while
        // `fullchain.pem` was being replaced.
        if completes_chains || is_part_of_full_chain(&self.half.file) {
            return Ok(GroupRead::NoSecret(None));
        }

        match trust_file {
            // An error keeps the last good pair in service.
            Some(TrustFile::Certificates(_)) if self.had_pair => {
                Err(self.error(FileProblem::CaKeyRemoved))
            }
            Some(TrustFile::Certificates(_)) if is_ca_file || !self.expects_pair() => {
                Ok(only_verifies(&place.unit.ca_name()))
            }
            _ if !self.expects_pair() => Ok(unused(&FileProblem::KeyMissing.to_string())),
            Some(TrustFile::InSubfolder) if is_ca_file => {
                Err(self.error(FileProblem::CaInSubfolder))
            }
            _ => Err(self.error(FileProblem::KeyMissing)),
        }
    }

    /// Uses the file as both the certificate and the key.
    fn into_pair(self) -> GroupRead {
        GroupRead::Contents([self.bytes.clone(), self.bytes])
    }

    fn error(&self, problem: FileProblem) -> ReadError {
        ReadError {
            file: self.half.file.clone(),
            problem,
        }
    }
}

fn unused_pkcs12() -> GroupRead {
    let error = KeyPairError::Pkcs12(KeyPairPart::Certificate);
    GroupRead::NoSecret(Some(Diagnostic {
        severity: Severity::Warning,
        ..file_error(error.reason(), format!("not used: {error}"))
    }))
}

fn unused(reason: &str) -> GroupRead {
    not_served(format!("not used: {reason}"))
}

fn only_verifies(name: &str) -> GroupRead {
    not_served(format!(
        "not served, because it has no private key; auth-tls-secret and proxy-ssl-secret can name \
         it as {name}"
    ))
}

fn not_served(message: String) -> GroupRead {
    GroupRead::NoSecret(Some(Diagnostic {
        severity: Severity::Info,
        ..file_error(Reason::UnusedFile, message)
    }))
}

/// Returns whether `file` is certbot's second copy of the leaf. certbot replaces its links one by
/// one, so either of the other two files can be missing.
fn is_part_of_full_chain(file: &Path) -> bool {
    file.ends_with("cert.pem")
        && ["fullchain.pem", "privkey.pem"]
            .iter()
            .any(|name| file.with_file_name(name).exists())
}

fn has_key_block(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, b"PRIVATE KEY-----").is_some()
}
