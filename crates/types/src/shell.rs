//! Quotes the arguments of the commands that messages advise, so that they work as printed.

use std::ffi::OsStr;
use std::path::Path;

/// Returns `argument` as one word of a POSIX shell. A NUL, which no argument can hold, becomes
/// U+FFFD, as do bytes that are not UTF-8.
pub fn word(argument: impl AsRef<OsStr>) -> String {
    let text = argument.as_ref().to_string_lossy().replace('\0', "\u{fffd}");
    shlex::try_quote(&text).expect("only a NUL cannot be quoted").into_owned()
}

/// As [`word`], but absolute, so that the command works in any directory and the path cannot be
/// taken for an option.
pub fn path(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    word(std::path::absolute(path).as_deref().unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    #[test]
    fn a_shell_reads_each_word_as_it_was() {
        for text in ["/a b/c", "$HOME", "it's", "a`b`", "\"", "*", "~", "", "a\\b", "!x", "é;#"] {
            let script = format!("printf '[%s]' {}", super::word(text));
            let output = Command::new("sh").args(["-c", &script]).output().expect("sh runs");
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{text}]"));
        }
        assert_eq!(super::path("/var/lib/rustbalance/main.key"), "/var/lib/rustbalance/main.key");
        assert!(super::path("-rf").trim_start_matches('\'').starts_with('/'));
    }
}
