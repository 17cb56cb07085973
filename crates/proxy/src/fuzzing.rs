//! Entry points of the fuzz targets for PROXY headers and for backends' answers to health checks.
//!
//! Called by `fuzz/` and by the tests that replay its corpora. Each function panics when an
//! invariant is broken, and returns whether the input was accepted. None opens a socket or a file.

use crate::config::ProxyProtocol;
use crate::health::answer::{AnswerError, ResponseReader};
use crate::limits::{CHECK_HEAD_BYTES_MAX, PROXY_HEADER_BYTES_MAX};
use crate::proxy_protocol::header;
use crate::proxy_protocol::read::{Extent, extent, parse};

/// Parses `data` as the first bytes of a connection to a listener that expects a PROXY header.
pub fn proxy_header(data: &[u8]) -> bool {
    let length = extent(data);
    let end = match length {
        Ok(Extent::Whole(end)) => end,
        Ok(Extent::Partial) => {
            assert!(data.len() < PROXY_HEADER_BYTES_MAX);
            return false;
        }
        Err(_) => {
            // Further bytes must not change the error.
            assert_eq!(extent(&[data, b" 1 2\r\n"].concat()), length, "more bytes mend a header");
            return false;
        }
    };
    assert!(end <= data.len() && end <= PROXY_HEADER_BYTES_MAX);
    // The bytes after the header must not matter, and each shorter prefix must be incomplete.
    assert_eq!(extent(&data[..end]), length, "the bytes behind a header count");
    assert!((0..end).all(|cut| extent(&data[..cut]) == Ok(Extent::Partial)));
    let fields = match parse(&data[..end]) {
        Ok(fields) => fields,
        Err(error) => {
            assert!(!error.to_string().contains(char::is_control), "{error:?}");
            return false;
        }
    };
    // A header that is written from the parsed fields must parse to the same fields.
    if let (Some(circuit), Some(port)) = (fields.circuit, fields.port) {
        for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
            assert_eq!(parse(&header(version, circuit, port)).as_ref(), Ok(&fields));
        }
    }
    true
}

/// Parses `data` as a backend's answer to an HTTP health check.
pub fn health_answer(data: &[u8]) -> bool {
    let unsplit = read_status([data]);
    let split = read_status(data.chunks(1 + data.len() % 7));
    assert_eq!(split, unsplit, "the split changes the verdict");
    match unsplit {
        Ok(Some(status)) => {
            assert!(status == 101 || (200..=999).contains(&status), "{status} is not final");
            let digits = status.to_string();
            assert!(data.windows(3).any(|window| window == digits.as_bytes()));
        }
        // An endlessly repeated answer must be accepted or refused within `CHECK_HEAD_BYTES_MAX`.
        Ok(None) if !data.is_empty() => {
            let repeated = std::iter::repeat_n(data, CHECK_HEAD_BYTES_MAX / data.len() + 1);
            assert_ne!(read_status(repeated), Ok(None));
        }
        Ok(None) => {}
        Err(error) => assert!(error == AnswerError::NotHttp || data.len() > CHECK_HEAD_BYTES_MAX),
    }
    matches!(unsplit, Ok(Some(_)))
}

/// Returns the status code or the error for an answer that arrives in these pieces; `None` if the
/// answer is incomplete.
fn read_status<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Option<u16>, AnswerError> {
    let mut reader = ResponseReader::default();
    pieces.into_iter().find_map(|piece| reader.feed(piece).transpose()).transpose()
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use rustbalance_types::stream::CircuitId;
    use rustbalance_types::testing::replay_corpus;

    use super::{Extent, PROXY_HEADER_BYTES_MAX, ProxyProtocol, extent, header, parse};

    #[test]
    fn the_corpus_of_proxy_headers_breaks_no_invariant() {
        replay_corpus("proxy_header", super::proxy_header);
    }

    #[test]
    fn the_corpus_of_health_answers_breaks_no_invariant() {
        replay_corpus("health_answer", super::health_answer);
    }

    #[test]
    fn a_header_at_the_bound_is_read_and_a_longer_one_is_refused() {
        for more in [0, 1] {
            let padding = PROXY_HEADER_BYTES_MAX + more - 16 - 12 - 3;
            let mut long = b"\r\n\r\n\0\r\nQUIT\n\x21\x11".to_vec();
            long.extend(((12 + 3 + padding) as u16).to_be_bytes());
            long.extend([192, 0, 2, 1, 192, 0, 2, 9, 3, 232, 0, 80, 0xea]);
            long.extend((padding as u16).to_be_bytes());
            long.resize(long.len() + padding, 1);
            assert_eq!(super::proxy_header(&long), more == 0);
        }
    }

    #[test]
    fn any_header_is_read_as_it_was_written() {
        let seed = rand::random();
        println!("seed {seed}");
        let mut random = SmallRng::seed_from_u64(seed);
        for _ in 0..2000 {
            let (instance, serial, port) = random.random();
            let circuit = CircuitId { instance, serial };
            for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
                let written = header(version, circuit, port);
                assert_eq!(extent(&written), Ok(Extent::Whole(written.len())));
                let fields = parse(&written).expect("a written header parses");
                assert_eq!((fields.circuit, fields.port), (Some(circuit), Some(port)));
            }
        }
    }
}
