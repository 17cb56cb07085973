//! Applies the defaults of configuration keys. A [`KeyValue`] is a key's value in the file, or its
//! declared default if the file does not set the key.
//!
//! For each key with a constant default, [`crate::declaration::table`] generates a method that
//! returns its `KeyValue`. [`crate::checked`] gets the key's value from that method, so the default
//! in effect is the declared one. The compiler enforces this: it reports a method that `checked`
//! does not call as dead code.

use crate::kinds::KeyType;
use crate::reader::At;

/// A key's value, together with its default.
#[derive(Clone, Debug)]
pub(crate) struct KeyValue<T> {
    /// The value in the file with its line number, or else the default with the line number 0. A
    /// default thus goes through the same checks as a value from the file.
    pub at: At<T>,
    pub default: T,
}

impl<T: Clone> KeyValue<T> {
    /// Creates the value of the key named `key`. `in_file` is `None` if the file does not set it.
    pub(crate) fn new(key: &str, in_file: Option<&At<T>>, default: impl Into<T>) -> KeyValue<T> {
        let default: T = default.into();
        let default_at_line_0 = || At { value: default.clone(), line: 0, key: key.to_owned() };
        KeyValue { at: in_file.map_or_else(default_at_line_0, At::clone), default }
    }

    /// Returns the value in the file, or else the default.
    pub(crate) fn value(self) -> T {
        self.at.value
    }
}

/// Extracts `T` from the type `Option<At<T>>`, in which a key's unchecked value is stored. Only
/// [`ValueOf`] uses it.
pub(crate) trait InnerValueType {
    /// The type `T`.
    type Value;
}

impl<T> InnerValueType for Option<At<T>> {
    type Value = T;
}

/// Generates the method that returns a key's [`KeyValue`], if the key's default is declared as just
/// `number(..)`, `text(..)` or `switch(..)`. Other keys get no method, for example a key whose
/// default depends on other keys.
macro_rules! method {
    ($field:ident: $kind:ty = number($default:expr)) => {
        $crate::value::method!($field: $kind, u64::cast_signed($default));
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
            let in_file = self.$field.as_ref();
            $crate::value::KeyValue::new(stringify!($field), in_file, $default)
        }
    };
}

pub(crate) use method;

/// The [`KeyValue`] of a key whose [`KeyType`] is `K`.
pub(crate) type ValueOf<K> = KeyValue<<<K as KeyType>::Raw as InnerValueType>::Value>;
