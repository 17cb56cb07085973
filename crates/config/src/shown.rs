//! Values as `check --explain` prints them. Each declaration in [`crate::keys`] makes one for its
//! key.

use std::path::Path;
use std::time::Duration;

/// The printed form of a key's value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// `key = value`, with the value as TOML has it.
    Value(String),
    /// That it is not set, and what holds then.
    Unset,
    /// Nothing: tables stand for it, or another key makes it useless.
    Nothing,
}

impl Shown {
    /// Its value, or nothing.
    pub(crate) fn if_there<T>(value: Option<T>) -> Shown
    where
        Shown: From<T>,
    {
        value.map_or(Shown::Nothing, Shown::from)
    }
}

impl<T> From<Option<T>> for Shown
where
    Shown: From<T>,
{
    fn from(value: Option<T>) -> Shown {
        value.map_or(Shown::Unset, Shown::from)
    }
}

/// Values that TOML writes as Rust does.
macro_rules! shown_as_it_is {
    ($($value:ty),*) => {
        $(impl From<$value> for Shown {
            fn from(value: $value) -> Shown {
                Shown::Value(value.to_string())
            }
        })*
    };
}

shown_as_it_is!(bool, u8, u16, u32, u64, u128);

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

/// In seconds: a key with another unit shows the number itself.
impl From<Duration> for Shown {
    fn from(duration: Duration) -> Shown {
        Shown::from(duration.as_secs())
    }
}

/// The word that stands for a value in the configuration.
pub(crate) fn word<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> &'static str {
    let found = words.iter().find(|(_, other)| other == value);
    found.map(|(word, _)| *word).expect("each value has a word")
}

/// A text in TOML's quotes.
pub(crate) fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// A path in TOML's quotes.
pub(crate) fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
