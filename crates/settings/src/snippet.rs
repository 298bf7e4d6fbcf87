//! Snippets in settings: `server-snippet` and `location-snippet`.

use std::sync::Arc;

use serde_json::Value as Json;

use super::ingress_nginx::is_harmless;
use super::value::{Invalid, Raw, Unit, Value};
use crate::snippets::{Context, Origin, Snippet};

/// A server or location snippet. Snippets with the same text are equal.
#[derive(Clone, Debug, Default)]
pub struct SettingSnippet<const FOR_SERVERS: bool> {
    written: String,
    parsed: Option<Arc<Snippet>>,
}

impl<const FOR_SERVERS: bool> SettingSnippet<FOR_SERVERS> {
    /// `None` if it is empty.
    pub fn snippet(&self) -> Option<Arc<Snippet>> {
        self.parsed.clone()
    }

    /// The ignored directives, if any.
    pub(super) fn left_out(&self) -> Option<String> {
        let names = &self.parsed.as_ref()?.left_out;
        (!names.is_empty()).then(|| names.join(", "))
    }
}

impl<const FOR_SERVERS: bool> PartialEq for SettingSnippet<FOR_SERVERS> {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

/// Unsupported directives are ignored unless they may restrict access.
impl<const FOR_SERVERS: bool> Value for SettingSnippet<FOR_SERVERS> {
    fn parse(raw: &Raw, _: Unit) -> Result<Self, Invalid> {
        let written = raw.to_string();
        if written.trim().is_empty() {
            return Ok(Self::default());
        }
        let context = if FOR_SERVERS { Context::Server } else { Context::Route };
        match Snippet::parse(&written, context, Origin::Setting { dispensable: is_harmless }) {
            Ok(snippet) => Ok(Self { written, parsed: Some(snippet.into()) }),
            Err(error) => {
                let value = written.chars().take(80).collect();
                Err(Invalid { value, expected: format!("a snippet that can be applied: {error}") })
            }
        }
    }

    fn to_json(&self, _: Unit) -> Json {
        Json::from(self.written.as_str())
    }
}
