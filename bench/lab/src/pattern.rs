//! A backend whose every byte a client can check as it arrives, also in a body that breaks off.
//!
//! A request is a seed and a length. The answer is that many bytes of the seed's sequence, so bytes
//! of another stream are wrong too. A stream takes any number of requests, and never times out.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::Lab;

/// The rate of a long answer.
pub const BYTES_PER_SECOND: usize = 64_000;
/// The length of a page.
pub const PAGE_BYTES: usize = 1000;
/// The backend writes a long answer in so many pieces a second.
const PIECES_PER_SECOND: u32 = 4;
/// The length of such a piece.
const PIECE_BYTES: usize = BYTES_PER_SECOND / PIECES_PER_SECOND as usize;

/// The error of an answer with a byte that the backend did not send.
#[derive(Debug)]
pub struct WrongByte;

impl std::fmt::Display for WrongByte {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a byte is wrong")
    }
}

impl std::error::Error for WrongByte {}

impl Lab {
    /// Starts the backend in this process. Returns `unix:PATH`, which every namespace reaches.
    ///
    /// # Errors
    /// When the socket cannot be made.
    pub fn pattern_backend(&self) -> Result<String> {
        let path = self.new_directory("pattern")?.join("socket");
        let listener = UnixListener::bind(&path).context("the backend cannot listen")?;
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                std::thread::spawn(move || serve(stream));
            }
        });
        Ok(format!("unix:{}", path.display()))
    }
}

/// Asks for `length` bytes on a stream to the backend, and checks them.
///
/// # Errors
/// [`WrongByte`], or the reason why the answer is incomplete.
pub fn fetch(stream: &mut (impl Read + Write), length: usize) -> Result<()> {
    let seed: u64 = rand::random();
    stream.write_all(&[seed.to_be_bytes(), u64::try_from(length)?.to_be_bytes()].concat())?;
    let mut expected = sequence(seed).take(length);
    let mut piece = vec![0; PIECE_BYTES];
    let mut arrived = 0;
    while arrived < length {
        let count = stream.read(&mut piece).with_context(|| format!("after {arrived} bytes"))?;
        ensure!(count > 0, "the stream ended after {arrived} of {length} bytes");
        ensure!(piece[..count].iter().all(|byte| expected.next() == Some(*byte)), WrongByte);
        arrived += count;
    }
    Ok(())
}

/// Answers requests until the stream ends.
fn serve(mut stream: impl Read + Write) -> Result<()> {
    loop {
        let mut request = [[0; 8]; 2];
        stream.read_exact(request.as_flattened_mut())?;
        let [seed, length] = request.map(u64::from_be_bytes);
        let mut body = sequence(seed).take(length.try_into()?).peekable();
        loop {
            stream.write_all(&body.by_ref().take(PIECE_BYTES).collect::<Vec<u8>>())?;
            if body.peek().is_none() {
                break;
            }
            std::thread::sleep(Duration::from_secs(1) / PIECES_PER_SECOND);
        }
    }
}

/// Returns the top bytes of a linear congruential generator with the multiplier of Knuth's MMIX.
fn sequence(mut state: u64) -> impl Iterator<Item = u8> {
    std::iter::repeat_with(move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::Shutdown;
    use std::os::unix::net::UnixStream;

    use super::{PAGE_BYTES, PIECE_BYTES, WrongByte, fetch, serve};

    #[test]
    fn a_stream_takes_several_requests() {
        let (mut client, backend) = UnixStream::pair().expect("there are descriptors");
        std::thread::spawn(move || serve(backend));
        for length in [PAGE_BYTES, PIECE_BYTES + 1, PAGE_BYTES] {
            fetch(&mut client, length).expect("the answer is right");
        }
    }

    #[test]
    fn a_wrong_byte_is_told_from_an_early_end() {
        for (answer, is_wrong) in [(&[][..], false), (&[0; 64][..], true)] {
            let (mut client, mut backend) = UnixStream::pair().expect("there are descriptors");
            backend.write_all(answer).expect("the socket has room");
            backend.shutdown(Shutdown::Write).expect("the socket is open");
            let error = fetch(&mut client, PAGE_BYTES).expect_err("the answer is incomplete");
            assert_eq!(error.is::<WrongByte>(), is_wrong, "{error:#}");
        }
    }
}
