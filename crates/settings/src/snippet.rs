//! Snippets in settings: `server-snippet` and `location-snippet`.

use std::fmt::Display;
use std::sync::Arc;

use http::HeaderName;
use portcullis_snippets::definitions::SnippetDefinitions;
use portcullis_snippets::identity::filled_fields;
use portcullis_snippets::request_text::variable_names;
use portcullis_snippets::{BlockContext, Snippet, SnippetOrigin};
use serde_json::Value as Json;

use super::Settings;
use super::http_snippet::HttpSnippet;
use super::ingress_nginx::is_harmless;
use super::value::{InvalidSettingValue, Raw, SettingUnit, SettingValue};

/// Maximum number of characters that an error message quotes from an invalid snippet.
const MAX_QUOTED: usize = 80;

/// A server or location snippet. Snippets with the same text are equal.
#[derive(Clone, Debug, Default)]
pub struct SettingSnippet<const FOR_SERVERS: bool> {
    written: String,
    parsed: Option<Arc<Snippet>>,
    /// The `http-snippet` variables that this snippet reads.
    defined: Vec<Box<str>>,
    /// The `http-snippet` directives that precede this snippet.
    inherited: String,
    /// Named locations that its `error_page` refers to, and that only an Ingress can provide.
    foreign_pages: Vec<String>,
    /// The request headers that the snippet fills from a variable that may name a user.
    pub filled_fields: Vec<HeaderName>,
}

impl<const FOR_SERVERS: bool> SettingSnippet<FOR_SERVERS> {
    const CONTEXT: BlockContext = if FOR_SERVERS {
        BlockContext::Server
    } else {
        BlockContext::Route
    };

    /// Parses a snippet. For a location snippet, `server` has the named locations that it can use.
    /// Unsupported directives are ignored unless they may restrict access.
    fn read(
        raw: &Raw,
        http: &HttpSnippet,
        server: Option<&Snippet>,
    ) -> Result<Self, InvalidSettingValue> {
        let written = raw.to_string();
        let variables = http.variables();

        // Directives at the `http` level are inherited through the server snippet only.
        let inherited = if FOR_SERVERS {
            http.inherited.clone()
        } else {
            String::new()
        };

        // Even an empty server snippet must be parsed if it inherits directives.
        if written.trim().is_empty() && inherited.is_empty() {
            return Ok(Self::default());
        }

        let invalid = |error: &dyn Display| InvalidSettingValue {
            value: written.chars().take(MAX_QUOTED).collect(),
            expected: format!("a snippet that can be applied: {error}"),
        };
        let origin = SnippetOrigin::Setting {
            dispensable: is_harmless,
            variables,
        };
        let mut snippet = Snippet::parse(&format!("{inherited}{written}"), Self::CONTEXT, origin)
            .map_err(|error| invalid(&error))?;

        // As in nginx, a block's own rules replace inherited rules of the same kind. The inherited
        // text is parsed separately to count its rules.
        let inherited_only = Snippet::parse(&inherited, Self::CONTEXT, origin).unwrap_or_default();
        replace_inherited(&mut snippet.rates.rules, inherited_only.rates.rules.len());
        replace_inherited(&mut snippet.error_rules, inherited_only.error_rules.len());

        if let Some(zone) = snippet.zones.iter().find(|zone| !http.has_zone(zone)) {
            return Err(invalid(&format!(
                "http-snippet does not define the zone {zone:?}"
            )));
        }

        // If this snippet outlives a change of `http-snippet`, these variables must still exist.
        let is_read =
            |name: &str| variable_names(&written).any(|read| read.eq_ignore_ascii_case(name));
        let defined = variables
            .iter()
            .filter(|name| is_read(name))
            .cloned()
            .collect();

        // An Ingress may provide the missing targets of `error_page`, so they only cause a warning.
        // A named location that the server snippet defines is not missing.
        let foreign_pages = snippet
            .missing_pages()
            .filter(|name| server.is_none_or(|server| server.page(name).is_none()))
            .map(str::to_owned)
            .collect();
        Ok(Self {
            filled_fields: filled_fields(&written, &snippet.variables),
            written,
            parsed: Some(snippet.into()),
            defined,
            inherited,
            foreign_pages,
        })
    }

    /// Returns the parsed snippet, or `None` if it is empty.
    pub fn snippet(&self) -> Option<Arc<Snippet>> {
        self.parsed.clone()
    }

    /// Returns notices about ignored directives, variables and missing error pages.
    pub(super) fn unsupported(&self) -> Vec<String> {
        let Some(snippet) = &self.parsed else {
            return Vec::new();
        };

        let mut notices = Vec::new();
        if !snippet.left_out.is_empty() {
            let names = snippet.left_out.join(", ");
            notices.push(format!(
                "is applied without these directives, which are not supported: {names}"
            ));
        }
        if !snippet.gaps.listed.is_empty() {
            notices.push(snippet.gaps.to_string());
        }
        for name in &self.foreign_pages {
            notices.push(format!(
                "has no location {name} that ends with `return`: `error_page` applies only on \
                 hosts whose server-snippet has one"
            ));
        }
        notices
    }
}

/// Drops the first `inherited` rules if the block has its own, as nginx does.
fn replace_inherited<T>(rules: &mut Vec<T>, inherited: usize) {
    if rules.len() > inherited {
        rules.drain(..inherited);
    }
}

/// The settings that depend on [`Settings::define`], in the order in which they are read.
pub(super) const KEYS: [&str; 2] = ["server-snippet", "location-snippet"];

impl Settings {
    /// Sets one of [`KEYS`].
    pub(super) fn set_snippet(&mut self, key: &str, raw: &Raw) -> Result<(), InvalidSettingValue> {
        if key == "server-snippet" {
            self.server_snippet = SettingSnippet::read(raw, &self.http_snippet, None)?;
        } else {
            let server = self.server_snippet.parsed.as_deref();
            self.location_snippet = SettingSnippet::read(raw, &self.http_snippet, server)?;
        }
        Ok(())
    }

    /// Returns the variables that the snippets in the settings assign or define.
    pub fn snippet_variables(&self) -> Vec<Box<str>> {
        let snippets = [&self.server_snippet.parsed, &self.location_snippet.parsed]
            .into_iter()
            .flatten();
        snippets
            .flat_map(|snippet| &snippet.variables)
            .chain(self.http_snippet.variables())
            .cloned()
            .collect()
    }

    /// Returns the variables to pass to [`Snippet::defer`].
    pub fn deferring_variables(&self) -> Vec<Box<str>> {
        if self.is_nginx() {
            self.snippet_variables()
        } else {
            Vec::new()
        }
    }

    /// Returns the `http-snippet` variables that an Ingress can only read if it assigns certain
    /// others, each with those others.
    pub fn dependent_variables(&self) -> impl Iterator<Item = (&str, &[Box<str>])> {
        self.http_snippet
            .definitions()
            .into_iter()
            .flat_map(SnippetDefinitions::dependent)
    }
}

impl<const FOR_SERVERS: bool> PartialEq for SettingSnippet<FOR_SERVERS> {
    fn eq(&self, other: &Self) -> bool {
        (&self.written, &self.defined, &self.inherited)
            == (&other.written, &other.defined, &other.inherited)
    }
}

impl<const FOR_SERVERS: bool> SettingValue for SettingSnippet<FOR_SERVERS> {
    fn parse(raw: &Raw, _: SettingUnit) -> Result<Self, InvalidSettingValue> {
        Self::read(raw, &HttpSnippet::default(), None)
    }

    fn to_json(&self, _: SettingUnit) -> Json {
        Json::from(self.written.as_str())
    }
}
