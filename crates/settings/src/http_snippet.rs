//! The setting `http-snippet`.

use std::sync::Arc;

use serde_json::Value as Json;

use super::ingress_nginx::{Treatment, split_http_snippet};
use super::value::{Invalid, Raw, Unit, Value};
use crate::snippets::definitions::Definitions;
use crate::snippets::syntax;

/// Snippets with the same text are equal.
#[derive(Clone, Debug, Default)]
pub struct HttpSnippet {
    written: String,
    definitions: Option<Arc<Definitions>>,
    /// Of everything that is no definition.
    pub(super) treatments: Vec<Treatment>,
}

impl HttpSnippet {
    #[inline]
    pub fn definitions(&self) -> Option<&Definitions> {
        self.definitions.as_deref()
    }

    pub fn has_zone(&self, name: &str) -> bool {
        self.definitions().is_some_and(|definitions| definitions.zone(name).is_some())
    }

    pub(super) fn variables(&self) -> &[Box<str>] {
        self.definitions().map_or(&[], |definitions| &definitions.names)
    }
}

impl PartialEq for HttpSnippet {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

/// A definition that is not supported is left out, which closes only what reads its variable.
impl Value for HttpSnippet {
    fn parse(raw: &Raw, _: Unit) -> Result<Self, Invalid> {
        let written = raw.to_string();
        let (blocks, mut treatments) = split_http_snippet(&written);
        let mut unsupported = |why: String| treatments.push(Treatment::Unsupported(why.into()));
        let mut directives = Vec::new();
        for block in blocks {
            match syntax::directives(block) {
                Some(read) => directives.extend(read),
                None => unsupported("a definition is not valid nginx configuration".into()),
            }
        }
        let (definitions, refused) = Definitions::read(directives);
        refused
            .iter()
            .take(100)
            .for_each(|(name, why)| unsupported(format!("the definition of `{name}`: {why}")));
        Ok(Self { definitions: (!written.is_empty()).then(|| definitions.into()), written, treatments })
    }

    fn to_json(&self, _: Unit) -> Json {
        Json::from(self.written.as_str())
    }
}
