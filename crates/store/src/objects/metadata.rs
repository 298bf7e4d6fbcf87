//! Decoding of `metadata`.

use std::collections::BTreeMap;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Reason;
use portcullis_base::names::object::site_key;
use portcullis_settings::issuer_key::IssuerKey;
use portcullis_settings::serial::Serial;

use super::field::quoted;
use super::secret::{ACCEPT, ACCEPT_ISSUER, CERTIFICATE_NAME, REJECT_CERTIFICATE};
use super::{Diagnostics, Element, Field, Kind, Metadata, ObjectName, is_label, is_subdomain};
use crate::annotations::{crl_urls, may_restrict};
use crate::near_misses::words::nearest;

/// A copy of the whole object, which only `kubectl apply` reads.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

impl Metadata {
    /// The label that cert-manager sets on the objects of its HTTP-01 solvers.
    pub(crate) const SOLVER_LABEL: &str = "acme.cert-manager.io/http01-solver";

    /// Whether the author has moved the object's restrictions to annotations of this gateway.
    pub fn is_replaced(&self) -> bool {
        let value = self.annotations.get(crate::annotations::REPLACED);
        value.is_some_and(|value| value == "true")
    }

    pub(crate) fn has_solver_label(&self) -> bool {
        let label = self.labels.get(Self::SOLVER_LABEL);
        label.is_some_and(|value| value == "true")
    }

    /// Creates metadata with only a name, and no creation time, labels or annotations.
    pub fn named(name: ObjectName) -> Self {
        Self {
            name,
            created: None,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        }
    }

    /// Decodes without diagnostics.
    pub(super) fn read(kind: Kind, document: &Element<'_>) -> Option<Self> {
        Self::decode(
            kind,
            "default",
            &Field::root(document),
            &mut Diagnostics::new(),
        )
    }

    /// Decodes `metadata`, and attributes later diagnostics to the object. Returns `None` without a
    /// valid name. `default_namespace` is used for objects without a namespace.
    pub(super) fn decode(
        kind: Kind,
        default_namespace: &str,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let Some(metadata) = object.get("metadata") else {
            diagnostics.error(
                object,
                Reason::MissingField,
                format!("the {kind} has no metadata.name"),
            );
            return None;
        };
        let name = decode_name(kind, default_namespace, &metadata, diagnostics)?;
        diagnostics.enter(kind, &name);
        Some(Self::decode_named(kind, name, &metadata, diagnostics))
    }

    /// Decodes the rest of `metadata`.
    pub(super) fn decode_named(
        kind: Kind,
        name: ObjectName,
        metadata: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Self {
        Self {
            name,
            created: metadata
                .get("creationTimestamp")
                .and_then(|field| decode_time(&field, diagnostics)),
            labels: decode_labels(metadata, diagnostics),
            // kubectl stores a copy of a Secret in an annotation, including the private key.
            annotations: match kind {
                Kind::Secret => decode_secret_annotations(metadata, diagnostics),
                _ => {
                    let all = decode_map(metadata, "annotations", diagnostics).into_iter();
                    all.chain(structured_annotations(metadata))
                        .filter(|(key, _)| key != LAST_APPLIED)
                        .collect()
                }
            },
        }
    }
}

/// Decodes the labels, and converts each key's DNS prefix to lower case. An API server rejects
/// capitals there, but ignoring the label could bypass a waypoint or a policy.
fn decode_labels(metadata: &Field<'_>, diagnostics: &mut Diagnostics) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    let written = metadata.member("labels");
    for (key, value) in written.entries(diagnostics) {
        if let Some(text) = value.text(diagnostics) {
            let mut key = key.to_owned();
            let prefix = key.find('/').unwrap_or(0);
            key[..prefix].make_ascii_lowercase();
            labels.insert(key, text.to_owned());
        }
    }
    labels
}

/// Decodes the few Secret annotations that the gateway reads. All others are dropped, because one
/// may contain a copy of the private key.
fn decode_secret_annotations(
    metadata: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> BTreeMap<String, String> {
    let mut read = BTreeMap::new();
    let Some(all) = metadata.get("annotations") else {
        return read;
    };

    for (key, field) in all.entries(&mut Diagnostics::new()) {
        if crl_urls::resembles(key) {
            // A misspelled key or an invalid value is kept too: dropping it would silently turn
            // revocation checks off.
            read.insert(
                key.to_owned(),
                field.text(diagnostics).unwrap_or_default().to_owned(),
            );
        } else if key == ACCEPT || key == REJECT_CERTIFICATE {
            let Some(serials) = field.text(diagnostics) else {
                continue;
            };

            // An invalid number is kept, but names no certificate: the gate parses it again.
            if Serial::parse_each(serials).any(|serial| serial.is_none()) {
                let message = format!("expected {}", Serial::EXPECTED);
                diagnostics.ignored(&field, Reason::InvalidValue, message);
            }
            read.insert(key.to_owned(), serials.to_owned());
        } else if key == ACCEPT_ISSUER {
            let Some(issuer) = field.text(diagnostics) else {
                continue;
            };

            // This one exempts a CA's certificates from the checks of their issuer. An invalid
            // value is kept in the same way.
            if IssuerKey::parse(issuer).is_none() {
                let message = format!("expected {}", IssuerKey::EXPECTED);
                diagnostics.ignored(&field, Reason::InvalidValue, message);
            }
            read.insert(key.to_owned(), issuer.to_owned());
        } else if key == CERTIFICATE_NAME {
            // The name of the cert-manager Certificate appears in commands that an operator pastes
            // into a shell, so only a valid object name is kept.
            if let Some(name) = field.text(&mut Diagnostics::new())
                && is_subdomain(name)
            {
                read.insert(key.to_owned(), name.to_owned());
            }
        } else if let Some(meant) = nearest(key, [ACCEPT, ACCEPT_ISSUER, REJECT_CERTIFICATE]) {
            let message = format!("unknown annotation: did you mean {meant}?");
            diagnostics.ignored(&field, Reason::UnknownAnnotation, message);
        }
    }
    read
}

/// Decodes and validates the name and namespace. A cluster-scoped object has an empty namespace.
fn decode_name(
    kind: Kind,
    default_namespace: &str,
    metadata: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> Option<ObjectName> {
    let Some(field) = metadata.get("name") else {
        diagnostics.error(
            metadata,
            Reason::MissingField,
            format!("the {kind} has no metadata.name"),
        );
        return None;
    };

    let name = field.text(diagnostics)?;

    // A ClusterTrustBundle's name can start with its signer name, which contains colons.
    let is_name = if kind == Kind::ClusterTrustBundle {
        super::cluster_trust_bundle::is_name
    } else {
        is_subdomain
    };

    // A site file is a short list of hosts and targets, from which objects are generated. Their
    // names start with `site:`, which is deliberately invalid, so that no real object can have
    // them.
    if !is_name(name) && site_key(name).is_none() {
        let message = format!(
            "the name {} of the {kind} is not a lower-case RFC 1123 subdomain",
            quoted(name)
        );
        diagnostics.error(&field, Reason::InvalidName, message);
        return None;
    }

    if kind.is_cluster_scoped() {
        return Some(ObjectName::new("", name));
    }
    let named = |namespace| Some(ObjectName::shared(namespace, name));
    let Some(field) = metadata.get("namespace") else {
        return named(default_namespace);
    };
    match field.text(diagnostics)? {
        "" => named(default_namespace),
        namespace if is_label(namespace) => named(namespace),
        namespace => {
            let message = format!(
                "the namespace {} of {kind} {name} is not an RFC 1123 label",
                quoted(namespace)
            );
            diagnostics.error(&field, Reason::InvalidName, message);
            None
        }
    }
}

/// Returns whether the annotations are too malformed to read, so that any restriction could be
/// lost. If so, the error is reported.
pub(super) fn has_unreadable_annotations(
    object: &Field<'_>,
    diagnostics: &mut Diagnostics,
) -> bool {
    let metadata = object.member("metadata");
    let annotations = metadata.member("annotations");
    let entries = match annotations.element() {
        Element::Map(entries) => entries,
        // `decode_map` has reported the type.
        other => return *other != Element::Null,
    };

    // In a flow mapping, YAML reads `name:value` as one key without a value.
    let joined = entries
        .iter()
        .find(|(key, value)| *value == Element::Null && key.contains(':'));
    let Some((key, _)) = joined else {
        return false;
    };
    let message = format!(
        "{} is a name without a value: put a space after its colon",
        quoted(key)
    );
    diagnostics.error(&annotations, Reason::InvalidName, message);
    true
}

/// Returns the annotations whose values are not strings, converted to text if dropping them would
/// be unsafe.
fn structured_annotations<'a>(
    metadata: &Field<'a>,
) -> impl Iterator<Item = (String, String)> + use<'a> {
    let entries = match metadata.element().get("annotations") {
        Some(Element::Map(entries)) => &entries[..],
        _ => &[],
    };
    entries.iter().filter_map(move |(key, value)| {
        let text = match value {
            Element::String(_) => return None,
            // The API server treats null as empty too.
            Element::Null => String::new(),
            // The JSON text is an invalid value, so a restriction with this value fails closed.
            Element::List(_) | Element::Map(_) => serde_json::to_string(value).ok()?,
            // Ignoring an unquoted restriction or status code would expose the backend.
            _ if may_restrict(key) => serde_json::to_string(value).ok()?,
            // Ignoring an unquoted opt-out would publish the host's name, and replace a pinned key.
            _ if key.ends_with("/acme-spare") => serde_json::to_string(value).ok()?,
            _ => return None,
        };
        Some((key.to_string(), text))
    })
}

fn decode_time(field: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<Timestamp> {
    let text = field.text(diagnostics)?;
    let time = Timestamp::from_rfc3339(text);
    // An object without a time counts as the newest, so it cannot win a conflict by age.
    if time.is_none() {
        let message = format!("{} is not an RFC 3339 time and is ignored", quoted(text));
        diagnostics.ignored(field, Reason::InvalidTime, message);
    }
    time
}

/// Returns the string values in the mapping `key`. Other values are reported and ignored.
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
