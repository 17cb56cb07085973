//! Writes log lines to standard error or the journal, on a thread of its own. A write can block (a
//! full pipe, a terminal after Ctrl-S, a journald that hangs), and the threads that log must not
//! wait for it. While the log thread's queue is full, or its writes fail, lines are dropped. The
//! log later reports how many were lost.
//!
//! `tracing-appender` does not replace this: it counts dropped lines but writes no line about them,
//! and it flushes only when its guard is dropped, which `process::exit` does not do.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustbalance_types::lost_lines;

use crate::limits;

enum WriterMessage {
    Lines(Vec<u8>),
    /// Asks for a reply once all earlier lines are written.
    Flush(SyncSender<()>),
}

/// The sending end of the log thread's queue. Each write must consist of whole lines.
pub(crate) struct LogWriter {
    to_thread: SyncSender<WriterMessage>,
    /// Lines dropped since the last report of lost lines.
    lost: Arc<AtomicU64>,
}

/// Formats the message that says how many lines were dropped, in the log's output format.
type FormatLost = fn(&str) -> Vec<u8>;

/// Formats the message about dropped lines for standard error.
pub(crate) fn format_lost_for_stderr(text: &str) -> Vec<u8> {
    format!("{text}\n").into_bytes()
}

static WRITER: OnceLock<LogWriter> = OnceLock::new();

impl LogWriter {
    /// Starts a log thread that writes to `out`, and returns the writer that feeds it.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub(crate) fn start(
        out: impl Write + Send + 'static,
        format_lost: FormatLost,
    ) -> io::Result<LogWriter> {
        let (to_thread, messages) = sync_channel(limits::LOG_LINES_WAITING_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&lost);
        let thread = std::thread::Builder::new().name("log".to_owned());
        thread.spawn(move || write_queued(&messages, &count, format_lost, out))?;
        Ok(LogWriter { to_thread, lost })
    }

    /// Returns the process's writer. The first call starts its thread, which writes to `out`.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub(crate) fn global(
        out: impl Write + Send + 'static,
        format_lost: FormatLost,
    ) -> io::Result<&'static LogWriter> {
        if let Some(writer) = WRITER.get() {
            return Ok(writer);
        }
        let writer = LogWriter::start(out, format_lost)?;
        Ok(WRITER.get_or_init(|| writer))
    }

    /// Wait until all lines are written, for at most `timeout`.
    pub(crate) fn flush_within(&self, timeout: Duration) {
        let (done, is_done) = sync_channel(1);
        if self.to_thread.try_send(WriterMessage::Flush(done)).is_ok() {
            // A timeout means that nothing reads the log. That must not keep the process from
            // exiting.
            let _ = is_done.recv_timeout(timeout);
        }
    }
}

impl Write for &LogWriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if self.to_thread.try_send(WriterMessage::Lines(lines.to_vec())).is_err() {
            note_lost(&self.lost);
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Queues a message for the operator among the log's lines.
pub(crate) fn queue_message(line: &str) {
    if let Some(mut writer) = WRITER.get() {
        // Writing to a `LogWriter` never fails.
        let _ = writer.write_all(line.as_bytes());
    }
}

/// Waits until all queued lines are written, for at most [`limits::LOG_FLUSH_MS_MAX`].
pub(crate) fn flush() {
    if let Some(writer) = WRITER.get() {
        writer.flush_within(Duration::from_millis(limits::LOG_FLUSH_MS_MAX));
    }
}

fn note_lost(unreported: &AtomicU64) {
    unreported.fetch_add(1, Ordering::Relaxed);
    lost_lines::note();
}

/// The body of the log thread.
fn write_queued(
    messages: &Receiver<WriterMessage>,
    lost: &AtomicU64,
    format_lost: FormatLost,
    mut out: impl Write,
) {
    for message in messages {
        match message {
            WriterMessage::Lines(lines) => {
                if out.write_all(&lines).is_err() {
                    note_lost(lost);
                    continue;
                }
                let count = lost.load(Ordering::Relaxed);
                if count > 0 {
                    let text = format!(
                        "rustbalance: {count} lines of the log are lost: nothing read them"
                    );
                    if out.write_all(&format_lost(&text)).is_ok() {
                        lost.fetch_sub(count, Ordering::Relaxed);
                    }
                }
            }
            WriterMessage::Flush(done) => {
                let _ = out.flush();
                let _ = done.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{LogWriter, format_lost_for_stderr};
    use crate::limits;

    #[test]
    fn nobody_waits_for_a_reader_that_has_stopped_and_what_is_lost_is_counted() {
        let (reader, writer) = std::io::pipe().expect("descriptors are left");
        let log = LogWriter::start(writer, format_lost_for_stderr).expect("threads are left");
        let line = [b"x".repeat(1023), b"\n".to_vec()].concat();
        // More than a pipe and the queue have room for.
        let count = limits::LOG_LINES_WAITING_MAX + 200;
        let begun = clock::now();
        for _ in 0..count {
            (&log).write_all(&line).expect("a write never fails");
        }
        log.flush_within(Duration::from_millis(10));
        assert!(clock::since(begun) < Duration::from_secs(10));
        drop(log);
        let read: Vec<String> = BufReader::new(reader).lines().map_while(Result::ok).collect();
        let whole = read.iter().filter(|text| text.len() == line.len() - 1).count();
        // The loss is reported once, or several times if the reader is slow.
        let reported = read.iter().filter_map(|text| {
            text.strip_prefix("rustbalance: ")?.split(' ').next()?.parse::<usize>().ok()
        });
        let reported: Vec<usize> = reported.collect();
        assert!(!reported.is_empty(), "the loss is reported");
        assert_eq!(whole + reported.iter().sum::<usize>(), count);
        assert_eq!(whole + reported.len(), read.len(), "no line is torn");
    }
}
