//! The reasons why a snippet is refused.

use std::fmt;

use portcullis_base::diagnostics::{NginxPart, quoted};
use portcullis_base::regex::RegexError;

use crate::typos::suggest_variable;

/// The maximum number of listed causes, which limits the length of a message.
const MAX_CAUSES: usize = 100;

/// Why a whole snippet is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnippetError {
    #[error("the text is not valid nginx configuration")]
    Malformed,
    #[error("{0}")]
    Unsupported(SnippetCauses),
    #[error("it has more than the limit of {limit} {what}: shorten it")]
    Limit { limit: usize, what: &'static str },
}

/// One unsupported part of a snippet, with advice. Variable names start with `$`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnippetCause {
    #[error("the directive {} is not supported: {instead}", quoted(.name))]
    Directive {
        name: Box<str>,
        instead: &'static str,
    },
    #[error("the variable {} is not supported{}: {instead}", quoted(.name), suggestion(*.meant))]
    Variable {
        name: Box<str>,
        meant: Option<&'static str>,
        instead: &'static str,
    },
    #[error("the regular expression {} is not supported: {error}", quoted(.text))]
    Pattern { text: Box<str>, error: RegexError },
}

fn suggestion(meant: Option<&str>) -> String {
    meant.map_or_else(String::new, |name| format!(" (did you mean {name}?)"))
}

/// All unsupported parts of a snippet, in order and without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnippetCauses {
    pub listed: Vec<SnippetCause>,
    has_more: bool,
}

impl SnippetCauses {
    /// Formats each cause as a sentence. Returns `None` if there are no causes.
    pub fn sentences(&self) -> Option<String> {
        let sentence = |cause: &SnippetCause| {
            let mut text = cause.to_string();
            if let Some(first) = text.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            text + "."
        };
        let more = self.has_more.then(|| "There are more.".to_owned());
        let all: Vec<_> = self.listed.iter().map(sentence).chain(more).collect();
        (!all.is_empty()).then(|| all.join(" "))
    }

    pub fn parts(&self) -> impl Iterator<Item = NginxPart> {
        self.listed.iter().filter_map(|cause| match cause {
            SnippetCause::Directive { name, .. } => Some(NginxPart::Directive(name.clone())),
            SnippetCause::Variable { name, .. } => Some(NginxPart::Variable(name.clone())),
            SnippetCause::Pattern { .. } => None,
        })
    }

    pub(super) fn add_directive(&mut self, name: &str, instead: &'static str) {
        self.add(SnippetCause::Directive {
            name: name.into(),
            instead,
        });
    }

    /// Adds a cause for a variable. `name` does not include the `$`.
    pub(super) fn add_variable(&mut self, name: &str, instead: &'static str) {
        self.add(SnippetCause::Variable {
            name: format!("${name}").into(),
            meant: None,
            instead,
        });
    }

    /// Adds a cause for an unknown variable. `name` does not include the `$`.
    pub(super) fn add_unknown_variable(&mut self, name: &str) {
        let name = format!("${name}");
        self.add(SnippetCause::Variable {
            meant: suggest_variable(&name),
            name: name.into(),
            instead: "use one that docs/snippets.md lists, or assign it with `set`",
        });
    }

    pub(super) fn add(&mut self, cause: SnippetCause) {
        if self.has_more || self.listed.contains(&cause) {
            return;
        }

        if self.listed.len() == MAX_CAUSES {
            self.has_more = true;
        } else {
            self.listed.push(cause);
        }
    }
}

impl fmt::Display for SnippetCauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes: Vec<_> = self.listed.iter().map(SnippetCause::to_string).collect();
        write!(
            f,
            "{}{}",
            causes.join("; "),
            if self.has_more { "; and more" } else { "" }
        )
    }
}
