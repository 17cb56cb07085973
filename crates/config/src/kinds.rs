//! The types that a key may have, and how the value of each is read.

use std::fmt;

use toml::de::DeValue;

use crate::reader::{At, Document, TableReader};
use crate::schema::Table;
use crate::shown::Shown;

/// A value of the simple types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    Integer(i64),
    Text(String),
}

pub(crate) struct Text;

pub(crate) struct Number;

/// `true` or `false`.
pub(crate) struct Switch;

pub(crate) struct Texts;

pub(crate) struct Numbers;

/// A port, or a range of them in quotes.
pub(crate) struct PortOrRange;

/// A whole number, or `"auto"`.
pub(crate) struct NumberOrAuto;

/// A whole number, or `"per-instance"`.
pub(crate) struct NumberOrPerInstance;

/// A table that another crate reads, as a whole.
pub(crate) struct OpaqueTable;

impl KeyType for Text {
    type Raw = Option<At<String>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, d)?;
        text(&value, d)
    }
}

impl KeyType for Number {
    type Raw = Option<At<i64>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, d)?;
        number(&value, d)
    }
}

impl KeyType for Switch {
    type Raw = Option<At<bool>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, d)?;
        let switch = value.value.as_bool();
        if switch.is_none() {
            d.wrong_type(&value, "true or false");
        }
        switch.map(|switch| value.with(switch))
    }
}

impl KeyType for Texts {
    type Raw = Option<At<Vec<At<String>>>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, d)?;
        let elements = table.elements(&value, "a list of texts, as in [\"a\", \"b\"]", d)?;
        Some(value.with(elements.iter().filter_map(|element| text(element, d)).collect()))
    }
}

impl KeyType for Numbers {
    type Raw = Option<At<Vec<At<i64>>>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, d)?;
        let elements = table.elements(&value, "a list of whole numbers, as in [2, 3]", d)?;
        Some(value.with(elements.iter().filter_map(|element| number(element, d)).collect()))
    }
}

impl KeyType for PortOrRange {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        scalar(table, name, "a port, as in 80, or a range, as in \"8000-8010\"", d)
    }
}

impl KeyType for NumberOrAuto {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        scalar(table, name, "a whole number or \"auto\"", d)
    }
}

impl KeyType for NumberOrPerInstance {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        scalar(table, name, "a whole number or \"per-instance\"", d)
    }
}

impl KeyType for OpaqueTable {
    type Raw = toml::Table;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let Some(value) = table.value(name, d) else { return toml::Table::new() };
        if !value.value.is_table() {
            d.wrong_type(&value, &format!("a table with the heading [{name}]"));
            return toml::Table::new();
        }
        // The text is TOML, or nothing would be read of it.
        let whole: toml::Table = d.text.parse().unwrap_or_default();
        whole.get(name).and_then(toml::Value::as_table).cloned().unwrap_or_default()
    }
}

/// Tables of one name, `[[name]]`.
impl<T: RawTable + std::fmt::Debug> KeyType for Vec<T> {
    type Raw = Vec<T>;

    const INNER: Option<&'static Table> = Some(T::TABLE);

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        let tables = table.tables(name, T::TABLE, d);
        tables.iter().map(|table| T::take(table, d)).collect()
    }
}

/// A table whose absence says something.
impl<T: RawTable + std::fmt::Debug> KeyType for Option<T> {
    type Raw = Option<T>;

    const INNER: Option<&'static Table> = Some(T::TABLE);

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, d: &mut Document<'i>) -> Self::Raw {
        table.table(name, T::TABLE, d).map(|table| T::take(&table, d))
    }
}

/// What a value is as a text; noted where it is none.
fn text<'i>(value: &At<&DeValue<'i>>, d: &mut Document<'i>) -> Option<At<String>> {
    let text = value.value.as_str();
    if text.is_none() {
        d.wrong_type(value, "a text in quotes");
    }
    text.map(|text| value.with(text.to_owned()))
}

/// What a value is as a whole number; noted where it is none.
fn number<'i>(value: &At<&DeValue<'i>>, d: &mut Document<'i>) -> Option<At<i64>> {
    let number = integer(value);
    if number.is_none() {
        d.wrong_type(value, "a whole number");
    }
    number
}

/// A whole number or a text; noted where it is neither.
fn scalar<'i>(
    table: &TableReader<'_, 'i>,
    name: &str,
    wanted: &str,
    d: &mut Document<'i>,
) -> Option<At<Scalar>> {
    let value = table.value(name, d)?;
    if let Some(text) = value.value.as_str() {
        return Some(value.with(Scalar::Text(text.to_owned())));
    }
    let number = integer(&value);
    if number.is_none() {
        d.wrong_type(&value, wanted);
    }
    number.map(|number| number.with(Scalar::Integer(number.value)))
}

/// The whole number that a value is. One that does not fit 64 bits becomes the largest that does:
/// every range check refuses it.
fn integer(value: &At<&DeValue<'_>>) -> Option<At<i64>> {
    let number = value.value.as_integer()?;
    let beyond = if number.as_str().starts_with('-') { i64::MIN } else { i64::MAX };
    let parsed = i64::from_str_radix(number.as_str(), number.radix()).unwrap_or(beyond);
    Some(value.with(parsed))
}

/// A table as it was typed. [`crate::declaration::table`] implements this for each declaration.
pub(crate) trait RawTable: Sized {
    /// What it becomes when it is checked.
    type Means: 'static;

    /// What may be written.
    const TABLE: &'static Table;

    /// For each key of [`RawTable::TABLE`], its value in what was checked.
    const SHOWN: &'static [fn(&Self::Means) -> Shown];

    /// Take its values out of a document.
    fn take<'i>(table: &TableReader<'_, 'i>, document: &mut Document<'i>) -> Self;
}

/// The type of a key: how its value is read.
pub(crate) trait KeyType {
    /// What was typed, with its line; or nothing.
    type Raw: fmt::Debug + Default;

    /// The table that stands under the key.
    const INNER: Option<&'static Table> = None;

    /// Take the value of `name` out of a table, noting a wrong type.
    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, document: &mut Document<'i>) -> Self::Raw;
}
