//! Documents of the kind `Sites`, and the password files that they name.

use std::hash::BuildHasher;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::names::object::site_name;
use portcullis_store::batch::SiteLines;
use portcullis_store::objects::{Covered, Element, Kind, ObjectName, ParseMode};

use super::{DecodedFiles, ManifestDecoder};
use crate::directory::diagnostics::file_error;
use crate::origins::at_line;
use crate::sites::SiteNaming;
use crate::sites::entries::{SiteEntries, SiteMistake};
use crate::sites::inheritance::{ResolvedEntry, resolve};

impl<H: BuildHasher> ManifestDecoder<'_, H> {
    /// Adds the objects of each valid entry, and the coverage of each invalid one.
    pub(super) fn decode_sites(&mut self, entries: SiteEntries) {
        for mistake in entries.mistakes {
            let diagnostic = file_error(mistake.reason, mistake.message);
            self.refuse(
                None,
                at_line(diagnostic.with_effect(Effect::Refused), mistake.line),
            );
        }
        resolve(entries.list, |entry| self.decode_site(entry));
    }

    /// Decodes one entry of a site file as its objects. Also records its mistakes and line numbers.
    fn decode_site(&mut self, entry: ResolvedEntry) {
        let name = ObjectName::new("default", site_name(&entry.key));
        match &entry.site {
            Ok(site) => {
                for object in site.objects(SiteNaming::OfSites) {
                    // A generated object is in no list, so no type is implied and its depth is 0.
                    self.decode(entry.line, &object, None, 0);
                }
            }
            // An invalid entry comes as a generated Ingress with the hosts and paths that must fail
            // closed. It is `WELL_FORMED` because it was not reconstructed from damaged text.
            Err(ingress) => {
                let covered =
                    Covered::read(Kind::Ingress, ingress, "default", ParseMode::WELL_FORMED);
                self.cover(covered, ingress);
            }
        }

        for SiteMistake {
            option,
            line,
            reason,
            message,
            ..
        } in entry.mistakes
        {
            let object = ObjectRef::new(Kind::Ingress, &name);
            let diagnostic = Diagnostic::new(Severity::Error, object, option, reason, message);
            self.refuse(None, at_line(diagnostic.with_effect(Effect::Refused), line));
        }

        let options = entry.options.into_iter();
        let lines = SiteLines {
            entry: entry.line,
            options: options
                .map(|(name, written)| (name, written.line))
                .collect(),
        };
        self.content.sites.push((name, lines));
    }
}

/// Turns an htpasswd file into a Secret with the file's `name`.
pub(super) fn decode_passwords(
    name: &str,
    bytes: &[u8],
    hasher: &impl BuildHasher,
) -> DecodedFiles {
    let mut manifest = ManifestDecoder::new(hasher);
    if !portcullis_store::objects::is_subdomain(name) {
        let message = "the file is not read because of its name: use only lower-case letters, \
                       digits, '-' and '.'";
        manifest.reject(Reason::MisnamedFile, message.into());
        return manifest.into_content();
    }

    // An empty file is a Secret too: removing the last user must end that user's access.
    let text = String::from_utf8_lossy(bytes);
    let users = Element::text(text.trim_start_matches('\u{feff}'));
    let secret = Element::map([
        ("metadata", Element::map([("name", Element::text(name))])),
        ("stringData", Element::map([("auth", users)])),
    ]);
    manifest.decode_object(1, "v1", "Secret", &secret);
    manifest.into_content()
}
