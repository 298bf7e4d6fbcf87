//! Folder of manifests as generic documents, by kind, namespace and name, and PEM files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use portcullis_base::text;
use portcullis_sources::directory::content::SETTINGS_FILES;
use portcullis_store::manifest::files::Listing;
use portcullis_store::manifest::{has_manifest_extension, parser_options};
use portcullis_store::objects::ObjectName;
use serde::Serialize;
use serde_json::Value as Json;

use super::DiffError;

#[derive(Debug, Default)]
pub(super) struct Folder {
    /// `settings.yaml`, `.yml` or `.json` in the top folder.
    pub settings: Option<PathBuf>,
    objects: BTreeMap<ObjectKey, Json>,
    /// PEM files by their relative path.
    pem: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct ObjectKey {
    kind: String,
    namespace: String,
    name: String,
}

#[derive(Debug, Serialize)]
pub(super) struct ObjectChange {
    #[serde(flatten)]
    subject: Subject,
    change: Kind,
    /// Paths of changed fields, such as `spec.rules[0].host`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Subject {
    Object(ObjectKey),
    PemFile(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Added,
    Removed,
    Changed,
}

const COMPILED_POLICY: &str = "Authorization";

impl Folder {
    pub fn read(root: &Path) -> Result<Self, DiffError> {
        let Listing { files, unreadable } = Listing::of([root]);
        if let Some((path, source)) = unreadable.into_iter().next() {
            return Err(DiffError::Read { path, source });
        }

        let mut folder = Self::default();
        for path in files {
            if SETTINGS_FILES.iter().any(|name| root.join(name) == path) {
                folder.settings = Some(path);
            } else {
                folder.read_file(root, &path)?;
            }
        }
        Ok(folder)
    }

    fn read_file(&mut self, root: &Path, path: &Path) -> Result<(), DiffError> {
        let read = || {
            text::read(path).map_err(|source| DiffError::Read {
                path: path.to_owned(),
                source,
            })
        };
        if has_manifest_extension(path) {
            return self.add_documents(path, &read()?);
        }

        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        if matches!(extension.to_str(), Some("pem" | "crt" | "cer" | "key")) {
            let inside = path.strip_prefix(root).unwrap_or(path);
            self.pem.insert(inside.display().to_string(), read()?);
        }
        Ok(())
    }

    fn add_documents(&mut self, file: &Path, bytes: &[u8]) -> Result<(), DiffError> {
        let mut options = parser_options(&String::from_utf8_lossy(bytes));
        options.strict_booleans = true;
        options.with_snippet = false;
        let documents: Vec<Json> = serde_saphyr::from_slice_multiple_with_options(bytes, options)
            .map_err(|error| {
            let line = error.location().map_or(0, |location| location.line());
            DiffError::Yaml {
                file: file.to_owned(),
                line,
            }
        })?;

        for document in documents {
            self.add_document(file, document)?;
        }
        Ok(())
    }

    /// Files an object, or each item of a list, under its kind, namespace and name.
    fn add_document(&mut self, file: &Path, mut document: Json) -> Result<(), DiffError> {
        // An empty YAML document, such as after a final `---`, is null.
        if document.is_null() {
            return Ok(());
        }
        if is_compiled_policy(&document) {
            return self.add_compiled_policy(file, document);
        }

        let kind = text(&document, "/kind")
            .ok_or_else(|| missing_field(file, "kind"))?
            .to_owned();
        if kind.ends_with("List")
            && let Some(Json::Array(items)) = document.get_mut("items").map(Json::take)
        {
            for item in items {
                self.add_document(file, item)?;
            }
            return Ok(());
        }

        let name = text(&document, "/metadata/name")
            .ok_or_else(|| missing_field(file, "metadata.name"))?
            .to_owned();
        let namespace = match text(&document, "/metadata/namespace") {
            Some(namespace) => namespace.to_owned(),
            None if CLUSTER_SCOPED.contains(&&*kind) => String::new(),
            None => "default".into(),
        };
        drop_server_fields(&mut document);
        self.objects.insert(
            ObjectKey {
                kind,
                namespace,
                name,
            },
            document,
        );
        Ok(())
    }

    /// A compiled policy (`Authorization`), which has its name at the top level.
    fn add_compiled_policy(&mut self, file: &Path, document: Json) -> Result<(), DiffError> {
        let name = text(&document, "/name")
            .ok_or_else(|| missing_field(file, "name"))?
            .to_owned();
        let namespace = text(&document, "/namespace")
            .unwrap_or("default")
            .to_owned();
        self.objects.insert(
            ObjectKey {
                kind: COMPILED_POLICY.into(),
                namespace,
                name,
            },
            document,
        );
        Ok(())
    }

    pub fn config_map_data(&self, name: &ObjectName) -> Option<BTreeMap<String, String>> {
        let key = ObjectKey {
            kind: "ConfigMap".into(),
            namespace: name.namespace.to_string(),
            name: name.name.to_string(),
        };
        let data = self.objects.get(&key)?.get("data")?.as_object()?;
        let entries = data
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
        Some(entries.collect())
    }

    pub fn changes(&self, new: &Self) -> Vec<ObjectChange> {
        let objects = compare(&self.objects, &new.objects, Subject::Object, |old, new| {
            let mut fields = Vec::new();
            changed_fields("", old, new, &mut fields);
            fields
        });
        let pem = compare(&self.pem, &new.pem, Subject::PemFile, |_, _| Vec::new());
        objects.into_iter().chain(pem).collect()
    }
}

fn text<'a>(document: &'a Json, pointer: &str) -> Option<&'a str> {
    document.pointer(pointer)?.as_str()
}

fn missing_field(file: &Path, missing: &'static str) -> DiffError {
    DiffError::MissingField {
        file: file.to_owned(),
        missing,
    }
}

const CLUSTER_SCOPED: &[&str] = &[
    "GatewayClass",
    "IngressClass",
    "Namespace",
    "ClusterRole",
    "ClusterRoleBinding",
];

fn is_compiled_policy(document: &Json) -> bool {
    let kind = document.get("kind");
    document.get("apiVersion").is_none()
        && kind.map_or(document.get("name").is_some(), |kind| {
            kind == COMPILED_POLICY
        })
}

/// Removes fields that the API server adds.
fn drop_server_fields(document: &mut Json) {
    if let Some(object) = document.as_object_mut() {
        object.remove("status");
    }
    if let Some(metadata) = document.get_mut("metadata").and_then(Json::as_object_mut) {
        for field in [
            "resourceVersion",
            "managedFields",
            "uid",
            "generation",
            "selfLink",
        ] {
            metadata.remove(field);
        }
    }
}

fn compare<K: Clone + Ord, V: PartialEq>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
    subject: fn(K) -> Subject,
    fields: impl Fn(&V, &V) -> Vec<String>,
) -> Vec<ObjectChange> {
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let change = |key: &K| {
        let (change, fields) = match (old.get(key), new.get(key)) {
            (Some(old), Some(new)) if old == new => return None,
            (Some(old), Some(new)) => (Kind::Changed, fields(old, new)),
            (None, _) => (Kind::Added, Vec::new()),
            (_, None) => (Kind::Removed, Vec::new()),
        };
        Some(ObjectChange {
            subject: subject(key.clone()),
            change,
            fields,
        })
    };
    keys.into_iter().filter_map(change).collect()
}

/// Kubernetes treats missing fields like null.
static ABSENT: Json = Json::Null;

/// Differences below a longer path are reported at that path, because each would repeat it.
const MAX_PATH_LENGTH: usize = 200;

/// Collects the paths of differences, as deep as both documents have a map or list.
fn changed_fields(path: &str, old: &Json, new: &Json, found: &mut Vec<String>) {
    match (old, new) {
        (Json::Object(old), Json::Object(new)) if path.len() <= MAX_PATH_LENGTH => {
            let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
            for key in keys {
                let old = old.get(key).unwrap_or(&ABSENT);
                let new = new.get(key).unwrap_or(&ABSENT);
                changed_fields(&member(path, key), old, new, found);
            }
        }
        (Json::Array(old), Json::Array(new)) if path.len() <= MAX_PATH_LENGTH => {
            for index in 0..old.len().max(new.len()) {
                let old = old.get(index).unwrap_or(&ABSENT);
                let new = new.get(index).unwrap_or(&ABSENT);
                changed_fields(&format!("{path}[{index}]"), old, new, found);
            }
        }
        _ if old != new => found.push(path.to_owned()),
        _ => {}
    }
}

fn member(path: &str, key: &str) -> String {
    match (path, key.contains(['.', '/'])) {
        (_, true) => format!("{path}[{key:?}]"),
        ("", false) => key.to_owned(),
        (_, false) => format!("{path}.{key}"),
    }
}

impl ObjectChange {
    /// Such as `Ingress shop/web`.
    pub fn name(&self) -> String {
        match &self.subject {
            Subject::Object(key) if key.namespace.is_empty() => {
                format!("{} {}", key.kind, key.name)
            }
            Subject::Object(key) => format!("{} {}/{}", key.kind, key.namespace, key.name),
            Subject::PemFile(path) => format!("PEM file {path}"),
        }
    }

    pub fn summary(&self) -> String {
        match (self.change, &*self.fields) {
            (Kind::Added, _) => "added".into(),
            (Kind::Removed, _) => "removed".into(),
            (Kind::Changed, []) => "changed".into(),
            (Kind::Changed, [a, b, c, rest @ ..]) if !rest.is_empty() => {
                format!("{a}, {b}, {c} and {} more", rest.len())
            }
            (Kind::Changed, fields) => fields.join(", "),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn documents() -> impl Strategy<Value = Json> {
        let scalar = prop_oneof![
            any::<bool>().prop_map(Json::from),
            any::<u8>().prop_map(Json::from),
            "[a-c.]{0,2}".prop_map(Json::from),
        ];
        scalar.prop_recursive(3, 16, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 1..3).prop_map(Json::from),
                prop::collection::btree_map("[a-c./]{1,2}", inner, 1..3)
                    .prop_map(|entries| entries.into_iter().collect()),
            ]
        })
    }

    proptest! {
        #[test]
        fn finds_changed_fields_exactly_if_documents_differ(old in documents(), new in documents()) {
            let mut fields = Vec::new();
            changed_fields("", &old, &new, &mut fields);
            prop_assert_eq!(fields.is_empty(), old == new);
            let distinct: BTreeSet<_> = fields.iter().collect();
            prop_assert_eq!(distinct.len(), fields.len());
        }
    }
}
