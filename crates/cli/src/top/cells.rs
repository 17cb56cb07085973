//! The building blocks of the tables of `rustbalance top`: columns, rows and cells. Also filters
//! and sorts rows.

use std::cmp::Ordering;

use rustbalance_admin::BackendRequest;
use rustbalance_status::view::StateGrade;
use rustbalance_types::text::escape_control;

/// The kind of state that a cell shows. It determines the cell's colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tone {
    #[default]
    Plain,
    Good,
    /// Something is under way.
    Busy,
    Bad,
}

impl From<StateGrade> for Tone {
    fn from(grade: StateGrade) -> Tone {
        match grade {
            StateGrade::Good => Tone::Good,
            StateGrade::Plain => Tone::Plain,
            StateGrade::Pending | StateGrade::Inactive | StateGrade::Warn => Tone::Busy,
            StateGrade::Bad => Tone::Bad,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TableCell {
    pub(super) text: String,
    /// The number by which the cell sorts; `None` if it sorts by its text. An unknown number is -1.
    sort_value: Option<f64>,
    pub(super) tone: Tone,
}

impl TableCell {
    /// Returns a text cell. Control characters, which could move the cursor, are escaped.
    pub(super) fn text(text: &str, tone: Tone) -> TableCell {
        TableCell { text: escape_control(text), sort_value: None, tone }
    }

    /// Returns a text cell that sorts by `sort_value`, the largest first.
    pub(super) fn text_sorted_by(text: &str, sort_value: f64) -> TableCell {
        TableCell { sort_value: Some(sort_value), ..TableCell::text(text, Tone::Plain) }
    }

    /// Returns a cell that shows `value` as `format_value` formats it, or `-` if it is unknown.
    pub(super) fn number(value: Option<f64>, format_value: fn(f64) -> String) -> TableCell {
        let text = value.map_or_else(|| "-".to_owned(), format_value);
        TableCell { text, sort_value: Some(value.unwrap_or(-1.0)), tone: Tone::Plain }
    }

    pub(super) fn count(value: Option<u64>) -> TableCell {
        TableCell::number(value.map(|value| value as f64), |value| format!("{value:.0}"))
    }

    /// Returns the cell with `tone` if `condition` holds, and unchanged otherwise.
    pub(super) fn with_tone_if(self, tone: Tone, condition: bool) -> TableCell {
        if condition { TableCell { tone, ..self } } else { self }
    }

    /// Orders numbers from the largest to the smallest, and texts in ascending order.
    fn compare(&self, other: &TableCell) -> Ordering {
        match (self.sort_value, other.sort_value) {
            (Some(left), Some(right)) => right.total_cmp(&left),
            _ => self.text.cmp(&other.text),
        }
    }
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) title: &'static str,
    /// The minimum width. It keeps the layout from shifting whenever a number gains a digit.
    pub(super) min_width: usize,
    /// Whether cells may be truncated down to `min_width` on a narrow screen.
    pub(super) can_shrink: bool,
    /// On a narrow screen, the columns with the highest value are dropped first.
    pub(super) drop_priority: u8,
    /// Whether the column holds numbers, which are right-aligned.
    pub(super) is_number: bool,
}

pub(super) const fn text_column(
    title: &'static str,
    min_width: usize,
    drop_priority: u8,
) -> Column {
    Column { title, min_width, can_shrink: false, drop_priority, is_number: false }
}

/// Returns a column whose texts may be long, and are truncated on a narrow screen.
pub(super) const fn long_text_column(
    title: &'static str,
    min_width: usize,
    drop_priority: u8,
) -> Column {
    Column { title, min_width, can_shrink: true, drop_priority, is_number: false }
}

pub(super) const fn number_column(
    title: &'static str,
    min_width: usize,
    drop_priority: u8,
) -> Column {
    Column { title, min_width, can_shrink: false, drop_priority, is_number: true }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Row {
    /// Identifies the row across polls.
    pub(super) key: String,
    /// One cell for each column.
    pub(super) cells: Vec<TableCell>,
    /// In a backend's row, a request that addresses that backend. Its command is a placeholder,
    /// which is replaced by the one that the user chooses.
    pub(super) backend: Option<BackendRequest>,
}

impl Row {
    /// Whether any cell contains `text`, ignoring the cell's case. `text` must be lowercase.
    fn contains_text(&self, text: &str) -> bool {
        text.is_empty() || self.cells.iter().any(|cell| cell.text.to_lowercase().contains(text))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sort {
    /// The index of the column to sort by; `None` keeps the order in which the service lists rows.
    pub(super) column: Option<usize>,
    pub(super) reversed: bool,
}

/// Keeps the rows that contain `filter`, ignoring case, and sorts them.
pub(super) fn filter_and_sort(mut rows: Vec<Row>, filter: &str, sort: Sort) -> Vec<Row> {
    let filter = filter.to_lowercase();
    rows.retain(|row| row.contains_text(&filter));
    if let Some(column) = sort.column {
        // A stable sort: equal rows do not change places at every sample.
        rows.sort_by(|left, right| match (left.cells.get(column), right.cells.get(column)) {
            (Some(left), Some(right)) => left.compare(right),
            _ => Ordering::Equal,
        });
    }
    if sort.reversed {
        rows.reverse();
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::{Row, Sort, TableCell, Tone, filter_and_sort};

    #[test]
    fn rows_sort_by_size_or_by_letter_and_a_filter_checks_every_cell() {
        let row = |name: &str, count: Option<u64>| Row {
            key: name.to_owned(),
            cells: vec![TableCell::text(name, Tone::Plain), TableCell::count(count)],
            backend: None,
        };
        let rows = vec![row("b", Some(9)), row("a", None), row("C", Some(10)), row("d", Some(9))];
        let keys = |filter: &str, column, reversed| -> String {
            let rows = filter_and_sort(rows.clone(), filter, Sort { column, reversed });
            rows.into_iter().map(|row| row.key).collect()
        };
        assert_eq!(keys("", None, false), "baCd");
        assert_eq!(keys("", Some(1), false), "Cbda");
        assert_eq!(keys("", Some(1), true), "adbC");
        assert_eq!(keys("", Some(0), false), "Cabd");
        assert_eq!(keys("9", None, false), "bd");
        assert_eq!(keys("c", None, false), "C");
    }

    #[test]
    fn text_from_elsewhere_cannot_move_the_cursor() {
        assert_eq!(TableCell::text("a\u{1b}[2J\nb", Tone::Plain).text, r"a\u{1b}[2J\nb");
    }
}
