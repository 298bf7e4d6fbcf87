//! Documents of the kind `Sites`, and the password files that they name.

use std::hash::BuildHasher;
use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::names::object::site_name;
use portcullis_base::text;
use portcullis_store::objects::{Element, Kind, ObjectName, is_subdomain};

use super::{DecodedFiles, ManifestDecoder};
use crate::directory::diagnostics::{defined_again, file_error};
use crate::origins::at_line;
use crate::sites::SiteNaming;
use crate::sites::entries::{SiteEntry, SiteMistake};
use crate::sites::inheritance::resolve;

/// Turns the entries of some site files into objects. Returns the objects and diagnostics of each
/// file.
pub fn expand_sites(
    files: &[(&Path, &[SiteEntry])],
    hasher: &impl BuildHasher,
) -> Vec<DecodedFiles> {
    let mut decoders = Vec::from_iter(files.iter().map(|_| ManifestDecoder::new(hasher)));
    resolve(files, |file, resolved| {
        let decoder = &mut decoders[file];
        let resolved = match resolved {
            Ok(resolved) => resolved,
            Err(mistake) => return decoder.reject_site(mistake),
        };

        for object in resolved.site.objects(SiteNaming::OfSites) {
            // A generated object is in no list, so no type is implied and its depth is 0.
            decoder.decode(resolved.lines.entry, &object, None, 0);
        }
        let name = ObjectName::new("default", SiteNaming::OfSites.of(&resolved.site.location));
        for copy in resolved.copies {
            let object = ObjectRef::new(Kind::Ingress, &name);
            let warning = defined_again(object, files[copy].0);
            decoder
                .diagnostics
                .push(at_line(warning, resolved.lines.entry));
        }
        decoder.content.site_lines.push((name, resolved.lines));
    });
    decoders
        .into_iter()
        .map(ManifestDecoder::into_content)
        .collect()
}

impl<H: BuildHasher> ManifestDecoder<'_, H> {
    pub(super) fn reject_site(&mut self, mistake: SiteMistake) {
        let mut diagnostic = file_error(mistake.reason, mistake.message);
        if !mistake.site.is_empty() {
            let name = ObjectName::new("default", site_name(&mistake.site));
            diagnostic.object = Some(ObjectRef::new(Kind::Ingress, &name));
            diagnostic.field = mistake.option;
        }
        self.reject_with(at_line(diagnostic, mistake.line), mistake.line);
    }
}

/// Turns an htpasswd file into a Secret with the file's `name`.
pub(super) fn decode_passwords(
    name: &str,
    bytes: &[u8],
    hasher: &impl BuildHasher,
) -> DecodedFiles {
    let mut manifest = ManifestDecoder::new(hasher);
    if !is_subdomain(name) {
        // A site that names the file is closed, so nothing else needs to wait.
        let message = "the file is not read because of its name: use only lower-case letters, \
                       digits, '-' and '.'";
        let error = file_error(Reason::MisnamedFile, message.into());
        manifest
            .diagnostics
            .push(error.with_effect(Effect::Ignored));
        return manifest.into_content();
    }

    // An empty file is a Secret too: removing the last user must end that user's access.
    let text = &*text::decode_lossy(bytes);
    let secret = Element::map([
        ("metadata", Element::map([("name", Element::text(name))])),
        ("stringData", Element::map([("auth", Element::text(text))])),
    ]);
    manifest.decode_object(1, "v1", "Secret", &secret);

    let mut users = ahash::HashSet::default();
    for (entry, line) in text.lines().zip(1..) {
        let Some((user, _)) = entry.split_once(':').filter(|_| !entry.starts_with('#')) else {
            continue;
        };
        let (reason, message) = if user.contains(char::REPLACEMENT_CHARACTER) {
            (
                Reason::NotUtf8,
                "the user's name is not UTF-8, so this password does not work: save the file as \
                 UTF-8",
            )
        } else if !users.insert(user) {
            (
                Reason::Duplicate,
                "an earlier line has the same user, so this password does not work: remove one",
            )
        } else {
            continue;
        };
        let warning = Diagnostic::general(Severity::Warning, "", reason, message);
        manifest.diagnostics.push(at_line(warning, line));
    }
    manifest.into_content()
}
