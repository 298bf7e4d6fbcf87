//! Reads a folder of manifests as generic documents, keyed by kind, namespace and name, along with
//! its PEM files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use portcullis_base::names::object::{PASSWORD_FILE, site_name};
use portcullis_base::text;
use portcullis_sources::directory::content::SETTINGS_FILES;
use portcullis_sources::sites::entries;
use portcullis_store::manifest::files::FileListing;
use portcullis_store::manifest::{documents, has_manifest_extension};
use portcullis_store::objects::{Element, ObjectName, ReadyPolicy};
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::DiffError;
use crate::fields::describe_object;

#[derive(Debug, Default)]
pub(super) struct ManifestFolder {
    /// `settings.yaml`, `.yml` or `.json` in the top folder.
    pub settings: Option<PathBuf>,
    /// Files and documents that cannot be compared.
    pub errors: Vec<DiffError>,
    root: PathBuf,
    /// The definitions of each object. There are several only by mistake.
    objects: BTreeMap<DocumentKey, Vec<Json>>,
    /// PEM files by their relative path.
    pem: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct DocumentKey {
    kind: String,
    namespace: String,
    name: String,
}

#[derive(Debug, Serialize)]
pub(super) struct ObjectChange {
    #[serde(flatten)]
    pub subject: ChangeSubject,
    pub change: ObjectChangeKind,
    /// Paths of changed fields, such as `spec.rules[0].host`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChangeSubject {
    Object(DocumentKey),
    PemFile(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ObjectChangeKind {
    Added,
    Removed,
    Changed,
}

impl ManifestFolder {
    /// Reads all files below `root`, which can also be a single manifest.
    pub fn read(root: &Path) -> Self {
        let mut folder = Self {
            root: root.to_owned(),
            ..Self::default()
        };
        let FileListing { files, unreadable } = FileListing::of([root]);
        for (path, source) in unreadable {
            folder.errors.push(DiffError::Read { path, source });
        }

        for path in files {
            if SETTINGS_FILES.iter().any(|name| root.join(name) == path) {
                folder.settings = Some(path);
            } else if let Err(source) = folder.read_file(&path) {
                folder.errors.push(DiffError::Read { path, source });
            }
        }
        folder
    }

    /// Reads one file as a password file, a manifest or a PEM file. Other files are ignored.
    fn read_file(&mut self, path: &Path) -> std::io::Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();

        // The gateway reads a password file as a Secret.
        if name.ends_with(PASSWORD_FILE) {
            let users = String::from_utf8_lossy(&text::read(path)?).into_owned();
            let secret = json!({
                "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name},
                "stringData": {"auth": users},
            });
            self.define(DocumentKey::in_default("Secret", &name), secret);
            return Ok(());
        }

        // A file that the user names directly is a manifest, whatever its extension.
        if has_manifest_extension(path) || path == self.root {
            for document in documents(&text::read_to_string(path)?) {
                // Each entry of a site file stands for an Ingress, so it is compared on its own.
                let sites = entries::read(&document);
                let has_sites = sites.is_some();
                for entry in sites.unwrap_or_default().list {
                    let key =
                        DocumentKey::in_default("Ingress", &site_name(&entry.location.to_string()));
                    self.define(key, json!(entries::to_document(&[entry])));
                }

                match document.content {
                    // A site file was already added entry by entry.
                    Ok(_) if has_sites => {}
                    Ok(element) => self.add_document(&element),
                    Err(error) => self.errors.push(DiffError::Yaml {
                        file: path.to_owned(),
                        line: error.line,
                    }),
                }
            }
            return Ok(());
        }

        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();

        // These are certificates and keys. They define no named object, so they are compared by
        // their path inside the folder.
        if matches!(extension.to_str(), Some("pem" | "crt" | "cer" | "key")) {
            let inside = self.relative(path).display().to_string();
            self.pem.insert(inside, text::read(path)?);
        }
        Ok(())
    }

    fn relative<'a>(&self, path: &'a Path) -> &'a Path {
        path.strip_prefix(&self.root).unwrap_or(path)
    }

    /// Stores an object, or each item of a list, under its kind, namespace and name.
    fn add_document(&mut self, element: &Element<'_>) {
        let is_list = element
            .get_str("kind")
            .is_some_and(|kind| kind.ends_with("List"));
        if is_list && let Some(Element::List(items)) = element.get("items") {
            for item in items {
                self.add_document(item);
            }
            return;
        }

        // A document without a name, such as a `Component` of kustomize, defines no object.
        if let Some(key) = DocumentKey::of(element) {
            let mut document = serde_json::to_value(element).unwrap_or_default();
            drop_server_fields(&mut document);
            self.define(key, document);
        }
    }

    fn define(&mut self, key: DocumentKey, document: Json) {
        self.objects.entry(key).or_default().push(document);
    }

    /// Returns whether there is any object. A ConfigMap does not count, because a settings file can
    /// have that form.
    pub fn has_objects(&self) -> bool {
        self.objects.keys().any(|key| key.kind != "ConfigMap")
    }

    pub fn definitions(&self, key: &DocumentKey) -> &[Json] {
        self.objects.get(key).map_or(&[], Vec::as_slice)
    }

    pub fn config_map_data(&self, name: &ObjectName) -> Option<BTreeMap<String, String>> {
        let key = DocumentKey {
            kind: "ConfigMap".into(),
            namespace: name.namespace.to_string(),
            name: name.name.to_string(),
        };
        let data = self.definitions(&key).first()?.get("data")?.as_object()?;
        let entries = data
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
        Some(entries.collect())
    }

    pub fn changes(&self, new: &Self) -> Vec<ObjectChange> {
        let objects = compare(
            &self.objects,
            &new.objects,
            ChangeSubject::Object,
            |old, new| {
                let mut fields = Vec::new();
                if let Some(old) = old.first()
                    && let Some(new) = new.iter().find(|new| *new != old)
                {
                    changed_fields("", old, new, &mut fields);
                }
                fields
            },
        );
        let pem = compare(&self.pem, &new.pem, ChangeSubject::PemFile, |_, _| {
            Vec::new()
        });
        objects.into_iter().chain(pem).collect()
    }
}

impl DocumentKey {
    fn in_default(kind: &str, name: &str) -> Self {
        Self {
            kind: kind.into(),
            namespace: "default".into(),
            name: name.into(),
        }
    }

    /// Reads the key of a document, if it has a kind and a name.
    fn of(element: &Element<'_>) -> Option<Self> {
        // A ztunnel `Authorization` document has its name at the top level, and may have no kind.
        let (kind, name, namespace) = if ReadyPolicy::is_meant(element) {
            let name = element.get_str("name")?;
            ("Authorization", name, element.get_str("namespace"))
        } else {
            let kind = element.get_str("kind")?;
            let name = element.text_at(["metadata", "name"])?;
            (kind, name, element.text_at(["metadata", "namespace"]))
        };

        let namespace = match namespace {
            Some(namespace) => namespace,
            None if CLUSTER_SCOPED.contains(&kind) => "",
            None => "default",
        };
        Some(Self {
            kind: kind.into(),
            namespace: namespace.into(),
            name: name.into(),
        })
    }
}

const CLUSTER_SCOPED: &[&str] = &[
    "GatewayClass",
    "IngressClass",
    "Namespace",
    "ClusterRole",
    "ClusterRoleBinding",
];

/// Removes fields that the API server adds.
fn drop_server_fields(document: &mut Json) {
    // A Pod's status is kept, because it has the pod's address.
    if document.get("kind").is_none_or(|kind| kind != "Pod")
        && let Some(object) = document.as_object_mut()
    {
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
    subject: fn(K) -> ChangeSubject,
    fields: impl Fn(&V, &V) -> Vec<String>,
) -> Vec<ObjectChange> {
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let change = |key: &K| {
        let (change, fields) = match (old.get(key), new.get(key)) {
            (Some(old), Some(new)) if old == new => return None,
            (Some(old), Some(new)) => (ObjectChangeKind::Changed, fields(old, new)),
            (None, _) => (ObjectChangeKind::Added, Vec::new()),
            (_, None) => (ObjectChangeKind::Removed, Vec::new()),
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

/// Differences below a longer path are reported once at that path, because each would repeat it.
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
    /// Returns the subject's name, such as `Ingress shop/web`.
    pub fn name(&self) -> String {
        match &self.subject {
            ChangeSubject::Object(key) => describe_object(&key.kind, &key.namespace, &key.name),
            ChangeSubject::PemFile(path) => format!("PEM file {path}"),
        }
    }

    pub fn summary(&self) -> String {
        match (self.change, &*self.fields) {
            (ObjectChangeKind::Added, _) => "added".into(),
            (ObjectChangeKind::Removed, _) => "removed".into(),
            (ObjectChangeKind::Changed, []) => "changed".into(),
            (ObjectChangeKind::Changed, fields) => first_three(fields),
        }
    }
}

/// Formats a list as `a, b, c and 2 more`.
pub(super) fn first_three(words: &[String]) -> String {
    match words {
        [a, b, c, rest @ ..] if !rest.is_empty() => {
            format!("{a}, {b}, {c} and {} more", rest.len())
        }
        _ => words.join(", "),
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
        fn finds_fields_exactly_if_documents_differ(old in documents(), new in documents()) {
            let mut fields = Vec::new();
            changed_fields("", &old, &new, &mut fields);
            prop_assert_eq!(fields.is_empty(), old == new);
            let distinct: BTreeSet<_> = fields.iter().collect();
            prop_assert_eq!(distinct.len(), fields.len());
        }
    }
}
