//! Text tables with aligned columns. On a terminal, they have colors and fit its width.

mod column;
#[cfg(test)]
mod tests;

use comfy_table::{Attribute, Color, ColumnConstraint, ContentArrangement, Table, presets};
use portcullis_base::text::printable;
use unicode_width::UnicodeWidthStr;

use super::output::{Colors, EscapedText, Tone, colors, counted, terminal_width};
pub use column::Column;
use column::ColumnPriority;

/// The spaces between two columns.
const GAP: u16 = 2;

/// Wrapped text is still easy to read at this width, so no other column is hidden to make it wider.
const READABLE_WIDTH: usize = 24;

/// Before wrapped text gets narrower than this, the other columns wrap too.
const MIN_WIDTH: usize = 10;

/// The maximum column width when the table is not fitted to a terminal. A longer cell shifts only
/// its own row.
const MAX_WIDTH: usize = 200;

/// Takes the place of a cell that may overflow its column, because comfy-table would wrap the cell
/// or widen the column. Escaped text never contains it.
const PLACEHOLDER: &str = "\0";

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
    Terminal(u16),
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

    /// Creates a cell for the last column with a line of a command or manifest. It is never
    /// wrapped, because it would no longer work when pasted.
    pub fn code(text: impl AsRef<str>) -> Self {
        Self {
            is_code: true,
            ..Self::from(text)
        }
    }

    fn may_overflow(&self, width: Width) -> bool {
        match width {
            Width::Terminal(_) => self.is_code,
            Width::Piped | Width::Wide => self.text.width() > MAX_WIDTH,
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
        let mut shown: Vec<_> = (0..COLUMNS).collect();
        match layout.width {
            Width::Wide => {}
            Width::Piped => shown.retain(|index| self.columns[*index].is_piped),
            Width::Terminal(width) => shown = self.columns_that_fit(width.into()),
        }
        let mut text = self.render_columns(&shown, layout);

        // Nothing is lost by hiding an empty column.
        let hidden = (0..COLUMNS)
            .filter(|index| !shown.contains(index) && !self.is_empty(*index))
            .count();
        if hidden > 0 && layout.width != Width::Piped {
            let note = format!("Use -o wide to see {}.", counted(hidden, "more column"));
            text.push_colored(note, Tone::Faint, layout.colors);
            text.line("");
        }
        text
    }

    /// Returns the positions of the essential columns and of as many others as fit.
    fn columns_that_fit(&self, available: usize) -> Vec<usize> {
        let mut candidates: Vec<_> = (0..COLUMNS).collect();
        if self.width(&candidates, usize::MAX) <= available {
            return candidates;
        }

        candidates.retain(|index| !self.is_empty(*index));
        candidates.sort_by_key(|index| self.columns[*index].priority);

        let mut chosen = Vec::new();
        for index in candidates {
            chosen.push(index);
            let is_essential = self.columns[index].priority == ColumnPriority::Essential;
            if !is_essential && self.width(&chosen, READABLE_WIDTH) > available {
                chosen.pop();
            }
        }
        chosen.sort_unstable();
        chosen
    }

    /// Returns the width of these columns and their gaps, if text wraps at `wrapped_width`.
    fn width(&self, columns: &[usize], wrapped_width: usize) -> usize {
        let mut total = usize::from(GAP) * columns.len().saturating_sub(1);
        for &index in columns {
            let widths = self.rows.iter().map(|row| row[index].text.width());
            let widest = widths.max().unwrap_or_default();
            total += if self.columns[index].is_wrapped {
                widest.min(wrapped_width)
            } else {
                widest
            };
        }
        total
    }

    /// Whether there are rows, but none has a value in this column.
    fn is_empty(&self, column: usize) -> bool {
        let mut rows = self.rows.iter().skip(1);
        rows.len() > 0 && rows.all(|row| row[column].text.is_empty())
    }

    fn render_columns(&self, shown: &[usize], layout: TableLayout) -> EscapedText {
        let mut table = Table::new();
        let mut overflowing = Vec::new();
        for row in &self.rows {
            let mut cells = Vec::new();
            for cell in shown.iter().map(|index| &row[*index]) {
                if cell.may_overflow(layout.width) {
                    overflowing.push(&*cell.text);
                    cells.push(colored(PLACEHOLDER, cell.tone));
                } else {
                    cells.push(colored(&cell.text, cell.tone));
                }
            }
            table.add_row(cells);
        }
        self.arrange(&mut table, shown, layout);

        let mut text = String::new();
        let mut overflowing = overflowing.into_iter();
        for part in table.trim_fmt().split(PLACEHOLDER) {
            text += part;
            text += overflowing.next().unwrap_or("\n");
        }
        EscapedText::from_escaped(text)
    }

    fn arrange(&self, table: &mut Table, shown: &[usize], layout: TableLayout) {
        table.load_style(presets::NOTHING).force_no_tty();
        if layout.colors == Colors::On {
            table.enforce_styling().style_text_only();
        }

        for (position, column) in (1..).zip(table.column_iter_mut()) {
            let gap = if position < shown.len() { GAP } else { 0 };
            column.set_padding((0, gap));
        }

        let Width::Terminal(available) = layout.width else {
            return;
        };
        table.set_width(available);
        table.set_content_arrangement(ContentArrangement::Dynamic);
        if self.width(shown, MIN_WIDTH) <= available.into() {
            for (index, column) in shown.iter().zip(table.column_iter_mut()) {
                if !self.columns[*index].is_wrapped {
                    column.set_constraint(ColumnConstraint::ContentWidth);
                }
            }
        }
    }
}

fn colored(text: &str, tone: Tone) -> comfy_table::Cell {
    let cell = comfy_table::Cell::new(text);
    match tone {
        Tone::Plain => cell,
        Tone::Good => cell.fg(Color::DarkGreen),
        Tone::Warning => cell.fg(Color::DarkYellow),
        Tone::Bad => cell.fg(Color::DarkRed),
        Tone::Faint => cell.add_attribute(Attribute::Dim),
    }
}
