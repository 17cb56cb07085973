//! Formats configuration values for `rustbalance check --explain`, which prints the configuration
//! in effect. Each key declaration in `keys` converts its key's value to a `Shown`.

use std::path::Path;
use std::time::Duration;

/// The printed form of a key's value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// Prints `key = value`. The string is in TOML syntax.
    Value(String),
    /// Prints a comment that the key is not set, with a description of its default.
    Unset,
    /// Prints nothing. Used for a key whose value is a subtable, which is printed separately, and
    /// for a key that has no effect because of another key's value.
    Nothing,
}

impl Shown {
    /// Converts `Some` to the value, and `None` to [`Shown::Nothing`].
    pub(crate) fn if_some<T>(value: Option<T>) -> Shown
    where
        Shown: From<T>,
    {
        value.map_or(Shown::Nothing, Shown::from)
    }
}

/// Converts `Some` to the value, and `None` to [`Shown::Unset`].
impl<T> From<Option<T>> for Shown
where
    Shown: From<T>,
{
    fn from(value: Option<T>) -> Shown {
        value.map_or(Shown::Unset, Shown::from)
    }
}

/// Implements `From` for types whose `Display` output is valid TOML.
macro_rules! shown_by_display {
    ($($value:ty),*) => {
        $(impl From<$value> for Shown {
            fn from(value: $value) -> Shown {
                Shown::Value(value.to_string())
            }
        })*
    };
}

shown_by_display!(bool, u8, u16, u32, u64, u128);

impl From<&str> for Shown {
    fn from(text: &str) -> Shown {
        Shown::Value(quoted(text))
    }
}

impl From<String> for Shown {
    fn from(text: String) -> Shown {
        Shown::Value(quoted(&text))
    }
}

impl From<&Path> for Shown {
    fn from(path: &Path) -> Shown {
        Shown::Value(quoted_path(path))
    }
}

/// Prints whole seconds. A key with another unit must convert its duration to a number first.
impl From<Duration> for Shown {
    fn from(duration: Duration) -> Shown {
        Shown::Value(whole_seconds(duration).to_string())
    }
}

/// Round a time up to whole seconds, so that a short time limit does not become 0.
pub(crate) fn whole_seconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

/// Returns the word that stands for `value` in a configuration file. `words` pairs each allowed
/// word with its value, as in `("json", LogFormat::Json)`.
pub(crate) fn word<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> &'static str {
    let found = words.iter().find(|(_, candidate)| candidate == value);
    found.map(|(word, _)| *word).expect("each value has a word")
}

/// Quotes a text as a TOML string.
pub fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// Quotes a path as a TOML string.
pub fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
