//! `rustbalance events`: prints the event log of the running service, and with `--follow` keeps
//! printing new events.

use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use rustbalance_admin::client::{self, AskError};
use rustbalance_status::EventStatus;
use rustbalance_types::text::escape_control;

use crate::args::Target;
use crate::errors::Context as _;
use crate::limits;
use crate::output::{finish, with_socket};

/// Arguments of `events`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance events\n  \
        rustbalance events --last 20 --follow\n  \
        rustbalance events --json | jq 'select(.level != \"info\")'\n\n\
        The running service keeps the last 1,000 lines of its log from the level info up, without \
        onion addresses, relays and clients. JSON is one object a line: number, at, level, \
        service, text. With --follow it goes on until it is interrupted, also over a restart or an \
        upgrade of the service: the numbers then start again.")]
pub(crate) struct EventsArgs {
    /// Keep printing new events
    #[arg(long, short)]
    pub(crate) follow: bool,

    /// Print only this many of the past events
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(0..=limits::EVENTS_MAX as u64)
    )]
    pub(crate) last: Option<u64>,

    /// Print JSON, an object a line
    #[arg(long)]
    pub(crate) json: bool,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance events`.
pub(crate) fn run(args: &EventsArgs) -> ExitCode {
    with_socket(&args.target, |socket| finish(print_events(socket, args)))
}

/// Prints the past events and, with `--follow`, all later ones. Only the first request may fail the
/// command: afterwards it waits for a service that does not answer.
fn print_events(socket: &Path, args: &EventsArgs) -> anyhow::Result<()> {
    let mut cursor = EventCursor::default();
    let mut events = fetch_new(socket, &mut cursor)?;
    if let Some(last) = args.last {
        let last = usize::try_from(last).unwrap_or(usize::MAX);
        events.drain(..events.len().saturating_sub(last));
    }
    let mut is_unreachable = false;
    loop {
        match print(&events, args.json) {
            // The reader has left, as with `| head`.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
            printed => printed.context("cannot write to standard output")?,
        }
        if !args.follow {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(limits::WATCH_MS));
        events = match fetch_new(socket, &mut cursor) {
            Ok(events) => {
                is_unreachable = false;
                events
            }
            Err(error) => {
                if !is_unreachable {
                    eprintln!("rustbalance: {error}; waiting for it");
                }
                is_unreachable = true;
                Vec::new()
            }
        };
    }
}

/// Fetches the events that have not been printed yet.
fn fetch_new(socket: &Path, cursor: &mut EventCursor) -> Result<Vec<EventStatus>, AskError> {
    loop {
        match cursor.advance(client::events(socket, cursor.request_after())?) {
            Some((events, lost)) => {
                if lost > 0 {
                    eprintln!("rustbalance: {lost} events are missing: they came too fast");
                }
                return Ok(events);
            }
            None => eprintln!("rustbalance: the service has restarted; event numbers start again"),
        }
    }
}

/// How far the event log has been printed.
///
/// Each request asks for the last printed event again. That reveals a restart of the service,
/// because a new process numbers its events from the start.
#[derive(Default)]
struct EventCursor {
    /// The last printed event; `None` before the first.
    last: Option<EventStatus>,
}

impl EventCursor {
    /// Returns the event number to send in the next request. The answer has all later events.
    fn request_after(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.number.saturating_sub(1))
    }

    /// Moves the cursor past the fetched `events`. Returns those that are new, and the number of
    /// events that the log dropped before they could be fetched. Returns `None` if the service has
    /// restarted; the next request then starts at the first event of the new process.
    fn advance(&mut self, mut events: Vec<EventStatus>) -> Option<(Vec<EventStatus>, u64)> {
        let mut lost = 0;
        if let Some(last) = &self.last {
            match events.first() {
                Some(first) if first == last => drop(events.remove(0)),
                Some(first) if first.number > last.number => lost = first.number - last.number - 1,
                _ => {
                    self.last = None;
                    return None;
                }
            }
        }
        if let Some(newest) = events.last() {
            self.last = Some(newest.clone());
        }
        Some((events, lost))
    }
}

fn print(events: &[EventStatus], as_json: bool) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    for event in events {
        let line = if as_json { serde_json::to_string(event)? } else { format_event(event) };
        writeln!(out, "{line}")?;
    }
    out.flush()
}

/// Formats an event as one line. Control characters are escaped, so that untrusted text cannot move
/// the terminal's cursor.
fn format_event(event: &EventStatus) -> String {
    let EventStatus { at, level, service, text, .. } = event;
    let service = service.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
    escape_control(&format!("{at}  {level:<5}  {service}{text}"))
}

#[cfg(test)]
mod tests {

    use rustbalance_status::EventStatus;

    use super::{EventCursor, format_event};

    /// Returns event `number` of `process`.
    fn event(number: u64, process: &str) -> EventStatus {
        EventStatus {
            number,
            at: "2026-01-01T00:00:00Z".to_owned(),
            level: "info".to_owned(),
            service: None,
            text: format!("{process} {number}"),
        }
    }

    /// Returns the events after `after` of a process that holds the events `from` to `to`.
    fn answer(process: &str, from: u64, to: u64, after: u64) -> Vec<EventStatus> {
        (from.max(after + 1)..=to).map(|number| event(number, process)).collect()
    }

    #[test]
    fn each_event_is_told_once_also_over_a_change_of_the_process() {
        let mut cursor = EventCursor::default();
        let mut poll = |process: &str, from, to| {
            let answer = answer(process, from, to, cursor.request_after());
            let (new, lost) = cursor.advance(answer)?;
            Some((new.iter().map(|event| event.number).collect::<Vec<_>>(), lost))
        };
        assert_eq!(poll("old", 1, 3), Some((vec![1, 2, 3], 0)));
        assert_eq!(poll("old", 1, 3), Some((vec![], 0)));
        assert_eq!(poll("old", 2, 5), Some((vec![4, 5], 0)));
        assert_eq!(poll("old", 9, 10), Some((vec![9, 10], 3)), "three were dropped");
        // The new process has fewer events, or as many.
        assert_eq!(poll("new", 1, 2), None);
        assert_eq!(poll("new", 1, 2), Some((vec![1, 2], 0)));
        assert_eq!(poll("newer", 1, 7), None);
        assert_eq!(poll("newer", 1, 7).map(|(new, _)| new.len()), Some(7));
    }

    #[test]
    fn a_process_without_events_is_asked_again_from_the_beginning() {
        let mut cursor = EventCursor::default();
        assert_eq!(cursor.advance(Vec::new()), Some((Vec::new(), 0)));
        assert_eq!(cursor.request_after(), 0);
        assert!(cursor.advance(vec![event(1, "a")]).is_some());
        assert_eq!(cursor.advance(Vec::new()), None, "it had an event");
        assert_eq!(cursor.advance(Vec::new()), Some((Vec::new(), 0)));
    }

    #[test]
    fn an_event_is_one_line_whatever_a_backend_has_said() {
        let mut event = event(1, "two\nlines and \u{1b}[31mred");
        event.service = Some("main".to_owned());
        assert_eq!(
            format_event(&event),
            "2026-01-01T00:00:00Z  info   main: two\\nlines and \\u{1b}[31mred 1"
        );
    }
}
