//! Reads text that the operator pastes at a terminal.
//!
//! A terminal in its usual mode drops what follows the first 4095 bytes of a line (termios(3)), and
//! a ticket can be longer. So that mode is off during the paste.

#![expect(unsafe_code, reason = "tcgetattr(3) and tcsetattr(3)")]

use std::fs::File;
use std::io::{self, Read as _};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc;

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
    let usual = mode(terminal)?;
    let mut unbuffered = usual;
    unbuffered.c_lflag &= !(libc::ICANON | libc::ECHOCTL);
    unbuffered.c_cc[libc::VMIN] = 1;
    unbuffered.c_cc[libc::VTIME] = 0;
    set_mode(terminal, &unbuffered)?;
    eprintln!("{prompt}");
    let text = read_lines(terminal, bytes_max, is_complete);
    set_mode(terminal, &usual).and(text)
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

fn mode(terminal: &File) -> io::Result<libc::termios> {
    let mut mode = MaybeUninit::zeroed();
    // SAFETY: the pointer is to room for one `termios`.
    Errno::result(unsafe { libc::tcgetattr(terminal.as_raw_fd(), mode.as_mut_ptr()) })?;
    // SAFETY: a `termios` has only integers, and each of them is zero or was written by the call.
    Ok(unsafe { mode.assume_init() })
}

fn set_mode(terminal: &File, mode: &libc::termios) -> io::Result<()> {
    // SAFETY: the call only reads `mode`.
    Errno::result(unsafe { libc::tcsetattr(terminal.as_raw_fd(), libc::TCSANOW, mode) })?;
    Ok(())
}
