//! The report as text, Markdown and JSON.

use std::fmt::Write as _;

use serde::Serialize;

use super::differences::{GENERAL, General};
use super::verdicts::{IngressReport, MigrationVerdict, ReportedDifference};
use crate::cli::table::{Cell, Table, Tone};
use crate::diagnostics::{Diagnostic, Severity};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// Refused Ingresses first.
    pub ingresses: Vec<IngressReport>,
    /// Flags, ConfigMap keys and chart values with a different effect. An error closes all routes.
    pub settings: Vec<Diagnostic>,
    pub general: &'static [General],
    /// Errors of files, which may contain further Ingresses.
    pub unread: Vec<Diagnostic>,
    /// Annotations and policies that look like restrictions, and have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unenforced: Vec<Diagnostic>,
}

impl Report {
    pub fn new(
        ingresses: Vec<IngressReport>,
        settings: Vec<Diagnostic>,
        unread: Vec<Diagnostic>,
        unenforced: Vec<Diagnostic>,
    ) -> Self {
        Self { ingresses, settings, general: GENERAL, unread, unenforced }
    }

    pub fn is_refused(&self) -> bool {
        self.of(MigrationVerdict::Refused).next().is_some()
            || self.settings.iter().any(|it| it.severity == Severity::Error)
    }

    fn of(&self, verdict: MigrationVerdict) -> impl Iterator<Item = &IngressReport> {
        self.ingresses.iter().filter(move |it| it.verdict == verdict)
    }

    /// The lists of diagnostics that are not empty, with their titles in text and in Markdown.
    fn notes(&self) -> impl Iterator<Item = ([&'static str; 2], &Vec<Diagnostic>)> {
        let all =
            [(["NOT ENFORCED", "Not enforced"], &self.unenforced), (["NOT READ", "Not read"], &self.unread)];
        all.into_iter().filter(|(_, diagnostics)| !diagnostics.is_empty())
    }

    fn summary(&self) -> String {
        let [refused, different, unchanged] =
            [MigrationVerdict::Refused, MigrationVerdict::Differs, MigrationVerdict::Unchanged]
                .map(|verdict| self.of(verdict).count());
        let all = self.ingresses.len();
        let noun = if all == 1 { "Ingress" } else { "Ingresses" };
        format!("{all} {noun}: {refused} refused, {different} different, {unchanged} unchanged")
    }

    pub fn to_text(&self, colors: bool) -> String {
        let mut ingresses = Table::new(["VERDICT", "INGRESS", "DIFFERENCE"]);
        for ingress in &self.ingresses {
            ingresses.add([ingress.verdict.cell(), ingress.name().into(), "".into()]);
            for it in &ingress.differences {
                ingresses.add(["".into(), format!("  {}", it.request()).into(), (&it.message).into()]);
            }
        }
        let mut general = Table::new(["FOR EVERY INGRESS", "DIFFERENCE"]);
        self.general.iter().for_each(|it| general.add([it.request.into(), it.message.into()]));

        let mut parts = vec![general.render(colors), self.summary() + "\n"];
        if !self.settings.is_empty() {
            let mut settings = Table::new(["VERDICT", "SETTING", "DIFFERENCE"]);
            for it in &self.settings {
                let verdict = if it.severity == Severity::Error {
                    MigrationVerdict::Refused
                } else {
                    MigrationVerdict::Differs
                };
                settings.add([verdict.cell(), (&it.field).into(), (&it.message).into()]);
            }
            parts.insert(0, settings.render(colors));
        }
        if !self.ingresses.is_empty() {
            parts.insert(0, ingresses.render(colors));
        }
        for ([title, _], diagnostics) in self.notes() {
            let mut table = Table::new([title]);
            diagnostics.iter().for_each(|it| table.add([it.to_string().into()]));
            parts.insert(0, table.render(colors));
        }
        parts.join("\n")
    }

    pub fn to_markdown(&self) -> String {
        // Writing to a string cannot fail.
        let mut out = format!("# From ingress-nginx to Portcullis\n\n{}.\n", self.summary());
        for (verdict, title) in [
            (MigrationVerdict::Refused, "Refused"),
            (MigrationVerdict::Differs, "Different"),
            (MigrationVerdict::Unchanged, "Unchanged"),
        ] {
            let mut title = Some(title);
            for ingress in self.of(verdict) {
                if let Some(title) = title.take() {
                    let _ = writeln!(out, "\n## {title}\n");
                }
                let _ = writeln!(out, "- {}", code(&ingress.name()));
                for it in &ingress.differences {
                    let _ = writeln!(out, "  - {}: {}", code(&it.request()), escaped(&it.message));
                }
            }
        }
        if !self.settings.is_empty() {
            out += "\n## Settings\n\n";
            self.settings
                .iter()
                .for_each(|it| _ = writeln!(out, "- {}: {}", code(&it.field), escaped(&it.message)));
        }
        out += "\n## For every Ingress\n\n";
        for it in self.general {
            let _ = writeln!(out, "- {}: {}", it.request, it.message);
        }
        for ([_, title], diagnostics) in self.notes() {
            let _ = writeln!(out, "\n## {title}\n");
            diagnostics.iter().for_each(|it| _ = writeln!(out, "- {}", escaped(&it.to_string())));
        }
        out
    }
}

impl MigrationVerdict {
    fn cell(self) -> Cell {
        match self {
            Self::Refused => Cell::new("refused", Tone::Bad),
            Self::Differs => Cell::new("differs", Tone::Warning),
            Self::Unchanged => Cell::new("unchanged", Tone::Good),
        }
    }
}

impl IngressReport {
    fn name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl ReportedDifference {
    /// The first request and the number of others. The field if there is no request.
    fn request(&self) -> String {
        match &*self.requests {
            [] => self.field.clone(),
            [one] => one.clone(),
            [first, more @ ..] => format!("{first} and {} more", more.len()),
        }
    }
}

/// Inline code in Markdown. Names and paths can contain any character.
fn code(text: &str) -> String {
    let text: String = text.chars().map(|char| if char.is_control() { ' ' } else { char }).collect();
    let longest = text.split(|char| char != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(1 + longest);
    let gap = if text.starts_with('`') || text.ends_with('`') { " " } else { "" };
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
        out.push(if char.is_control() { ' ' } else { char });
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
