use std::collections::BTreeMap;

use super::{Decode, Diagnostics, Element, Field, Kind, Metadata, ObjectName};

/// `v1 Namespace`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    pub metadata: Metadata,
    /// No objects can be created in it.
    pub terminating: bool,
}

impl Namespace {
    /// A namespace of which only the name is known.
    pub fn named(name: &str) -> Self {
        Self {
            metadata: Metadata::named(ObjectName::new("", name)),
            terminating: false,
        }
    }

    pub fn name(&self) -> &str {
        &self.metadata.name.name
    }

    /// With the label that the API server sets on each Namespace, and that files usually lack.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.metadata.labels.clone();
        labels.insert("kubernetes.io/metadata.name".into(), self.name().into());
        labels
    }

    /// Decodes without diagnostics. `None` without a valid name.
    pub fn read(document: &Element<'_>) -> Option<Self> {
        Self::decode(
            Metadata::read(Kind::Namespace, document)?,
            &Field::root(document),
            &mut Diagnostics::new(),
        )
    }
}

impl Decode for Namespace {
    fn decode(metadata: Metadata, object: &Field<'_>, _: &mut Diagnostics) -> Option<Self> {
        Some(Self {
            metadata,
            terminating: object.element().text_at(["status", "phase"]) == Some("Terminating"),
        })
    }
}
