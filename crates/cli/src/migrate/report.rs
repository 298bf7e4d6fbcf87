//! The report, and its form in Markdown.

mod text;

use std::fmt::Write as _;

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::text::is_unprintable;
use serde::Serialize;

use super::causes::CountedCause;
use super::compatibility::Skipped;
use super::differences::General;
use super::verdict::{Cause, Compatibility, IngressReport};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub causes: Vec<CountedCause>,
    /// Refused Ingresses first.
    pub ingresses: Vec<IngressReport>,
    /// Sorted by class.
    pub skipped: Vec<Skipped>,
    /// Flags, ConfigMap keys and chart values with a different effect. An error prevents requests.
    pub settings: Vec<Diagnostic>,
    pub general: &'static [General],
    /// Errors of files and objects, which the verdicts do not cover.
    pub unread: Vec<Diagnostic>,
    /// Annotations and policies that look like restrictions, and have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unenforced: Vec<Diagnostic>,
    /// The results of `--access-log` and `--try-backends`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<Diagnostic>,
}

impl Report {
    pub fn is_failure(&self) -> bool {
        self.of(Compatibility::Refused).next().is_some()
            || !self.unread.is_empty()
            || self
                .settings
                .iter()
                .chain(&self.peers)
                .any(|it| it.severity == Severity::Error)
    }

    fn of(&self, compatibility: Compatibility) -> impl Iterator<Item = &IngressReport> {
        self.ingresses
            .iter()
            .filter(move |it| it.compatibility == compatibility)
    }

    /// The lists of diagnostics that are not empty, with their titles in text and in Markdown.
    fn notes(&self) -> impl Iterator<Item = ([&'static str; 2], &Vec<Diagnostic>)> {
        let all = [
            (["NOT ENFORCED", "Not enforced"], &self.unenforced),
            (["NOT READ", "Not read"], &self.unread),
            (["TLS PEERS", "TLS peers"], &self.peers),
        ];
        all.into_iter()
            .filter(|(_, diagnostics)| !diagnostics.is_empty())
    }

    fn summary(&self) -> String {
        let [refused, different, unchanged] = [
            Compatibility::Refused,
            Compatibility::Differs,
            Compatibility::Unchanged,
        ]
        .map(|compatibility| self.of(compatibility).count());
        let all = self.ingresses.len();
        let noun = if all == 1 { "Ingress" } else { "Ingresses" };
        format!("{all} {noun}: {refused} refused, {different} different, {unchanged} unchanged")
    }

    /// A sentence for each class of skipped Ingresses.
    fn skipped_classes(&self) -> Vec<String> {
        let describe = |same: &[Skipped]| {
            let names: Vec<_> = same.iter().map(|it| it.name.to_string()).collect();
            match same.first().map_or("", |it| it.class.as_str()) {
                "" => format!("without a class: {}", names.join(", ")),
                class => format!("class {class} (see --ingress-class): {}", names.join(", ")),
            }
        };
        self.skipped
            .chunk_by(|a, b| a.class == b.class)
            .map(describe)
            .collect()
    }

    pub fn to_markdown(&self) -> String {
        // Writing to a string cannot fail.
        let mut out = format!(
            "# From ingress-nginx to Portcullis\n\n{}.\n",
            self.summary()
        );
        if !self.causes.is_empty() {
            out += "\n## Causes\n\n";
        }
        for it in &self.causes {
            let verdict = if it.verdict == Compatibility::Refused {
                "refused"
            } else {
                "different"
            };
            let _ = writeln!(
                out,
                "- {} {verdict}: {}",
                it.ingresses,
                escaped(&it.cause.title())
            );
        }
        for (compatibility, title) in [
            (Compatibility::Refused, "Refused"),
            (Compatibility::Differs, "Different"),
            (Compatibility::Unchanged, "Unchanged"),
        ] {
            let mut title = Some(title);
            for ingress in self.of(compatibility) {
                if let Some(title) = title.take() {
                    let _ = writeln!(out, "\n## {title}\n");
                }
                let _ = writeln!(out, "- {}", code(&ingress.name()));
                for it in &ingress.differences {
                    let _ = writeln!(out, "  - {}: {}", code(&it.request()), escaped(&it.text()));
                }
            }
        }
        if !self.settings.is_empty() {
            out += "\n## Settings\n\n";
            self.settings.iter().for_each(|it| {
                _ = writeln!(out, "- {}: {}", code(&it.field), escaped(&it.message))
            });
        }
        if !self.skipped.is_empty() {
            out += "\n## Skipped\n\n";
            self.skipped_classes()
                .iter()
                .for_each(|it| _ = writeln!(out, "- {}", escaped(it)));
        }
        out += "\n## For every Ingress\n\n";
        for it in self.general {
            let _ = writeln!(out, "- {}: {}", it.request, it.message);
        }
        for ([_, title], diagnostics) in self.notes() {
            let _ = writeln!(out, "\n## {title}\n");
            diagnostics
                .iter()
                .for_each(|it| _ = writeln!(out, "- {}", escaped(&it.to_string())));
        }
        out
    }
}

fn verdict_of(setting: &Diagnostic) -> Compatibility {
    if setting.severity == Severity::Error {
        Compatibility::Refused
    } else {
        Compatibility::Differs
    }
}

impl Cause {
    fn title(&self) -> String {
        if self.subject.is_empty() {
            self.reason.into()
        } else {
            format!("{} ({})", self.subject, self.reason)
        }
    }
}

/// Inline code in Markdown. Names and paths can contain any character.
fn code(text: &str) -> String {
    let text: String = text
        .chars()
        .map(|char| if is_unprintable(char) { ' ' } else { char })
        .collect();
    let longest = text
        .split(|char| char != '`')
        .map(str::len)
        .max()
        .unwrap_or(0);
    let fence = "`".repeat(1 + longest);
    let gap = if text.starts_with('`') || text.ends_with('`') {
        " "
    } else {
        ""
    };
    format!("{fence}{gap}{text}{gap}{fence}")
}

/// Escapes Markdown except backquotes, and underscores in words, which cannot open emphasis.
fn escaped(text: &str) -> String {
    let mut out = String::new();
    for char in text.chars() {
        let is_in_word = char == '_' && out.ends_with(char::is_alphanumeric);
        if !is_in_word && matches!(char, '\\' | '*' | '_' | '[' | ']' | '<' | '>' | '#' | '|') {
            out.push('\\');
        }
        out.push(if is_unprintable(char) { ' ' } else { char });
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn code_is_one_span_on_one_line(text in "[a`\n\u{1b}]{1,12}") {
            let code = code(&text);
            let fence = code.len() - code.trim_start_matches('`').len();
            let inner = code.get(fence..code.len() - fence).unwrap();
            prop_assert!(inner.split(|char| char != '`').all(|run| run.len() != fence), "{code:?}");
            prop_assert!(!code.contains(char::is_control));
        }
    }
}
