//! Sets up the binary's log: its destination, format and level.
//!
//! The log goes to standard error ([`crate::log_writer`]). Unless `[log] format` is set, the format
//! is plain text on a terminal, journald's native fields ([`crate::journal`]) if standard error is
//! connected to the journal, and JSON lines otherwise. A library's repeated warning is logged once
//! a minute ([`crate::log_repeats`]).
//!
//! By default RustBalance logs from `info` up, and arti from `warn` up. `[log] level` takes
//! tracing's directives, for example `rustbalance=debug,tor_guardmgr=info`. `RUSTBALANCE_LOG`
//! overrides that key, and `rustbalance log` changes the directives at run time.
//!
//! Lines at `info` and above also go to the event log ([`crate::event_log`]), which keeps the
//! newest of them in memory for `rustbalance events`.

use std::io::IsTerminal as _;
use std::sync::{Arc, OnceLock};

use rustbalance_config::{LogConfig, LogFormat};
use rustbalance_node::Notice;
use rustbalance_types::log_book::{Entry, LevelRefused, LogBook};
use rustbalance_types::redact::{RedactingWriter, scrub};
use rustbalance_types::text::escape_lines;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::fmt::writer::EitherWriter;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::event_log::{ENTRIES, EventLayer};
use crate::journal::{self, Journal, JournalLayer};
use crate::limits;
use crate::log_repeats::RepeatLimiter;
use crate::log_writer::{self, LogWriter};
use crate::output::StandardStream;

/// The most detailed level that is logged. At `trace`, arti logs the contents of cells.
const LEVEL_MAX: LevelFilter =
    if cfg!(debug_assertions) { LevelFilter::TRACE } else { LevelFilter::DEBUG };

/// The handle that replaces the log's filter; unset until the log has started.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
/// Whether the log's format is plain text; unset until the log has started.
static IS_PLAIN_TEXT: OnceLock<bool> = OnceLock::new();

/// Gives the admin socket and the dashboard access to the newest log events and the log level of
/// this process.
#[derive(Debug)]
pub(crate) struct ProcessLogBook;

impl LogBook for ProcessLogBook {
    fn entries(&self, after: u64) -> Vec<Arc<Entry>> {
        ENTRIES.after(after)
    }

    fn level(&self) -> String {
        let directives =
            FILTER.get().and_then(|handle| handle.with_current(ToString::to_string).ok());
        directives.unwrap_or_default()
    }

    fn set_level(&self, directives: &str) -> Result<(), LevelRefused> {
        override_level(directives).map_err(|reason| LevelRefused::Directives { reason })
    }
}

/// Checks the directives in `[log] level`.
///
/// # Errors
/// A message that names the configuration key and the mistake.
pub(crate) fn check(log: &LogConfig) -> Result<(), String> {
    let level = &log.level;
    match EnvFilter::try_new(level) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!(
            "log.level: {error} in {level:?}; write directives as in \"warn,rustbalance=debug\""
        )),
    }
}

/// Builds the log filter from `RUSTBALANCE_LOG` if that is set and valid, else from `[log] level`.
fn filter(log: &LogConfig) -> EnvFilter {
    // `EnvFilter::new` skips invalid directives, but `check` has already rejected those. `openraft`
    // is off unless a directive turns it on: it warns several times a second while a cluster node
    // is absent, and RustBalance logs the absence itself.
    let configured = || EnvFilter::new(format!("openraft=off,{}", log.level));
    let Ok(directives) = std::env::var("RUSTBALANCE_LOG") else { return configured() };
    EnvFilter::try_new(directives).unwrap_or_else(|error| {
        warn(&format_args!("RUSTBALANCE_LOG: {error}; it is ignored"));
        configured()
    })
}

/// Writes log lines, and redacts identifying values except at levels `debug` and `trace`.
struct WriterByLevel(&'static LogWriter);

impl<'a> MakeWriter<'a> for WriterByLevel {
    type Writer = EitherWriter<RedactingWriter<&'static LogWriter>, &'static LogWriter>;

    fn make_writer(&'a self) -> Self::Writer {
        EitherWriter::A(RedactingWriter::new(self.0))
    }

    fn make_writer_for(&'a self, metadata: &tracing::Metadata<'_>) -> Self::Writer {
        let is_redacted = *metadata.level() <= tracing::Level::INFO;
        if is_redacted { self.make_writer() } else { EitherWriter::B(self.0) }
    }
}

/// Starts the log. Does nothing if a global subscriber is already set.
///
/// # Errors
/// A message, if the log thread cannot be started.
pub(crate) fn init(log: &LogConfig) -> Result<(), String> {
    let format = match log.format {
        LogFormat::Auto if std::io::stderr().is_terminal() => LogFormat::Human,
        LogFormat::Auto if StandardStream::Error.is_journal() => LogFormat::Journald,
        LogFormat::Auto => LogFormat::Json,
        chosen => chosen,
    };
    let journal = match format {
        LogFormat::Journald => Journal::open().ok(),
        _ => None,
    };
    let for_journal = journal.is_some();
    let is_plain_text = format == LogFormat::Human;
    let writer = match journal {
        Some(journal) => LogWriter::global(journal, journal::lost_lines_datagram),
        None => LogWriter::global(std::io::stderr(), log_writer::format_lost_for_stderr),
    };
    let writer = writer.map_err(|error| format!("the log: {error}"))?;
    // The layer would print its own errors by `eprintln!`, which panics if standard error is
    // closed.
    let line_layer = || fmt::layer().with_writer(WriterByLevel(writer)).log_internal_errors(false);
    let layer = if for_journal {
        JournalLayer(writer).boxed()
    } else if is_plain_text {
        line_layer().boxed()
    } else {
        line_layer().json().boxed()
    };
    let (filter, handle) = reload::Layer::new(filter(log));
    // `LEVEL_MAX` itself as a layer would raise the level up to which each line asks the filter.
    let ceiling = filter_fn(|metadata| *metadata.level() <= LEVEL_MAX);
    let registry =
        tracing_subscriber::registry().with(filter).with(ceiling).with(RepeatLimiter::default());
    if registry.with(layer).with(EventLayer(&ENTRIES)).try_init().is_ok() {
        let _ = FILTER.set(handle);
        let _ = IS_PLAIN_TEXT.set(is_plain_text);
    }
    Ok(())
}

/// Apply the level of a reloaded configuration.
pub(crate) fn set_level(log: &LogConfig) {
    if let Some(handle) = FILTER.get() {
        let _ = handle.reload(filter(log));
    }
}

/// Applies the directives given to `rustbalance log`. They hold until the next [`set_level`].
///
/// # Errors
/// A message if the directives are invalid; the filter is then unchanged.
fn override_level(directives: &str) -> Result<(), String> {
    let filter = parse_directives(directives)?;
    let Some(handle) = FILTER.get() else { return Err("the log has not begun".to_owned()) };
    let text = format!("the operator sets the log's level: {filter}");
    // Log the message before the change if the old filter lets it through, and else afterwards.
    let passes_old_filter = tracing::enabled!(target: "rustbalance", tracing::Level::INFO);
    if passes_old_filter {
        inform(&text);
    }
    handle.reload(filter).map_err(|error| error.to_string())?;
    if !passes_old_filter {
        inform(&text);
    }
    Ok(())
}

/// Parses directives that an operator has typed. Refuses a bare word that is not a level: tracing
/// would read it as a target, and silence all other targets.
fn parse_directives(directives: &str) -> Result<EnvFilter, String> {
    if directives.len() > limits::LOG_DIRECTIVES_BYTES_MAX {
        return Err(format!("more than {} bytes", limits::LOG_DIRECTIVES_BYTES_MAX));
    }
    let parts: Vec<&str> = directives.split(',').map(str::trim).collect();
    for part in &parts {
        let word = part.rsplit('=').next().unwrap_or_default();
        match word.parse::<LevelFilter>() {
            _ if part.is_empty() => return Err(format!("{directives:?} has an empty part")),
            Ok(level) if level > LEVEL_MAX => {
                return Err(format!("lines of level {word} are not in this program"));
            }
            Err(_) if *part == word => return Err(format!("{word:?} is no level")),
            _ => {}
        }
    }
    // A directive can match a field's value by a regular expression. Turn that off, because such an
    // expression could keep a thread of the service busy indefinitely.
    let filter = EnvFilter::builder().with_regex(false).parse(parts.join(","));
    filter.map_err(|error| format!("{error} in {directives:?}"))
}

/// Prints a message for the operator: as a plain line on standard error if the log is plain text or
/// has not started, else as an `info` event of the log.
pub(crate) fn inform(text: &dyn std::fmt::Display) {
    match IS_PLAIN_TEXT.get() {
        Some(false) => tracing::info!(target: "rustbalance", "{text}"),
        Some(true) => {
            log_writer::queue_message(&format_message(text));
            ENTRIES.add(tracing::Level::INFO, None, &text.to_string());
        }
        None => print_stderr(text),
    }
}

/// Prints a warning for the operator, to the same destination as [`inform`].
pub(crate) fn warn(text: &dyn std::fmt::Display) {
    match IS_PLAIN_TEXT.get() {
        Some(false) => tracing::warn!(target: "rustbalance", "{text}"),
        Some(true) => {
            log_writer::queue_message(&format_message(&format_args!("warning: {text}")));
            ENTRIES.add(tracing::Level::WARN, None, &text.to_string());
        }
        None => print_stderr(&format_args!("warning: {text}")),
    }
}

/// Logs a notice from a start or a reload, after `prefix`.
pub(crate) fn notice(prefix: &str, notice: &Notice) {
    match notice {
        Notice::Warning(_) => warn(&format_args!("{prefix}{notice}")),
        Notice::NewKey(_) => inform(&format_args!("{prefix}{notice}")),
    }
}

/// Writes a message directly to standard error.
pub(crate) fn print_stderr(text: &dyn std::fmt::Display) {
    eprint!("{}", format_message(text));
}

/// Formats a message of `run` for standard error.
fn format_message(text: &dyn std::fmt::Display) -> String {
    let text = format!("rustbalance: {text}\n");
    // Anything but a terminal may be a log, which is stored and which others read.
    let is_log = !std::io::stderr().is_terminal() || StandardStream::Error.is_log();
    escape_lines(&if is_log { scrub(&text) } else { text.as_str().into() })
}

#[cfg(test)]
mod tests {
    use super::parse_directives;

    #[test]
    fn directives_are_taken_as_tracing_writes_them_and_a_slip_is_refused() {
        for (typed, holds) in [
            ("debug", "debug"),
            ("warn, rustbalance=debug", "rustbalance=debug,warn"),
            ("off", "off"),
            ("warn,rustbalance_proxy=debug", "rustbalance_proxy=debug,warn"),
        ] {
            assert_eq!(
                parse_directives(typed).map(|filter| filter.to_string()),
                Ok(holds.to_owned())
            );
        }
        for (typed, reason) in [
            ("debugg", "\"debugg\" is no level"),
            ("info,rustbalance=verbose", "rustbalance=verbose"),
            ("", "empty"),
            ("info,,debug", "empty"),
            (&"a".repeat(5000), "more than"),
        ] {
            let refused = parse_directives(typed).expect_err(typed);
            assert!(refused.contains(reason), "{typed}: {refused}");
        }
    }
}
