//! The parts of a table of `rustbalance top`: columns, rows, and cells that know how they sort.

use std::cmp::Ordering;

use rustbalance_admin::BackendRequest;

/// What a cell tells besides its words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tone {
    #[default]
    Plain,
    Good,
    /// Something is under way.
    Busy,
    Bad,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Cell {
    pub(super) text: String,
    /// What it sorts by, for a number; unknown ones sort below 0.
    weight: Option<f64>,
    pub(super) tone: Tone,
}

impl Cell {
    /// Words. Characters that would move the cursor are replaced.
    pub(super) fn text(text: &str, tone: Tone) -> Cell {
        let printable = |letter: char| if letter.is_control() { '?' } else { letter };
        Cell { text: text.chars().map(printable).collect(), weight: None, tone }
    }

    /// Words that sort by a number, the largest first.
    pub(super) fn ranked(text: &str, weight: f64) -> Cell {
        Cell { weight: Some(weight), ..Cell::text(text, Tone::Plain) }
    }

    /// A number that may not be known, as `show` writes it.
    pub(super) fn number(value: Option<f64>, show: fn(f64) -> String) -> Cell {
        let text = value.map_or_else(|| "-".to_owned(), show);
        Cell { text, weight: Some(value.unwrap_or(-1.0)), tone: Tone::Plain }
    }

    pub(super) fn count(value: Option<u64>) -> Cell {
        Cell::number(value.map(|value| value as f64), |value| format!("{value:.0}"))
    }

    /// With another tone where `is` says so.
    pub(super) fn with(self, tone: Tone, is: bool) -> Cell {
        if is { Cell { tone, ..self } } else { self }
    }

    /// Numbers come with the largest first, words as in a dictionary.
    fn order(&self, other: &Cell) -> Ordering {
        match (self.weight, other.weight) {
            (Some(one), Some(two)) => two.total_cmp(&one),
            _ => self.text.cmp(&other.text),
        }
    }
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) title: &'static str,
    /// Its least width, so that it does not move whenever a number gets a digit.
    pub(super) width: usize,
    /// Whether its cells may be cut down to this width.
    pub(super) is_elastic: bool,
    /// Which columns go first where there is no room: those with the highest number.
    pub(super) rank: u8,
    /// Whether its cells end at its right side.
    pub(super) is_number: bool,
}

pub(super) const fn words(title: &'static str, width: usize, rank: u8) -> Column {
    Column { title, width, is_elastic: false, rank, is_number: false }
}

/// A column of words that may be long.
pub(super) const fn names(title: &'static str, width: usize, rank: u8) -> Column {
    Column { title, width, is_elastic: true, rank, is_number: false }
}

pub(super) const fn numbers(title: &'static str, width: usize, rank: u8) -> Column {
    Column { title, width, is_elastic: false, rank, is_number: true }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Row {
    /// Identifies the row across polls.
    pub(super) key: String,
    /// One for each column.
    pub(super) cells: Vec<Cell>,
    /// The backend that it shows; its command is `ready`.
    pub(super) backend: Option<BackendRequest>,
}

impl Row {
    /// Whether one of its cells has `text` in it, which is in small letters.
    fn has(&self, text: &str) -> bool {
        text.is_empty() || self.cells.iter().any(|cell| cell.text.to_lowercase().contains(text))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sort {
    /// The column; `None` for the order of the status document.
    pub(super) column: Option<usize>,
    pub(super) reversed: bool,
}

/// Leave out the rows without `filter`, and sort the others.
pub(super) fn arrange(mut rows: Vec<Row>, filter: &str, sort: Sort) -> Vec<Row> {
    let filter = filter.to_lowercase();
    rows.retain(|row| row.has(&filter));
    if let Some(column) = sort.column {
        // A stable sort: equal rows do not change places at every sample.
        rows.sort_by(|one, two| match (one.cells.get(column), two.cells.get(column)) {
            (Some(one), Some(two)) => one.order(two),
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
    use super::{Cell, Row, Sort, Tone, arrange};

    #[test]
    fn rows_sort_by_size_or_by_letter_and_a_filter_checks_every_cell() {
        let row = |name: &str, count: Option<u64>| Row {
            key: name.to_owned(),
            cells: vec![Cell::text(name, Tone::Plain), Cell::count(count)],
            backend: None,
        };
        let rows = vec![row("b", Some(9)), row("a", None), row("C", Some(10)), row("d", Some(9))];
        let keys = |filter: &str, column, reversed| -> String {
            let rows = arrange(rows.clone(), filter, Sort { column, reversed });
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
        assert_eq!(Cell::text("a\u{1b}[2J\nb", Tone::Plain).text, "a?[2J?b");
    }
}
