//! Splits the line of a control-port command into arguments (control-spec, section 2.2). Bad syntax
//! gets the same error replies as from tor.

use std::fmt::Display;

use data_encoding::HEXUPPER_PERMISSIVE;
use zeroize::Zeroizing;

use crate::reply::ControlReply;

/// tor's error text for arguments that are neither `KEY=VALUE` pairs nor plain values.
pub(crate) const UNPARSABLE: &str = "Cannot parse keyword argument(s)";

/// An argument of `AUTHENTICATE` or `AUTHCHALLENGE`. It may be a password or a cookie.
pub(crate) enum LoginArgument {
    /// The bytes of a quoted string.
    Quoted(Zeroizing<Vec<u8>>),
    /// The bytes decoded from a hexadecimal word.
    Hexadecimal(Zeroizing<Vec<u8>>),
    /// A word that contains `=`, as in `KEY=VALUE`.
    Keyword,
    /// Any other word.
    Unreadable,
}

/// Returns the bytes before the first white space, and the rest.
pub(crate) fn first_word(line: &[u8]) -> (&[u8], &[u8]) {
    line.split_at(line.iter().position(u8::is_ascii_whitespace).unwrap_or(line.len()))
}

/// Returns tor's error reply for malformed arguments.
pub(crate) fn bad_arguments(command: &str, reason: impl Display) -> ControlReply {
    ControlReply::line(512, format_args!("Bad arguments to {command}: {reason}"))
}

/// Returns the required first argument, and the remaining ones.
pub(crate) fn at_least_one<'a, 'w>(
    command: &str,
    words: &'a [&'w str],
) -> Result<(&'w str, &'a [&'w str]), ControlReply> {
    let missing = || bad_arguments(command, "Need at least 1 argument(s)");
    words.split_first().map(|(first, others)| (*first, others)).ok_or_else(missing)
}

/// Returns the argument of a command that takes exactly one.
pub(crate) fn exactly_one<'w>(command: &str, words: &[&'w str]) -> Result<&'w str, ControlReply> {
    match at_least_one(command, words)? {
        (word, []) => Ok(word),
        _ => Err(bad_arguments(command, "Cannot accept more than 1 argument(s)")),
    }
}

/// Parse the arguments of `AUTHENTICATE`, or the arguments that follow `AUTHCHALLENGE SAFECOOKIE`.
pub(crate) fn login_arguments(
    command: &str,
    text: &[u8],
) -> Result<Vec<LoginArgument>, ControlReply> {
    let mut arguments = Vec::new();
    let mut rest = text.trim_ascii_start();
    // Two arguments are already too many for both commands, so further ones are not read.
    while !rest.is_empty() && arguments.len() < 2 {
        let (argument, after) = match rest.strip_prefix(b"\"") {
            Some(inside) => {
                parse_quoted(inside).ok_or_else(|| bad_arguments(command, UNPARSABLE))?
            }
            None => parse_unquoted(rest),
        };
        arguments.push(argument);
        rest = after.trim_ascii_start();
    }
    Ok(arguments)
}

/// Parse a quoted string; `text` begins after the opening quote. Returns the argument and the text
/// after the closing quote. A backslash escapes the next byte.
fn parse_quoted(text: &[u8]) -> Option<(LoginArgument, &[u8])> {
    let mut value = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut bytes = text.iter();
    loop {
        match *bytes.next()? {
            b'"' => return Some((LoginArgument::Quoted(value), bytes.as_slice())),
            b'\\' => value.push(*bytes.next()?),
            byte => value.push(byte),
        }
    }
}

/// Parse an unquoted word. Returns the argument and the text after it.
fn parse_unquoted(text: &[u8]) -> (LoginArgument, &[u8]) {
    let (word, rest) = first_word(text);
    let mut value = Zeroizing::new(vec![0; word.len() / 2]);
    let argument = if word.contains(&b'=') {
        LoginArgument::Keyword
    } else if word.len().is_multiple_of(2)
        && HEXUPPER_PERMISSIVE.decode_mut(word, &mut value).is_ok()
    {
        LoginArgument::Hexadecimal(value)
    } else {
        LoginArgument::Unreadable
    };
    (argument, rest)
}
