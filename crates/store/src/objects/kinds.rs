//! Decoding of a document according to its `apiVersion` and `kind`. All kinds go through this
//! module.

use portcullis_base::diagnostics::{Reason, quoted};

use super::field::DiagnosticsMark;
use super::mistakes::Mistakes;
use super::schema;
use super::{
    Coverage, Diagnostics, DocumentExtent, Element, EndpointSlice, Field, Kind, Metadata, Object,
    entries, near_misses, written_hosts,
};

/// The result of decoding one document.
pub enum DecodedDocument {
    /// The object is valid. It can still have unsupported parts, each of which fails closed on its
    /// own.
    Valid(Object),
    /// The document is from a file, and has an error. The value has the parts that could be read, so
    /// that commands can report their problems too. For a policy, it is the denying form.
    Invalid(Option<Object>),
    /// An API server has accepted the document, but nothing in it can be used.
    Unusable(Option<Coverage>),
    Unknown(Unknown),
}

impl DecodedDocument {
    /// Returns the object, or what could be read of it.
    pub fn sound(self) -> Option<Object> {
        match self {
            Self::Valid(object) => Some(object),
            Self::Invalid(parts) => parts,
            Self::Unusable(coverage) => coverage?.into_denial(),
            Self::Unknown(_) => None,
        }
    }
}

/// An unsupported kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unknown {
    pub api_version: String,
    pub kind: String,
}

/// Where a document comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Provenance<'a> {
    /// The document has not been validated. The value is the default namespace.
    File(&'a str),
    /// An API server has accepted the document, so an unknown field is just newer than the gateway.
    ApiServer,
}

impl Provenance<'_> {
    pub const FILE: Self = Self::File("default");

    fn namespace(&self) -> &str {
        match self {
            Self::File(namespace) => namespace,
            Self::ApiServer => "default",
        }
    }
}

impl Object {
    /// Decodes a document from a file.
    pub fn decode(
        api_version: &str,
        kind: &str,
        element: &Element<'_>,
        diagnostics: &mut Diagnostics,
    ) -> DecodedDocument {
        Self::decode_from(Provenance::FILE, api_version, kind, element, diagnostics)
    }

    /// Like [`decode`](Self::decode), for a document from any source.
    pub fn decode_from(
        provenance: Provenance<'_>,
        api_version: &str,
        kind: &str,
        element: &Element<'_>,
        diagnostics: &mut Diagnostics,
    ) -> DecodedDocument {
        let Some(known) = known_kind(api_version, kind) else {
            return DecodedDocument::Unknown(Unknown {
                api_version: api_version.into(),
                kind: kind.into(),
            });
        };

        let start = diagnostics.mark();
        let document = TypedDocument {
            kind: known,
            element,
            provenance,
        };

        // The kind is known, but other API versions can have different fields.
        let sound = if known.is_read_in(api_version) {
            document.decode_valid_parts(diagnostics)
        } else {
            document.report_version(api_version, diagnostics);
            None
        };
        let decoded = document.classify(sound, start, diagnostics);

        for found in diagnostics.since(start) {
            written_hosts::add(found, element);
        }
        diagnostics.leave();
        decoded
    }
}

/// Looks up a kind by group and name, because another API can have a kind with the same name, such
/// as Knative's Service.
fn known_kind(api_version: &str, name: &str) -> Option<Kind> {
    let kind = Kind::with_api().find(|known| known.as_str() == name)?;
    let is_own_group = group(kind.api_versions().first()?) == group(api_version);
    // Ingress used to be in the `extensions` group.
    (is_own_group || kind == Kind::Ingress).then_some(kind)
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

struct TypedDocument<'a> {
    kind: Kind,
    element: &'a Element<'a>,
    provenance: Provenance<'a>,
}

impl TypedDocument<'_> {
    /// Reports an unsupported API version.
    fn report_version(&self, api_version: &str, diagnostics: &mut Diagnostics) {
        let kind = self.kind;
        let root = Field::root(self.element);
        let namespace = self.provenance.namespace();
        if let Some(metadata) = Metadata::decode(kind, namespace, &root, &mut Diagnostics::new()) {
            diagnostics.enter(kind, &metadata.name);
        }

        let message = format!(
            "unsupported API version {} of {kind}: use {}",
            quoted(api_version),
            kind.api_versions().first().copied().unwrap_or_default(),
        );
        let field = root.get("apiVersion").unwrap_or(root);
        diagnostics.error(&field, Reason::UnsupportedVersion, message);
    }

    fn report_excess(&self, message: String, diagnostics: &mut Diagnostics) {
        let root = Field::root(self.element);
        let namespace = self.provenance.namespace();
        if Metadata::decode(self.kind, namespace, &root, diagnostics).is_some() {
            diagnostics.error(&root.member("spec"), Reason::OverBudget, message);
        }
    }

    /// Checks the document against its schema, and decodes the parts that can be served.
    fn decode_valid_parts(&self, diagnostics: &mut Diagnostics) -> Option<Object> {
        let mut mistakes = Mistakes::of(self.kind);

        // The lists are too long to decode, so the object is refused before any further work.
        if let Some(message) = entries::excess(self.kind, self.element) {
            diagnostics.mistakes = mistakes;
            self.report_excess(message, diagnostics);
            return None;
        }

        // The unknown fields of an object from an API server are newer than the schema.
        let is_typed_by_hand = self.provenance != Provenance::ApiServer;
        schema::check(self.kind, self.element, is_typed_by_hand, &mut mistakes);
        if !is_typed_by_hand {
            mistakes.trust_api_server();
        }

        diagnostics.mistakes = mistakes;
        self.decode_typed(diagnostics)
    }

    fn decode_typed(&self, diagnostics: &mut Diagnostics) -> Option<Object> {
        let kind = self.kind;
        let root = Field::root(self.element);
        let metadata = Metadata::decode(kind, self.provenance.namespace(), &root, diagnostics)?;

        // Routes must not be served if one of their guards may have been lost.
        if (kind == Kind::Ingress || kind.is_route())
            && super::metadata::has_unreadable_annotations(&root, diagnostics)
        {
            return None;
        }

        // In a folder, the same slice is a mistake, because only the gateway reads it there.
        if kind == Kind::EndpointSlice
            && self.provenance == Provenance::ApiServer
            && let Some(finding) = EndpointSlice::why_foreign(&metadata, &root)
        {
            diagnostics.add(&root, finding);
            return Some(Object::EndpointSlice(EndpointSlice::unused(metadata)));
        }

        let object = Object::decode_as(kind, metadata, &root, diagnostics)?;
        near_misses::report(kind, &root, diagnostics);
        Some(object)
    }

    /// Decides whether the object is valid, and reports the remaining mistakes. `sound` has the
    /// parts that could be read.
    fn classify(
        &self,
        mut sound: Option<Object>,
        start: DiagnosticsMark,
        diagnostics: &mut Diagnostics,
    ) -> DecodedDocument {
        // An API server has accepted the object, so its faulty parts count as unsupported.
        let is_accepted = self.provenance == Provenance::ApiServer;
        let mistakes = diagnostics.take_mistakes(start, !is_accepted);
        // A decoder that can do without a faulty field turns its error into a warning.
        let is_invalid = mistakes.has_errors() && diagnostics.may_have_error_since(start);
        if let Some(object) = sound.take_if(|_| is_accepted || !is_invalid) {
            return DecodedDocument::Valid(object);
        }

        let namespace = self.provenance.namespace();
        let coverage = || Coverage::read(self.kind, self.element, namespace, DocumentExtent::Whole);
        if !is_accepted {
            // Without its faulty field, such as the action, a policy may allow what it should deny.
            let sound = sound.filter(|_| !self.kind.is_mesh_policy());
            let parts = sound.or_else(|| coverage()?.into_denial());
            diagnostics.refuse(start, parts.as_ref());
            return DecodedDocument::Invalid(parts);
        }

        let coverage = coverage();
        let denial = coverage.clone().and_then(Coverage::into_denial);
        diagnostics.refuse(start, denial.as_ref());
        if denial.is_none() {
            diagnostics.explain_unusable_object(start);
        }
        DecodedDocument::Unusable(coverage)
    }
}
