//! Walks a parsed TOML document and takes out values with their lines, noting every wrong type and
//! every unknown key instead of stopping at the first.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::problem::Problem;
use crate::schema::{self, Table};

/// A value with the place where it stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct At<T> {
    /// What was typed.
    pub value: T,
    /// Line in the file, from 1.
    pub line: usize,
    /// The key's path.
    pub key: String,
}

impl<T> At<T> {
    pub(crate) fn problem(&self, reason: impl Into<String>, fix: impl Into<String>) -> Problem {
        Problem::at(self.line, &self.key, reason, fix)
    }

    /// Another value at the same place.
    pub(crate) fn with<U>(&self, value: U) -> At<U> {
        At { value, line: self.line, key: self.key.clone() }
    }
}

/// The text of a document and what was found wrong in it.
#[derive(Debug)]
pub(crate) struct Document<'i> {
    /// The file's contents.
    pub text: &'i str,
    /// The keys at the top of the file, with all tables below them.
    top: &'static Table,
    /// The byte at which each line begins.
    line_starts: Vec<usize>,
    /// What is wrong, in the order found.
    pub problems: Vec<Problem>,
}

impl<'i> Document<'i> {
    /// A document with no problems found yet.
    pub(crate) fn new(text: &'i str, top: &'static Table) -> Document<'i> {
        let after_breaks = text.match_indices('\n').map(|(at, _)| at + 1);
        let line_starts = std::iter::once(0).chain(after_breaks).collect();
        Document { text, top, line_starts, problems: Vec::new() }
    }

    /// The line, from 1, at a byte of the text.
    pub(crate) fn line(&self, byte: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= byte)
    }

    /// The text of a line, counted from 1.
    pub(crate) fn line_text(&self, line: usize) -> &'i str {
        let start = self.line_starts.get(line.wrapping_sub(1));
        start.and_then(|start| self.text[*start..].lines().next()).unwrap_or_default()
    }

    pub(crate) fn wrong_type(&mut self, value: &At<&DeValue<'i>>, wanted: &str) {
        let found = value.value.type_str();
        self.problems.push(
            value.problem(format!("this is a value of type {found}"), format!("write {wanted}")),
        );
    }
}

/// One table that is being read.
#[derive(Debug)]
pub(crate) struct TableReader<'t, 'i> {
    /// Its keys.
    table: &'t DeTable<'i>,
    /// Path of the table; empty for the top.
    key: String,
    /// Line of its heading.
    line: usize,
}

impl<'t, 'i> TableReader<'t, 'i> {
    pub(crate) fn top(table: &'t DeTable<'i>, document: &mut Document<'i>) -> TableReader<'t, 'i> {
        TableReader::new(table, document.top, String::new(), 1, document)
    }

    /// A table; its unknown keys are noted at once.
    fn new(
        table: &'t DeTable<'i>,
        schema: &'static Table,
        key: String,
        line: usize,
        document: &mut Document<'i>,
    ) -> TableReader<'t, 'i> {
        let reader = TableReader { table, key, line };
        for name in table.keys() {
            let text: &str = name.get_ref();
            if !schema.has(text) {
                let line = document.line(name.span().start);
                let advice = schema::advice(document.top, schema, text);
                let problem = Problem::at(line, &reader.path(text), "there is no such key", advice);
                document.problems.push(problem);
            }
        }
        reader
    }

    /// Where the table stands.
    pub(crate) fn place(&self) -> At<()> {
        At { value: (), line: self.line, key: self.key.clone() }
    }

    /// The path of one of this table's keys.
    pub(crate) fn path(&self, name: &str) -> String {
        if self.key.is_empty() { name.to_owned() } else { format!("{}.{name}", self.key) }
    }

    /// The value of a key, if it was typed.
    pub(crate) fn value(&self, name: &str, document: &Document<'i>) -> Option<At<&'t DeValue<'i>>> {
        let (key, value) = self.table.get_key_value(name)?;
        let line = document.line(key.span().start);
        Some(At { value: value.get_ref(), line, key: self.path(name) })
    }

    /// A list whose elements are texts, or tables with keys of `schema`.
    pub(crate) fn texts_or_tables(
        &self,
        name: &str,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> Option<At<Vec<TextOrTable<'t, 'i>>>> {
        let value = self.value(name, document)?;
        let wanted = "a list, as in [\"127.0.0.1:8080\"]";
        let mut found = Vec::new();
        for element in self.elements(&value, wanted, document)? {
            if let Some(text) = element.value.as_str() {
                found.push(TextOrTable::Text(element.with(text.to_owned())));
            } else if let Some(table) = element.value.as_table() {
                let (key, line) = (element.key, element.line);
                let table = TableReader::new(table, schema, key, line, document);
                found.push(TextOrTable::Table(table));
            } else {
                document.wrong_type(&element, "an address in quotes");
            }
        }
        Some(value.with(found))
    }

    /// A table `[name]`.
    pub(crate) fn table(
        &self,
        name: &str,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> Option<TableReader<'t, 'i>> {
        let value = self.value(name, document)?;
        match value.value.as_table() {
            Some(table) => Some(TableReader::new(table, schema, value.key, value.line, document)),
            None => {
                let wanted = format!("a table with the heading [{}]", self.path(name));
                document.wrong_type(&value, &wanted);
                None
            }
        }
    }

    /// Tables `[[name]]`, each with its place in the path, as in `service[0]`.
    pub(crate) fn tables(
        &self,
        name: &str,
        schema: &'static Table,
        document: &mut Document<'i>,
    ) -> Vec<TableReader<'t, 'i>> {
        let Some(value) = self.value(name, document) else { return Vec::new() };
        let wanted = format!("a table with the heading {}", schema.heading);
        let Some(elements) = self.elements(&value, &wanted, document) else { return Vec::new() };
        let mut tables = Vec::new();
        for element in elements {
            match element.value.as_table() {
                Some(table) => {
                    let (key, line) = (element.key, element.line);
                    tables.push(TableReader::new(table, schema, key, line, document));
                }
                None => document.wrong_type(&element, &wanted),
            }
        }
        tables
    }

    /// The elements of a list, each with its own line and its place in the path.
    pub(crate) fn elements(
        &self,
        value: &At<&'t DeValue<'i>>,
        wanted: &str,
        document: &mut Document<'i>,
    ) -> Option<Vec<At<&'t DeValue<'i>>>> {
        let Some(array) = value.value.as_array() else {
            document.wrong_type(value, wanted);
            return None;
        };
        let place = |(index, element): (usize, &'t Spanned<DeValue<'i>>)| At {
            value: element.get_ref(),
            line: document.line(element.span().start),
            key: format!("{}[{index}]", value.key),
        };
        Some(array.iter().enumerate().map(place).collect())
    }
}

/// An element of a list that has a short and a long form.
#[derive(Debug)]
pub(crate) enum TextOrTable<'t, 'i> {
    /// The short form.
    Text(At<String>),
    /// The long form.
    Table(TableReader<'t, 'i>),
}
