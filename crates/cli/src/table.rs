//! Text tables with aligned columns. On a terminal, they have colors and fit its width.

mod column;
mod fit;
mod shorten;
#[cfg(test)]
mod tests;

use portcullis_base::text::printable;
use unicode_width::UnicodeWidthStr;

use super::output::{Colors, EscapedText, Tone, colors, counted, terminal_width};
use column::CellOverflow;
pub use column::Column;
use fit::{MeasuredColumn, VisibleColumn};

/// The spaces between two columns.
const GAP: usize = 2;

/// The maximum column width when the table is not fitted to a terminal. A longer cell shifts only
/// its own row.
const MAX_WIDTH: usize = 200;

/// How tables are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableLayout {
    pub colors: Colors,
    pub width: Width,
}

/// The width available to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// No limit, and a fixed set of columns that scripts can rely on.
    Piped,
    /// The table fits into this many terminal columns.
    Terminal(usize),
    /// No limit, and every column: `-o wide`.
    Wide,
}

impl TableLayout {
    #[cfg(test)]
    pub const PIPED: Self = Self {
        colors: Colors::Off,
        width: Width::Piped,
    };

    /// Returns the layout for standard output, at its current size.
    pub fn detect() -> Self {
        Self {
            colors: colors(),
            width: terminal_width().map_or(Width::Piped, Width::Terminal),
        }
    }

    pub fn wide() -> Self {
        Self {
            colors: colors(),
            width: Width::Wide,
        }
    }

    /// Returns the width of `text`. Scripts count characters, but a terminal displays some
    /// characters in two columns or none.
    fn measure(self, text: &str) -> usize {
        match self.width {
            Width::Piped => text.chars().count(),
            Width::Terminal(_) | Width::Wide => text.width(),
        }
    }
}

/// Escaped text with its color.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    text: String,
    tone: Tone,
    is_code: bool,
}

impl Cell {
    pub fn new(text: impl AsRef<str>, tone: Tone) -> Self {
        // The text is escaped here, because escaping changes its width.
        Self {
            text: printable(text.as_ref()),
            tone,
            is_code: false,
        }
    }

    /// Creates a cell for the last column with a line of a command or manifest. It is never wrapped
    /// or shortened, because it would no longer work when pasted.
    pub fn code(text: impl AsRef<str>) -> Self {
        Self {
            is_code: true,
            ..Self::from(text)
        }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

/// Rows of cells. The first row has the titles.
#[derive(Clone, Debug)]
pub struct TextTable<const COLUMNS: usize> {
    columns: [Column; COLUMNS],
    rows: Vec<[Cell; COLUMNS]>,
}

impl<const COLUMNS: usize> TextTable<COLUMNS> {
    pub fn new(columns: [Column; COLUMNS]) -> Self {
        let titles = columns.map(|column| Cell::new(column.title, Tone::Faint));
        Self {
            columns,
            rows: vec![titles],
        }
    }

    pub fn add(&mut self, row: [Cell; COLUMNS]) {
        self.rows.push(row);
    }

    pub fn render(&self, layout: TableLayout) -> EscapedText {
        let contents = self.measure(layout);
        match layout.width {
            Width::Terminal(width) => self.render_fitted(&contents, width, layout),
            Width::Piped | Width::Wide => self.render_in_full(&contents, layout),
        }
    }

    fn measure(&self, layout: TableLayout) -> Vec<MeasuredColumn> {
        let mut contents = Vec::new();
        for (index, column) in self.columns.into_iter().enumerate() {
            let cells = self.rows.iter().map(|row| &row[index]);
            let widths = cells.clone().map(|cell| layout.measure(&cell.text));
            contents.push(MeasuredColumn {
                column,
                width: widths.max().unwrap_or_default(),
                is_empty: self.rows.len() > 1 && cells.skip(1).all(|cell| cell.text.is_empty()),
            });
        }
        contents
    }

    fn render_in_full(&self, contents: &[MeasuredColumn], layout: TableLayout) -> EscapedText {
        let mut slots = Vec::new();
        for (index, content) in contents.iter().enumerate() {
            if content.column.is_piped || layout.width == Width::Wide {
                let width = content.width.min(MAX_WIDTH);
                slots.push(VisibleColumn { index, width });
            }
        }

        let mut out = EscapedText::default();
        for row in &self.rows {
            let cells = slots.iter().map(|slot| row.get(slot.index));
            write_line(&mut out, cells, &slots, layout);
        }
        out
    }

    /// Renders the columns that fit into `width`, followed by a note if anything was left out.
    fn render_fitted(
        &self,
        contents: &[MeasuredColumn],
        width: usize,
        layout: TableLayout,
    ) -> EscapedText {
        let slots = fit::fit(contents, width);

        let mut out = EscapedText::default();
        for row in &self.rows {
            let fitted: Vec<_> = slots
                .iter()
                .map(|slot| lines(&row[slot.index], self.columns[slot.index], slot.width))
                .collect();
            let height = fitted.iter().map(Vec::len).max().unwrap_or_default();
            for number in 0..height {
                let cells = fitted.iter().map(|lines| lines.get(number));
                write_line(&mut out, cells, &slots, layout);
            }
        }

        if let Some(note) = note_on_omissions(contents, &slots) {
            for line in shorten::wrap(&note, width) {
                out.push_colored(line, Tone::Faint, layout.colors);
                out.line("");
            }
        }
        out
    }
}

/// Returns the lines that `cell` occupies in a column of this width.
fn lines(cell: &Cell, column: Column, width: usize) -> Vec<Cell> {
    if cell.is_code {
        return vec![cell.clone()];
    }

    let lines = match column.overflow {
        CellOverflow::Never => vec![cell.text.clone()],
        CellOverflow::Wrap => shorten::wrap(&cell.text, width),
        CellOverflow::CutEnd => vec![shorten::cut_end(&cell.text, width)],
        CellOverflow::CutMiddle => vec![shorten::cut_middle(&cell.text, width)],
    };
    let line = |text| Cell { text, ..*cell };
    lines.into_iter().map(line).collect()
}

/// Returns a note that points to `-o wide`, if that would show more.
fn note_on_omissions(contents: &[MeasuredColumn], slots: &[VisibleColumn]) -> Option<String> {
    let mut hidden = 0;
    let mut is_cut = false;
    for (index, content) in contents.iter().enumerate() {
        match slots.iter().find(|slot| slot.index == index) {
            Some(slot) => is_cut |= slot.width < content.width && content.column.overflow.cuts(),
            // Nothing is lost by hiding an empty column.
            None if content.is_empty => {}
            None => hidden += 1,
        }
    }

    let columns = counted(hidden, "more column");
    let rest = match (hidden, is_cut) {
        (0, false) => return None,
        (0, true) => "the full values".to_owned(),
        (_, false) => columns,
        (_, true) => format!("the full values and {columns}"),
    };
    Some(format!("Use -o wide to see {rest}."))
}

fn write_line<'a>(
    out: &mut EscapedText,
    cells: impl Iterator<Item = Option<&'a Cell>>,
    slots: &[VisibleColumn],
    layout: TableLayout,
) {
    // Padding is written before the next text, so that no line ends with spaces.
    let mut padding = 0;
    for (cell, slot) in cells.zip(slots) {
        let Some(cell) = cell.filter(|cell| !cell.text.is_empty()) else {
            padding += slot.width + GAP;
            continue;
        };
        out.push(" ".repeat(padding));
        out.push_colored(&cell.text, cell.tone, layout.colors);
        padding = slot.width.saturating_sub(layout.measure(&cell.text)) + GAP;
    }
    out.line("");
}
