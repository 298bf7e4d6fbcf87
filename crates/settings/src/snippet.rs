//! Snippets in settings: `server-snippet` and `location-snippet`.

use std::sync::Arc;

use serde_json::Value as Json;

use super::Settings;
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

    /// The notices about ignored directives and about variables.
    pub(super) fn unsupported(&self) -> Vec<String> {
        let Some(snippet) = &self.parsed else { return Vec::new() };
        let names = (!snippet.left_out.is_empty()).then(|| snippet.left_out.join(", "));
        let directives = names
            .map(|names| format!("is applied without these directives, which are not supported: {names}"));
        let variables = (!snippet.gaps.listed.is_empty()).then(|| snippet.gaps.to_string());
        directives.into_iter().chain(variables).collect()
    }
}

impl Settings {
    /// The variables that `server-snippet` and `location-snippet` assign.
    pub fn snippet_variables(&self) -> Vec<Box<str>> {
        let snippets = [&self.server_snippet.parsed, &self.location_snippet.parsed].into_iter().flatten();
        snippets.flat_map(|snippet| snippet.variables.iter().cloned()).collect()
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
