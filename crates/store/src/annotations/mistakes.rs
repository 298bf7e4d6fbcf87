//! Access annotations of an Ingress or a route that are misspelled, empty or incomplete.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, quoted};

use super::row::{AccessRole, Annotation};
use super::spelling::{self, NearMiss};
use super::{MAX_SUGGESTIONS, OWN_PREFIX, field_of_key, row_named};

/// An object's annotations, which are read under `prefix` and [`OWN_PREFIX`].
#[derive(Clone, Copy)]
pub(super) struct ObjectAnnotations<'a> {
    pub object: &'a ObjectRef,
    pub annotations: &'a BTreeMap<String, String>,
    pub prefix: &'a str,
}

impl<'a> ObjectAnnotations<'a> {
    /// Returns the known annotations, each with its key and whether it has a value.
    fn rows(self) -> impl Iterator<Item = (&'a str, &'static Annotation, bool)> {
        self.annotations.iter().filter_map(move |(key, text)| {
            let row = row_named(spelling::read_name(key, self.prefix)?)?;
            Some((key.as_str(), row, row.is_set_by(text)))
        })
    }

    /// Returns whether the annotation or its synonym has a value.
    pub fn is_set(self, name: &str) -> bool {
        const ALLOWLISTS: [&str; 2] = ["allowlist-source-range", "whitelist-source-range"];
        let names = if ALLOWLISTS.contains(&name) {
            &ALLOWLISTS[..]
        } else {
            &[name]
        };
        names.iter().filter_map(|name| row_named(name)).any(|row| {
            let text = |prefix| self.annotations.get(&format!("{prefix}/{}", row.name));
            [self.prefix, OWN_PREFIX]
                .into_iter()
                .filter_map(text)
                .any(|text| row.is_set_by(text))
        })
    }

    pub fn has_guard(self) -> bool {
        self.rows().any(|(_, row, is_set)| is_set && row.is_guard())
    }

    pub fn warning(self, key: &str, reason: Reason, message: String) -> Diagnostic {
        Finding::warning(reason, message).at(self.object.clone(), field_of_key(key))
    }

    /// Returns the misspelled keys that make the routes fail closed. A key with a wrong prefix is
    /// exempt if it is empty or also set correctly, because charts often set annotations for
    /// several controllers.
    pub fn near_misses(self) -> BTreeMap<&'a str, NearMiss> {
        let mut misses = BTreeMap::new();
        for (key, text) in self.annotations {
            let Some(miss) = spelling::near_miss(key, self.prefix) else {
                continue;
            };
            let has_wrong_prefix = spelling::read_name(key, self.prefix).is_none();
            let is_redundant = has_wrong_prefix
                && (text.is_empty() || miss.meant.is_some_and(|name| self.is_set(name)));
            if !is_redundant {
                misses.insert(key.as_str(), miss);
            }
        }
        misses
    }

    /// Reports the near misses as errors. A canary has no routes of its own that could fail closed,
    /// so it gets warnings.
    pub fn report(self, misses: &BTreeMap<&str, NearMiss>, is_canary: bool) -> Vec<Diagnostic> {
        let report = |(key, miss): (&&str, &NearMiss)| {
            // A site's options have no prefix.
            let (written, prefix) = match key.split_once('/') {
                Some((_, name)) if self.object.site().is_some() => (name, String::new()),
                _ => (*key, format!("{OWN_PREFIX}/")),
            };
            let advice = match miss.meant {
                Some(name) => format!("did you mean {prefix}{name}?"),
                None => format!(
                    "use one of the names {} in docs/annotations.md.",
                    miss.family.pattern
                ),
            };
            let noun = self.object.annotation_noun();
            let unknown = format!("unknown {noun} {}: {advice}", quoted(written));

            if is_canary {
                let main = self.object.noun();
                let message =
                    format!("{unknown} Access rules belong on the main {main} of a canary.");
                return self
                    .warning(key, Reason::UnknownAnnotation, message)
                    .with_effect(Effect::Unguarded);
            }
            Finding::error(Reason::InvalidAnnotation, unknown)
                .with_effect(Effect::UNAVAILABLE)
                .at(self.object.clone(), field_of_key(key))
        };

        misses.iter().take(MAX_SUGGESTIONS).map(report).collect()
    }

    /// Warns about empty access annotations, which a chart produces when one of its values is
    /// unset.
    pub fn empty(self) -> impl Iterator<Item = Diagnostic> {
        let empty = self
            .rows()
            .filter(move |(_, row, is_set)| !is_set && row.restricts() && !self.is_set(row.name));
        empty.map(move |(key, row, _)| {
            let message = format!(
                "The value is empty: set it, or remove the {} to get the default ({}).",
                self.object.annotation_noun(),
                row.default
            );
            self.warning(key, Reason::EmptyAnnotation, message)
                .with_effect(Effect::Unguarded)
        })
    }

    /// Warns about options that are set without the annotation that they configure.
    pub fn incomplete(self) -> impl Iterator<Item = Diagnostic> {
        self.rows()
            .filter(|(.., is_set)| *is_set)
            .filter_map(move |(key, row, _)| {
                let AccessRole::OptionOf(guards) = row.access? else {
                    return None;
                };
                if guards.iter().any(|name| self.is_set(name)) {
                    return None;
                }
                let option = row.name;
                let guards = guards.join(" or ");
                let message = format!(
                    "{option} has no effect without {guards}: set that, or remove the {}.",
                    self.object.annotation_noun()
                );

                // A sign-in page shows that the routes are not meant to be public.
                let is_own = key.starts_with(OWN_PREFIX);
                let effect = if is_own && option == "auth-signin" && !self.has_guard() {
                    Effect::Unguarded
                } else {
                    Effect::Ignored
                };
                Some(
                    self.warning(key, Reason::IncompleteAnnotation, message)
                        .with_effect(effect),
                )
            })
    }
}

#[cfg(test)]
mod tests;
