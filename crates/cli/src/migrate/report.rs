//! The migration report and its Markdown form.

mod next_step;
mod relevance;
mod text;

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::text::is_unprintable;
use serde::Serialize;

pub(super) use self::next_step::Invocation;
pub(super) use self::relevance::relevant_differences;
use super::causes::CountedCause;
use super::compatibility::SkippedIngress;
use super::differences::GeneralDifference;
use super::network_policies::PolicyProblem;
use super::steps::Step;
use super::verdict::{Compatibility, DifferenceCause, IngressReport};

#[derive(Debug, Serialize)]
pub(super) struct MigrationReport {
    pub causes: Vec<CountedCause>,
    /// The Ingresses, refused ones first.
    pub ingresses: Vec<IngressReport>,
    /// The Ingresses of other classes, sorted by class.
    pub skipped: Vec<SkippedIngress>,
    /// Flags, ConfigMap keys and chart values with a different effect. An error means that requests
    /// would fail.
    pub settings: Vec<Diagnostic>,
    pub general: &'static [GeneralDifference],
    /// The part of `general` that the text report prints.
    #[serde(skip)]
    pub relevant: Vec<&'static GeneralDifference>,
    /// Errors in files and objects, which the verdicts do not cover.
    pub unread: Vec<Diagnostic>,
    /// Annotations and policies that look like restrictions, and have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unenforced: Vec<Diagnostic>,
    /// The results of `--access-log` and `--try-backends`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<Diagnostic>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network_policies: Vec<PolicyProblem>,
    /// The commands of the move, with `--write-values`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
}

impl MigrationReport {
    pub fn is_failure(&self) -> bool {
        self.with_verdict(Compatibility::Refused).next().is_some()
            || !self.unread.is_empty()
            || !self.network_policies.is_empty()
            || self
                .settings
                .iter()
                .chain(&self.peers)
                .any(|diagnostic| diagnostic.severity == Severity::Error)
    }

    fn with_verdict(&self, compatibility: Compatibility) -> impl Iterator<Item = &IngressReport> {
        self.ingresses
            .iter()
            .filter(move |ingress| ingress.compatibility == compatibility)
    }

    /// Returns the non-empty lists of diagnostics, with their titles.
    fn notes(&self) -> impl Iterator<Item = (&'static str, &Vec<Diagnostic>)> {
        let all = [
            ("Not enforced", &self.unenforced),
            ("Not read", &self.unread),
            ("TLS peers", &self.peers),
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
        .map(|compatibility| self.with_verdict(compatibility).count());
        let all = self.ingresses.len();
        let noun = if all == 1 { "Ingress" } else { "Ingresses" };
        format!("{all} {noun}: {refused} refused, {different} different, {unchanged} unchanged")
    }

    /// Returns a sentence for each class of skipped Ingresses.
    fn skipped_classes(&self) -> Vec<String> {
        let describe = |same: &[SkippedIngress]| {
            let names: Vec<_> = same
                .iter()
                .map(|skipped| skipped.name.to_string())
                .collect();
            match same.first().map_or("", |skipped| skipped.class.as_str()) {
                "" => format!("without a class: {}", names.join(", ")),
                class => format!("class {class} (see --ingress-class): {}", names.join(", ")),
            }
        };
        self.skipped
            .chunk_by(|a, b| a.class == b.class)
            .map(describe)
            .collect()
    }

    /// Renders the report for `--output markdown`. Text from the input is escaped.
    pub fn to_markdown(&self) -> String {
        let mut out = format!(
            "# From ingress-nginx to Portcullis\n\n{}.\n",
            self.summary()
        );

        let causes = self.causes.iter().map(|counted| {
            let verdict = match counted.verdict {
                Compatibility::Refused => "refused",
                _ => "different",
            };
            format!(
                "{} {verdict}: {}",
                counted.ingresses,
                escaped(&counted.cause.title())
            )
        });
        section(&mut out, "Causes", causes);

        for (compatibility, title) in [
            (Compatibility::Refused, "Refused"),
            (Compatibility::Differs, "Different"),
            (Compatibility::Unchanged, "Unchanged"),
        ] {
            section(
                &mut out,
                title,
                self.with_verdict(compatibility).map(ingress_item),
            );
        }

        let settings = self
            .settings
            .iter()
            .map(|setting| format!("{}: {}", code(&setting.field), escaped(&setting.message())));
        section(&mut out, "Settings", settings);

        let policies = self.network_policies.iter().map(|policy| {
            let name = code(&format!("{}/{}", policy.namespace, policy.name));
            format!("{name} {} {}", policy.message, code(&policy.command))
        });
        section(&mut out, "Network policies", policies);

        let skipped = self.skipped_classes();
        section(
            &mut out,
            "Skipped",
            skipped.iter().map(|line| escaped(line)),
        );

        let general = self
            .general
            .iter()
            .map(|general| format!("{}: {}", general.request, general.message));
        section(&mut out, "For every Ingress", general);

        for (title, diagnostics) in self.notes() {
            let notes = diagnostics.iter().map(|note| escaped(&note.to_string()));
            section(&mut out, title, notes);
        }

        section(&mut out, "Steps", self.steps.iter().map(step_item));
        out
    }
}

/// Appends a heading and a list, unless the list is empty.
fn section(out: &mut String, title: &str, items: impl Iterator<Item = String>) {
    let mut items = items.peekable();
    if items.peek().is_some() {
        *out += &format!("\n## {title}\n\n");
    }
    out.extend(items.map(|item| format!("- {item}\n")));
}

/// Returns an Ingress's name, with its differences as a nested list.
fn ingress_item(ingress: &IngressReport) -> String {
    let mut item = code(&ingress.name());
    for row in &ingress.differences {
        let (request, note) = (code(&row.request()), escaped(&row.field_note()));
        item += &format!("\n  - {request}{note}: {}", escaped(&row.message));
    }
    item
}

/// Returns a step's text, with its commands as a code block.
fn step_item(step: &Step) -> String {
    let mut item = escaped(&step.text) + "\n";
    for command in &step.commands {
        item += &format!("\n      {command}");
    }
    item + "\n"
}

fn setting_verdict(setting: &Diagnostic) -> Compatibility {
    if setting.severity == Severity::Error {
        Compatibility::Refused
    } else {
        Compatibility::Differs
    }
}

impl DifferenceCause {
    fn title(&self) -> String {
        if self.subject.is_empty() {
            self.reason.into()
        } else {
            format!("{} ({})", self.subject, self.reason)
        }
    }
}

/// Formats `text` as inline code in Markdown. Names and paths can contain any character.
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

/// Escapes Markdown, except for backticks and for underscores inside words, which cannot start
/// emphasis.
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
