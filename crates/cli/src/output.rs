//! The output that subcommands share: error messages with their exit codes, requests to the admin
//! socket whose answer is printed, and the formats of tables and their cells.

mod filter;

use std::fmt::{self, Display};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

use rustbalance_admin::client::AskError;
use rustbalance_status::view::format_bytes;
pub(crate) use rustbalance_status::view::variant_name;
use rustbalance_types::text::escape_control;
use zeroize::Zeroizing;

pub(crate) use self::filter::{StandardStream, redact_panics};
use crate::args::{EXIT_FAILED, Target};
use crate::target::socket;

/// A table with a row for each item, which is built column by column.
pub(crate) struct TextTable<T> {
    items: Vec<T>,
    /// The titles, and then the cells of each item.
    rows: Vec<Vec<String>>,
}

impl<T: Copy> TextTable<T> {
    /// Returns a table of `items` that has no column yet.
    pub(crate) fn new(items: impl IntoIterator<Item = T>) -> TextTable<T> {
        let items: Vec<T> = items.into_iter().collect();
        TextTable { rows: vec![Vec::new(); 1 + items.len()], items }
    }

    /// Appends a column. `cell` returns an item's value in that column.
    pub(crate) fn column<C: Display>(mut self, title: &str, cell: impl Fn(T) -> C) -> TextTable<T> {
        self.rows[0].push(title.to_owned());
        for (row, item) in self.rows[1..].iter_mut().zip(&self.items) {
            row.push(escape_control(&cell(*item).to_string()));
        }
        self
    }

    /// Formats the table.
    pub(crate) fn render(self) -> String {
        table(&self.rows)
    }
}

/// Standard output. A reader that has left, as with `| head`, is no failure: the rest of the text
/// is dropped.
pub(crate) struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = io::stdout().write_all(&StandardStream::Output.filter(bytes));
        unless_reader_has_left(written).map(|()| bytes.len())
    }

    fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        // The default method writes in pieces, which could split an onion address.
        self.write_all(Zeroizing::new(text.to_string()).as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        unless_reader_has_left(io::stdout().flush())
    }
}

/// Standard error. In this crate, `eprintln!` and `eprint!` write to it too.
pub(crate) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(&StandardStream::Error.filter(bytes)).map(|()| bytes.len())
    }

    fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(text.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes to [`Stderr`]. If that is closed, the exit code alone reports an error.
pub(crate) fn write_stderr(text: fmt::Arguments<'_>) {
    let _ = Stderr.write_fmt(text);
}

fn unless_reader_has_left(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other,
    }
}

/// The first failure of [`print_stdout`].
static PRINT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Writes `text` to [`Stdout`]. A failure must not stop a command between two of its changes, so
/// [`report_lost_output`] reports it at the end.
pub(crate) fn print_stdout(text: &str) {
    if let Err(error) = Stdout.write_all(text.as_bytes()).and_then(|()| Stdout.flush()) {
        PRINT_ERROR.get_or_init(|| error);
    }
}

/// Returns a command's exit code, which is no success if [`print_stdout`] has failed.
pub(crate) fn report_lost_output(code: ExitCode) -> ExitCode {
    let Some(error) = PRINT_ERROR.get() else { return code };
    let failed = fail(EXIT_FAILED, format_args!("cannot write to standard output: {error}"));
    if code == ExitCode::SUCCESS { failed } else { code }
}

/// Prints an error message, and returns `code` as the command's exit code.
pub(crate) fn fail(code: u8, message: impl Display) -> ExitCode {
    eprintln!("rustbalance: {message}");
    ExitCode::from(code)
}

/// Returns the exit code for a command's result, and prints its error if there is one.
pub(crate) fn finish(result: Result<(), impl Display>) -> ExitCode {
    result.map_or_else(|error| fail(EXIT_FAILED, error), |()| ExitCode::SUCCESS)
}

/// Calls `command` with the admin socket of the process that `target` names, and returns its exit
/// code.
pub(crate) fn with_socket(target: &Target, command: impl FnOnce(&Path) -> ExitCode) -> ExitCode {
    match socket(target) {
        Ok(socket) => command(&socket),
        Err(error) => error.report(),
    }
}

/// Calls `request` with the admin socket of the process that `target` names. Prints the answer as
/// `render` formats it, and returns the command's exit code.
pub(crate) fn show<T>(
    target: &Target,
    request: impl FnOnce(&Path) -> Result<T, AskError>,
    render: impl FnOnce(&T) -> String,
) -> ExitCode {
    show_and_judge(target, request, render, |_| true)
}

/// Like [`show`], but the exit code is 1 if `is_success` returns false for the answer.
pub(crate) fn show_and_judge<T>(
    target: &Target,
    request: impl FnOnce(&Path) -> Result<T, AskError>,
    render: impl FnOnce(&T) -> String,
    is_success: impl FnOnce(&T) -> bool,
) -> ExitCode {
    with_socket(target, |socket| {
        let answer = match request(socket) {
            Ok(answer) => answer,
            Err(error) => return fail(EXIT_FAILED, error),
        };
        print_stdout(&render(&answer));
        if is_success(&answer) { ExitCode::SUCCESS } else { ExitCode::from(EXIT_FAILED) }
    })
}

/// Formats a value as indented JSON, with a final newline. If that fails, returns the error's text.
pub(crate) fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string_pretty(value).map_or_else(|error| error.to_string(), |text| text + "\n")
}

/// Formats a value, or `-` if it is unknown.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns a text without control characters, or `-` if it is unknown.
pub(crate) fn text_or_dash(text: Option<&str>) -> String {
    escape_control(text.unwrap_or("-"))
}

/// Formats a byte count with a decimal unit, or `-` if it is unknown.
pub(crate) fn bytes(value: Option<u64>) -> String {
    or_dash(value.map(format_bytes))
}

/// Formats rows as a table, each column as wide as its widest cell.
fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
    };
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        let line = cells.collect::<Vec<_>>().join("  ");
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{TextTable, bytes, table};

    #[test]
    fn a_table_has_its_titles_even_without_items() {
        let render = |words: &[&str]| {
            let table = TextTable::new(words).column("word", |word| word);
            table.column("length", |word| word.len()).render()
        };
        assert_eq!(render(&["onion"]), "word   length\nonion  5\n");
        assert_eq!(render(&[]), "word  length\n");
    }

    #[test]
    fn amounts_are_short_and_tables_are_aligned() {
        assert_eq!(bytes(Some(999)), "999 B");
        assert_eq!(bytes(Some(14_433)), "14.4 kB");
        assert_eq!(bytes(None), "-");
        let rows =
            vec![vec!["a".to_owned(), "bb".to_owned()], vec!["ccc".to_owned(), String::new()]];
        assert_eq!(table(&rows), "a    bb\nccc\n");
    }
}
