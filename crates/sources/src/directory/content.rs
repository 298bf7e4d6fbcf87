//! Decodes a file group into objects and diagnostics, without I/O.

mod fragments;
mod sites;

use std::cell::Cell;
use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use portcullis_base::crash_marks::{self, RefusedVersion};
use portcullis_base::diagnostics::{
    DefinitionIndex, Diagnostic, Effect, FilePosition, ObjectRef, Reason, Severity, quoted,
};
use portcullis_base::text::SecretText;
use portcullis_certs::keys::KeyPairPart;
use portcullis_store::batch::SiteLines;
use portcullis_store::manifest::documents_if;
use portcullis_store::near_misses;
use portcullis_store::objects::foreign_policy::ForeignPolicy;
use portcullis_store::objects::{
    Coverage, Covered, DecodedDocument, Diagnostics, DocumentExtent, Element, InvalidVersion, Kind,
    Metadata, Object, ObjectName, PairFields, Provenance, ReadyPolicy, Secret, Unknown, Unnamed,
};
use zeroize::Zeroizing;

use super::diagnostics::{Capped, MAX_PER_FILE, file_error};
use super::endpoints;
use super::file_group::FileGroup;
use super::read::{GroupContents, ReadError};
use crate::refusals;
use crate::sites::entries;

/// The decoded content of one file group.
#[derive(Default)]
pub struct DecodedFiles {
    pub objects: Vec<DefinedObject>,
    /// Further definitions of objects that the same file already has.
    pub repeated: Vec<DefinedObject>,
    /// Unsupported kinds, without duplicates and limited in number.
    pub unknown: Vec<Unknown>,
    pub diagnostics: Vec<Diagnostic>,
    /// Whether a part is invalid. That part may contain any of the previous objects, so none of
    /// them is deleted.
    pub broken: bool,
    /// Parts that crashed an earlier generation. They count as invalid.
    pub refusals: Vec<RefusedVersion>,
    /// The coverage of refused and unreadable objects, each with its document's digest.
    pub covered: Vec<(Coverage, u64)>,
    /// Like `covered`, for objects whose name is unreadable.
    pub(crate) unnamed: Vec<(Unnamed, u64)>,
    /// The line numbers of the manifest's sites.
    pub sites: Vec<(ObjectName, SiteLines)>,
    /// Size of a manifest.
    pub bytes: usize,
    /// Whether the file has neither an object nor a comment, as after a writer has truncated it.
    pub empty: bool,
    /// The text of a valid manifest, for the next generation. It is `None` if the manifest has only
    /// Secrets, because certificates in use are passed on separately.
    pub text: Option<Arc<SecretText>>,
    /// An edit has put an object over its budget, so `text` also has its last good version.
    pub is_over_budget: bool,
}

/// Names for a settings file in a folder of manifests, where `diff` reads it.
pub const SETTINGS_FILES: [&str; 3] = ["settings.yaml", "settings.yml", "settings.json"];

impl DecodedFiles {
    /// Reports a settings file as such instead of as an invalid manifest.
    pub fn admit_settings(&mut self) {
        for diagnostic in self
            .diagnostics
            .iter_mut()
            .filter(|diagnostic| diagnostic.reason == Reason::NotAnObject)
        {
            diagnostic.severity = Severity::Info;
            diagnostic.reason = Reason::SettingsFile;
            diagnostic.effect = Effect::Ignored;
            diagnostic.detail =
                "this is not a manifest; its settings apply only if you pass it to serve with \
                 --settings"
                    .into();
        }
    }
}

/// An object with its document's digest.
pub struct DefinedObject {
    pub object: Object,
    pub digest: u64,
    /// Set if `object` has only the valid parts of an invalid version.
    pub invalid: Option<Box<InvalidVersion>>,
}

impl DefinedObject {
    fn valid(object: Object, digest: u64) -> Self {
        Self {
            object,
            digest,
            invalid: None,
        }
    }

    pub fn id(&self) -> (Kind, ObjectName) {
        (self.object.kind(), self.object.metadata().name.clone())
    }

    /// Returns the requests that must fail closed if this version is not used, but has a guard that
    /// the running version lacks.
    pub(super) fn coverage(&self) -> Option<Coverage> {
        let invalid = self.invalid.as_ref();
        match invalid.and_then(|invalid| invalid.covers.as_ref()) {
            Some(Covered::Named(coverage)) => Some((**coverage).clone()),
            Some(Covered::Unnamed(_)) => None,
            None => Coverage::of_routes(&self.object),
        }
    }
}

/// Decodes a manifest or a PEM pair.
pub fn decode(
    unit: &FileGroup,
    contents: &GroupContents,
    namespace: &Arc<str>,
    hasher: &impl BuildHasher,
) -> DecodedFiles {
    if unit.is_pair() {
        return decode_pair(unit, contents, namespace, hasher);
    }

    let [bytes, _] = contents;
    if let Some(name) = unit.password_file() {
        return sites::decode_passwords(name, bytes, hasher);
    }

    let mut content = decode_manifest(bytes, hasher);
    let has_only_secrets = content
        .objects
        .iter()
        .all(|defined| defined.object.kind() == Kind::Secret);
    if !has_only_secrets && !content.broken {
        let text = String::from_utf8_lossy(bytes).into_owned();
        content.text = Some(Arc::new(text.into()));
    }
    content
}

pub fn digest([first, second]: &GroupContents, hasher: &impl BuildHasher) -> u64 {
    hasher.hash_one((first.as_slice(), second.as_slice()))
}

/// Turns a certificate and its key into a TLS Secret that is named after their files.
fn decode_pair(
    unit: &FileGroup,
    contents: &GroupContents,
    namespace: &Arc<str>,
    hasher: &impl BuildHasher,
) -> DecodedFiles {
    let name = unit.secret_in(namespace);
    let [certificates, key] = contents;

    // If the process dies while the mark exists, the next process refuses this version. Only the
    // certificates identify it, so replacing the key alone does not end a refusal.
    let content =
        crash_marks::SizedVersion::of((Kind::Secret, &name), |digest| certificates.hash(digest));
    let _mark = match crash_marks::admit(content) {
        Ok(mark) => mark,
        Err(refusal) => {
            let object = Some(ObjectRef::new(Kind::Secret, &name));
            let diagnostics = vec![Diagnostic {
                object,
                ..refusals::diagnostic(&refusal)
            }];
            return DecodedFiles {
                broken: true,
                diagnostics,
                refusals: vec![refusal],
                ..DecodedFiles::default()
            };
        }
    };

    let secret = Secret {
        file: Some(unit.path.clone()),
        ..Secret::from_pem(Metadata::named(name), certificates, key)
    };
    // Messages name the file, so a move is a change.
    let digest = hasher.hash_one((digest(contents, hasher), unit));
    DecodedFiles {
        broken: matches!(secret.pair, Some(Err(_))),
        diagnostics: secret.diagnostics(),
        objects: vec![DefinedObject::valid(Object::Secret(secret), digest)],
        ..DecodedFiles::default()
    }
}

/// Returns the diagnostic for an unreadable file group. For a pair, it refers to the Secret.
pub fn unread(unit: &FileGroup, error: &ReadError, namespace: &Arc<str>) -> Diagnostic {
    let severity = error.problem.severity();
    let reason = error.problem.reason();
    let diagnostic = Diagnostic {
        severity,
        ..file_error(reason, error.problem.to_string())
    };
    if unit.is_manifest() {
        return diagnostic;
    }

    let name = unit.secret_in(namespace);
    let part = if unit.key.as_ref() == Some(&error.file) {
        KeyPairPart::Key
    } else {
        KeyPairPart::Certificate
    };
    Diagnostic {
        object: Some(ObjectRef::new(Kind::Secret, &name)),
        field: PairFields::default().of(part).into(),
        ..diagnostic
    }
}

/// Decodes a manifest. If it has invalid UTF-8 outside of comments, it is rejected as a whole.
pub fn decode_manifest(bytes: &[u8], hasher: &impl BuildHasher) -> DecodedFiles {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return decode_text(text, hasher);
    }

    let text = Zeroizing::new(String::from_utf8_lossy(bytes).into_owned());
    // Like kubectl, this accepts comments in another encoding. An invalid byte is in a comment if
    // its line starts with `#`, or has ` #` before it.
    let is_damaged = |line: &str| {
        let before = line
            .split_once(char::REPLACEMENT_CHARACTER)
            .map(|(before, _)| before);
        before.is_some_and(|before| !before.starts_with('#') && !before.contains(" #"))
    };
    let Some(line) = text.lines().position(is_damaged) else {
        return decode_text(&text, hasher);
    };

    // No document is decoded. Only each one's coverage is extracted: the hosts, paths and access
    // rules that it names, so that its protected routes fail closed.
    let mut manifest = ManifestDecoder::new(hasher);
    let salvage = |_, text: &str| {
        manifest.cover(refusals::covered_by_text(text, DocumentExtent::Whole), text);
        None::<()>
    };
    documents_if(&text, salvage).for_each(drop);
    manifest.reject_at(
        FilePosition::Text {
            line: line as u64 + 1,
            column: None,
        },
        Reason::NotUtf8,
        format!("line {}: the text is not UTF-8", line + 1),
    );
    manifest.into_content()
}

/// Decodes each document of a manifest. A document that cannot be parsed yields an error and its
/// coverage: the hosts, paths and access rules that it seems to name, which can then fail closed.
fn decode_text(text: &str, hasher: &impl BuildHasher) -> DecodedFiles {
    let mut manifest = ManifestDecoder::new(hasher);
    manifest.content.bytes = text.len();

    // A text with only separators and nulls is marked as empty, because a writer may only have
    // truncated the file.
    manifest.content.empty = text
        .trim_start_matches('\u{feff}')
        .split_whitespace()
        .all(|word| matches!(word, "---" | "null"));

    // This filter sees each document's text before it is parsed, and skips a document that has
    // crashed an earlier process.
    let mut refused = Vec::new();
    let current = Cell::new("");
    let filter = |line, text| {
        current.set(text);
        match admit(text) {
            Ok(mark) => Some(mark),
            Err(refusal) => {
                refused.push((line, text, refusal));
                None
            }
        }
    };

    let mut previous = None;
    let mut documents = documents_if(text, filter).enumerate().peekable();
    while let Some((index, document)) = documents.next() {
        manifest.current.document = index;
        manifest.is_rejected = false;

        // A site file lists hosts and their targets. It is not an object, so it is joined in its
        // own way after a stray `---`.
        if let Some(mut entries) = entries::read(&document) {
            while let Some((_, rest)) = documents.next_if(|(_, it)| entries::is_continuation(it)) {
                entries = entries::read_continuation(entries, &rest);
            }
            manifest.decode_sites(entries);
            previous = None;
            continue;
        }

        let start = manifest.start(document.text);
        match document.content {
            Ok(mut element) => {
                // A top-level document is in no list, so no type is implied and its depth is 0.
                manifest.decode(document.line, &element, None, 0);
                element.wipe();
            }
            // The document exceeds the parser's limits, so its coverage is read from an abridged
            // text.
            Err(fault) if fault.reason == Reason::TooComplex => {
                manifest.refuse_outline(
                    current.get(),
                    None,
                    file_error(fault.reason, fault.to_string()).with_position(fault.position()),
                );
            }
            Err(fault) => {
                let covered = refusals::covered_by_text(current.get(), DocumentExtent::Whole);
                manifest.cover(covered, current.get());
                manifest.reject_at(fault.position(), fault.reason, fault.to_string());
            }
        }

        // A stray `---` may have split one object into this document and the previous one.
        if let Some(previous) = previous.replace(start)
            && manifest.is_rejected
        {
            manifest.join(previous, start);
        }
    }

    // The filter borrows `refused` for as long as the iterator exists.
    drop(documents);
    for (line, text, refusal) in refused {
        manifest.refuse_text(line, text, refusal);
    }
    manifest.into_content()
}

/// Sets a crash mark for a document's text while it is parsed. Fails if that text is refused after
/// a crash.
fn admit(text: &str) -> Result<Option<crash_marks::CrashMark>, RefusedVersion> {
    // Compiled policies are never refused here: they have no `apiVersion`, and no coverage that
    // could fail closed in their place.
    let may_refuse = text.len() >= MIN_REFUSED_TEXT && text.contains("apiVersion");
    if !may_refuse {
        return Ok(None);
    }
    crash_marks::admit_text(refusals::text_version(text)).map(Some)
}

/// Documents below this size in bytes are always parsed. A refusal is more precise after parsing,
/// when the object is known.
pub const MIN_REFUSED_TEXT: usize = 16 << 10;

/// Collects the objects and the problems of one manifest, document by document.
struct ManifestDecoder<'a, H> {
    /// The result so far. Its diagnostics are added at the end.
    content: DecodedFiles,
    diagnostics: Capped,
    /// An index over `content.unknown`.
    unknown: HashSet<Unknown>,
    /// Number of objects of unsupported kinds beyond the limit.
    more_unknown: usize,
    seen: HashSet<(Kind, ObjectName)>,
    /// The document or list item that is being decoded.
    current: DefinitionIndex,
    /// Whether the current document could not be identified.
    is_rejected: bool,
    hasher: &'a H,
}

impl<'a, H: BuildHasher> ManifestDecoder<'a, H> {
    fn new(hasher: &'a H) -> Self {
        let content = DecodedFiles::default();
        let diagnostics = Capped::default();
        Self {
            content,
            diagnostics,
            unknown: HashSet::new(),
            more_unknown: 0,
            seen: HashSet::new(),
            current: DefinitionIndex::default(),
            is_rejected: false,
            hasher,
        }
    }

    fn into_content(mut self) -> DecodedFiles {
        // Neither of two definitions is known to be the original, so the edit that adds one is
        // refused.
        let repeated: HashSet<_> = self
            .content
            .repeated
            .iter()
            .map(DefinedObject::id)
            .collect();
        for defined in &mut self.content.objects {
            if repeated.contains(&defined.id()) {
                let invalid = defined.invalid.get_or_insert_default();
                invalid.errors.add_for_whole_document();
            }
        }

        // `more_unknown` counts the objects whose kinds exceeded the limit of reports per file.
        if self.more_unknown > 0 {
            let message = format!(
                "and {} objects of other kinds that are not read",
                self.more_unknown
            );
            self.diagnostics.push(Diagnostic {
                severity: Severity::Info,
                ..file_error(Reason::UnknownKind, message).with_effect(Effect::Ignored)
            });
        }
        DecodedFiles {
            diagnostics: self.diagnostics.into_list(),
            ..self.content
        }
    }

    fn refuse_text(&mut self, line: u64, text: &str, refusal: RefusedVersion) {
        let mut diagnostic = refusals::diagnostic(&refusal);
        diagnostic.detail = format!("document at line {line}: {}", diagnostic.detail).into();
        self.refuse_outline(text, Some(refusal), diagnostic);
    }

    fn refuse_outline(
        &mut self,
        text: &str,
        refusal: Option<RefusedVersion>,
        mut diagnostic: Diagnostic,
    ) {
        diagnostic.effect = Effect::Refused;
        let covered = refusals::covered_by_text(text, DocumentExtent::Abridged);
        if let [Covered::Named(coverage)] = &covered[..] {
            let (kind, name) = coverage.id();
            diagnostic.object = Some(ObjectRef::new(kind, &name));
        }
        self.cover(covered, text);
        self.refuse(refusal, diagnostic);
    }

    fn refuse(&mut self, refusal: Option<RefusedVersion>, diagnostic: Diagnostic) {
        self.diagnostics.push(diagnostic);
        self.content.broken = true;
        self.content.refusals.extend(refusal);
    }

    /// Records the coverage of a document that is not used. `document` is its text or its element.
    fn cover(&mut self, covered: impl IntoIterator<Item = Covered>, document: impl Hash) {
        self.content.broken = true;
        // The digest differs from the object's, so that the object is applied when a refusal ends.
        let digest = self.hasher.hash_one(("refused", document));
        for covered in covered {
            match covered {
                Covered::Named(coverage) => self.content.covered.push((*coverage, digest)),
                Covered::Unnamed(unnamed) => self.content.unnamed.push((unnamed, digest)),
            }
        }
    }

    /// Decodes a document or a list item. For an item, `list` is the `apiVersion` and the `kind`
    /// that its list implies: `Service` in a `ServiceList`, and an empty kind in a plain `List`.
    fn decode(
        &mut self,
        line: u64,
        element: &Element<'_>,
        list: Option<(&str, &str)>,
        depth: usize,
    ) {
        // A compiled policy has no `apiVersion` or `kind`, so it is recognized first.
        if list.is_none() && ReadyPolicy::is_meant(element) {
            self.decode_ready_policy(line, element);
            return;
        }

        let api_version = element
            .get_str("apiVersion")
            .or(list.map(|(api_version, _)| api_version));
        let kind = element
            .get_str("kind")
            .or(list.map(|(_, kind)| kind).filter(|kind| !kind.is_empty()));
        let (Some(api_version), Some(kind)) = (api_version, kind) else {
            let message = match element {
                Element::Map(_) => {
                    format!("document at line {line}: {}", near_misses::untyped(element))
                }
                other => format!(
                    "line {line}: an object is expected here, not {}",
                    other.shape()
                ),
            };
            self.cover_mistyped(element, list);
            self.reject(Reason::NotAnObject, message);
            return;
        };

        match (kind.strip_suffix("List"), element.get("items")) {
            (Some(item), Some(Element::List(items))) if depth < MAX_LIST_DEPTH => {
                for (index, element) in items.iter().enumerate() {
                    self.current.items.push(index);
                    self.decode(line, element, Some((api_version, item)), depth + 1);
                    self.current.items.pop();
                }
            }
            // Only a plain `List` must have items. Other kinds may just end in that word.
            (Some(""), _) => {
                let message = format!(
                    "line {line}: a List with its items is expected here, at most \
                     {MAX_LIST_DEPTH} deep"
                );
                self.cover_mistyped(element, None);
                self.reject(Reason::NotAnObject, message);
            }
            // Older manifests use Endpoints, which are read as EndpointSlices.
            _ if (api_version, kind) == ("v1", "Endpoints") => {
                for slice in endpoints::slices(element) {
                    self.decode_object(line, "discovery.k8s.io/v1", "EndpointSlice", &slice);
                }
            }
            _ => self.decode_object(line, api_version, kind, element),
        }
    }

    /// Reports a document that cannot be identified, for example because it is truncated.
    fn reject(&mut self, reason: Reason, message: String) {
        self.reject_at(self.position(), reason, message);
    }

    fn reject_at(&mut self, position: FilePosition, reason: Reason, message: String) {
        self.diagnostics.push(
            file_error(reason, message)
                .with_effect(Effect::Refused)
                .with_position(position),
        );
        self.is_rejected = true;
        self.content.broken = true;
    }

    fn position(&self) -> FilePosition {
        FilePosition::Definition(self.current.clone())
    }

    /// Decodes an object of the given type, and records the object or its unknown kind. Of an
    /// invalid object, the `sound` parts are recorded. If it has none, only its coverage is: the
    /// hosts and paths that may have to fail closed.
    fn decode_object(&mut self, line: u64, api_version: &str, kind: &str, element: &Element<'_>) {
        let mut diagnostics = Diagnostics::new();
        let decoded = refusals::decode(
            Provenance::FILE,
            api_version,
            kind,
            element,
            &mut diagnostics,
        );
        let (sound, invalid) = match decoded {
            Ok(DecodedDocument::Valid(object)) => (Some(object), None),
            Ok(DecodedDocument::Invalid(mut invalid)) => (invalid.sound.take(), Some(invalid)),
            Ok(DecodedDocument::Unknown(unknown)) => {
                return self.skip_unknown(line, unknown, element);
            }
            // This version has crashed an earlier process, or is too large to decode.
            Err(refused) => {
                self.cover(refused.covers.map(Box::new).map(Covered::Named), element);
                let diagnostic = refused.diagnostic.with_position(self.position());
                return self.refuse(refused.refusal, diagnostic);
            }
        };

        let objects_before = self.content.objects.len();
        if let Some(mut object) = sound {
            // Only files may list a pod's policies. In a cluster, anyone who can annotate the pod
            // could choose them.
            if let Object::Pod(pod) = &mut object {
                pod.read_listed(element, &mut diagnostics);
            }
            let digest = self.hasher.hash_one(element);
            let mut defined = DefinedObject {
                object,
                digest,
                invalid,
            };
            // These problems are only reported if the version is refused. Its name then refers to
            // the running version, so they need a position.
            for problem in defined
                .invalid
                .iter_mut()
                .flat_map(|invalid| &mut invalid.problems)
            {
                problem.position = Some(Box::new(self.position()));
            }
            self.define(line, defined);
        } else {
            self.cover(invalid.and_then(|invalid| invalid.covers), element);
        }
        self.report(line, diagnostics, objects_before);
    }

    /// Handles a document of an unsupported kind: a damaged or misspelled kind is reported as a
    /// mistake, a foreign policy is recorded, and any other kind is listed once.
    fn skip_unknown(&mut self, line: u64, unknown: Unknown, element: &Element<'_>) {
        let Unknown { api_version, kind } = &unknown;

        // `is_ours` means that the type seems to be a misspelling of a supported one. The hosts and
        // paths that the document names have then been recorded, so that they can fail closed.
        let is_ours = self.cover_mistyped(element, Some((api_version, kind)));
        let warning = unknown_kind_warning(line, api_version, kind);

        // The document was meant as a supported object, so it is rejected, which keeps the file's
        // previous objects. That is so if it resembles one but there is no `warning` that names the
        // intended kind (see below), or if it is a misspelled `List` or is cut off within its kind.
        if is_ours && warning.is_none() || fragments::has_damaged_kind(api_version, kind, element) {
            let kind = quoted(kind);
            let message =
                format!("document at line {line}: the kind {kind} is misspelled or cut off");
            self.reject(Reason::NotAnObject, message);
        } else if let Some(policy) = ForeignPolicy::recognize(api_version, kind, element) {
            // A misspelled policy of a supported kind blocks an edit, so its last version stays.
            if let Some(mut warning) = warning {
                warning.severity = Severity::Error;
                self.diagnostics
                    .push(warning.with_position(self.position()));
            }

            // Another implementation's policy is not enforced, so the routes that it targets may
            // have to fail closed.
            let object = Object::ForeignPolicy(policy.into());
            self.define(
                line,
                DefinedObject::valid(object, self.hasher.hash_one(element)),
            );
        } else if let Some(mut warning) = warning {
            // A misspelled supported type is an error, so it counts as an invalid object, which
            // blocks an edit and can make routes fail closed.
            if is_ours {
                warning.severity = Severity::Error;
            }
            self.diagnostics
                .push(warning.with_position(self.position()));
        } else if self.unknown.contains(&unknown) {
            // Each kind is reported once.
        } else if self.unknown.len() >= MAX_PER_FILE {
            self.more_unknown += 1;
        } else {
            self.unknown.insert(unknown.clone());
            self.content.unknown.push(unknown);
        }
    }

    fn decode_ready_policy(&mut self, line: u64, element: &Element<'_>) {
        let mut diagnostics = Diagnostics::new();
        let objects_before = self.content.objects.len();
        match ReadyPolicy::decode(element, &mut diagnostics) {
            Some(object) => self.define(
                line,
                DefinedObject::valid(object, self.hasher.hash_one(element)),
            ),
            // The invalid document may be any of the file's previous policies, so all of them stay.
            None => self.content.broken = true,
        }
        self.report(line, diagnostics, objects_before);
    }

    fn report(&mut self, line: u64, diagnostics: Diagnostics, objects_before: usize) {
        // A name identifies only the definition in use, not an unusable one or a duplicate.
        let is_in_use = self.content.objects.len() > objects_before;
        for mut diagnostic in diagnostics.into_list() {
            if !is_in_use {
                diagnostic = diagnostic.with_position(self.position());
            }
            if diagnostic.object.is_none() {
                diagnostic.detail =
                    format!("document at line {line}: {}", diagnostic.detail).into();
            }
            self.diagnostics.push(diagnostic);
        }
    }

    fn define(&mut self, line: u64, defined: DefinedObject) {
        let id = defined.id();
        if !self.seen.insert(id.clone()) {
            let message =
                format!("the document at line {line} defines it again: rename or remove one");
            let object = ObjectRef::new(id.0, &id.1);
            self.diagnostics.push(
                Diagnostic::new(Severity::Error, object, "", Reason::Duplicate, message)
                    .with_effect(Effect::Ignored)
                    .with_position(self.position()),
            );
            self.content.repeated.push(defined);
            return;
        }
        self.content.objects.push(defined);
    }
}

/// Returns a warning if the kind is probably misspelled.
fn unknown_kind_warning(line: u64, api_version: &str, kind: &str) -> Option<Diagnostic> {
    let message = near_misses::intended_kind(api_version, kind)?;
    Some(Diagnostic {
        severity: Severity::Warning,
        ..file_error(
            Reason::UnknownKind,
            format!("document at line {line}: {message}"),
        )
    })
}
/// Maximum depth of nested lists.
const MAX_LIST_DEPTH: usize = 4;

// Former names.
#[doc(hidden)]
pub use self::{DecodedFiles as Content, DefinedObject as Defined};
