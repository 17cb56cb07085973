//! The macro `table!`, with which [`crate::keys`] declares each table of the configuration file.
//! From one declaration it generates a struct for the values as written (the *raw* values), the
//! code that reads this struct from TOML, and the schema from which the documentation is made.

/// Declares a table and its keys:
///
/// ```text
/// table! {
///     /// The table's purpose, for the example file.
///     RawPort [place] "[[service.port]]", Uncommented, of PortConfig {
///         /// The key's purpose, for the example file and the reference.
///         ///
///         /// Details, for the reference only.
///         queue_max: Number = number(1024), "streams", Reload, |port| port.queue_max;
///     }
/// }
/// ```
///
/// This generates the struct `RawPort` with a field for each key, and implements `RawTable`, which
/// reads the struct from TOML. `Uncommented` is a `schema::Form`: it says how the generated example
/// configuration file shows the table. `PortConfig` is the type that holds the table's values
/// after they have been checked.
///
/// * A key has the name of its field, unless `as "key"` follows the field.
/// * Four parts follow `=`: the default; the unit (optional); when a change takes effect (a
///   `schema::Effect`); and a closure that returns the value that `check --explain` prints.
/// * `.in_words("...")` after the default describes the default for the documentation.
/// * The optional `[place]` adds a field with the table's position in the file.
/// * A key whose default is `number(..)`, `text(..)` or `switch(..)` also gets a method of the
///   field's name. It returns the value in the file, or else the default ([`crate::value`]).
macro_rules! table {
    (
        $(#[doc = $about:literal])*
        $raw:ident $([$place:ident])? $heading:literal, $form:ident, of $checked:ty {
            $(
                $(#[doc = $text:literal])*
                $field:ident $(as $name:literal)?: $kind:ty =
                    $default_fn:ident $default_args:tt $(.in_words $words:tt)?,
                    $($unit:literal,)? $effect:ident, |$argument:pat_param| $printed_value:expr;
            )*
        }
    ) => {
        #[doc = concat!("`", $heading, "`, as written in the file.")]
        #[derive(Debug, Default)]
        pub(crate) struct $raw {
            $(
                /// The table's position in the file.
                pub $place: $crate::reader::At<()>,
            )?
            $(
                #[doc = concat!("`", $crate::declaration::name!($field $($name)?), "`")]
                pub $field: <$kind as $crate::kinds::KeyType>::Raw,
            )*
        }

        impl $raw {
            $($crate::value::method!($field: $kind = $default_fn $default_args $($words)?);)*
        }

        impl $crate::kinds::RawTable for $raw {
            type Checked = $checked;

            const TABLE: &'static $crate::schema::Table = &$crate::schema::Table {
                heading: $heading,
                about: concat!($($about, "\n"),*),
                form: $crate::schema::Form::$form,
                keys: &[$($crate::schema::Key {
                    name: $crate::declaration::name!($field $($name)?),
                    default: $default_fn $default_args $(.in_words $words)?,
                    unit: concat!($($unit)?),
                    effect: $crate::schema::Effect::$effect,
                    text: concat!($($text, "\n"),*),
                    inner: <$kind as $crate::kinds::KeyType>::INNER,
                }),*],
            };

            const SHOWN: &'static [fn(&$checked) -> $crate::shown::Shown] =
                &[$(|$argument| $crate::shown::Shown::from($printed_value)),*];

            fn from_table<'i>(
                table: &$crate::reader::TableReader<'_, 'i>,
                document: &mut $crate::reader::Document<'i>,
            ) -> $raw {
                $raw {
                    $($place: table.place(),)?
                    $($field: <$kind as $crate::kinds::KeyType>::read(
                        table,
                        $crate::declaration::name!($field $($name)?),
                        document,
                    ),)*
                }
            }
        }

        /// Lets this table be the value of a key in another table. If the file lacks the table, its
        /// keys have their defaults.
        impl $crate::kinds::KeyType for $raw {
            type Raw = $raw;

            const INNER: Option<&'static $crate::schema::Table> =
                Some(<$raw as $crate::kinds::RawTable>::TABLE);

            fn read<'i>(
                table: &$crate::reader::TableReader<'_, 'i>,
                name: &str,
                document: &mut $crate::reader::Document<'i>,
            ) -> $raw {
                let inner = <$raw as $crate::kinds::RawTable>::TABLE;
                let table = table.table(name, inner, document);
                table.map(|table| $crate::kinds::RawTable::from_table(&table, document))
                    .unwrap_or_default()
            }
        }
    };
}

/// Expands to a key's name: the `as "key"` literal if given, otherwise the field's name.
macro_rules! name {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $name:literal) => {
        $name
    };
}

pub(crate) use {name, table};
