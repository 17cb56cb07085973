//! The value of a key that has a default: the value in the file, or else the declared default.
//!
//! [`crate::declaration::table`] generates a method for each such key. This keeps the declared
//! default the only one: if [`crate::checked`] used another, the method would be dead code.

use crate::kinds::{KeyType, Scalar};
use crate::reader::At;

/// A key's value, together with its default.
#[derive(Clone, Debug)]
pub(crate) struct KeyValue<T> {
    /// The value in the file, or else the default with line 0. Both are checked in the same way.
    pub at: At<T>,
    pub default: T,
}

impl<T: Clone> KeyValue<T> {
    pub(crate) fn new(
        key: &str,
        typed: Option<&At<T>>,
        default: impl DeclaredDefault<T>,
    ) -> KeyValue<T> {
        let default = default.to_raw();
        let unwritten = || At { value: default.clone(), line: 0, key: key.to_owned() };
        KeyValue { at: typed.map_or_else(unwritten, At::clone), default }
    }

    /// Returns the value in the file, or else the default.
    pub(crate) fn value(self) -> T {
        self.at.value
    }
}

/// Names the value type `T` of a raw table's field `Option<At<T>>`.
pub(crate) trait OneValue {
    /// The type `T`.
    type Value;
}

impl<T> OneValue for Option<At<T>> {
    type Value = T;
}

/// Converts a declared default to `T`, the type in which the key's values are read.
pub(crate) trait DeclaredDefault<T> {
    /// Returns the default as if it had been read from the file.
    fn to_raw(&self) -> T;
}

impl DeclaredDefault<i64> for u64 {
    fn to_raw(&self) -> i64 {
        self.cast_signed()
    }
}

impl DeclaredDefault<bool> for bool {
    fn to_raw(&self) -> bool {
        *self
    }
}

impl DeclaredDefault<String> for &str {
    fn to_raw(&self) -> String {
        (*self).to_owned()
    }
}

impl DeclaredDefault<Scalar> for u64 {
    fn to_raw(&self) -> Scalar {
        Scalar::Integer(self.to_raw())
    }
}

impl DeclaredDefault<Scalar> for &str {
    fn to_raw(&self) -> Scalar {
        Scalar::Text(self.to_raw())
    }
}

/// Generates a key's method if its default is a plain `number`, `text` or `switch`. Other defaults,
/// such as those that depend on other keys, get no method.
macro_rules! method {
    ($field:ident: $kind:ty = number($default:expr)) => {
        $crate::value::method!($field: $kind, $default);
    };
    ($field:ident: $kind:ty = text($default:expr)) => {
        $crate::value::method!($field: $kind, $default);
    };
    ($field:ident: $kind:ty = switch($default:expr)) => {
        $crate::value::method!($field: $kind, $default);
    };
    ($field:ident: $kind:ty = $($other:tt)*) => {};
    ($field:ident: $kind:ty, $default:expr) => {
        /// Returns the value of this key in the file, or else its default.
        pub(crate) fn $field(&self) -> $crate::value::ValueOf<$kind> {
            let typed = self.$field.as_ref();
            $crate::value::KeyValue::new(stringify!($field), typed, $default)
        }
    };
}

pub(crate) use method;

/// The [`KeyValue`] of a key whose [`KeyType`] is `K`.
pub(crate) type ValueOf<K> = KeyValue<<<K as KeyType>::Raw as OneValue>::Value>;
