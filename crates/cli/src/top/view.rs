//! The state of `rustbalance top`, and what keys and samples do to it. Reads no clock, no terminal
//! and no socket: the loop of [`super`] does, and tests drive this by events.

use ratatui_crossterm::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use rustbalance_admin::{BackendCommand, BackendRequest};

use super::cells::{Row, Sort, arrange};
use super::rows::{TABLES, TopTable};
use super::sample::{StatusSample, StatusSamples};
use crate::limits;

#[derive(Debug)]
pub(super) enum TopEvent {
    Polled(Result<Box<StatusSample>, String>),
    /// A command was carried out, or refused.
    Answered(Result<String, String>),
    Key(KeyEvent),
    End,
}

#[derive(Debug, PartialEq)]
pub(super) enum Task {
    Nothing,
    /// Draw everything anew: another program has written to the terminal.
    Redraw,
    Send(BackendRequest),
    End,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum InputMode {
    /// Browse the tables.
    Watch,
    Filter,
    Help,
    /// Answer whether this command is meant.
    Confirm(BackendRequest),
}

/// The sort order, selection and scroll position of one table.
#[derive(Debug, Default)]
pub(super) struct TableView {
    pub(super) sort: Sort,
    /// The key of the selected row; the first one where it is not there.
    pub(super) selected: String,
    /// How many rows are above the screen.
    pub(super) above: usize,
}

/// Everything that a frame is drawn from.
#[derive(Debug)]
pub(super) struct View {
    /// What is known of the service; `None` before the first answer.
    pub(super) samples: Option<StatusSamples>,
    /// Why there is no newer sample.
    pub(super) trouble: Option<String>,
    pub(super) mode: InputMode,
    /// Which table keys are for.
    pub(super) active: usize,
    /// One for each of [`TABLES`].
    pub(super) shown: [TableView; TABLES.len()],
    /// What a row must contain.
    pub(super) filter: String,
    /// What the last command has led to.
    pub(super) notice: Option<Result<String, String>>,
}

impl View {
    pub(super) fn new() -> View {
        View {
            samples: None,
            trouble: None,
            mode: InputMode::Watch,
            active: 0,
            shown: Default::default(),
            filter: String::new(),
            notice: None,
        }
    }

    pub(super) fn apply(&mut self, event: TopEvent) -> Task {
        match event {
            TopEvent::Polled(Ok(sample)) => {
                self.samples = Some(StatusSamples::after(self.samples.take(), *sample));
                self.trouble = None;
            }
            TopEvent::Polled(Err(trouble)) => self.trouble = Some(trouble),
            TopEvent::Answered(result) => self.notice = Some(result),
            TopEvent::Key(key) => return self.key(key),
            TopEvent::End => return Task::End,
        }
        Task::Nothing
    }

    pub(super) fn rows(&self, place: usize) -> Vec<Row> {
        let rows =
            self.samples.as_ref().map(|samples| TABLES[place].rows(samples)).unwrap_or_default();
        arrange(rows, &self.filter, self.shown[place].sort)
    }

    pub(super) fn selected(&self, place: usize, rows: &[Row]) -> usize {
        rows.iter().position(|row| row.key == self.shown[place].selected).unwrap_or_default()
    }

    fn key(&mut self, key: KeyEvent) -> Task {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return match key.code {
                KeyCode::Char('c') => Task::End,
                KeyCode::Char('l') => Task::Redraw,
                _ => Task::Nothing,
            };
        }
        self.notice = None;
        match std::mem::replace(&mut self.mode, InputMode::Watch) {
            InputMode::Watch => return self.watch(key.code),
            InputMode::Filter => self.type_filter(key.code),
            // Any key closes it.
            InputMode::Help => {}
            InputMode::Confirm(request) => {
                if matches!(key.code, KeyCode::Char('y' | 'Y')) {
                    return Task::Send(request);
                }
            }
        }
        Task::Nothing
    }

    /// A key while nothing is asked.
    fn watch(&mut self, code: KeyCode) -> Task {
        match code {
            KeyCode::Char('q') => return Task::End,
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => self.mode = InputMode::Help,
            KeyCode::Char('/') => self.mode = InputMode::Filter,
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Tab => self.active = (self.active + 1) % TABLES.len(),
            KeyCode::BackTab => self.active = (self.active + TABLES.len() - 1) % TABLES.len(),
            KeyCode::Char(digit @ '1'..='3') => self.active = digit as usize - '1' as usize,
            KeyCode::Up | KeyCode::Char('k') => self.select(|at| at.saturating_sub(1)),
            KeyCode::Down | KeyCode::Char('j') => self.select(|at| at + 1),
            KeyCode::PageUp => self.select(|at| at.saturating_sub(10)),
            KeyCode::PageDown => self.select(|at| at + 10),
            KeyCode::Home | KeyCode::Char('g') => self.select(|_| 0),
            KeyCode::End | KeyCode::Char('G') => self.select(|_| usize::MAX),
            KeyCode::Char('s') => self.sort_by_next(),
            KeyCode::Char('S') => self.shown[self.active].sort.reversed ^= true,
            KeyCode::Char('d') => self.ask(BackendCommand::Drain),
            KeyCode::Char('m') => self.ask(BackendCommand::Maintenance),
            KeyCode::Char('r') => self.ask(BackendCommand::Ready),
            _ => {}
        }
        Task::Nothing
    }

    fn type_filter(&mut self, code: KeyCode) {
        match code {
            KeyCode::Enter | KeyCode::Tab => return,
            KeyCode::Esc => return self.filter.clear(),
            KeyCode::Backspace => {
                self.filter.pop();
            }
            KeyCode::Char(letter) if self.filter.chars().count() < limits::TOP_FILTER_CHARS_MAX => {
                self.filter.push(letter);
            }
            _ => {}
        }
        self.mode = InputMode::Filter;
    }

    fn select(&mut self, step: impl FnOnce(usize) -> usize) {
        let rows = self.rows(self.active);
        let to = step(self.selected(self.active, &rows)).min(rows.len().saturating_sub(1));
        if let Some(row) = rows.get(to) {
            self.shown[self.active].selected.clone_from(&row.key);
        }
    }

    /// Sort by the next column that is shown; after the last one, not at all.
    fn sort_by_next(&mut self) {
        let table = TABLES[self.active];
        let rows = self.samples.as_ref().map(|samples| table.rows(samples)).unwrap_or_default();
        let sort = &mut self.shown[self.active].sort;
        let first = sort.column.map_or(0, |column| column + 1);
        let next = (first..table.columns().len()).find(|column| !table.is_idle(*column, &rows));
        *sort = Sort { column: next, reversed: false };
    }

    /// Ask whether the selected backend shall get this command.
    fn ask(&mut self, order: BackendCommand) {
        let rows = self.rows(self.active);
        let row = rows.get(self.selected(self.active, &rows));
        match row.and_then(|row| row.backend.clone()) {
            Some(backend) => self.mode = InputMode::Confirm(BackendRequest { order, ..backend }),
            None if TABLES[self.active] == TopTable::Backends => {
                self.notice = Some(Err("there is no backend here".to_owned()));
            }
            // The next time it means the row that can be seen.
            None => {
                let backends = TABLES.iter().position(|table| *table == TopTable::Backends);
                self.active = backends.unwrap_or_default();
                self.notice = Some(Ok("select a backend, then press the key again".to_owned()));
            }
        }
    }
}
