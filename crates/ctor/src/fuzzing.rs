//! The entry point of the fuzz target for the output of a C tor daemon's control port.
//!
//! [`control_reply`] is called by `fuzz/` and by the test that replays the fuzz corpus. It panics
//! when an invariant is broken, and opens no socket and no file.

use futures::FutureExt as _;
use tokio::io::BufReader;

use crate::control::{ControlError, ControlStream};
use crate::daemon::{parse_descriptor_reply, parse_guards_reply};
use crate::limits::{CTOR_REFUSAL_CHARS_MAX, CTOR_REPLY_BYTES_MAX};
use crate::lines::LineReader;

/// The `GETINFO` key under which the target looks for an onion service descriptor in each reply.
const DESCRIPTOR_KEY: &str = "hs/service/desc/id/a";

/// A line length limit that is small enough for short inputs to exceed.
const SHORT_LINE_BYTES_MAX: usize = 64;

/// Parses `data` as control port output, once whole and once in small pieces, and checks that the
/// results are the same. Returns whether `data` contains at least one successful reply.
pub fn control_reply(data: &[u8]) -> bool {
    let piece_sizes = [data.len().max(1), 1 + data.len() % 7];
    let [whole, split] = piece_sizes.map(|piece_bytes| short_lines(data, piece_bytes));
    assert_eq!(whole, split, "the split changes the lines");
    let [whole, split] = piece_sizes.map(|piece_bytes| count_intro_events(data, piece_bytes));
    assert_eq!(whole, split, "the split changes the events");
    let [whole, split] = piece_sizes.map(|piece_bytes| replies(data, piece_bytes));
    assert_eq!(format!("{whole:?}"), format!("{split:?}"), "the split changes the replies");
    for reply in whole.iter().flatten() {
        assert!(!reply.is_empty());
        assert!(reply.iter().map(|text| 1 + text.len()).sum::<usize>() <= CTOR_REPLY_BYTES_MAX);
        for guard in parse_guards_reply(reply) {
            // A fingerprint is `$` and 40 hexadecimal digits.
            assert!(guard.len() == 41 && guard.bytes().all(|byte| byte.is_ascii_graphic()));
        }
        assert!(
            parse_descriptor_reply(reply, DESCRIPTOR_KEY).is_none_or(|text| text.ends_with('\n'))
        );
    }
    whole.iter().any(Result::is_ok)
}

/// A fake control port that sends `data` in pieces of `piece_bytes`, and discards commands.
fn fake_port(
    data: &[u8],
    piece_bytes: usize,
) -> ControlStream<BufReader<tokio::io::Join<&[u8], tokio::io::Sink>>> {
    let stream = tokio::io::join(data, tokio::io::sink());
    ControlStream::new(BufReader::with_capacity(piece_bytes, stream))
}

/// Sends commands until the connection fails, and returns all replies.
fn replies(data: &[u8], piece_bytes: usize) -> Vec<Result<Vec<String>, ControlError>> {
    let mut port = fake_port(data, piece_bytes);
    let mut replies = Vec::new();
    loop {
        let reply = port.exchange("GETINFO a").now_or_never().expect("the stream never waits");
        let is_open = matches!(reply, Ok(_) | Err(ControlError::Refused { .. }));
        if let Err(ControlError::Refused { text, .. }) = &reply {
            assert!(text.chars().count() <= CTOR_REFUSAL_CHARS_MAX);
        }
        if let Err(error) = &reply {
            assert!(!error.to_string().contains(char::is_control), "{error:?}");
        }
        replies.push(reply);
        if !is_open {
            return replies;
        }
    }
}

/// Counts the introduction circuit events in `data` while no command is pending.
fn count_intro_events(data: &[u8], piece_bytes: usize) -> usize {
    let mut port = fake_port(data, piece_bytes);
    let next = || port.wait_for_intro_event().now_or_never().expect("the stream never waits").ok();
    std::iter::from_fn(next).count()
}

/// Splits `data` into lines. Stops at the first line that exceeds [`SHORT_LINE_BYTES_MAX`].
fn short_lines(data: &[u8], piece_bytes: usize) -> Vec<String> {
    let source = BufReader::with_capacity(piece_bytes, data);
    let mut reader = LineReader::new(source, SHORT_LINE_BYTES_MAX);
    let next = || reader.next().now_or_never().expect("the stream never waits").ok().flatten();
    let lines = Vec::from_iter(std::iter::from_fn(next));
    for line in &lines {
        assert!(line.chars().count() < SHORT_LINE_BYTES_MAX && !line.contains('\n'));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{CTOR_REPLY_BYTES_MAX, ControlError, parse_guards_reply, replies};

    #[test]
    fn the_corpus_of_control_replies_breaks_no_invariant() {
        rustbalance_types::testing::replay_corpus("control_reply", super::control_reply);
    }

    #[test]
    fn a_refusal_is_one_line_without_control_characters() {
        let found = replies(b"552+no \x1b[2J\r\n\"forged\" line\r\n.\r\n", 64);
        let expected = r#"tor refuses GETINFO: 552 no \u{1b}[2J\n"forged" line"#;
        assert_eq!(found[0].as_ref().expect_err("tor refuses").to_string(), expected);
    }

    #[test]
    fn lines_without_a_text_count_against_the_bound_of_a_reply() {
        let reply = "250-\r\n".repeat(CTOR_REPLY_BYTES_MAX) + "250 OK\r\n";
        assert!(matches!(replies(reply.as_bytes(), 4096)[..], [Err(ControlError::Malformed)]));
    }

    #[test]
    fn only_a_fingerprint_is_taken_for_a_guard() {
        let (good, bad) = (format!("${}", "A".repeat(40)), format!("${}", "\u{1b}".repeat(40)));
        let reply = [
            format!("entry-guards=\n{good}~a up\n{bad}~b up"),
            format!("orconn-status=\n{good}~a CONNECTED\n{bad}~b CONNECTED"),
        ];
        assert_eq!(parse_guards_reply(&reply), [good]);
    }
}
