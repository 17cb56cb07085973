//! The value of a key that has a default: what was typed, or what its declaration says.
//!
//! [`crate::declaration::table`] makes a method for each such key. The compiler reports a method
//! that is not called, so no check in [`crate::checked`] can have a default of its own.

use crate::kinds::{KeyType, Scalar};
use crate::reader::At;

/// A key's value, together with its default.
#[derive(Clone, Debug)]
pub(crate) struct KeyValue<T> {
    /// What was typed; or the default, which is checked in the same way, at line 0.
    pub at: At<T>,
    pub default: T,
}

impl<T: Clone> KeyValue<T> {
    pub(crate) fn new(key: &str, typed: Option<&At<T>>, default: impl Declares<T>) -> KeyValue<T> {
        let default = default.as_typed();
        let unwritten = || At { value: default.clone(), line: 0, key: key.to_owned() };
        KeyValue { at: typed.map_or_else(unwritten, At::clone), default }
    }

    /// What holds.
    pub(crate) fn value(self) -> T {
        self.at.value
    }
}

/// A field of a table as it was typed, with one value in it.
pub(crate) trait OneValue {
    /// The type of that value.
    type Value;
}

impl<T> OneValue for Option<At<T>> {
    type Value = T;
}

/// A default in a declaration, of a key whose values are read as `T`.
pub(crate) trait Declares<T> {
    /// As if it had been typed.
    fn as_typed(&self) -> T;
}

impl Declares<i64> for u64 {
    fn as_typed(&self) -> i64 {
        self.cast_signed()
    }
}

impl Declares<bool> for bool {
    fn as_typed(&self) -> bool {
        *self
    }
}

impl Declares<String> for &str {
    fn as_typed(&self) -> String {
        (*self).to_owned()
    }
}

impl Declares<Scalar> for u64 {
    fn as_typed(&self) -> Scalar {
        Scalar::Integer(self.as_typed())
    }
}

impl Declares<Scalar> for &str {
    fn as_typed(&self) -> Scalar {
        Scalar::Text(self.as_typed())
    }
}

/// The method of a key, if its default is a number, a text or a switch, whatever other keys say.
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
        /// What was typed for the key of this name, or its default.
        pub(crate) fn $field(&self) -> $crate::value::ValueOf<$kind> {
            let typed = self.$field.as_ref();
            $crate::value::KeyValue::new(stringify!($field), typed, $default)
        }
    };
}

pub(crate) use method;

/// The value of a key of the type `K`.
pub(crate) type ValueOf<K> = KeyValue<<<K as KeyType>::Raw as OneValue>::Value>;
