//! Describes whether a column is wrapped or hidden on a narrow terminal.

/// The title of a column, how essential it is, and whether its cells are meant to wrap.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub(super) title: &'static str,
    pub(super) priority: ColumnPriority,
    pub(super) is_wrapped: bool,
    pub(super) is_piped: bool,
}

/// Columns are given space in this order, and from left to right within one priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ColumnPriority {
    Essential,
    Useful,
    Optional,
}

impl Column {
    /// Creates a column that is shown at any width, unless it is empty.
    pub fn essential(title: &'static str) -> Self {
        Self::new(title, ColumnPriority::Essential)
    }

    /// Creates a column that is shown if it fits next to the essential ones.
    pub fn useful(title: &'static str) -> Self {
        Self::new(title, ColumnPriority::Useful)
    }

    /// Creates a column that is the first to be left out.
    pub fn optional(title: &'static str) -> Self {
        Self::new(title, ColumnPriority::Optional)
    }

    fn new(title: &'static str, priority: ColumnPriority) -> Self {
        Self {
            title,
            priority,
            is_wrapped: false,
            is_piped: true,
        }
    }

    /// Lets long cells continue on the next line. Other columns wrap only as a last resort,
    /// because users copy their names.
    pub fn wrapped(mut self) -> Self {
        self.is_wrapped = true;
        self
    }

    /// Omits the column from piped output unless `-o wide` is set, so that the other fields keep
    /// their positions.
    pub fn not_piped(mut self) -> Self {
        self.is_piped = false;
        self
    }
}
