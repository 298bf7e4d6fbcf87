//! Decodes objects under a [crash mark](portcullis_base::crash_marks), and finds the coverage of
//! documents that are not decoded.
//!
//! For a text that cannot be parsed, `lenient` recovers its structure, and `expansion` turns that
//! into documents.

mod expansion;
mod lenient;
#[cfg(test)]
pub(crate) mod tests;

use std::hash::Hash;

use portcullis_base::crash_marks::{self, PROBATION, RefusedVersion, SizedVersion};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_store::near_misses::meant_kind;
use portcullis_store::objects::{
    Coverage, Covered, DecodedDocument, Diagnostics, DocumentExtent, DocumentSyntax, Element, Kind,
    Object, ObjectName, ParseMode, Provenance, entries,
};
use zeroize::Zeroizing;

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
    match Covered::read(kind, element, "default", ParseMode::ABRIDGED)? {
        Covered::Named(coverage) => Some(*coverage),
        Covered::Unnamed(_) => None,
    }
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

/// Returns the coverage of the objects in a text that is not parsed, because it is damaged, is too
/// complex, or has crashed the parser.
pub(crate) fn covered_by_text(text: &str, extent: DocumentExtent) -> Vec<Covered> {
    let cleaned = cleaned(text);
    let text = cleaned.as_ref().map_or(text, |cleaned| cleaned.as_str());

    let mut all = Vec::new();
    let nodes = lenient::nodes(text);
    expansion::objects(&nodes, text.len(), |object| {
        let reading = ParseMode {
            syntax: DocumentSyntax::Damaged,
            extent: object.extent(extent),
        };
        let implied = object.implied.map(|kind| ("", kind));
        if let Some(kind) = meant_kind(&object.document, implied, reading.syntax) {
            all.extend(Covered::read(kind, &object.document, "default", reading));
        }
    });
    all
}

/// Passes a best-effort reading of a text that the parser rejects to `visit`. The result may only
/// be used to decide what fails closed.
pub(crate) fn read_damaged(text: &str, mut visit: impl FnMut(&Element<'_>)) {
    let cleaned = cleaned(text);
    let text = cleaned.as_ref().map_or(text, |cleaned| cleaned.as_str());
    let nodes = lenient::nodes(text);
    expansion::objects(&nodes, text.len(), |object| visit(&object.document));
}

/// Returns a copy without no-break spaces (pasted from a web page) and without merge conflict
/// markers, so that both sides of a conflict count. Returns `None` if there are neither.
fn cleaned(text: &str) -> Option<Zeroizing<String>> {
    const NO_BREAK_SPACE: char = '\u{a0}';
    const MARKS: [&str; 4] = ["<<<<<<<", "|||||||", "=======", ">>>>>>>"];
    if !text.contains(NO_BREAK_SPACE) && !text.contains(MARKS[0]) {
        return None;
    }

    // The copy is wiped, because it may be a Secret.
    let mut copy = Zeroizing::new(String::with_capacity(text.len()));
    for line in text.split_inclusive('\n') {
        if !MARKS.iter().any(|mark| line.starts_with(mark)) {
            copy.extend(
                line.chars()
                    .map(|c| if c == NO_BREAK_SPACE { ' ' } else { c }),
            );
        }
    }
    Some(copy)
}

/// Returns whether a line is neither blank nor a comment.
pub(crate) fn is_content(line: &str) -> bool {
    !matches!(line.trim().bytes().next(), None | Some(b'#'))
}

/// Returns a document's text without its `---` line.
pub(crate) fn without_separator(text: &str) -> &str {
    match text.split_once('\n') {
        Some((first, rest)) if first.starts_with("---") => rest,
        _ => text,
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
        "A generation crashed while applying this version, which is now refused. The last good \
         version stays in use; without one, its routes fail closed. {end}."
    );
    let severity = Severity::Error;
    let reason = Reason::RefusedAfterCrash;
    Diagnostic::general(severity, "", reason, message).with_effect(Effect::Refused)
}
