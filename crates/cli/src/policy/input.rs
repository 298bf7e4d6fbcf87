//! Reads policy documents from files, directories and standard input.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::document::Element;
use portcullis_base::text;
use portcullis_snapshot::mesh::policies::{MeshPolicy, MeshPolicyScope};
use portcullis_store::manifest::files::FileListing;
use portcullis_store::manifest::parser_options;
use portcullis_store::objects::{
    AuthorizationPolicy, Diagnostics, Kind, Metadata, Object, ObjectName, PeerAuthentication,
    Provenance, policy_document,
};
use serde::Deserialize;
use serde_json::Value;

/// The policies in the input, and the problems found while reading them.
#[derive(Debug, Default)]
pub(super) struct PolicyDocuments {
    pub peer_authentications: Vec<PeerAuthentication>,
    pub authorization_policies: Vec<AuthorizationPolicy>,
    /// Policies that were given in compiled form. Invalid ones deny all connections.
    pub authorizations: Vec<Arc<MeshPolicy>>,
    /// The labels of each Pod. Empty with [`PodHandling::Ignore`].
    pub pod_labels: BTreeMap<ObjectName, BTreeMap<String, String>>,
    pub diagnostics: Vec<Diagnostic>,
    files: BTreeMap<ObjectRef, Arc<PathBuf>>,
}

/// Whether a command uses the Pods in its input.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum PodHandling {
    Read,
    #[default]
    Ignore,
}

impl PolicyDocuments {
    /// Returns the diagnostic with its object's file filled in.
    pub fn with_file(&self, diagnostic: &Diagnostic) -> Diagnostic {
        let file = diagnostic
            .object
            .as_ref()
            .and_then(|object| self.files.get(object))
            .cloned();
        Diagnostic {
            file: diagnostic.file.clone().or(file),
            ..diagnostic.clone()
        }
    }

    /// Returns the metadata and selector of each object to compile.
    pub fn objects(&self) -> impl Iterator<Item = (&Metadata, &BTreeMap<String, String>)> {
        let peer = self
            .peer_authentications
            .iter()
            .map(|object| (&object.metadata, &object.selector));
        peer.chain(
            self.authorization_policies
                .iter()
                .map(|object| (&object.metadata, &object.selector)),
        )
    }
}

/// Reads all documents. An invalid document results in a diagnostic, invalid YAML in an error.
pub(super) fn read(
    paths: &[PathBuf],
    default_namespace: &str,
    pods: PodHandling,
) -> anyhow::Result<PolicyDocuments> {
    let mut reading = PolicyReader {
        default_namespace,
        pods,
        ..PolicyReader::default()
    };
    let stdin = [PathBuf::from("-")];
    for path in if paths.is_empty() { &stdin[..] } else { paths } {
        for file in files(path)? {
            reading.read_file(&file)?;
        }
    }
    Ok(reading.finish())
}

/// Reads a text file, or standard input if `path` is `-`.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    if path.as_os_str() != "-" {
        return text::read_to_string(path);
    }
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    Ok(text::decode(&bytes)?.into_owned())
}

/// Returns the file itself, or all manifests below the directory, sorted by path.
fn files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut listing = FileListing::of([path]);
    match listing.unreadable.pop() {
        Some((path, error)) => {
            Err(error).with_context(|| format!("cannot read {}", path.display()))
        }
        None => Ok(listing.manifests().cloned().collect()),
    }
}

#[derive(Default)]
struct PolicyReader<'a> {
    default_namespace: &'a str,
    pods: PodHandling,
    documents: PolicyDocuments,
    /// The current file.
    file: Arc<PathBuf>,
    /// Names of the compiled policies, to detect duplicates.
    compiled: BTreeSet<ObjectName>,
    /// The number of ignored objects of each kind.
    ignored: BTreeMap<String, usize>,
}

impl PolicyReader<'_> {
    fn read_file(&mut self, path: &Path) -> anyhow::Result<()> {
        let name = if path.as_os_str() == "-" {
            PathBuf::from("stdin")
        } else {
            path.to_owned()
        };
        let text = read_text(path).with_context(|| format!("cannot read {}", name.display()))?;
        let values = parse(&text).with_context(|| format!("cannot read {}", name.display()))?;

        self.file = Arc::new(name);
        let before = self.documents.diagnostics.len();
        for value in &values {
            self.read_document(&Element::deserialize(value)?);
        }
        for diagnostic in self.documents.diagnostics.iter_mut().skip(before) {
            diagnostic.file = Some(self.file.clone());
        }
        Ok(())
    }

    /// Reads a policy, or each item of a list. Objects of other kinds are only counted.
    fn read_document(&mut self, document: &Element<'_>) {
        if let Element::List(documents) = document {
            for document in documents.iter() {
                self.read_document(document);
            }
            return;
        }

        match (document.get_str("apiVersion"), document.get_str("kind")) {
            (_, Some(kind)) if kind.ends_with("List") => {
                for item in document.items_at(["items"]) {
                    self.read_document(item);
                }
            }

            // Both kinds have the same API versions, so one list serves for both.
            (Some(version), Some(kind @ ("PeerAuthentication" | "AuthorizationPolicy")))
                if Kind::PeerAuthentication.api_versions().contains(&version) =>
            {
                self.read_policy(version, kind, document);
            }
            // Ignoring a policy because of its version would silently allow what it denies, so this
            // is an error.
            (version, Some(kind @ ("PeerAuthentication" | "AuthorizationPolicy"))) => {
                let version = version.unwrap_or_default();
                let message =
                    format!("unknown apiVersion '{version}' of {kind}: use security.istio.io/v1");
                self.add_diagnostic("apiVersion", Reason::UnknownVersion, message);
            }
            // Only the explanation of a ztunnel log needs Pods, for their labels. Other commands
            // count them as ignored.
            (Some("v1"), Some("Pod")) if self.pods == PodHandling::Read => self.read_pod(document),
            // A compiled policy need not have a kind.
            (_, None | Some("Authorization")) => self.read_authorization(document),
            (_, Some(kind)) => *self.ignored.entry(kind.to_owned()).or_default() += 1,
        }
    }

    /// Decodes an Istio policy with the gateway's code, and keeps it unless it is a duplicate.
    fn read_policy(&mut self, version: &str, kind: &str, document: &Element<'_>) {
        if document
            .text_at(["metadata", "name"])
            .is_none_or(str::is_empty)
        {
            let message = format!("the {kind} has no name and is ignored");
            self.add_diagnostic("metadata.name", Reason::MissingName, message);
            return;
        }

        let mut diagnostics = Diagnostics::new();
        let decoded = Object::decode_from(
            Provenance::File(self.default_namespace),
            version,
            kind,
            document,
            &mut diagnostics,
        );
        self.documents.diagnostics.extend(diagnostics.into_list());

        // `sound` is what the gateway would serve: the valid object, or the usable form of an
        // invalid one.
        match decoded.sound() {
            Some(Object::PeerAuthentication(object))
                if self.register(Kind::PeerAuthentication, &object.metadata.name) =>
            {
                self.documents.peer_authentications.push(object);
            }
            Some(Object::AuthorizationPolicy(object))
                if self.register(Kind::AuthorizationPolicy, &object.metadata.name) =>
            {
                self.documents.authorization_policies.push(object);
            }
            // The object is undecodable or a duplicate, which has already been reported.
            _ => {}
        }
    }

    /// Stores a Pod's labels. Its other fields, and any mistakes in them, don't affect decisions.
    fn read_pod(&mut self, document: &Element<'_>) {
        let provenance = Provenance::File(self.default_namespace);
        let decoded =
            Object::decode_from(provenance, "v1", "Pod", document, &mut Diagnostics::new());
        if let Some(Object::Pod(pod)) = decoded.sound() {
            self.documents
                .pod_labels
                .insert(pod.metadata.name, pod.metadata.labels);
        }
    }

    /// Records the file of an object. For a duplicate, reports an error and returns `false`.
    fn register(&mut self, kind: Kind, name: &ObjectName) -> bool {
        let object = ObjectRef::new(kind, name);
        let new = !self.documents.files.contains_key(&object);
        if new {
            self.documents.files.insert(object, self.file.clone());
        } else {
            let message = "duplicate object, ignored: the first one is used";
            let duplicate =
                Diagnostic::new(Severity::Error, object, "", Reason::Duplicate, message);
            self.documents.diagnostics.push(duplicate);
        }
        new
    }

    /// Reads an already compiled policy. An invalid one is replaced by one that denies everything.
    fn read_authorization(&mut self, document: &Element<'_>) {
        match policy_document::decode(document) {
            Ok(policy) if self.compiled.insert(policy.name.clone()) => {
                self.documents.authorizations.push(Arc::new(policy));
            }
            Ok(policy) => {
                let message = format!(
                    "duplicate Authorization {}, ignored: the first one is used",
                    policy.name
                );
                self.add_diagnostic("name", Reason::Duplicate, message);
            }
            Err(error) => {
                let name = document_name(document);
                let message = format!(
                    "Authorization {name} denies all connections: {}",
                    error.problem
                );
                self.add_diagnostic(&error.field, Reason::InvalidAuthorization, message);

                // The scope of an invalid policy cannot be trusted, so it fails closed for the
                // whole mesh.
                self.documents
                    .authorizations
                    .push(Arc::new(MeshPolicy::closed(name, MeshPolicyScope::Global)));
            }
        }
    }

    fn add_diagnostic(&mut self, field: &str, reason: Reason, message: String) {
        self.documents.diagnostics.push(Diagnostic::general(
            Severity::Error,
            field,
            reason,
            message,
        ));
    }

    fn finish(mut self) -> PolicyDocuments {
        if !self.ignored.is_empty() {
            let kinds: Vec<String> = self
                .ignored
                .iter()
                .map(|(kind, count)| format!("{count} {kind}"))
                .collect();
            self.documents.diagnostics.push(Diagnostic::general(
                Severity::Info,
                "",
                Reason::NotAPolicy,
                format!("objects of other kinds are ignored: {}", kinds.join(", ")),
            ));
        }
        self.documents
    }
}

/// Parses all documents in `text`. JSON goes to the JSON parser, which accepts tabs and documents
/// without separators. Text that only starts like JSON is parsed as YAML.
fn parse(text: &str) -> anyhow::Result<Vec<Value>> {
    let json = || {
        serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<Vec<Value>, _>>()
    };
    let yaml = || {
        let mut options = parser_options(text);
        options.strict_booleans = true;
        serde_saphyr::from_multiple_with_options(text, options)
    };

    if text.trim_start().starts_with('{') {
        json().or_else(|error| yaml().map_err(|_| error.into()))
    } else {
        Ok(yaml()?)
    }
}

fn document_name(document: &Element<'_>) -> ObjectName {
    let namespace = document.get_str("namespace").unwrap_or_default();
    match document.get_str("name").unwrap_or_default() {
        "" => ObjectName::new(namespace, "(without a name)"),
        name => ObjectName::new(namespace, name),
    }
}
