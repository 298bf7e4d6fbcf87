//! The setting `http-snippet`.

use std::sync::Arc;

use portcullis_snippets::definitions::Definitions;
use portcullis_snippets::geoip::DatabaseFile;
use portcullis_snippets::{Context, Origin, Snippet, geoip, syntax};
use serde_json::Value as Json;

use super::Settings;
use super::ingress_nginx::{HttpParts, Treatment, is_harmless};
use super::value::{Invalid, Raw, Unit, Value};

/// Snippets with the same text are equal.
#[derive(Clone, Debug, Default)]
pub struct HttpSnippet {
    written: String,
    /// Set by [`Settings::define`], like the next field.
    definitions: Option<Arc<Definitions>>,
    /// The directives that every server inherits.
    pub(super) inherited: String,
}

impl HttpSnippet {
    #[inline]
    pub fn definitions(&self) -> Option<&Definitions> {
        self.definitions.as_deref()
    }

    pub fn has_zone(&self, name: &str) -> bool {
        self.definitions()
            .is_some_and(|definitions| definitions.zone(name).is_some())
    }

    pub fn databases(&self) -> &[Arc<DatabaseFile>] {
        self.definitions()
            .map_or(&[], |definitions| &definitions.databases)
    }

    pub(super) fn variables(&self) -> &[Box<str>] {
        self.definitions()
            .map_or(&[], |definitions| &definitions.names)
    }

    /// Of everything that is neither a definition nor inherited.
    pub(super) fn treatments(&self) -> Vec<Treatment> {
        HttpParts::of(&self.written).treatments
    }
}

impl Settings {
    /// Reads the definitions, which depend on several settings. They can read the variables that `snippets`, each with its key, assign. One
    /// that is not supported is left out, which closes only what reads its variable.
    pub(super) fn define<'a>(
        &mut self,
        snippets: impl Iterator<Item = (&'a str, &'a Raw)>,
    ) -> Vec<Treatment> {
        let HttpParts {
            definitions,
            inherited,
            ..
        } = HttpParts::of(&self.http_snippet.written);
        let mut directives = Vec::new();
        let mut problems = Vec::new();
        for block in definitions {
            match syntax::directives(block) {
                Some(read) => directives.extend(read),
                None => problems.push("a definition is not valid nginx configuration".into()),
            }
        }
        // Of editions with the same variable the last one applies, unless `http-snippet` defines it.
        for edition in self
            .maxmind_edition_ids
            .iter()
            .rev()
            .filter(|_| self.use_geoip2)
        {
            let Some(mut block) = geoip::block_for(edition, &self.geoip2_dir) else {
                continue;
            };
            let defines = |it: &syntax::Directive, name: &String| {
                it.arguments.last() == Some(name)
                    || it.block.iter().flatten().any(|it| it.name == *name)
            };
            let is_new =
                |entry: &syntax::Directive| !directives.iter().any(|it| defines(it, &entry.name));
            block
                .block
                .iter_mut()
                .for_each(|entries| entries.retain(is_new));
            directives.push(block);
        }
        let is_empty = directives.is_empty();
        let (definitions, refused) = read_definitions(&directives, snippets);
        problems.extend(
            refused
                .iter()
                .take(100)
                .map(|(name, why)| format!("the definition of `{name}`: {why}")),
        );
        problems.extend(definitions.dependent().map(|(name, inputs)| {
            format!(
                "`${name}`, except in an Ingress whose snippets assign `${}`",
                inputs.join("` and `$")
            )
        }));
        let mut treatments: Vec<_> = problems
            .into_iter()
            .map(|why| Treatment::Unsupported(why.into()))
            .collect();

        let http = &mut self.http_snippet;
        http.definitions = (!is_empty).then(|| definitions.into());
        let origin = Origin::Setting {
            dispensable: |name| name == "error_page",
            variables: http.variables(),
        };
        http.inherited = match Snippet::parse(&inherited, Context::Server, origin) {
            Ok(snippet) if snippet.zones.iter().all(|zone| http.has_zone(zone)) => {
                let why = "`error_page` must name a URL or a named location";
                treatments.extend(
                    snippet
                        .left_out
                        .iter()
                        .map(|_| Treatment::Unsupported(why.into())),
                );
                inherited
            }
            _ => {
                treatments.push(Treatment::Unenforced(
                    "`limit_req` is invalid, or its zone is not defined".into(),
                ));
                String::new()
            }
        };
        treatments
    }
}

/// A variable whose `set` is left out is unknown, so that no definition takes it for empty.
fn read_definitions<'a>(
    directives: &[syntax::Directive],
    snippets: impl Iterator<Item = (&'a str, &'a Raw)>,
) -> (Definitions, Vec<(String, &'static str)>) {
    let context = |key| {
        if key == "server-snippet" {
            Context::Server
        } else {
            Context::Route
        }
    };
    let snippets: Vec<_> = snippets
        .map(|(key, raw)| (raw.to_string(), context(key)))
        .collect();
    let mut assigned: Vec<_> = snippets
        .iter()
        .flat_map(|(text, _)| Snippet::variables_in(text))
        .collect();
    loop {
        let read = Definitions::read(directives.to_vec(), assigned.clone());
        let before = assigned.len();
        for (text, context) in snippets.iter().filter(|_| !directives.is_empty()) {
            let origin = Origin::Setting {
                dispensable: is_harmless,
                variables: &read.0.names,
            };
            // A snippet that is refused is reported, and decides itself what that closes.
            let Ok(Snippet {
                variables: kept, ..
            }) = Snippet::parse(text, *context, origin)
            else {
                continue;
            };
            let declared = Snippet::variables_in(text);
            assigned.retain(|name| kept.contains(name) || !declared.contains(name));
        }
        if assigned.len() == before {
            return read;
        }
    }
}

impl PartialEq for HttpSnippet {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

impl Value for HttpSnippet {
    fn parse(raw: &Raw, _: Unit) -> Result<Self, Invalid> {
        Ok(Self {
            written: raw.to_string(),
            ..Self::default()
        })
    }

    fn to_json(&self, _: Unit) -> Json {
        Json::from(self.written.as_str())
    }
}
