//! All output from commands to standard output and standard error goes through this module.
//!
//! Names, files, certificates and responses can contain characters that control a terminal or forge
//! a line. A [`Text`] escapes everything that is added to it, so its line breaks and colors always
//! come from the program.

use std::fmt::{self, Display};
use std::io::{self, IsTerminal, Write};
use std::ops::Deref;
use std::process::ExitCode;

use clap::ValueEnum;
use portcullis_base::causes::with_causes;
use portcullis_base::text::{is_unprintable, printable, printable_json};
use portcullis_settings::load::LoadError;
use serde::Serialize;

/// Prints one line to standard output. The command continues if that fails.
macro_rules! outln {
    () => { outln!("") };
    ($($format:tt)+) => {{ _ = $crate::output::EscapedText::from_line(format!($($format)+)).print(); }};
}

/// Prints one line to standard error.
macro_rules! errln {
    ($($format:tt)+) => { $crate::output::EscapedText::from_line(format!($($format)+)).print_to_stderr() };
}

/// Output whose control characters all come from the program, never from its input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EscapedText(String);

/// The meaning of a piece of text, which determines its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Good,
    Warning,
    Bad,
    Faint,
}

/// The value of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    Text,
    Json,
}

impl OutputFormat {
    pub fn render<T: Serialize>(
        self,
        value: &T,
        text: impl FnOnce(&T) -> EscapedText,
    ) -> io::Result<EscapedText> {
        match self {
            Self::Text => Ok(text(value)),
            Self::Json => EscapedText::json(value),
        }
    }
}

impl EscapedText {
    pub fn from_line(line: impl Display) -> Self {
        [line].into_iter().collect()
    }

    /// Formats `value` as indented JSON.
    pub fn json(value: &impl Serialize) -> io::Result<Self> {
        Ok(Self(
            serde_json::to_string_pretty(value)?
                .lines()
                .map(|line| printable_json(line) + "\n")
                .collect(),
        ))
    }

    pub fn json_line(value: &impl Serialize) -> io::Result<Self> {
        Ok(Self(printable_json(&serde_json::to_string(value)?) + "\n"))
    }

    /// Escapes `text` but keeps its line breaks. Use this only for formats whose writer already
    /// handles line breaks in values: YAML, PEM and Markdown.
    pub fn document(text: &str) -> Self {
        text.lines().collect()
    }

    /// Takes `text` as it is, with its colors. Its input must already be escaped.
    pub fn from_escaped(text: String) -> Self {
        Self(text)
    }

    /// Appends to the current line.
    pub fn push(&mut self, text: impl Display) {
        self.0 += &printable(text);
    }

    pub fn push_colored(&mut self, text: impl Display, tone: Tone, colors: Colors) {
        let tone = if colors == Colors::On {
            tone
        } else {
            Tone::Plain
        };

        // These are ANSI SGR codes: green, yellow, red and dim.
        let code = match tone {
            Tone::Plain => {
                self.push(text);
                return;
            }
            Tone::Good => 32,
            Tone::Warning => 33,
            Tone::Bad => 31,
            Tone::Faint => 2,
        };
        self.0 += &format!("\x1b[{code}m{}\x1b[0m", printable(text));
    }

    /// Appends to the current line and ends it.
    pub fn line(&mut self, text: impl Display) {
        self.push(text);
        self.0.push('\n');
    }

    pub fn append(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    /// Makes the text replace the screen's content, if the output is a terminal.
    pub fn on_cleared_screen(mut self) -> Self {
        if is_terminal() {
            self.0.insert_str(0, "\x1b[H\x1b[2J");
        }
        self
    }

    /// Makes the text replace the current line, if the output is a terminal.
    pub fn on_cleared_line(mut self) -> Self {
        if is_terminal() {
            self.0.insert_str(0, "\r\x1b[2K");
        }
        self
    }

    /// Prints to standard output. It is not an error if the reader exits early, as `head` does.
    pub fn print(&self) -> io::Result<()> {
        match self.print_completely() {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }

    pub fn print_completely(&self) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(self.0.as_bytes()).and_then(|()| out.flush())
    }

    pub fn print_to_stderr(&self) {
        // There is no other place to report a failure.
        let _ = io::stderr().write_all(self.0.as_bytes());
    }
}

/// Collects one line for each item.
impl<T: Display> FromIterator<T> for EscapedText {
    fn from_iter<I: IntoIterator<Item = T>>(lines: I) -> Self {
        let mut text = Self::default();
        for line in lines {
            text.line(line);
        }
        text
    }
}

impl Deref for EscapedText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Display for EscapedText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns `yaml`, or the same value as JSON if escaping would change the YAML's meaning. JSON is
/// valid YAML.
pub fn printable_yaml(yaml: String, value: &impl Serialize) -> io::Result<String> {
    let needs_escapes = yaml.contains(|char| char != '\n' && is_unprintable(char));
    Ok(if needs_escapes {
        EscapedText::json(value)?.0
    } else {
        yaml
    })
}

/// Prints `yaml` to standard output as it is. Its writer has its own escapes, and more would change
/// the values.
pub fn print_yaml(yaml: String) -> io::Result<()> {
    EscapedText(yaml).print()
}

/// A child process did not start, failed, or exited early.
#[derive(Debug, thiserror::Error)]
#[error("{process} {what}:")]
pub struct ProcessFailure {
    pub process: &'static str,
    pub what: String,
    /// The last lines of the process's log.
    pub log: String,
}

/// Formats an error as one line. Only a list of problems or a child process's log takes more.
pub fn error_text(error: &anyhow::Error) -> EscapedText {
    let outermost = error.chain().next();
    if let Some(problems) = outermost.and_then(|error| error.downcast_ref::<LoadError>()) {
        return EscapedText::document(&problems.to_string());
    }
    let mut text = EscapedText::from_line(with_causes(error));
    if let Some(failure) = error.downcast_ref::<ProcessFailure>() {
        text.append(&EscapedText::document(&failure.log));
    }
    text
}

pub fn print_error(error: &anyhow::Error) {
    EscapedText(format!("error: {}", error_text(error))).print_to_stderr();
}

/// The exit code for usage errors, the same as clap's.
pub const WRONG_USAGE: u8 = 2;

/// Prints a usage error, and returns its exit code.
pub fn wrong_usage(message: impl Display) -> ExitCode {
    errln!("error: {message}");
    ExitCode::from(WRONG_USAGE)
}

pub fn exit_code(is_success: bool) -> ExitCode {
    if is_success {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Formats a count with its noun, such as `1 host` or `10000 hosts`.
pub fn counted(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Whether standard output is a terminal.
pub fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Returns the width of standard output in columns, if it is a terminal that reports its size.
pub fn terminal_width() -> Option<u16> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    Some(size.ws_col).filter(|columns| *columns > 0)
}

/// Whether output includes color escape sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colors {
    Off,
    On,
}

/// Enables colors if standard output is a color terminal and `NO_COLOR` is not set (no-color.org).
pub fn colors() -> Colors {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_colors = is_terminal()
        && set("NO_COLOR").is_none()
        && set("TERM").is_some_and(|terminal| terminal != "dumb");
    if has_colors { Colors::On } else { Colors::Off }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    const HOSTILE: &str = "[a \n\r\t\x1b\x7f\u{85}\u{9b}\u{2028}\u{202e}\\\\\"]{0,12}";

    fn is_printable(text: &str) -> bool {
        !text.contains(|char| char != '\n' && is_unprintable(char))
    }

    proptest! {
        #[test]
        fn a_line_or_an_error_stays_one_line(value in HOSTILE) {
            for text in [EscapedText::from_line(&value), error_text(&anyhow::anyhow!("{value}").context("a"))] {
                prop_assert!(is_printable(&text) && text.matches('\n').count() == 1, "{text:?}");
            }
        }

        #[test]
        fn json_and_yaml_keep_their_value(value in HOSTILE) {
            let value = json!({ "key": format!("a{value}a") });
            let yaml = printable_yaml(serde_saphyr::to_string(&value).unwrap(), &value).unwrap();
            let yaml = EscapedText::document(&yaml);
            prop_assert_eq!(&serde_saphyr::from_str::<Value>(&yaml).unwrap(), &value);
            for text in [EscapedText::json(&value).unwrap(), EscapedText::json_line(&value).unwrap()] {
                prop_assert!(is_printable(&text));
                prop_assert_eq!(&serde_json::from_str::<Value>(&text).unwrap(), &value);
            }
        }
    }
}
