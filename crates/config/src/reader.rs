//! Reads values with their line numbers from a parsed TOML document. Records every wrong type and
//! every unknown key instead of stopping at the first.
//!
//! The code that the key declarations in [`crate::keys`] generate uses it to read a configuration
//! file. The lifetime `'i` is that of the input text, and `'t` that of the parsed tables.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::problem::Problem;
use crate::schema::{self, Table};

/// A value with its position in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct At<T> {
    /// The value as written in the file.
    pub value: T,
    /// Line in the file, from 1.
    pub line: usize,
    /// The key's dotted path, as in `service[0].name`.
    pub key: String,
}

impl<T> At<T> {
    /// Returns a problem with this value's line and key.
    pub(crate) fn problem(&self, reason: impl Into<String>, fix: impl Into<String>) -> Problem {
        Problem::at(self.line, &self.key, reason, fix)
    }

    /// Returns `value` with the position of `self`.
    pub(crate) fn with<U>(&self, value: U) -> At<U> {
        At { value, line: self.line, key: self.key.clone() }
    }
}

/// The text of a document, and the problems found in it.
#[derive(Debug)]
pub(crate) struct Document<'i> {
    /// The file's contents.
    pub text: &'i str,
    /// The schema of the top-level table, which includes all other tables.
    top_schema: &'static Table,
    /// The byte offset at which each line begins.
    line_starts: Vec<usize>,
    /// The problems, in the order found.
    pub problems: Vec<Problem>,
}

impl<'i> Document<'i> {
    /// Creates a document with an empty list of problems.
    pub(crate) fn new(text: &'i str, top_schema: &'static Table) -> Document<'i> {
        let after_newlines = text.match_indices('\n').map(|(offset, _)| offset + 1);
        let line_starts = std::iter::once(0).chain(after_newlines).collect();
        Document { text, top_schema, line_starts, problems: Vec::new() }
    }

    /// Returns the number of the line, from 1, that contains this byte offset.
    pub(crate) fn line(&self, byte: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= byte)
    }

    /// Returns the text of the line with this number, counted from 1.
    pub(crate) fn line_text(&self, line: usize) -> &'i str {
        let start = self.line_starts.get(line.wrapping_sub(1));
        start.and_then(|start| self.text[*start..].lines().next()).unwrap_or_default()
    }

    /// Returns `converted` with the position of `value`. `converted` is `value` as the type that
    /// the caller needs. If it is `None`, records a [wrong type](Document::wrong_type).
    pub(crate) fn check_type<T>(
        &mut self,
        value: &At<&DeValue<'i>>,
        converted: Option<T>,
        expected: &str,
    ) -> Option<At<T>> {
        if converted.is_none() {
            self.wrong_type(value, expected);
        }
        converted.map(|converted| value.with(converted))
    }

    /// Records the problem that `value` has the wrong type. `expected` describes a valid value, as
    /// in "a whole number".
    pub(crate) fn wrong_type(&mut self, value: &At<&DeValue<'i>>, expected: &str) {
        let found = value.value.type_str();
        self.problems.push(
            value.problem(format!("this is a value of type {found}"), format!("write {expected}")),
        );
    }
}

/// Reads the values of one parsed TOML table.
#[derive(Debug)]
pub(crate) struct TableReader<'t, 'i> {
    /// The parsed table, with the line of its heading. The top-level table has an empty path.
    table: At<&'t DeTable<'i>>,
}

impl<'t, 'i> TableReader<'t, 'i> {
    /// Creates the reader for the document's top-level table.
    pub(crate) fn top(table: &'t DeTable<'i>, document: &mut Document<'i>) -> TableReader<'t, 'i> {
        let table = At { value: table, line: 1, key: String::new() };
        TableReader::new(table, document.top_schema, document)
    }

    /// Creates a reader, and records a problem for each key that `schema` does not have.
    fn new(
        table: At<&'t DeTable<'i>>,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> TableReader<'t, 'i> {
        let reader = TableReader { table };
        for name in reader.table.value.keys() {
            let text: &str = name.get_ref();
            if !schema.has(text) {
                let line = document.line(name.span().start);
                let advice = schema::advice(document.top_schema, schema, text);
                let problem = Problem::at(line, &reader.path(text), "there is no such key", advice);
                document.problems.push(problem);
            }
        }
        reader
    }

    /// Returns the table's position in the file.
    pub(crate) fn place(&self) -> At<()> {
        self.table.with(())
    }

    /// Returns the dotted path of this table's key `name`.
    pub(crate) fn path(&self, name: &str) -> String {
        let parent = &self.table.key;
        if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
    }

    /// Returns the value of the key `name`, if the table has it.
    pub(crate) fn value(&self, name: &str, document: &Document<'i>) -> Option<At<&'t DeValue<'i>>> {
        let (key, value) = self.table.value.get_key_value(name)?;
        let line = document.line(key.span().start);
        Some(At { value: value.get_ref(), line, key: self.path(name) })
    }

    /// Reads the key `name` as a list whose elements are strings, or tables with keys of `schema`.
    pub(crate) fn texts_or_tables(
        &self,
        name: &str,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> Option<At<Vec<TextOrTable<'t, 'i>>>> {
        let value = self.value(name, document)?;
        let expected = "a list, as in [\"127.0.0.1:8080\"]";
        let mut items = Vec::new();
        for element in self.elements(&value, expected, document)? {
            if let Some(text) = element.value.as_str() {
                items.push(TextOrTable::Text(element.with(text.to_owned())));
            } else if let Some(table) = element.value.as_table() {
                let table = TableReader::new(element.with(table), schema, document);
                items.push(TextOrTable::Table(table));
            } else {
                document.wrong_type(&element, "an address in quotes");
            }
        }
        Some(value.with(items))
    }

    /// Returns a reader for the subtable `[name]`, if present.
    pub(crate) fn table(
        &self,
        name: &str,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> Option<TableReader<'t, 'i>> {
        let value = self.value(name, document)?;
        let expected = format!("a table with the heading [{}]", value.key);
        let table = document.check_type(&value, value.value.as_table(), &expected)?;
        Some(TableReader::new(table, schema, document))
    }

    /// Returns a reader for each table `[[name]]`. The path of each table includes its index, as in
    /// `service[0]`.
    pub(crate) fn tables(
        &self,
        name: &str,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> Vec<TableReader<'t, 'i>> {
        let Some(value) = self.value(name, document) else { return Vec::new() };
        let expected = format!("a table with the heading {}", schema.heading);
        let Some(elements) = self.elements(&value, &expected, document) else { return Vec::new() };
        let mut tables = Vec::new();
        for element in elements {
            let table = document.check_type(&element, element.value.as_table(), &expected);
            tables.extend(table.map(|table| TableReader::new(table, schema, document)));
        }
        tables
    }

    /// Returns the elements of the list `value`. Each element has its own line, and a path that
    /// ends with its index. If `value` is not a list, records that `expected` should be written.
    pub(crate) fn elements(
        &self,
        value: &At<&'t DeValue<'i>>,
        expected: &str,
        document: &mut Document<'i>,
    ) -> Option<Vec<At<&'t DeValue<'i>>>> {
        let array = document.check_type(value, value.value.as_array(), expected)?.value;
        let with_position = |(index, element): (usize, &'t Spanned<DeValue<'i>>)| At {
            value: element.get_ref(),
            line: document.line(element.span().start),
            key: format!("{}[{index}]", value.key),
        };
        Some(array.iter().enumerate().map(with_position).collect())
    }
}

/// A list element that may be written as a string or as a table.
#[derive(Debug)]
pub(crate) enum TextOrTable<'t, 'i> {
    /// The short form: a string, such as a backend's address.
    Text(At<String>),
    /// The long form: a table, such as a backend's address with its options.
    Table(TableReader<'t, 'i>),
}
