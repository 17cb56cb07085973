//! Logs to journald with systemd's "Native Journal Protocol", in which each event is one datagram
//! of fields.
//!
//! [`JournalLayer`] encodes an event and queues it. The log's own thread ([`crate::log_writer`])
//! then sends it, because a send blocks if journald stops reading, and no other thread may wait.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use rustbalance_types::redact::scrub;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::limits;
use crate::log_writer::LogWriter;

const SOCKET: &str = "/run/systemd/journal/socket";
const IDENTIFIER: &str = "rustbalance";

/// A socket that sends to journald. Each write is one datagram. The socket is not connected, so it
/// finds a journald that was away, or has a new socket.
pub(crate) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Journal {
    /// Opens a socket for journald.
    ///
    /// # Errors
    /// When journald's socket cannot be reached.
    pub(crate) fn open() -> io::Result<Journal> {
        Journal::connect(Path::new(SOCKET))
    }

    /// Opens a socket for the one at `path`, which has to be there now.
    fn connect(path: &Path) -> io::Result<Journal> {
        UnixDatagram::unbound()?.connect(path)?;
        Ok(Journal { socket: UnixDatagram::unbound()?, path: path.to_owned() })
    }
}

impl Write for Journal {
    fn write(&mut self, datagram: &[u8]) -> io::Result<usize> {
        self.socket.send_to(datagram, &self.path)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes `text`, the log thread's report of dropped lines, as a datagram with a warning.
pub(crate) fn lost_lines_datagram(text: &str) -> Vec<u8> {
    let mut fields = Fields::new(Level::WARN);
    fields.put("MESSAGE", text);
    fields.datagram
}

/// A `tracing` layer that encodes each event as a datagram, and queues it for the log's thread.
/// The writer has to write to a [`Journal`].
pub(crate) struct JournalLayer(pub(crate) &'static LogWriter);

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut fields = Fields::new(*metadata.level());
        fields.put("TARGET", metadata.target());
        if let (Some(file), Some(line)) = (metadata.file(), metadata.line()) {
            fields.put("CODE_FILE", file);
            fields.put("CODE_LINE", &line.to_string());
        }
        event.record(&mut fields);
        let mut writer = self.0;
        // Writing to a `LogWriter` never fails.
        let _ = writer.write_all(&fields.datagram);
    }
}

/// Builds the datagram of one event.
struct Fields {
    /// The fields so far, in journald's wire format.
    datagram: Vec<u8>,
    /// Whether the event's level is `debug` or `trace`. Only then may the datagram contain values
    /// that identify a service, a client or a relay.
    is_debug: bool,
}

impl Fields {
    /// Starts a datagram with the fields that every event has.
    fn new(level: Level) -> Fields {
        let mut fields = Fields { datagram: Vec::new(), is_debug: level > Level::INFO };
        // The priority numbers of syslog(3).
        let priority = match level {
            Level::ERROR => "3",
            Level::WARN => "4",
            Level::INFO => "5",
            Level::DEBUG => "6",
            Level::TRACE => "7",
        };
        fields.put("PRIORITY", priority);
        fields.put("SYSLOG_IDENTIFIER", IDENTIFIER);
        fields
    }

    /// Appends a field in the protocol's binary form, which allows any bytes in the value: the
    /// name, the value's length, and the value. An overlong value is truncated.
    fn put(&mut self, name: &str, value: &str) {
        let value = &value[..value.floor_char_boundary(limits::LOG_FIELD_BYTES_MAX)];
        self.datagram.extend_from_slice(name.as_bytes());
        self.datagram.push(b'\n');
        self.datagram.extend_from_slice(&(value.len() as u64).to_le_bytes());
        self.datagram.extend_from_slice(value.as_bytes());
        self.datagram.push(b'\n');
    }

    /// Appends a field of the `tracing` event, redacted unless `is_debug` is set. `message` becomes
    /// `MESSAGE`. Any other name gets the prefix `F_`, so it cannot collide with journald's fields.
    fn put_event_field(&mut self, name: &str, value: &str) {
        let value = if self.is_debug { value.into() } else { scrub(value) };
        if name == "message" {
            return self.put("MESSAGE", &value);
        }
        let sanitize = |character: char| match character.to_ascii_uppercase() {
            allowed @ ('A'..='Z' | '0'..='9') => allowed,
            _ => '_',
        };
        let name: String = "F_".chars().chain(name.chars().map(sanitize)).collect();
        // journald accepts field names of at most 64 bytes.
        self.put(&name[..name.len().min(64)], &value);
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put_event_field(field.name(), value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.put_event_field(field.name(), &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::os::unix::net::UnixDatagram;
    use std::time::Duration;

    use rustbalance_types::{clock, lost_lines};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::{Journal, JournalLayer, lost_lines_datagram};
    use crate::limits;
    use crate::log_writer::LogWriter;

    /// The fields of a datagram, as journald reads them.
    fn fields(mut datagram: &[u8]) -> HashMap<String, String> {
        let mut fields = HashMap::new();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("it is UTF-8");
        while !datagram.is_empty() {
            let end = datagram.iter().position(|byte| *byte == b'\n').expect("a name ends");
            let (name, rest) = (text(&datagram[..end]), &datagram[end + 1..]);
            let length = u64::from_le_bytes(rest[..8].try_into().expect("eight bytes"));
            let (value, rest) = rest[8..].split_at(usize::try_from(length).expect("it is short"));
            fields.insert(name, text(value));
            datagram = rest.strip_prefix(b"\n").expect("a field ends");
        }
        fields
    }

    /// A writer to this socket.
    fn writer(path: &std::path::Path) -> &'static LogWriter {
        let journal = Journal::connect(path).expect("somebody listens");
        let writer = LogWriter::start(journal, lost_lines_datagram).expect("threads are left");
        Box::leak(Box::new(writer))
    }

    #[test]
    fn a_journal_that_does_not_read_holds_nobody_up_and_what_is_lost_is_counted() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("socket");
        let journald = UnixDatagram::bind(&path).expect("the path is free");
        let log = writer(&path);
        let subscriber = tracing_subscriber::registry().with(JournalLayer(log));
        // More than a socket and the queue have room for.
        let count = limits::LOG_LINES_WAITING_MAX + 2_000;
        let begun = clock::now();
        tracing::subscriber::with_default(subscriber, || {
            for number in 0..count {
                tracing::info!(number, "{}", "x".repeat(1000));
            }
        });
        log.flush_within(Duration::from_millis(10));
        assert!(clock::since(begun) < Duration::from_secs(30));
        journald.set_read_timeout(Some(Duration::from_secs(2))).expect("not zero");
        let (mut whole, mut said, mut datagram) = (0, 0, vec![0; 65_536]);
        while whole + said < count {
            let length = journald.recv(&mut datagram).expect("the rest comes");
            let fields = fields(&datagram[..length]);
            match fields["MESSAGE"].strip_prefix("rustbalance: ") {
                Some(text) => {
                    let number = text.split(' ').next().expect("a number").parse::<usize>();
                    said += number.expect("a number");
                }
                None => whole += 1,
            }
        }
        assert!(whole + said == count && said > 0, "{whole} + {said} of {count}");
    }

    #[test]
    fn the_log_returns_to_a_journal_that_was_away_and_counts_what_it_has_lost() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("socket");
        let journald = UnixDatagram::bind(&path).expect("the path is free");
        let log = writer(&path);
        let _log = tracing::subscriber::set_default(
            tracing_subscriber::registry().with(JournalLayer(log)),
        );
        let lost_before = lost_lines::total();
        drop(journald);
        std::fs::remove_file(&path).expect("it is ours");
        (0..2).for_each(|_| tracing::info!("lost"));
        log.flush_within(Duration::from_secs(30));
        assert!(lost_lines::total() >= lost_before + 2);
        let journald = UnixDatagram::bind(&path).expect("the path is free");
        journald.set_read_timeout(Some(Duration::from_secs(30))).expect("not zero");
        tracing::info!("back");
        let mut datagram = vec![0; 65_536];
        for begin in ["back", "rustbalance: 2 lines"] {
            let length = journald.recv(&mut datagram).expect("it comes");
            assert!(fields(&datagram[..length])["MESSAGE"].starts_with(begin), "{begin}");
        }
    }

    #[test]
    fn an_event_is_its_fields_and_names_nobody_below_debug() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("socket");
        let journald = UnixDatagram::bind(&path).expect("the path is free");
        let subscriber = tracing_subscriber::registry().with(JournalLayer(writer(&path)));
        let address = format!("{}.onion", "a".repeat(56));
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(core = 3, at = %address, "two\nlines of {address}");
            tracing::debug!("it is {address}");
        });
        let mut datagram = vec![0; 65_536];
        let mut next = || {
            let length = journald.recv(&mut datagram).expect("it comes");
            fields(&datagram[..length])
        };
        let event = next();
        for (name, value) in [
            ("PRIORITY", "4"),
            ("SYSLOG_IDENTIFIER", "rustbalance"),
            ("MESSAGE", "two\nlines of [redacted].onion"),
            ("F_CORE", "3"),
            ("F_AT", "[redacted].onion"),
            ("TARGET", module_path!()),
        ] {
            assert_eq!(event[name], value, "{name}");
        }
        assert_eq!(next()["MESSAGE"], format!("it is {address}"));
    }
}
