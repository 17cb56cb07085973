//! The state of the screen of `rustbalance top`, and how key presses and status samples change it.
//! This file does no I/O and reads no clock. The event loop in [`super`] does that, so tests can
//! drive a [`View`] with events alone.

use ratatui_crossterm::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use rustbalance_admin::traffic::CircuitAction;
use rustbalance_admin::{BackendCommand, BackendRequest};

use super::cells::{Row, Sort, filter_and_sort};
use super::command::TopCommand;
use super::rows::{TABLES, TopTable};
use super::sample::{StatusSample, StatusSamples};
use crate::limits;

/// An input to [`View::apply`].
#[derive(Debug)]
pub(super) enum TopEvent {
    /// The result of polling the service: a status sample, or an error message.
    Polled(Result<Box<StatusSample>, String>),
    /// The service has carried out or refused a command. Both cases have a message to show.
    CommandResult(Result<String, String>),
    Key(KeyEvent),
    End,
}

/// The action that the event loop has to take after [`View::apply`].
#[derive(Debug, PartialEq)]
pub(super) enum LoopAction {
    Nothing,
    /// Clear and redraw the screen (Ctrl-L), in case another program has written to the terminal.
    Redraw,
    /// Send this command to the service.
    Send(TopCommand),
    End,
}

/// Determines how the next key press is interpreted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum InputMode {
    /// Browse the tables.
    #[default]
    Browse,
    /// Type the text by which rows are filtered.
    Filter,
    /// Read the list of key bindings.
    Help,
    /// Confirm or cancel this command.
    Confirm(TopCommand),
}

/// The sort order, selection and scroll position of one table.
#[derive(Debug, Default)]
pub(super) struct TableView {
    pub(super) sort: Sort,
    /// The [`Row::key`] of the selected row. If no row has this key, the first row is selected.
    pub(super) selected_key: String,
    /// The number of rows that are scrolled off the top.
    pub(super) rows_above: usize,
}

/// Everything that a frame is drawn from.
#[derive(Debug, Default)]
pub(super) struct View {
    /// The last two status samples; `None` before the service's first answer.
    pub(super) samples: Option<StatusSamples>,
    /// The error of the last poll, if that has failed.
    pub(super) poll_error: Option<String>,
    pub(super) mode: InputMode,
    /// The index in [`TABLES`] of the table that key presses act on.
    pub(super) active: usize,
    /// The state of each table, in the order of [`TABLES`].
    pub(super) tables: [TableView; TABLES.len()],
    /// Only rows that contain this text are shown.
    pub(super) filter: String,
    /// A message for the footer, such as the result of the last command. A key press clears it.
    pub(super) notice: Option<Result<String, String>>,
}

impl View {
    pub(super) fn apply(&mut self, event: TopEvent) -> LoopAction {
        match event {
            TopEvent::Polled(Ok(sample)) => {
                match &mut self.samples {
                    Some(samples) if samples.latest.status.pid == sample.status.pid => {
                        samples.note(sample.at, *sample);
                    }
                    samples => *samples = Some(StatusSamples::new(sample.at, *sample)),
                }
                self.poll_error = None;
            }
            TopEvent::Polled(Err(error)) => self.poll_error = Some(error),
            TopEvent::CommandResult(result) => self.notice = Some(result),
            TopEvent::Key(key) => return self.handle_key(key),
            TopEvent::End => return LoopAction::End,
        }
        LoopAction::Nothing
    }

    /// Returns all rows of `TABLES[table_index]`, in the order of the status.
    pub(super) fn all_rows(&self, table_index: usize) -> Vec<Row> {
        self.samples.as_ref().map(|samples| TABLES[table_index].rows(samples)).unwrap_or_default()
    }

    /// Returns the filtered and sorted rows of `TABLES[table_index]`.
    pub(super) fn rows(&self, table_index: usize) -> Vec<Row> {
        filter_and_sort(self.all_rows(table_index), &self.filter, self.tables[table_index].sort)
    }

    pub(super) fn selected_index(&self, table_index: usize, rows: &[Row]) -> usize {
        rows.iter()
            .position(|row| row.key == self.tables[table_index].selected_key)
            .unwrap_or_default()
    }

    fn handle_key(&mut self, key: KeyEvent) -> LoopAction {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return match key.code {
                KeyCode::Char('c') => LoopAction::End,
                KeyCode::Char('l') => LoopAction::Redraw,
                _ => LoopAction::Nothing,
            };
        }
        self.notice = None;
        match std::mem::replace(&mut self.mode, InputMode::Browse) {
            InputMode::Browse => return self.handle_browse_key(key.code),
            InputMode::Filter => self.handle_filter_key(key.code),
            // Any key closes the help.
            InputMode::Help => {}
            InputMode::Confirm(request) => {
                if matches!(key.code, KeyCode::Char('y' | 'Y')) {
                    return LoopAction::Send(request);
                }
            }
        }
        LoopAction::Nothing
    }

    /// Handles a key press in [`InputMode::Browse`].
    fn handle_browse_key(&mut self, code: KeyCode) -> LoopAction {
        match code {
            KeyCode::Char('q') => return LoopAction::End,
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => self.mode = InputMode::Help,
            KeyCode::Char('/') => self.mode = InputMode::Filter,
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Tab => self.active = (self.active + 1) % TABLES.len(),
            KeyCode::BackTab => self.active = (self.active + TABLES.len() - 1) % TABLES.len(),
            KeyCode::Char(digit @ '1'..='4') => self.active = digit as usize - '1' as usize,
            KeyCode::Up | KeyCode::Char('k') => {
                self.move_selection(|index| index.saturating_sub(1))
            }
            KeyCode::Down | KeyCode::Char('j') => self.move_selection(|index| index + 1),
            KeyCode::PageUp => self.move_selection(|index| index.saturating_sub(10)),
            KeyCode::PageDown => self.move_selection(|index| index + 10),
            KeyCode::Home | KeyCode::Char('g') => self.move_selection(|_| 0),
            KeyCode::End | KeyCode::Char('G') => self.move_selection(|_| usize::MAX),
            KeyCode::Char('s') => self.sort_by_next_column(),
            KeyCode::Char('S') => self.tables[self.active].sort.reversed ^= true,
            KeyCode::Char('d') => self.ask_about_backend(BackendCommand::Drain),
            KeyCode::Char('m') => self.ask_about_backend(BackendCommand::Maintenance),
            KeyCode::Char('r') => self.ask_about_backend(BackendCommand::Ready),
            KeyCode::Char('b') => self.ask_about_circuit(CircuitAction::Ban),
            KeyCode::Char('c') => self.ask_about_circuit(CircuitAction::Close),
            _ => {}
        }
        LoopAction::Nothing
    }

    fn handle_filter_key(&mut self, code: KeyCode) {
        match code {
            KeyCode::Enter | KeyCode::Tab => return,
            KeyCode::Esc => return self.filter.clear(),
            KeyCode::Backspace => {
                self.filter.pop();
            }
            KeyCode::Char(character)
                if self.filter.chars().count() < limits::TOP_FILTER_CHARS_MAX =>
            {
                self.filter.push(character);
            }
            _ => {}
        }
        self.mode = InputMode::Filter;
    }

    /// Moves the active table's selection. `step` maps the selected row's index to the new index.
    fn move_selection(&mut self, step: impl FnOnce(usize) -> usize) {
        let rows = self.rows(self.active);
        let new_index =
            step(self.selected_index(self.active, &rows)).min(rows.len().saturating_sub(1));
        if let Some(row) = rows.get(new_index) {
            self.tables[self.active].selected_key.clone_from(&row.key);
        }
    }

    /// Sorts the active table by its next column, skipping redundant ones. After the last column,
    /// the table returns to its unsorted order.
    fn sort_by_next_column(&mut self) {
        let table = TABLES[self.active];
        let rows = self.all_rows(self.active);
        let sort = &mut self.tables[self.active].sort;
        let first = sort.column.map_or(0, |column| column + 1);
        let next =
            (first..table.columns().len()).find(|column| !table.is_redundant(*column, &rows));
        *sort = Sort { column: next, reversed: false };
    }

    fn ask_about_backend(&mut self, order: BackendCommand) {
        self.ask(TopTable::Backends, "backend", |row| {
            Some(TopCommand::Backend(BackendRequest { order, ..row.backend.clone()? }))
        });
    }

    fn ask_about_circuit(&mut self, action: CircuitAction) {
        self.ask(TopTable::Circuits, "circuit", |row| {
            Some(TopCommand::Circuit(row.key.parse().ok()?, action))
        });
    }

    /// Asks the user to confirm the `command` for the selected row of `table`. If another table is
    /// active, switches first, so that the user sees which row the command would apply to.
    fn ask(
        &mut self,
        table: TopTable,
        noun: &str,
        command: impl FnOnce(&Row) -> Option<TopCommand>,
    ) {
        if TABLES[self.active] != table {
            self.active = TABLES.iter().position(|other| *other == table).unwrap_or_default();
            self.notice = Some(Ok(format!("select a {noun}, then press the key again")));
            return;
        }
        let rows = self.rows(self.active);
        match rows.get(self.selected_index(self.active, &rows)).and_then(command) {
            Some(command) => self.mode = InputMode::Confirm(command),
            None => self.notice = Some(Err(format!("there is no {noun} here"))),
        }
    }
}
