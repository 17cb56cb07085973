//! The macro that turns the declarations of [`crate::keys`] into readers.

/// Declares a table and its keys:
///
/// ```text
/// table! {
///     /// The table's purpose: stands in the example.
///     RawTurbo "[turbo]", Open, of FullConfig {
///         /// The key's purpose: stands in the example and in the reference.
///         ///
///         /// More about it: stands in the reference.
///         queue_max: Number = number(1024), "streams", Reload, |port| port.queue_max;
///     }
/// }
/// ```
///
/// makes the struct `RawTurbo` with a field for each key, which reads itself (`RawTable`). A
/// field is named as its key, unless `as "key"` follows. Behind `=` stand the default, the unit
/// where the name has none, `Effect`, and the value in the checked configuration, which
/// `check --explain` prints. With `[place]` behind the name, it knows where it stands in the file.
/// A method named as the field gives the typed value or the default ([`crate::value`]).
macro_rules! table {
    (
        $(#[doc = $about:literal])*
        $raw:ident $([$place:ident])? $heading:literal, $form:ident, of $means:ty {
            $(
                $(#[doc = $text:literal])*
                $field:ident $(as $name:literal)?: $kind:ty =
                    $how:ident $default:tt $(.or_rather $words:tt)?,
                    $($unit:literal,)? $effect:ident, |$part:pat_param| $shown:expr;
            )*
        }
    ) => {
        #[doc = concat!("`", $heading, "`, as it was typed.")]
        #[derive(Debug, Default)]
        pub(crate) struct $raw {
            $(
                /// Where the table stands.
                pub $place: $crate::reader::At<()>,
            )?
            $(
                #[doc = concat!("`", $crate::declaration::name!($field $($name)?), "`")]
                pub $field: <$kind as $crate::kinds::KeyType>::Raw,
            )*
        }

        impl $raw {
            $($crate::value::method!($field: $kind = $how $default $($words)?);)*
        }

        impl $crate::kinds::RawTable for $raw {
            type Means = $means;

            const TABLE: &'static $crate::schema::Table = &$crate::schema::Table {
                heading: $heading,
                about: concat!($($about, "\n"),*),
                form: $crate::schema::Form::$form,
                keys: &[$($crate::schema::Key {
                    name: $crate::declaration::name!($field $($name)?),
                    default: $how $default $(.or_rather $words)?,
                    unit: concat!($($unit)?),
                    effect: $crate::schema::Effect::$effect,
                    text: concat!($($text, "\n"),*),
                    inner: <$kind as $crate::kinds::KeyType>::INNER,
                }),*],
            };

            const SHOWN: &'static [fn(&$means) -> $crate::shown::Shown] =
                &[$(|$part| $crate::shown::Shown::from($shown)),*];

            fn take<'i>(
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

        /// A single table; if it is absent, its keys have their defaults.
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
                table.map(|table| $crate::kinds::RawTable::take(&table, document))
                    .unwrap_or_default()
            }
        }
    };
}

/// The name of a key: that of its field, unless there is another.
macro_rules! name {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $name:literal) => {
        $name
    };
}

pub(crate) use {name, table};
