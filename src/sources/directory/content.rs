//! Decoding of the files of a unit into objects and diagnostics, without I/O.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use super::diagnostics::{Capped, MAX_PER_FILE, file_error};
use super::endpoints;
use super::read::{Contents, ReadError};
use super::unit::Unit;
use crate::diagnostics::{DUPLICATE, Diagnostic, ObjectRef, Severity};
use crate::node::documents::documents;
use crate::sources::foreign_policies;
use crate::store::objects::{
    Decoded, Diagnostics, Kind, Metadata, Node, Object, ObjectName, PairFields, ReadyPolicy, Secret, Unknown,
};
use crate::text::SecretText;
use crate::tls::keys::Part;

/// The decoded files of one unit.
#[derive(Default)]
pub struct Content {
    pub objects: Vec<Defined>,
    /// Unsupported kinds, without duplicates and limited in number.
    pub unknown: Vec<Unknown>,
    pub diagnostics: Vec<Diagnostic>,
    /// A part is invalid. It may contain any of the previous objects, so none of them is deleted.
    pub broken: bool,
    /// The file has only white space, as after a writer truncated it.
    pub empty: bool,
    /// Text of a valid manifest, for the next generation. `None` if it has only Secrets: certificates in use are
    /// passed on separately.
    pub text: Option<Arc<SecretText>>,
}

/// Names of the settings file that a folder of manifests may hold, where `diff` reads it.
pub const SETTINGS_FILES: [&str; 3] = ["settings.yaml", "settings.yml", "settings.json"];

impl Content {
    /// Reports a settings file as such instead of as an invalid manifest.
    pub fn admit_settings(&mut self) {
        for diagnostic in self.diagnostics.iter_mut().filter(|diagnostic| diagnostic.reason == NOT_AN_OBJECT)
        {
            diagnostic.severity = Severity::Info;
            diagnostic.reason = "SettingsFile";
            diagnostic.message =
                "settings are not read from here; serve takes their file as --settings".into();
        }
    }
}

/// An object with the digest of its document.
pub struct Defined {
    pub object: Object,
    pub digest: u64,
}

impl Defined {
    pub fn id(&self) -> (Kind, ObjectName) {
        (self.object.kind(), self.object.metadata().name.clone())
    }
}

/// Decodes a manifest or a PEM pair.
pub fn decode(unit: &Unit, contents: &Contents, namespace: &Arc<str>, hasher: &impl BuildHasher) -> Content {
    match unit.key {
        Some(_) => decode_pair(unit, contents, namespace, hasher),
        None => {
            let mut content = decode_manifest(&contents[0], hasher);
            let defines_more = content.objects.iter().any(|it| it.object.kind() != Kind::Secret);
            if defines_more && !content.broken {
                let text = std::str::from_utf8(&contents[0]).ok();
                content.text = text.map(|text| Arc::new(text.to_owned().into()));
            }
            content
        }
    }
}

pub fn digest([first, second]: &Contents, hasher: &impl BuildHasher) -> u64 {
    hasher.hash_one((first.as_slice(), second.as_slice()))
}

fn decode_pair(unit: &Unit, contents: &Contents, namespace: &Arc<str>, hasher: &impl BuildHasher) -> Content {
    let name = ObjectName::new(namespace.clone(), unit.secret_name());
    let [certificates, key] = contents;
    let secret = Secret::from_pem(Metadata::named(name), certificates, key);
    let digest = digest(contents, hasher);
    Content {
        broken: matches!(secret.pair, Some(Err(_))),
        diagnostics: secret.diagnostics(),
        objects: vec![Defined { object: Object::Secret(secret), digest }],
        ..Content::default()
    }
}

/// Diagnostic for unreadable files. For a pair, it refers to the Secret.
pub fn unread(unit: &Unit, error: &ReadError, namespace: &Arc<str>) -> Diagnostic {
    let (severity, reason) = (error.problem.severity(), error.problem.reason());
    let diagnostic = Diagnostic { severity, ..file_error(reason, error.problem.to_string()) };
    if unit.key.is_none() {
        return diagnostic;
    }
    let name = ObjectName::new(namespace.clone(), unit.secret_name());
    let part = if unit.key.as_ref() == Some(&error.file) { Part::Key } else { Part::Certificate };
    Diagnostic {
        object: Some(ObjectRef::new(Kind::Secret, &name)),
        field: PairFields::default().of(part).into(),
        ..diagnostic
    }
}

pub(crate) fn decode_manifest(bytes: &[u8], hasher: &impl BuildHasher) -> Content {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => {
            let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
            let message = format!("line {line}: the text is not UTF-8");
            let diagnostics = vec![file_error("NotUtf8", message)];
            return Content { diagnostics, broken: true, ..Content::default() };
        }
    };
    let mut manifest = Manifest::new(hasher);
    manifest.content.empty = text.trim_start_matches('\u{feff}').trim().is_empty();
    for document in documents(text) {
        match document.content {
            Ok(mut node) => {
                manifest.decode(document.line, &node, None, 0);
                node.wipe();
            }
            Err(fault) => {
                manifest.content.broken = true;
                manifest.diagnostics.push(file_error(fault.reason, fault.to_string()));
            }
        }
    }
    manifest.into_content()
}

const NOT_AN_OBJECT: &str = "NotAnObject";

struct Manifest<'a, H> {
    /// Without diagnostics.
    content: Content,
    diagnostics: Capped,
    /// Index of `content.unknown`.
    unknown: HashSet<Unknown>,
    /// Number of objects of unsupported kinds beyond the limit.
    more_unknown: usize,
    seen: HashSet<(Kind, ObjectName)>,
    hasher: &'a H,
}

impl<'a, H: BuildHasher> Manifest<'a, H> {
    fn new(hasher: &'a H) -> Self {
        let (content, diagnostics) = (Content::default(), Capped::default());
        Self { content, diagnostics, unknown: HashSet::new(), more_unknown: 0, seen: HashSet::new(), hasher }
    }

    fn into_content(mut self) -> Content {
        if self.more_unknown > 0 {
            let message = format!("and {} objects of other kinds that are not read", self.more_unknown);
            self.diagnostics
                .push(Diagnostic { severity: Severity::Info, ..file_error("UnknownKind", message) });
        }
        Content { diagnostics: self.diagnostics.into_list(), ..self.content }
    }

    /// Decodes a document or a list item. `list` is the type of items without their own.
    fn decode(&mut self, line: u64, node: &Node<'_>, list: Option<(&str, &str)>, depth: usize) {
        if list.is_none() && ReadyPolicy::is_meant(node) {
            return self.decode_ready_policy(line, node);
        }
        let api_version = node.get_str("apiVersion").or(list.map(|(api_version, _)| api_version));
        let kind = node.get_str("kind").or(list.map(|(_, kind)| kind).filter(|kind| !kind.is_empty()));
        let (Some(api_version), Some(kind)) = (api_version, kind) else {
            let message = match node {
                Node::Map(_) => format!("line {line}: the document has no apiVersion and kind"),
                other => format!("line {line}: an object is expected here, not {}", other.shape()),
            };
            return self.reject("NotAnObject", message);
        };
        match (kind.strip_suffix("List"), node.get("items")) {
            (Some(item), Some(Node::List(items))) if depth < MAX_LIST_DEPTH => {
                for node in items {
                    self.decode(line, node, Some((api_version, item)), depth + 1);
                }
            }
            (Some(""), _) => {
                let message = format!(
                    "line {line}: a List with its items is expected here, at most {MAX_LIST_DEPTH} deep"
                );
                self.reject("NotAnObject", message);
            }
            _ if (api_version, kind) == ("v1", "Endpoints") => {
                for slice in endpoints::slices(node) {
                    self.decode_object(line, "discovery.k8s.io/v1", "EndpointSlice", &slice);
                }
            }
            _ => self.decode_object(line, api_version, kind, node),
        }
    }

    /// Reports a document that cannot be identified, for example because it is truncated.
    fn reject(&mut self, reason: &'static str, message: String) {
        self.diagnostics.push(file_error(reason, message));
        self.content.broken = true;
    }

    fn decode_object(&mut self, line: u64, api_version: &str, kind: &str, node: &Node<'_>) {
        let mut diagnostics = Diagnostics::new();
        let decoded = Object::decode(api_version, kind, node, &mut diagnostics);
        if let Decoded::Unknown(_) = decoded
            && let Some(warning) = foreign_policies::unenforced(api_version, kind, node)
        {
            return self.diagnostics.push(warning);
        }
        match decoded {
            Decoded::Object(mut object) => {
                if let Object::Pod(pod) = &mut object {
                    pod.read_listed(node, &mut diagnostics);
                }
                let defined = Defined { object, digest: self.hasher.hash_one(node) };
                self.define(line, defined);
            }
            Decoded::Unusable(..) => self.content.broken = true,
            Decoded::Unknown(unknown) if self.unknown.contains(&unknown) => {}
            Decoded::Unknown(_) if self.unknown.len() >= MAX_PER_FILE => self.more_unknown += 1,
            Decoded::Unknown(unknown) => {
                self.unknown.insert(unknown.clone());
                self.content.unknown.push(unknown);
            }
        }
        self.report(line, diagnostics);
    }

    fn decode_ready_policy(&mut self, line: u64, node: &Node<'_>) {
        let mut diagnostics = Diagnostics::new();
        match ReadyPolicy::decode(node, &mut diagnostics) {
            Some(object) => self.define(line, Defined { object, digest: self.hasher.hash_one(node) }),
            // It may be any previous policy of the file, so all of them stay.
            None => self.content.broken = true,
        }
        self.report(line, diagnostics);
    }

    fn report(&mut self, line: u64, diagnostics: Diagnostics) {
        self.diagnostics.extend(diagnostics.into_list().into_iter().map(|mut diagnostic| {
            if diagnostic.object.is_none() {
                diagnostic.message = format!("document at line {line}: {}", diagnostic.message);
            }
            diagnostic
        }));
    }

    fn define(&mut self, line: u64, defined: Defined) {
        let id = defined.id();
        if !self.seen.insert(id.clone()) {
            let message = format!("the document at line {line} defines it again and is ignored");
            let object = ObjectRef::new(id.0, &id.1);
            self.diagnostics.push(Diagnostic::new(Severity::Error, object, "", DUPLICATE, message));
            return;
        }
        self.content.objects.push(defined);
    }
}

/// Maximum depth of nested lists.
const MAX_LIST_DEPTH: usize = 4;
