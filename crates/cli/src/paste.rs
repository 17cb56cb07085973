//! Reads text that the operator pastes at a terminal.
//!
//! A terminal in its usual mode drops what follows the first 4095 bytes of a line (termios(3)), and
//! a ticket can be longer. So that mode is off during the paste.

use std::fs::File;
use std::io::{self, Read as _};

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};

/// The byte that Ctrl-D sends.
const END_OF_INPUT: u8 = 4;

/// Prints `prompt`, and reads lines until they are complete, a later one is empty, or the input
/// ends. Reads no byte beyond that, because the answer to a question may follow.
pub(crate) fn read(
    terminal: &File,
    prompt: &str,
    bytes_max: usize,
    is_complete: impl Fn(&str) -> bool,
) -> io::Result<String> {
    let usual = tcgetattr(terminal)?;
    let mut unbuffered = usual.clone();
    unbuffered.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHOCTL);
    unbuffered.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
    unbuffered.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
    tcsetattr(terminal, SetArg::TCSANOW, &unbuffered)?;
    eprintln!("{prompt}");
    let text = read_lines(terminal, bytes_max, is_complete);
    tcsetattr(terminal, SetArg::TCSANOW, &usual)?;
    text
}

fn read_lines(
    mut terminal: &File,
    bytes_max: usize,
    is_complete: impl Fn(&str) -> bool,
) -> io::Result<String> {
    let mut text = Vec::new();
    let mut byte = [0];
    while text.len() < bytes_max && terminal.read(&mut byte)? == 1 && byte != [END_OF_INPUT] {
        if text.is_empty() && byte[0].is_ascii_whitespace() {
            continue;
        }
        text.extend(byte);
        let is_empty_line = text.ends_with(b"\n\n");
        if byte == *b"\n" && (is_empty_line || is_complete(&String::from_utf8_lossy(&text))) {
            break;
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}
