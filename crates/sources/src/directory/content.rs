//! Decodes a file group into objects and diagnostics, without I/O.

mod foreign;
mod sites;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hash};
use std::mem::take;
use std::path::Path;
use std::sync::Arc;

use portcullis_base::crash_marks::{self, RefusedVersion};
use portcullis_base::diagnostics::{
    DefinitionIndex, Diagnostic, Effect, FilePosition, ObjectRef, Reason, Severity, quoted,
};
use portcullis_base::text::{self, SecretText};
use portcullis_certs::keys::KeyPairPart;
use portcullis_store::Event;
use portcullis_store::batch::SiteLines;
use portcullis_store::budget::is_over_budget;
use portcullis_store::manifest::documents_if;
use portcullis_store::near_misses;
use portcullis_store::objects::foreign_policy::ForeignPolicy;
use portcullis_store::objects::{
    Coverage, DecodedDocument, Diagnostics, Element, Kind, Metadata, Object, ObjectName,
    PairFields, Provenance, ReadyPolicy, Secret, Unknown,
};

pub use self::sites::expand_sites;
use super::diagnostics::{Capped, MAX_PER_FILE, file_error};
use super::endpoints;
use super::file_group::FileGroup;
use super::read::{GroupContents, ReadError};
use super::stored_text::WITHHELD_SECRET;
use crate::origins::at_line;
use crate::refusals;
use crate::sites::entries::{self, SiteEntry};

/// The decoded content of one file group.
#[derive(Default)]
pub struct DecodedFiles {
    /// The objects. Those of an invalid file are never served, and may be incomplete.
    pub objects: Vec<DefinedObject>,
    /// The coverage of objects that are too large or have caused a crash, each with a digest.
    pub covered: Vec<(Coverage, u64)>,
    /// The Secrets of a stored version, which are defined but cannot be served.
    pub withheld: Vec<DefinedObject>,
    /// The entries of site files. Their objects depend on other files.
    pub sites: Vec<SiteEntry>,
    pub site_lines: Vec<(ObjectName, SiteLines)>,
    /// Unsupported kinds, without duplicates and limited in number.
    pub unknown: Vec<Unknown>,
    pub diagnostics: Vec<Diagnostic>,
    /// Whether a part is invalid.
    pub broken: bool,
    /// Further definitions of objects that the same file already has, if they differ.
    pub repeated: Vec<DefinedObject>,
    pub error_line: Option<u64>,
    /// Parts that crashed an earlier generation.
    pub refusals: Vec<RefusedVersion>,
    /// Size of a manifest.
    pub bytes: usize,
    pub mentions_kind: bool,
    /// Each document was plainly written for another program.
    pub is_foreign: bool,
    pub is_deleted: bool,
    /// The text of a valid manifest, for the next generation. It is `None` if the manifest has only
    /// certificates, because those in use are passed on separately.
    pub text: Option<Arc<SecretText>>,
    /// `text` starts with the last good versions of objects that the store refuses.
    pub has_older_objects: bool,
    /// The versions that follow those in an accepted text. They can make routes fail closed.
    pub unused_versions: Vec<Event>,
}

/// Names for a settings file in a folder of manifests, where `diff` reads it.
pub const SETTINGS_FILES: [&str; 3] = ["settings.yaml", "settings.yml", "settings.json"];

impl DecodedFiles {
    pub fn deleted() -> Self {
        Self {
            is_deleted: true,
            ..Self::default()
        }
    }

    /// Returns the content of a settings file, a kustomization or another program's file.
    pub fn not_a_manifest(unit: &FileGroup) -> Self {
        let notice = if SETTINGS_FILES.iter().any(|name| unit.path.ends_with(name)) {
            Some(settings_notice())
        } else if is_kustomization(&unit.path) {
            None
        } else {
            let message = "this is neither a manifest nor a site file: move it out of the folder, or \
                           add the kind that it should have";
            let warning = Diagnostic::general(Severity::Warning, "", Reason::NotAManifest, message);
            Some(warning.with_effect(Effect::Ignored))
        };
        Self {
            diagnostics: Vec::from_iter(notice),
            ..Self::default()
        }
    }

    pub fn is_refused(&self) -> bool {
        self.broken || !self.repeated.is_empty()
    }

    pub fn add_error(&mut self, error: Diagnostic, line: Option<u64>) {
        self.broken = true;
        self.error_line = self.error_line.or(line);
        self.diagnostics.push(error);
    }

    /// Adds the result of [`expand_sites`].
    pub fn add_generated(&mut self, mut generated: Self) {
        self.objects.append(&mut generated.objects);
        self.covered.append(&mut generated.covered);
        self.site_lines = generated.site_lines;
    }

    /// Returns the ID, digest and line of each object.
    pub fn definitions(&self) -> impl Iterator<Item = ((Kind, ObjectName), u64, Option<u64>)> {
        let objects = self
            .objects
            .iter()
            .chain(&self.withheld)
            .map(|it| (it.id(), it.digest, Some(it.line)));
        objects.chain(
            self.covered
                .iter()
                .map(|(it, digest)| (it.id(), *digest, None)),
        )
    }
}

pub fn is_kustomization(file: &Path) -> bool {
    file.file_stem().is_some_and(|stem| stem == "kustomization")
}

fn settings_notice() -> Diagnostic {
    let message =
        "this is not a manifest; its settings apply only if you pass it to serve with --settings";
    Diagnostic::general(Severity::Info, "", Reason::SettingsFile, message)
        .with_effect(Effect::Ignored)
}

/// An object with its document's digest and first line.
pub struct DefinedObject {
    pub object: Object,
    pub digest: u64,
    line: u64,
}

impl DefinedObject {
    pub fn id(&self) -> (Kind, ObjectName) {
        (self.object.kind(), self.object.metadata().name.clone())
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
    let mut content = decode_file(unit, bytes, hasher);
    let is_certificate =
        |it: &DefinedObject| matches!(&it.object, Object::Secret(secret) if secret.pair.is_some());
    let has_only_certificates = content.objects.iter().all(is_certificate)
        && content.sites.is_empty()
        && content.covered.is_empty();
    if !has_only_certificates && !content.broken {
        content.text = Some(Arc::new(text::decode_lossy(bytes)));
    }
    content
}

fn decode_file(unit: &FileGroup, bytes: &[u8], hasher: &impl BuildHasher) -> DecodedFiles {
    match unit.password_file() {
        Some(name) => sites::decode_passwords(name, bytes, hasher),
        None => decode_documents(bytes, hasher),
    }
}

/// Decodes the text that was accepted for a manifest. It may have no objects, or two versions of one.
pub fn decode_accepted(unit: &FileGroup, text: &str, hasher: &impl BuildHasher) -> DecodedFiles {
    if is_empty(text) {
        return DecodedFiles::default();
    }
    let mut content = decode_file(unit, text.as_bytes(), hasher);
    content.text = Some(Arc::new(text.to_owned().into()));

    let repeated = take(&mut content.repeated).into_iter().map(|it| it.object);
    let mut unused = Vec::from_iter(repeated.filter(is_over_budget).map(Event::Apply));
    let ids: HashSet<_> = content.objects.iter().map(DefinedObject::id).collect();
    let covered = content
        .covered
        .extract_if(.., |(it, _)| ids.contains(&it.id()));
    unused.extend(covered.map(|(coverage, _)| Event::Close(coverage)));

    let withheld = content.objects.extract_if(
        ..,
        |it| matches!(&it.object, Object::Secret(secret) if &*secret.kind == WITHHELD_SECRET),
    );
    content.withheld = withheld.collect();

    content.has_older_objects = !unused.is_empty();
    content.unused_versions = unused;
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
        objects: vec![DefinedObject {
            object: Object::Secret(secret),
            digest,
            line: 1,
        }],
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

/// Decodes a manifest as if it were the only one.
pub fn decode_manifest(bytes: &[u8], hasher: &impl BuildHasher) -> DecodedFiles {
    let mut content = decode_documents(bytes, hasher);
    for mut generated in expand_sites(&[(Path::new(""), &content.sites)], hasher) {
        content.broken |= generated.broken;
        content.diagnostics.append(&mut generated.diagnostics);
        content.add_generated(generated);
    }
    content
}

/// Decodes a manifest. If it is not text, it is rejected as a whole.
pub fn decode_documents(bytes: &[u8], hasher: &impl BuildHasher) -> DecodedFiles {
    let line = match text::decode(bytes) {
        Ok(text) => return decode_text(&text, hasher),
        Err(error) => error.line,
    };

    let mut manifest = ManifestDecoder::new(hasher);
    let message = "the text is not UTF-8: restore or decrypt the file, or save it as UTF-8";
    manifest.reject_with(
        at_line(file_error(Reason::NotUtf8, message.into()), line),
        line,
    );
    manifest.into_content()
}

/// Returns whether a text has neither an object nor a comment, as after a writer has truncated it.
fn is_empty(text: &str) -> bool {
    let mut words = text.split_whitespace();
    words.all(|word| matches!(word, "---" | "null"))
}

fn decode_text(text: &str, hasher: &impl BuildHasher) -> DecodedFiles {
    let mut manifest = ManifestDecoder::new(hasher);
    manifest.content.bytes = text.len();
    manifest.content.mentions_kind = text.contains("kind");
    if is_empty(text) {
        let message = "the file is empty: restore it, or delete it to remove its objects";
        manifest.reject_with(file_error(Reason::EmptyFile, message.into()), 1);
    }

    // This filter sees each document's text before it is parsed, and skips a document that has
    // crashed an earlier process.
    let mut refused = Vec::new();
    let filter = |line, text| {
        admit(text)
            .map_err(|refusal| refused.push((line, refusal)))
            .ok()
    };
    for (index, document) in documents_if(text, filter).enumerate() {
        manifest.content.is_foreign =
            (index == 0 || manifest.content.is_foreign) && foreign::is_foreign(&document);
        manifest.current.document = index;
        manifest.text = document.text;
        if let Some(mut entries) = entries::read(&document) {
            manifest.content.sites.append(&mut entries.list);
            for mistake in entries.mistakes {
                manifest.reject_site(mistake);
            }
            continue;
        }

        match document.content {
            Ok(element) if index == 0 && near_misses::is_settings(&element) => {
                manifest.diagnostics.push(settings_notice());
            }
            Ok(mut element) => {
                // A top-level document is in no list, so no type is implied and its depth is 0.
                manifest.decode(document.line, &element, None, 0);
                element.wipe();
            }
            Err(fault) => {
                let error = file_error(fault.reason, fault.to_string());
                manifest.reject_with(error.with_position(fault.position()), fault.line);
            }
        }
    }

    for (line, refusal) in refused {
        manifest.reject_with(at_line(refusals::diagnostic(&refusal), line), line);
        manifest.content.refusals.push(refusal);
        manifest.content.is_foreign = false;
    }
    manifest.into_content()
}

/// Sets a crash mark for a document's text while it is parsed. Fails if that text is refused after
/// a crash.
fn admit(text: &str) -> Result<Option<crash_marks::CrashMark>, RefusedVersion> {
    if text.len() < MIN_REFUSED_TEXT {
        return Ok(None);
    }
    crash_marks::admit_text(refusals::text_version(text)).map(Some)
}

/// Documents below this size in bytes are always parsed. A refusal is more precise after parsing,
/// when the object is known.
pub(super) const MIN_REFUSED_TEXT: usize = 16 << 10;

/// Collects the objects and the problems of one manifest, document by document.
struct ManifestDecoder<'a, H> {
    /// The result so far. Its diagnostics are added at the end.
    content: DecodedFiles,
    diagnostics: Capped,
    /// An index over `content.unknown`.
    unknown: HashSet<Unknown>,
    /// Number of objects of unsupported kinds beyond the limit.
    more_unknown: usize,
    /// The digest of each object.
    seen: HashMap<(Kind, ObjectName), u64>,
    /// The document or list item that is being decoded.
    current: DefinitionIndex,
    /// The text of the current document.
    text: &'a str,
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
            seen: HashMap::new(),
            current: DefinitionIndex::default(),
            text: "",
            hasher,
        }
    }

    fn into_content(mut self) -> DecodedFiles {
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
            self.reject(line, Reason::NotAnObject, message);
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
                self.reject(line, Reason::NotAnObject, message);
            }
            _ if (api_version, kind) == ("v1", "Status") => {
                let message = format!("line {line}: this is an API server's error, not an object");
                self.reject(line, Reason::NotAnObject, message);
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
    fn reject(&mut self, line: u64, reason: Reason, message: String) {
        self.reject_with(
            file_error(reason, message).with_position(self.position()),
            line,
        );
    }

    fn reject_with(&mut self, error: Diagnostic, line: u64) {
        self.diagnostics.push(error.with_effect(Effect::Refused));
        self.content.broken = true;
        self.content.error_line.get_or_insert(line);
    }

    fn position(&self) -> FilePosition {
        FilePosition::Definition(self.current.clone())
    }

    /// Decodes an object of the given type, and records the object, its coverage or its unknown kind.
    fn decode_object(&mut self, line: u64, api_version: &str, kind: &str, element: &Element<'_>) {
        let mut diagnostics = Diagnostics::new();
        let decoded = refusals::decode(
            Provenance::FILE,
            api_version,
            kind,
            element,
            &mut diagnostics,
        );
        let (mut object, is_valid) = match decoded {
            Ok(DecodedDocument::Valid(object)) => (Some(object), true),
            Ok(DecodedDocument::Unknown(unknown)) => {
                return self.skip_unknown(line, unknown, element);
            }
            Ok(invalid) => (invalid.sound(), false),
            // This version has crashed an earlier process, or is too large to decode. That affects
            // only the object, as in a cluster.
            Err(refused) => {
                // The digest differs from the object's, so that it is applied when a refusal ends.
                let digest = self.hasher.hash_one(("refused", element));
                self.content
                    .covered
                    .extend(refused.covers.map(|it| (it, digest)));
                self.content.refusals.extend(refused.refusal);
                return self
                    .diagnostics
                    .push(refused.diagnostic.with_position(self.position()));
            }
        };

        // Only files may list a pod's policies. In a cluster, anyone who can annotate the pod could
        // choose them.
        if let Some(Object::Pod(pod)) = &mut object {
            pod.read_listed(element, &mut diagnostics);
        }
        self.add(line, element, object, is_valid, diagnostics);
    }

    /// Handles a document of an unsupported kind: a misspelled kind is an error, a foreign policy is
    /// recorded, and any other kind is listed once.
    fn skip_unknown(&mut self, line: u64, unknown: Unknown, element: &Element<'_>) {
        let Unknown { api_version, kind } = &unknown;
        let advice = near_misses::intended_kind(api_version, kind);
        let in_document = |text: &str| format!("document at line {line}: {text}");

        // SOPS keeps a file valid YAML, and encrypts each value in it, even the kind.
        if kind.starts_with("ENC[") {
            let message = in_document("it is still encrypted: decrypt it with sops");
            self.reject(line, Reason::NotAnObject, message);
        } else if near_misses::is_damaged_kind(api_version, kind, element) {
            let (reason, message) = match advice {
                Some(advice) => (Reason::UnknownKind, advice),
                None => (
                    Reason::NotAnObject,
                    format!("the kind {} is misspelled or cut off", quoted(kind)),
                ),
            };
            self.reject(line, reason, in_document(&message));
        } else if let Some(policy) = ForeignPolicy::recognize(api_version, kind, element) {
            // Another implementation's policy is not enforced, so the routes that it targets may
            // have to fail closed.
            self.define(line, element, Object::ForeignPolicy(policy.into()));
        } else if ForeignPolicy::has_lost_targets(api_version, kind, element) {
            let message = "the policy has no target: correct spec.targetRefs";
            self.reject(line, Reason::MissingField, in_document(message));
        } else if let Some(advice) = advice {
            let message = in_document(&advice);
            let warning = Diagnostic::general(Severity::Warning, "", Reason::UnknownKind, message);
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
        let object = ReadyPolicy::decode(element, &mut diagnostics);
        let is_valid = matches!(&object, Some(Object::ReadyPolicy(policy)) if !policy.refused);
        self.add(line, element, object, is_valid, diagnostics);
    }

    /// Records what could be decoded of a document, and its diagnostics.
    fn add(
        &mut self,
        line: u64,
        element: &Element<'_>,
        object: Option<Object>,
        is_valid: bool,
        diagnostics: Diagnostics,
    ) {
        let is_first = object.is_some_and(|object| self.define(line, element, object));
        self.content.broken |= !is_valid;
        for mut diagnostic in diagnostics.into_list() {
            if !is_valid && diagnostic.severity == Severity::Error {
                // Unlike a cluster, a folder goes on with nothing of an invalid object.
                if diagnostic.reason == Reason::LeftOut {
                    continue;
                }
                diagnostic.set_effect(Effect::Refused);
                let line = line + lines_before(&diagnostic.field, self.text);
                self.content.error_line.get_or_insert(line);
            }

            // A name identifies only the first definition.
            if !is_first {
                diagnostic = diagnostic.with_position(self.position());
            }
            if diagnostic.object.is_none() {
                diagnostic.detail =
                    format!("document at line {line}: {}", diagnostic.detail).into();
            }
            self.diagnostics.push(diagnostic);
        }
    }

    /// Records an object. Returns whether this is its first definition.
    fn define(&mut self, line: u64, element: &Element<'_>, object: Object) -> bool {
        let digest = self.hasher.hash_one(element);
        let defined = DefinedObject {
            object,
            digest,
            line,
        };
        let (kind, name) = defined.id();
        match self.seen.insert(defined.id(), digest) {
            None => {
                self.content.objects.push(defined);
                return true;
            }
            Some(earlier) if earlier == digest => return false,
            Some(_) => {}
        }

        let message = format!("the document at line {line} defines it again: rename or remove one");
        let object = ObjectRef::new(kind, &name);
        let error = Diagnostic::new(Severity::Error, object, "", Reason::Duplicate, message);
        self.diagnostics.push(
            error
                .with_effect(Effect::Refused)
                .with_position(self.position()),
        );
        self.content.error_line.get_or_insert(line);
        self.content.repeated.push(defined);
        false
    }
}

/// Returns the number of lines of a document before the last key of `field`, if only one line has that
/// key. Otherwise the document's first line must do.
fn lines_before(field: &str, document: &str) -> u64 {
    let key = format!("{}:", field.rsplit('.').next().unwrap_or_default());
    let starts_with_key = |line: &str| line.trim_start_matches([' ', '-']).starts_with(&key);
    let mut found = document
        .lines()
        .zip(0..)
        .filter(|(line, _)| starts_with_key(line));
    match (found.next(), found.next()) {
        (Some((_, index)), None) => index,
        _ => 0,
    }
}

/// Maximum depth of nested lists.
const MAX_LIST_DEPTH: usize = 4;
