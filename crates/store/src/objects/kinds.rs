//! Decoding of a document by its `apiVersion` and `kind`.

use portcullis_base::diagnostics::{Effect, Reason, quoted};

use super::written_hosts;
use super::{
    Diagnostics, Element, Field, Kind, Metadata, Object, ObjectName, entries, near_misses,
};

/// Result of decoding one document.
pub enum Decoded {
    Object(Object),
    /// The object is invalid as a whole, and has this name if that is readable. Sources neither
    /// apply nor delete it, but can send a stand-in.
    Unusable(Kind, Option<ObjectName>),
    Unknown(Unknown),
}

/// An unsupported kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unknown {
    pub api_version: String,
    pub kind: String,
}

impl Object {
    /// Problems in single fields are reported, and the rest of the object is used.
    pub fn decode(
        api_version: &str,
        kind: &str,
        element: &Element<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Decoded {
        Self::decode_within("default", api_version, kind, element, diagnostics)
    }

    /// Like [`decode`](Self::decode), with the namespace for objects without one.
    pub fn decode_within(
        namespace: &str,
        api_version: &str,
        kind: &str,
        element: &Element<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Decoded {
        let start = diagnostics.mark();
        let decoded = Self::decode_by_type(namespace, api_version, kind, element, diagnostics);
        if let Decoded::Unusable(..) = decoded {
            diagnostics.decide(start, Effect::Refused);
        }
        for found in diagnostics.since(start) {
            written_hosts::add(found, element);
        }
        decoded
    }

    fn decode_by_type(
        namespace: &str,
        api_version: &str,
        kind: &str,
        element: &Element<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Decoded {
        let root = Field::root(element);
        let Some(kind) = Kind::with_api().find(|known| known.as_str() == kind) else {
            return Decoded::Unknown(Unknown {
                api_version: api_version.into(),
                kind: kind.into(),
            });
        };

        let versions = kind.api_versions();
        let known = versions.first().copied().unwrap_or_default();
        if !versions.contains(&api_version) {
            // Another API can have a kind of the same name, such as Knative's Service. An Ingress
            // once belonged to the group `extensions`.
            if group(known) != group(api_version) && kind != Kind::Ingress {
                return Decoded::Unknown(Unknown {
                    api_version: api_version.into(),
                    kind: kind.to_string(),
                });
            }

            let message = format!(
                "unsupported API version {} of {kind}: use {known}",
                quoted(api_version)
            );
            return unsupported_version(kind, namespace, &root, message, diagnostics);
        }

        let Some(metadata) = Metadata::decode(kind, namespace, &root, diagnostics) else {
            return unusable(kind, None, diagnostics);
        };
        let name = metadata.name.clone();
        // Routes must not be served if one of their guards may have been lost.
        if (kind == Kind::Ingress || kind.is_route())
            && super::metadata::has_unreadable_annotations(&root, diagnostics)
        {
            return unusable(kind, Some(name), diagnostics);
        }
        if let Some(message) = entries::excess(kind, element) {
            diagnostics.error(&root.member("spec"), Reason::OverBudget, message);
            return unusable(kind, Some(name), diagnostics);
        }

        // These policies fail to decode only if their selector is invalid. They still reach the
        // store, which keeps the last good version and marks it as outdated, so that it is
        // reported.
        let is_policy = matches!(kind, Kind::AuthorizationPolicy | Kind::PeerAuthentication);
        let unreadable = is_policy.then(|| Self::UnreadablePolicy(kind, metadata.clone()));
        match Self::decode_as(kind, metadata, &root, diagnostics).or(unreadable) {
            Some(object) => {
                diagnostics.leave();
                diagnostics.extend(near_misses::of_object(&object, element));
                Decoded::Object(object)
            }
            None => unusable(kind, Some(name), diagnostics),
        }
    }
}

/// Reports an object in an API version that is not supported. Only its name is read.
fn unsupported_version(
    kind: Kind,
    namespace: &str,
    root: &Field<'_>,
    message: String,
    diagnostics: &mut Diagnostics,
) -> Decoded {
    let metadata = Metadata::decode(kind, namespace, root, &mut Diagnostics::new());
    let name = metadata.map(|metadata| metadata.name);
    if let Some(name) = &name {
        diagnostics.enter(kind, name);
    }

    let field = root.get("apiVersion").unwrap_or(*root);
    diagnostics.error(&field, Reason::UnsupportedVersion, message);
    unusable(kind, name, diagnostics)
}

fn unusable(kind: Kind, name: Option<ObjectName>, diagnostics: &mut Diagnostics) -> Decoded {
    if name.is_some() {
        diagnostics.explain_unusable_object();
    }
    diagnostics.leave();
    Decoded::Unusable(kind, name)
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}
