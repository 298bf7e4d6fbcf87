//! Text tables with aligned columns, and colors on a terminal.
//!
//! Control characters are escaped, because object names could otherwise control the terminal.

use std::fmt::Write as _;
use std::io::IsTerminal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Good,
    Warning,
    Bad,
    Faint,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    pub fn new(text: impl AsRef<str>, tone: Tone) -> Self {
        let mut shown = String::new();
        for character in text.as_ref().chars() {
            if character.is_control() {
                shown.extend(character.escape_default())
            } else {
                shown.push(character)
            }
        }
        Self { text: shown, tone }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

#[derive(Clone, Debug)]
pub struct Table<const COLUMNS: usize> {
    rows: Vec<[Cell; COLUMNS]>,
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    pub fn new(head: [&str; COLUMNS]) -> Self {
        Self { rows: vec![head.map(|title| Cell::new(title, Tone::Faint))] }
    }

    pub fn add(&mut self, row: [Cell; COLUMNS]) {
        self.rows.push(row);
    }

    pub fn render(&self, colors: bool) -> String {
        let mut widths = [0; COLUMNS];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.text.chars().take(MAX_WIDTH).count());
            }
        }
        let mut out = String::new();
        for row in &self.rows {
            write_row(&mut out, row, &widths, colors);
        }
        out
    }
}

/// Longer cells shift only their own row.
const MAX_WIDTH: usize = 200;

fn write_row(out: &mut String, row: &[Cell], widths: &[usize], colors: bool) {
    let mut gap = 0;
    for (cell, width) in row.iter().zip(widths) {
        if cell.text.is_empty() {
            gap += width + 2;
            continue;
        }
        let text = colored(&cell.text, cell.tone, colors);
        // Writing to a string cannot fail.
        let _ = write!(out, "{:gap$}{text}", "");
        gap = width.saturating_sub(cell.text.chars().count()) + 2;
    }
    out.push('\n');
}

pub fn colored(text: &str, tone: Tone, colors: bool) -> String {
    let code = match tone {
        _ if !colors => return text.to_owned(),
        Tone::Plain => return text.to_owned(),
        Tone::Good => 32,
        Tone::Warning => 33,
        Tone::Bad => 31,
        Tone::Faint => 2,
    };
    format!("\x1b[{code}m{text}\x1b[0m")
}

/// Whether standard output is a terminal with colors and `NO_COLOR` is not set (no-color.org).
pub fn colors() -> bool {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    std::io::stdout().is_terminal()
        && set("NO_COLOR").is_none()
        && set("TERM").is_some_and(|terminal| terminal != "dumb")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table<3> {
        let mut table = Table::new(["NAME", "STATE", "NOTE"]);
        table.add(["a".into(), Cell::new("good", Tone::Good), "x".into()]);
        table.add(["longer".into(), "".into(), "y\x1b[2J\n".into()]);
        table
    }

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        assert_eq!(
            table().render(false),
            "NAME    STATE  NOTE\n\
             a       good   x\n\
             longer         y\\u{1b}[2J\\n\n"
        );
    }

    #[test]
    fn colors_do_not_affect_the_width() {
        let colored = table().render(true);
        assert!(colored.contains("\x1b[32mgood\x1b[0m   x"), "{colored:?}");
        let plain = ["\x1b[32m", "\x1b[2m", "\x1b[0m"].iter().fold(colored, |text, c| text.replace(c, ""));
        assert_eq!(plain, table().render(false));
    }
}
