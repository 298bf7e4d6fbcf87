//! Text tables with aligned columns, and colors on a terminal.

use portcullis_base::text::printable;

use super::output::{Colors, Text, Tone};

/// Escaped text with its color.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    pub fn new(text: impl AsRef<str>, tone: Tone) -> Self {
        // Escaped here for its width.
        Self {
            text: printable(text.as_ref()),
            tone,
        }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

/// Rows of cells, the first of which has the titles.
#[derive(Clone, Debug)]
pub struct Table<const COLUMNS: usize> {
    rows: Vec<[Cell; COLUMNS]>,
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    pub fn new(head: [&str; COLUMNS]) -> Self {
        Self {
            rows: vec![head.map(|title| Cell::new(title, Tone::Faint))],
        }
    }

    pub fn add(&mut self, row: [Cell; COLUMNS]) {
        self.rows.push(row);
    }

    pub fn render(&self, colors: Colors) -> Text {
        let mut widths = [0; COLUMNS];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.text.chars().take(MAX_WIDTH).count());
            }
        }
        let mut out = Text::default();
        for row in &self.rows {
            write_row(&mut out, row, &widths, colors);
        }
        out
    }
}

/// Longer cells shift only their own row.
const MAX_WIDTH: usize = 200;

fn write_row(out: &mut Text, row: &[Cell], widths: &[usize], colors: Colors) {
    // Padding is written before the next text, so that no line ends with spaces.
    let mut gap = 0;
    for (cell, width) in row.iter().zip(widths) {
        if cell.text.is_empty() {
            gap += width + 2;
            continue;
        }
        out.push(" ".repeat(gap));
        out.push_colored(&cell.text, cell.tone, colors);
        gap = width.saturating_sub(cell.text.chars().count()) + 2;
    }
    out.line("");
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
            &*table().render(Colors::Off),
            "NAME    STATE  NOTE\n\
             a       good   x\n\
             longer         y\\u{1b}[2J\\n\n"
        );
    }

    #[test]
    fn colors_do_not_affect_the_width() {
        let colored = table().render(Colors::On).to_string();
        assert!(colored.contains("\x1b[32mgood\x1b[0m   x"), "{colored:?}");
        let plain = ["\x1b[32m", "\x1b[2m", "\x1b[0m"]
            .iter()
            .fold(colored, |text, c| text.replace(c, ""));
        assert_eq!(plain, *table().render(Colors::Off));
    }
}
