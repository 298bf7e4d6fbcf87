//! Decodes objects under a [crash mark](portcullis_base::crash_marks), and finds the coverage of
//! objects that are not decoded.

#[cfg(test)]
pub(crate) mod tests;

use std::hash::Hash;

use portcullis_base::crash_marks::{self, PROBATION, RefusedVersion, SizedVersion};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_store::objects::{
    Coverage, DecodedDocument, Diagnostics, DocumentExtent, Element, Kind, Object, ObjectName,
    Provenance, entries,
};

/// An object that is refused without being decoded.
pub(crate) struct UndecodedObject {
    /// The refusal after a crash, or `None` if the object is too large to be decoded.
    pub refusal: Option<RefusedVersion>,
    pub diagnostic: Diagnostic,
    /// The requests that fail closed, unless the last good version can stay.
    pub covers: Option<Coverage>,
}

/// Runs [`Object::decode`] under a crash mark, so that one object cannot cause a crash loop.
///
/// # Errors
/// An earlier generation crashed while it applied this version, or the object's lists are too long.
pub(crate) fn decode(
    provenance: Provenance<'_>,
    api_version: &str,
    kind: &str,
    element: &Element<'_>,
    diagnostics: &mut Diagnostics,
) -> Result<DecodedDocument, Box<UndecodedObject>> {
    // A document without a known kind or a name cannot be marked, because marks are keyed by both.
    // The decoder reports it.
    let Some((known, name)) = identify(api_version, kind, element) else {
        return Ok(Object::decode_from(
            provenance,
            api_version,
            kind,
            element,
            diagnostics,
        ));
    };

    // If the process dies while the mark exists, the next process refuses this version. The error's
    // `covers` has the requests that then fail closed, unless the last good version can stay.
    let content = object_version(known, &name, element);
    let _mark = match crash_marks::admit(content) {
        Ok(mark) => mark,
        Err(refusal) => {
            return Err(Box::new(UndecodedObject {
                covers: coverage_after_crash(known, element, content),
                diagnostic: Diagnostic {
                    object: Some(ObjectRef::new(known, &name)),
                    ..diagnostic(&refusal)
                },
                refusal: Some(refusal),
            }));
        }
    };

    // An object with too many list entries is refused first, because decoding it is already too
    // expensive.
    if let Some(problem) = entries::excess(known, element) {
        let message = format!(
            "{problem}; the last good version stays in use, and without one its requests get 503"
        );
        let object = ObjectRef::new(known, &name);
        return Err(Box::new(UndecodedObject {
            refusal: None,
            diagnostic: Diagnostic::new(
                Severity::Error,
                object,
                "spec",
                Reason::OverBudget,
                message,
            )
            .with_effect(Effect::Refused),
            covers: abridged_coverage(known, element),
        }));
    }
    Ok(Object::decode_from(
        provenance,
        api_version,
        kind,
        element,
        diagnostics,
    ))
}

/// Reads the coverage under a separate crash mark. If reading it has certainly caused a crash too,
/// the object is left out.
fn coverage_after_crash(
    kind: Kind,
    element: &Element<'_>,
    content: SizedVersion,
) -> Option<Coverage> {
    let mark = crash_marks::admit(content.reduced());
    if let Err(refusal) = &mark
        && refusal.retry_at.is_none()
    {
        return None;
    }
    abridged_coverage(kind, element)
}

fn abridged_coverage(kind: Kind, element: &Element<'_>) -> Option<Coverage> {
    Coverage::read(kind, element, "default", DocumentExtent::Abridged)
}

/// Returns a document's kind and name, without decoding it.
pub(crate) fn identify(
    api_version: &str,
    kind: &str,
    element: &Element<'_>,
) -> Option<(Kind, ObjectName)> {
    let kind =
        Kind::with_api().find(|known| known.as_str() == kind && known.is_read_in(api_version))?;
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
/// It leaves out fields that change without an edit, or that differ between lists, watches and the
/// on-disk cache.
fn object_version(kind: Kind, name: &ObjectName, element: &Element<'_>) -> SizedVersion {
    let reads_status = matches!(kind, Kind::Pod | Kind::Service);
    SizedVersion::of((kind, name), |digest| {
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

/// Identifies a version of an unparsed text for crash marks. A text has no name, so its first bytes
/// stand in for one.
pub(crate) fn text_version(text: &str) -> SizedVersion {
    SizedVersion::of(text.as_bytes().get(..1024), |digest| text.hash(digest))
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
        "A generation crashed while applying this version, which is now refused. The last good \
         version stays in use; without one, its routes fail closed. {end}."
    );
    let severity = Severity::Error;
    let reason = Reason::RefusedAfterCrash;
    Diagnostic::general(severity, "", reason, message).with_effect(Effect::Refused)
}
