//! Says what a command was doing when an error came.
//!
//! The message of each of RustBalance's errors quotes its cause, so a command prints an error's own
//! message and never its chain of sources. [`Context`] keeps that rule where anyhow's trait of that
//! name would break it.

use std::fmt::Display;

use anyhow::anyhow;

/// Puts a text before an error's message, or makes an error of a missing value.
pub(crate) trait Context<T>: Sized {
    /// As [`Self::context`], with a text that is made only for an error.
    fn with_context<C: Display>(self, text: impl FnOnce() -> C) -> anyhow::Result<T>;

    /// Returns the value, or an error whose message begins with `text`.
    fn context(self, text: impl Display) -> anyhow::Result<T> {
        self.with_context(|| text)
    }
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn with_context<C: Display>(self, text: impl FnOnce() -> C) -> anyhow::Result<T> {
        self.map_err(|error| anyhow!("{}: {error}", text()))
    }
}

impl<T> Context<T> for Option<T> {
    fn with_context<C: Display>(self, text: impl FnOnce() -> C) -> anyhow::Result<T> {
        self.ok_or_else(|| anyhow!("{}", text()))
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_config::ConfigError;

    use super::Context as _;

    #[test]
    fn a_message_has_each_cause_once() {
        let source = std::io::Error::other("the cause");
        let failed: Result<(), _> = Err(ConfigError::Read { path: "file".into(), source });
        let text = failed.context("inner").context("outer").expect_err("it has failed").to_string();
        assert!(text.starts_with("outer: inner: file: "), "{text}");
        assert_eq!(text.matches("the cause").count(), 1, "{text}");
    }
}
