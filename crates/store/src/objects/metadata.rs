use std::collections::BTreeMap;

use portcullis_base::names::shared_name;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::field::quoted;
use super::{Diagnostics, Element, Field, Kind, Metadata, ObjectName, is_label, is_subdomain};

/// A copy of the whole object, which only `kubectl apply` reads.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

impl Metadata {
    /// Without age, labels and annotations.
    pub fn named(name: ObjectName) -> Self {
        Self { name, created: None, labels: BTreeMap::new(), annotations: BTreeMap::new() }
    }

    /// Decodes without diagnostics.
    pub(super) fn read(kind: Kind, document: &Element<'_>) -> Option<Self> {
        Self::decode(kind, "default", &Field::root(document), &mut Diagnostics::new())
    }

    /// `None` without a valid name. `default_namespace` is used for objects without a namespace.
    pub(super) fn decode(
        kind: Kind,
        default_namespace: &str,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let Some(metadata) = object.get("metadata") else {
            diagnostics.error(object, "MissingField", format!("the {kind} has no metadata.name"));
            return None;
        };
        let name = decode_name(kind, default_namespace, &metadata, diagnostics)?;
        diagnostics.enter(kind, &name);
        Some(Self {
            name,
            created: metadata.get("creationTimestamp").and_then(|field| decode_time(&field, diagnostics)),
            labels: decode_map(&metadata, "labels", diagnostics),
            // Annotations of Secrets are never used, and kubectl stores a copy of the object there, including the
            // private key.
            annotations: match kind {
                Kind::Secret => BTreeMap::new(),
                _ => {
                    let all = decode_map(&metadata, "annotations", diagnostics).into_iter();
                    all.chain(structured_annotations(&metadata))
                        .filter(|(key, _)| key != LAST_APPLIED)
                        .collect()
                }
            },
        })
    }
}

fn decode_name(
    kind: Kind,
    default_namespace: &str,
    metadata: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<ObjectName> {
    let Some(field) = metadata.get("name") else {
        diagnostics.error(metadata, "MissingField", format!("the {kind} has no metadata.name"));
        return None;
    };
    let name = field.text(diagnostics)?;
    let is_name =
        if kind == Kind::ClusterTrustBundle { super::cluster_trust_bundle::is_name } else { is_subdomain };
    if !is_name(name) {
        let message =
            format!("the name {} of the {kind} is not a lower-case RFC 1123 subdomain", quoted(name));
        diagnostics.error(&field, "InvalidName", message);
        return None;
    }
    if kind.is_cluster_scoped() {
        return Some(ObjectName::new("", name));
    }
    let named = |namespace| Some(ObjectName::new(shared_name(namespace), shared_name(name)));
    let Some(field) = metadata.get("namespace") else {
        return named(default_namespace);
    };
    match field.text(diagnostics)? {
        "" => named(default_namespace),
        namespace if is_label(namespace) => named(namespace),
        namespace => {
            let message =
                format!("the namespace {} of {kind} {name} is not an RFC 1123 label", quoted(namespace));
            diagnostics.error(&field, "InvalidName", message);
            None
        }
    }
}

/// Lists and mappings become JSON text, which is an invalid value: a restriction then closes what it covers. A status
/// without quotes is kept too, because ignoring it would expose the backend that it hides.
fn structured_annotations<'a>(metadata: &Field<'a>) -> impl Iterator<Item = (String, String)> + use<'a> {
    let entries = match metadata.element().get("annotations") {
        Some(Element::Map(entries)) => &entries[..],
        _ => &[],
    };
    let structured = entries.iter().filter(|(key, value)| match value {
        Element::Integer(_) => key.ends_with("/fixed-response-status"),
        other => matches!(other, Element::List(_) | Element::Map(_)),
    });
    structured.filter_map(|(key, value)| Some((key.to_string(), serde_json::to_string(value).ok()?)))
}

fn decode_time(field: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<i64> {
    let text = field.text(diagnostics)?;
    match OffsetDateTime::parse(text, &Rfc3339) {
        Ok(time) => Some(time.unix_timestamp()),
        Err(_) => {
            let message = format!("{} is not an RFC 3339 time and is ignored", quoted(text));
            diagnostics.warning(field, "InvalidTime", message);
            None
        }
    }
}

/// String values of the mapping `key`. Other values are reported and ignored.
pub(super) fn decode_map(
    parent: &Field<'_>,
    key: &str,
    diagnostics: &mut Diagnostics,
) -> BTreeMap<String, String> {
    let mut map = BTreeMap::new();
    if let Some(field) = parent.get(key) {
        for (key, value) in field.entries(diagnostics) {
            if let Some(text) = value.text(diagnostics) {
                map.insert(key.to_owned(), text.to_owned());
            }
        }
    }
    map
}
