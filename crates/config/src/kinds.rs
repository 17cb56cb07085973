//! The types that a configuration key may have, and how a value of each type is read from TOML.
//!
//! The key declarations in [`crate::keys`] name these marker types. Each one implements
//! [`KeyType`], which checks only the TOML type of a value. The result is called *raw*, because its
//! range and meaning are checked later. An [`At`] is a value with its line and its key's path.

use std::fmt;
use std::str::FromStr;

use toml::de::DeValue;

use crate::reader::{At, Document, TableReader};
use crate::schema::Table;
use crate::shown::Shown;

/// The value of a key that accepts both an integer and a string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    Integer(i64),
    Text(String),
}

impl From<i64> for Scalar {
    fn from(number: i64) -> Scalar {
        Scalar::Integer(number)
    }
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Scalar {
        Scalar::Text(text.to_owned())
    }
}

/// A string.
pub(crate) struct Text;

/// An integer.
pub(crate) struct Number;

/// `true` or `false`.
pub(crate) struct Switch;

/// A list of strings.
pub(crate) struct Texts;

/// A list of integers.
pub(crate) struct Numbers;

/// A port number, or a string with a range of ports, as in `"8000-8010"`.
pub(crate) struct PortOrRange;

/// A whole number, or `"auto"`.
pub(crate) struct NumberOrAuto;

/// A whole number, or `"per-instance"`.
pub(crate) struct NumberOrPerInstance;

/// A group of users, by its name or number, or `"auto"`.
pub(crate) struct GroupOrAuto;

/// A top-level table that is passed unchecked to another crate, such as `[arti]`.
pub(crate) struct OpaqueTable;

impl KeyType for Text {
    type Raw = Option<At<String>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, doc)?;
        text(&value, doc)
    }
}

impl KeyType for Number {
    type Raw = Option<At<i64>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, doc)?;
        number(&value, doc)
    }
}

impl KeyType for Switch {
    type Raw = Option<At<bool>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, doc)?;
        refuse_quoted::<bool>(&value, doc)?;
        doc.check_type(&value, value.value.as_bool(), "true or false")
    }
}

impl KeyType for Texts {
    type Raw = Option<At<Vec<At<String>>>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, doc)?;
        let elements = table.elements(&value, "a list of texts, as in [\"a\", \"b\"]", doc)?;
        Some(value.with(elements.iter().filter_map(|element| text(element, doc)).collect()))
    }
}

impl KeyType for Numbers {
    type Raw = Option<At<Vec<At<i64>>>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let value = table.value(name, doc)?;
        let elements = table.elements(&value, "a list of whole numbers, as in [2, 3]", doc)?;
        Some(value.with(elements.iter().filter_map(|element| number(element, doc)).collect()))
    }
}

impl KeyType for PortOrRange {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        scalar(table, name, "a port, as in 80, or a range, as in \"8000-8010\"", doc)
    }
}

impl KeyType for NumberOrAuto {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        refuse_quoted::<i64>(&table.value(name, doc)?, doc)?;
        scalar(table, name, "a whole number or \"auto\"", doc)
    }
}

impl KeyType for NumberOrPerInstance {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        refuse_quoted::<i64>(&table.value(name, doc)?, doc)?;
        scalar(table, name, "a whole number or \"per-instance\"", doc)
    }
}

impl KeyType for GroupOrAuto {
    type Raw = Option<At<Scalar>>;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        scalar(table, name, "a group's name or number, or \"auto\"", doc)
    }
}

impl KeyType for OpaqueTable {
    type Raw = toml::Table;

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let Some(value) = table.value(name, doc) else { return toml::Table::new() };
        if !value.value.is_table() {
            doc.wrong_type(&value, &format!("a table with the heading [{name}]"));
            return toml::Table::new();
        }
        // Parse the file again to get an owned table. It has been parsed once, so this cannot fail.
        let whole_file: toml::Table = doc.text.parse().unwrap_or_default();
        whole_file.get(name).and_then(toml::Value::as_table).cloned().unwrap_or_default()
    }
}

/// An array of tables, `[[name]]`.
impl<T: RawTable + std::fmt::Debug> KeyType for Vec<T> {
    type Raw = Vec<T>;

    const INNER: Option<&'static Table> = Some(T::TABLE);

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        let tables = table.tables(name, T::TABLE, doc);
        tables.iter().map(|table| T::from_table(table, doc)).collect()
    }
}

/// An optional table: an absent table differs from an empty one.
impl<T: RawTable + std::fmt::Debug> KeyType for Option<T> {
    type Raw = Option<T>;

    const INNER: Option<&'static Table> = Some(T::TABLE);

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, doc: &mut Document<'i>) -> Self::Raw {
        table.table(name, T::TABLE, doc).map(|table| T::from_table(&table, doc))
    }
}

/// Returns `value` as a string, or reports a wrong type.
fn text<'i>(value: &At<&DeValue<'i>>, doc: &mut Document<'i>) -> Option<At<String>> {
    doc.check_type(value, value.value.as_str().map(str::to_owned), "a text in quotes")
}

/// Returns `value` as an integer, or reports a wrong type.
fn number<'i>(value: &At<&DeValue<'i>>, doc: &mut Document<'i>) -> Option<At<i64>> {
    refuse_quoted::<i64>(value, doc)?;
    doc.check_type(value, integer(value.value), "a whole number")
}

/// Reports a string that would be a `T` without its quotes, and then returns `None`.
fn refuse_quoted<T: FromStr>(value: &At<&DeValue<'_>>, doc: &mut Document<'_>) -> Option<()> {
    let quoted = value.value.as_str().filter(|text| text.parse::<T>().is_ok());
    let Some(text) = quoted else { return Some(()) };
    doc.problems.push(value.problem(format!("\"{text}\" is a text"), "remove the quotes"));
    None
}

/// Reads the key `name` as an integer or a string, or reports a wrong type. `expected` describes
/// the valid values in that report.
fn scalar<'i>(
    table: &TableReader<'_, 'i>,
    name: &str,
    expected: &str,
    doc: &mut Document<'i>,
) -> Option<At<Scalar>> {
    let value = table.value(name, doc)?;
    let number = integer(value.value).map(Scalar::Integer);
    let text = value.value.as_str().map(Scalar::from);
    doc.check_type(&value, number.or(text), expected)
}

/// Returns `value` if it is an integer. A number that does not fit becomes `i64::MIN` or
/// `i64::MAX`, so that the key's range check refuses it later.
fn integer(value: &DeValue<'_>) -> Option<i64> {
    let number = value.as_integer()?;
    let saturated = if number.as_str().starts_with('-') { i64::MIN } else { i64::MAX };
    Some(i64::from_str_radix(number.as_str(), number.radix()).unwrap_or(saturated))
}

/// An unchecked table, as read from the file. [`crate::declaration::table`] implements this trait
/// for each declared table.
pub(crate) trait RawTable: Sized {
    /// The type that holds the table's checked values.
    type Checked: 'static;

    /// The table's schema.
    const TABLE: &'static Table;

    /// One function for each key of [`RawTable::TABLE`], in the same order. It returns the key's
    /// checked value as `rustbalance check --explain` prints it.
    const SHOWN: &'static [fn(&Self::Checked) -> Shown];

    /// Reads the table's values, and records problems in `document`.
    fn from_table<'i>(table: &TableReader<'_, 'i>, document: &mut Document<'i>) -> Self;
}

/// The type of a configuration key. It defines how the key's value is read from TOML.
pub(crate) trait KeyType {
    /// The unchecked value with its line. If the key is absent, the value is `Default::default()`.
    type Raw: fmt::Debug + Default;

    /// The schema of the key's value, if the value is a table or a list of tables.
    const INNER: Option<&'static Table> = None;

    /// Reads the key `name` of `table`, and records a wrong type in `document`.
    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, document: &mut Document<'i>) -> Self::Raw;
}
