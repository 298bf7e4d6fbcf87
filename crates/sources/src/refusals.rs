//! Decoding under a [crash mark](portcullis_base::crash_marks), and the stand-ins for objects that
//! are refused or unreadable.
//!
//! `stand_in` reduces a parsed object. For a text that cannot be parsed, `lenient` reads what
//! structure it has; then `salvage` finds the objects of a damaged text, and `outline` and
//! `unexpanded` those of one that is too complex.

mod lenient;
mod outline;
mod salvage;
mod stand_in;
#[cfg(test)]
pub(crate) mod tests;
mod unexpanded;

use std::hash::Hash;

use portcullis_base::crash_marks::{self, Content, PROBATION, RefusedVersion};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_store::objects::{Decoded, Diagnostics, Element, Kind, Object, ObjectName, entries};
use serde::Deserialize;
use serde_json::Value;
use zeroize::Zeroizing;

/// An object that is not decoded.
pub(crate) struct Refused {
    /// `None` if the object is too large to be decoded.
    pub refusal: Option<RefusedVersion>,
    pub diagnostic: Diagnostic,
    /// Closes what the object covers, unless the last good version can stay.
    pub stand_in: Option<Object>,
}

/// Runs [`Object::decode`] under a crash mark, so that one object cannot cause a crash loop.
///
/// # Errors
/// An earlier generation died while it applied this version, or its lists are too long.
pub(crate) fn decode(
    api_version: &str,
    kind: &str,
    element: &Element<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<Decoded, Box<Refused>> {
    let Some((known, name)) = identify(api_version, kind, element) else {
        return Ok(Object::decode(api_version, kind, element, diagnostics));
    };

    // If the process dies while the mark exists, the next generation refuses this version.
    let content = content_of(known, &name, element);
    let _mark = match crash_marks::admit(content) {
        Ok(mark) => mark,
        Err(refusal) => {
            return Err(Box::new(Refused {
                stand_in: stand_in_after_crash(known, element, content),
                diagnostic: Diagnostic {
                    object: Some(ObjectRef::new(known, &name)),
                    ..diagnostic(&refusal)
                },
                refusal: Some(refusal),
            }));
        }
    };

    if let Some(problem) = entries::excess(known, element) {
        let message = format!(
            "{problem}; the last good version stays in use, and without one its requests get 503"
        );
        let object = ObjectRef::new(known, &name);
        return Err(Box::new(Refused {
            refusal: None,
            diagnostic: Diagnostic::new(
                Severity::Error,
                object,
                "spec",
                Reason::OverBudget,
                message,
            )
            .with_effect(Effect::Refused),
            stand_in: stand_in(known, element),
        }));
    }
    Ok(Object::decode(api_version, kind, element, diagnostics))
}

/// Builds the stand-in under a mark of its own. If that has certainly caused a crash too, the
/// object is left out.
fn stand_in_after_crash(kind: Kind, element: &Element<'_>, content: Content) -> Option<Object> {
    let mark = crash_marks::admit(content.reduced());
    if let Err(refusal) = &mark
        && refusal.retry_at.is_none()
    {
        return None;
    }
    stand_in(kind, element)
}

/// The kind and the name of a document, without decoding it.
pub(crate) fn identify(
    api_version: &str,
    kind: &str,
    element: &Element<'_>,
) -> Option<(Kind, ObjectName)> {
    let kind = Kind::with_api()
        .find(|known| known.as_str() == kind && known.api_versions().contains(&api_version))?;
    let namespace = match element.text_at(["metadata", "namespace"]) {
        _ if kind.is_cluster_scoped() => "",
        None | Some("") => "default",
        Some(namespace) => namespace,
    };
    Some((
        kind,
        ObjectName::new(namespace, element.text_at(["metadata", "name"])?),
    ))
}

/// Identifies a version of an object for crash marks.
///
/// Leaves out what changes without an edit, and what differs between lists, watches and the on-disk
/// cache.
fn content_of(kind: Kind, name: &ObjectName, element: &Element<'_>) -> Content {
    let reads_status = matches!(kind, Kind::Pod | Kind::Service);
    Content::of((kind, name), |digest| {
        element.at(["metadata", "uid"]).hash(digest);
        element.at(["metadata", "labels"]).hash(digest);
        if let Some(Element::Map(annotations)) = element.at(["metadata", "annotations"]) {
            let is_read =
                |key: &str| kind != Kind::Secret && !key.ends_with("/last-applied-configuration");
            for annotation in annotations.iter().filter(|(key, _)| is_read(key)) {
                annotation.hash(digest);
            }
        }

        let Element::Map(entries) = element else {
            return;
        };
        for (key, value) in entries {
            if !["apiVersion", "kind", "metadata"].contains(&&**key)
                && (reads_status || key != "status")
            {
                (key, value).hash(digest);
            }
        }
    })
}

/// A text has no name, so its start identifies it.
pub(crate) fn content_of_text(text: &str) -> Content {
    Content::of(text.as_bytes().get(..1024), |digest| text.hash(digest))
}

/// The stand-ins for a document that is too complex for the parser, or has crashed it.
pub(crate) fn stand_ins_of_text(text: &str) -> Vec<Object> {
    if !Kind::with_api().any(|kind| stand_in::exists_for(kind) && text.contains(kind.as_str())) {
        return Vec::new();
    }

    let nodes = lenient::nodes(text);
    let outline = outline::Outline::new(&nodes);
    let graph = unexpanded::Graph::new(&nodes, text);
    let mut documents = outline.policies();
    documents.extend(unexpanded::routes(&graph));
    let ingress = ingress_of_text(&outline, &graph);

    documents
        .into_iter()
        .filter_map(|(kind, document)| stand_in_of_json(kind, &document))
        .chain(ingress)
        .collect()
}

fn ingress_of_text(
    outline: &outline::Outline<'_>,
    graph: &unexpanded::Graph<'_>,
) -> Option<Object> {
    let (mut document, hosts) = outline.ingress()?;
    for (key, value) in unexpanded::annotations(graph) {
        // The outline's own annotation stays.
        let entry = &mut document["metadata"]["annotations"][key];
        if entry.is_null() {
            *entry = value;
        }
    }

    let object = stand_in_of_json(Kind::Ingress, &document)?;
    if hosts.is_empty() {
        Some(object)
    } else {
        stand_in::with_hosts(object, hosts)
    }
}

fn stand_in_of_json(kind: Kind, document: &Value) -> Option<Object> {
    stand_in(kind, &Element::deserialize(document).ok()?)
}

/// The stand-in for an unreadable object.
pub(crate) enum Salvaged {
    Named(Object),
    Unnamed(Unnamed),
}

/// An object whose name or namespace cannot be read.
pub(crate) struct Unnamed {
    pub kind: Kind,
    document: Value,
}

impl Unnamed {
    /// Without `namespace`, it has its own or the default one.
    pub fn named(mut self, namespace: Option<&str>, name: &str) -> Option<Object> {
        let metadata = self.document.get_mut("metadata")?.as_object_mut()?;
        metadata.insert("name".into(), name.into());
        metadata.extend(namespace.map(|namespace| ("namespace".into(), namespace.into())));
        stand_in_of_json(self.kind, &self.document)
    }
}

/// The stand-ins for a document that is not valid YAML or JSON.
pub(crate) fn salvage_text(text: &str) -> Vec<Salvaged> {
    let mut all = Vec::new();
    let is_complete = salvage::objects(text, &mut |kind, document| {
        if document["metadata"]["name"].is_null() {
            all.push(Salvaged::Unnamed(Unnamed { kind, document }));
        } else if let Some(object) = stand_in_of_json(kind, &document) {
            all.push(Salvaged::Named(object));
        }
    });
    if !is_complete {
        all.extend(stand_ins_of_text(text).into_iter().map(Salvaged::Named));
    }
    all
}

/// The stand-ins for a document that is parsed, but cannot be used. `implied` is its type if it has
/// none.
pub(crate) fn salvage(element: &Element<'_>, implied: Option<(&str, &str)>) -> Vec<Salvaged> {
    let (implied_version, implied_kind) = implied.unzip();
    let api_version = element.get_str("apiVersion").or(implied_version);
    let kind = element
        .get_str("kind")
        .or(implied_kind)
        .filter(|kind| !kind.is_empty());
    if kind.is_some_and(|kind| salvage::intended(api_version.unwrap_or_default(), kind).is_none()) {
        return Vec::new();
    }

    // The text is wiped, because it may be a Secret without its kind.
    let text = Zeroizing::new(serde_json::to_string(element).unwrap_or_default());
    match (element.get("kind"), kind, text.strip_prefix('{')) {
        // An implied kind is inserted as the first field.
        (None, Some(kind), Some(rest)) => {
            salvage_text(&format!("{{\"kind\":{},{rest}", Value::from(kind)))
        }
        _ => salvage_text(&text),
    }
}

fn stand_in(kind: Kind, element: &Element<'_>) -> Option<Object> {
    let document = stand_in::document(kind, element)?;
    let reduced = Element::deserialize(&document).ok()?;
    match Object::decode(
        kind.api_versions().first()?,
        kind.as_str(),
        &reduced,
        &mut Diagnostics::new(),
    ) {
        Decoded::Object(object) if kind == Kind::Ingress && !stand_in::has_few_paths(element) => {
            let hosts = element
                .items_at(["spec", "rules"])
                .iter()
                .map(|rule| rule.get_str("host"));
            stand_in::with_hosts(object, hosts.collect())
        }
        Decoded::Object(object) => Some(object),
        Decoded::Unusable(..) | Decoded::Unknown(_) => None,
    }
}

/// Describes a refusal. The caller adds the object.
pub(crate) fn diagnostic(refusal: &RefusedVersion) -> Diagnostic {
    let end = match refusal.retry_at {
        Some(_) => {
            format!("The cause is uncertain, so it is tried again after about {PROBATION} s")
        }
        None => "To end the refusal, change it; if the gateway ran out of memory, make it smaller"
            .into(),
    };
    let message = format!(
        "A generation crashed while it applied this version, which is now refused. The last good \
         version stays in use; without one, what it covers is closed. {end}."
    );
    let severity = Severity::Error;
    let reason = Reason::RefusedAfterCrash;
    Diagnostic::general(severity, "", reason, message).with_effect(Effect::Refused)
}
