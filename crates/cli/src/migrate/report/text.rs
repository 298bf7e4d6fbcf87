//! The report as text of at most 120 columns, except for commands.

use portcullis_admin::monitor::problem::plural;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::text::printable;

use super::{Invocation, MigrationReport, setting_verdict};
use crate::migrate::verdict::Compatibility;
use crate::output::{Colors, EscapedText, Tone};

const WIDTH: usize = 120;
/// The width of the first column.
const MARGIN: usize = 11;

impl MigrationReport {
    /// Renders the report for a terminal: the worst problems first, and the next command on the
    /// last line.
    pub fn to_text(&self, invocation: &Invocation<'_>, colors: Colors) -> EscapedText {
        let mut page = ReportPage {
            text: EscapedText::default(),
            colors,
        };

        // For one Ingress, this table would only repeat its rows.
        if self.ingresses.len() > 1 {
            page.section("VERDICT", "INGRESSES  CAUSE", &self.causes, |page, row| {
                page.row(
                    row.verdict.label(),
                    &format!("{:<MARGIN$}", row.ingresses),
                    &row.cause.title(),
                );
            });
        }
        page.notes("NOT READ", &self.unread);
        self.add_verdicts(&mut page, &[Compatibility::Refused]);
        page.section(
            "NETWORK POLICIES",
            "",
            &self.network_policies,
            |page, policy| {
                page.item(&format!(
                    "{}/{} {}",
                    policy.namespace, policy.name, policy.message
                ));
                page.command(&policy.command);
            },
        );
        page.notes("TLS PEERS", &self.peers);
        page.notes("NOT ENFORCED", &self.unenforced);
        self.add_verdicts(
            &mut page,
            &[Compatibility::Differs, Compatibility::Unchanged],
        );

        page.section("SKIPPED", "", &self.skipped_classes(), |page, line| {
            page.item(line)
        });
        page.section(
            "ALSO DIFFERENT",
            ", even if unchanged (--output markdown adds rare requests and details)",
            &self.relevant,
            |page, general| {
                page.item(&format!("{}: {}", general.request, general.message));
            },
        );

        page.section("STEPS", "", &self.steps, |page, step| {
            page.item(&step.text);
            for command in &step.commands {
                page.command(command);
            }
        });

        let unread = match self.unread.len() {
            0 => String::new(),
            count => format!("; the input has {}", plural(count, "error")),
        };
        page.text.line(self.summary() + &unread);

        let (conclusion, command) = self.next_step(invocation);
        page.text.line(conclusion);
        if let Some(command) = command {
            page.text.line(format!("  {command}"));
        }
        page.text
    }

    /// Adds the settings and the Ingresses that have one of `verdicts`.
    fn add_verdicts(&self, page: &mut ReportPage, verdicts: &[Compatibility]) {
        let settings: Vec<_> = self
            .settings
            .iter()
            .filter(|setting| verdicts.contains(&setting_verdict(setting)))
            .collect();
        page.section("VERDICT", "SETTING", &settings, |page, setting| {
            page.row(setting_verdict(setting).label(), "", &setting.field);
            page.detail(&setting.message());
        });

        let ingresses: Vec<_> = verdicts
            .iter()
            .flat_map(|verdict| self.with_verdict(*verdict))
            .collect();
        page.section("VERDICT", "INGRESS", &ingresses, |page, ingress| {
            page.row(ingress.compatibility.label(), "", &ingress.name());
            for row in &ingress.differences {
                page.detail(&row.line());
            }
        });
    }
}

impl Compatibility {
    fn label(self) -> (&'static str, Tone) {
        match self {
            Self::Refused => ("refused", Tone::Bad),
            Self::Differs => ("differs", Tone::Warning),
            Self::Unchanged => ("unchanged", Tone::Good),
        }
    }
}

struct ReportPage {
    text: EscapedText,
    colors: Colors,
}

impl ReportPage {
    /// Writes two column titles and then each item. A section without items is omitted.
    fn section<T>(
        &mut self,
        first: &str,
        second: &str,
        items: &[T],
        write: impl Fn(&mut Self, &T),
    ) {
        if !items.is_empty() {
            let head = format!("{first:<MARGIN$}{second}");
            self.text
                .push_colored(head.trim_end(), Tone::Faint, self.colors);
            self.text.line("");
            for item in items {
                write(self, item);
            }
            self.text.line("");
        }
    }

    fn notes(&mut self, title: &str, notes: &[Diagnostic]) {
        self.section(title, "", notes, |page, note| page.item(&note.to_string()));
    }

    fn row(&mut self, (label, tone): (&str, Tone), count: &str, text: &str) {
        self.text
            .push_colored(format!("{label:<MARGIN$}"), tone, self.colors);
        self.text.push(count);
        self.paragraph(MARGIN + count.len(), text);
    }

    fn detail(&mut self, text: &str) {
        self.text.push(format!("{:MARGIN$}- ", ""));
        self.paragraph(MARGIN + 2, text);
    }

    fn item(&mut self, text: &str) {
        self.text.push("- ");
        self.paragraph(2, text);
    }

    /// A command is not wrapped, so that it can be copied.
    fn command(&mut self, command: &str) {
        self.text.line(format!("    {command}"));
    }

    /// Continues a line that already has `indent` columns.
    fn paragraph(&mut self, indent: usize, text: &str) {
        let mut lines = wrap(text, WIDTH.saturating_sub(indent)).into_iter();
        self.text.line(lines.next().unwrap_or_default());
        for line in lines {
            self.text.line(format!("{:indent$}{line}", ""));
        }
    }
}

/// Breaks lines at spaces, and longer words anywhere. Escapes count toward the width.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<Vec<char>> = Vec::new();
    for word in text.split(' ') {
        let word: Vec<_> = printable(word).chars().collect();
        for piece in word.chunks(width.max(1)) {
            match lines
                .last_mut()
                .filter(|line| line.len() + 1 + piece.len() <= width)
            {
                Some(line) => line.extend([' '].iter().chain(piece)),
                None => lines.push(piece.to_vec()),
            }
        }
    }
    lines.into_iter().map(String::from_iter).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn wrapped_lines_fit_and_keep_all_characters(text in "[aü \n\u{1b}]{0,60}", width in 1..20_usize) {
            let lines = wrap(&text, width);
            prop_assert!(lines.iter().all(|it| it.chars().count() <= width && !it.contains(char::is_control)));
            let escaped = text.replace('\n', "\\n").replace('\u{1b}', "\\u{1b}");
            prop_assert_eq!(lines.concat().replace(' ', ""), escaped.replace(' ', ""));
        }
    }
}
