//! Parses a backend's answer to an HTTP health check, up to the status code of its final response.
//!
//! An interim response (status 1xx, except 101) is skipped up to the empty line that ends its
//! headers. Any other status is final, and nothing after its line is read.
//!
//! Headers are not validated; that is left to clients. Lines end with LF or CR LF. The parser
//! handles one byte at a time, so the result does not depend on how reads split the answer.

use crate::limits::{CHECK_HEAD_BYTES_MAX, CHECK_LINE_BYTES_KEPT};

/// Why no status code could be read from an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AnswerError {
    #[error("not HTTP: the answer has no status line")]
    NotHttp,
    #[error("no status within {CHECK_HEAD_BYTES_MAX} bytes of the answer")]
    TooLong,
}

/// Parses the response to a health check incrementally. It stores only the start of the current
/// line.
#[derive(Debug, Default)]
pub(crate) struct ResponseReader {
    /// The number of bytes parsed so far.
    parsed_bytes: usize,
    /// The current line without its LF, cut to [`CHECK_LINE_BYTES_KEPT`] bytes.
    line: Vec<u8>,
    /// Whether the parser is within the headers of an interim response.
    is_interim: bool,
}

impl ResponseReader {
    /// Parses the next bytes of the answer. Returns the final status code once it is known.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Result<Option<u16>, AnswerError> {
        for byte in bytes {
            self.parsed_bytes += 1;
            if self.parsed_bytes > CHECK_HEAD_BYTES_MAX {
                return Err(AnswerError::TooLong);
            }
            if *byte == b'\n' {
                if let Some(status) = self.end_line()? {
                    return Ok(Some(status));
                }
                self.line.clear();
                continue;
            }
            if self.line.len() < CHECK_LINE_BYTES_KEPT {
                self.line.push(*byte);
            }
            let may_be_http = self.line.iter().zip(b"HTTP/").all(|(got, wanted)| got == wanted);
            if !self.is_interim && self.line != b"\r" && !may_be_http {
                return Err(AnswerError::NotHttp);
            }
        }
        Ok(None)
    }

    /// Handles the end of a line. Returns the status code if the line is the final status line.
    fn end_line(&mut self) -> Result<Option<u16>, AnswerError> {
        let empty = self.line.is_empty() || self.line == b"\r";
        if self.is_interim || empty {
            // An empty line ends an interim response. Before a status line, it is ignored.
            self.is_interim = self.is_interim && !empty;
            return Ok(None);
        }
        let status = status(&self.line).ok_or(AnswerError::NotHttp)?;
        // After 101 the connection would speak another protocol, which the check did not ask for.
        self.is_interim = (100..=199).contains(&status) && status != 101;
        Ok((!self.is_interim).then_some(status))
    }
}

/// Returns the code of a status line: `HTTP/version`, spaces, three digits, and then a space or
/// nothing (RFC 9112, section 4). The reason phrase is ignored.
fn status(line: &[u8]) -> Option<u16> {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let version = words.next()?.strip_prefix(b"HTTP/")?;
    if !version.first().is_some_and(u8::is_ascii_digit) {
        return None;
    }
    match words.next()? {
        [first @ b'1'..=b'9', second @ b'0'..=b'9', third @ b'0'..=b'9'] => {
            let digit = |byte: &u8| u16::from(*byte - b'0');
            Some(digit(first) * 100 + digit(second) * 10 + digit(third))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{AnswerError, ResponseReader};
    use crate::limits::CHECK_HEAD_BYTES_MAX;

    /// What an answer leads to.
    type Verdict = Result<Option<u16>, AnswerError>;

    /// What pieces of this many bytes lead to.
    fn verdict(answer: &[u8], piece_bytes: usize) -> Verdict {
        let mut reader = ResponseReader::default();
        for piece in answer.chunks(piece_bytes) {
            let found = reader.feed(piece)?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    #[test]
    fn the_final_status_line_decides_however_its_bytes_are_packed() {
        let ok = Ok(Some(200));
        let cases: [(&[u8], Verdict); 27] = [
            (b"HTTP/1.1 200 OK\r\nServer: x\r\n\r\n", ok),
            // What strict readers call malformed, after the verdict.
            (b"HTTP/1.1 200 OK\r\nServer : x\r\n\r\n", ok),
            (b"HTTP/1.1 200 OK\r\nX-Long: a\r\n folded\r\n\tagain\r\n\r\n", ok),
            (b"HTTP/1.1 200 OK\r\n<br />\n<b>Warning</b>: mysqli in /a.php\r\n\r\n", ok),
            (b"HTTP/1.1 200 OK\r\nX-Name: J\xf6rg \xff\x00\r\n\r\n", ok),
            (b"HTTP/1.1 200 OK\r\n: no name\r\n\r\n", ok),
            (b"HTTP/1.1 200 Tr\xe8s bien\r\n\r\n", ok),
            // Forms of the status line.
            (b"HTTP/1.0 200 OK\r\n\r\n", ok),
            (b"HTTP/1.1 200\r\n\r\n", ok),
            (b"HTTP/1.1 200 \r\n\r\n", ok),
            (b"HTTP/1.1  200 OK\n\n", ok),
            (b"HTTP/2 200\n", ok),
            (b"\r\nHTTP/1.1 200 OK\r\n", ok),
            (b"HTTP/1.1 204 No Content\r\n", Ok(Some(204))),
            (b"HTTP/1.0 503\r\n\r\n", Ok(Some(503))),
            (b"HTTP/1.1 503 HTTP/1.1 200 OK\r\n", Ok(Some(503))),
            // Interim responses.
            (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n", ok),
            (b"HTTP/1.1 103\nLink : </a>\n HTTP/1.1 500\n\xfc\n\nHTTP/1.1 200\n", ok),
            (
                b"HTTP/1.1 100 A\r\n\r\nHTTP/1.1 103 B\r\nLink: x\r\n\r\nHTTP/1.1 404 C\r\n",
                Ok(Some(404)),
            ),
            (b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\n\r\n", Ok(Some(101))),
            // Not yet.
            (b"HTTP/1.1 2", Ok(None)),
            (b"HTTP/1.1 200 OK", Ok(None)),
            (b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n", Ok(None)),
            // Never.
            (b"SSH-2.0-OpenSSH_9.2\r\n", Err(AnswerError::NotHttp)),
            (b"<html>200 OK", Err(AnswerError::NotHttp)),
            (b"HTTP/1.1 20 OK\r\n", Err(AnswerError::NotHttp)),
            (b"HTTP/1.1 2000\r\n", Err(AnswerError::NotHttp)),
        ];
        for (answer, expected) in cases {
            for piece_bytes in [1, 2, 3, 7, answer.len()] {
                let text = String::from_utf8_lossy(answer);
                assert_eq!(verdict(answer, piece_bytes), expected, "{text:?} by {piece_bytes}");
            }
        }
    }

    #[test]
    fn an_answer_without_an_end_is_read_up_to_a_bound_and_not_kept() {
        let reason = [b"HTTP/1.1 200 ".as_slice(), &vec![b'x'; CHECK_HEAD_BYTES_MAX]].concat();
        assert_eq!(verdict(&reason, 1), Err(AnswerError::TooLong));
        let hints = b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n".repeat(1000);
        assert_eq!(verdict(&hints, 1000), Err(AnswerError::TooLong));
        let mut reader = ResponseReader::default();
        reader.feed(&reason[..1000]).expect("it may still end");
        assert!(reader.line.len() <= crate::limits::CHECK_LINE_BYTES_KEPT);
        assert_eq!(reader.feed(b"\r\n"), Ok(Some(200)));
    }
}
