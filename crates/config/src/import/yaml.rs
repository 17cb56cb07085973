//! A YAML document as a tree whose values know their line.
//!
//! Holds what the libraries of OnionBalance and GoBalance read: maps, lists and texts. Aliases are
//! refused, since a few of them can stand for a tree that fits no memory.

use saphyr_parser::{Event, Parser, ScalarStyle, Span};

use crate::characters::lookalike;
use crate::limits::YAML_DEPTH_MAX;
use crate::problem::Problem;

/// A value and where it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct YamlNode {
    /// Line in the file, from 1.
    pub line: usize,
    pub value: YamlValue,
}

/// What can stand in a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum YamlValue {
    /// Nothing, or a word for it.
    Null,
    /// A text, a number, a truth value: as it was typed.
    Text(String),
    List(Vec<YamlNode>),
    /// A map, in the order of the file.
    Map(Vec<MapEntry>),
}

/// A key of a map with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MapEntry {
    pub key: String,
    pub line: usize,
    pub value: YamlNode,
}

impl YamlValue {
    /// What it is, for a sentence.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            YamlValue::Null => "nothing",
            YamlValue::Text(_) => "a text",
            YamlValue::List(_) => "a list",
            YamlValue::Map(_) => "a map",
        }
    }
}

/// A list or map whose end has not come yet.
enum OpenCollection {
    List(usize, Vec<YamlNode>),
    /// A map, and the key whose value comes next.
    Map(usize, Vec<MapEntry>, Option<(String, usize)>),
}

/// What has been read so far.
#[derive(Default)]
struct Tree {
    /// From the outermost inwards.
    open: Vec<OpenCollection>,
    /// The document, once it is there.
    root: Option<YamlNode>,
}

/// Read a text with one document. An empty one is [`YamlValue::Null`].
///
/// # Errors
/// The first mistake.
pub(super) fn read(text: &str) -> Result<YamlNode, Problem> {
    // YAML takes them for parts of a key, and the key would be passed over as an unknown one.
    for (at, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = line.split_once('#').map_or(line, |(before, _)| before);
        let value = line.split_once(':').map_or("", |(_, value)| value.trim_start_matches(' '));
        let value = value.get(value.chars().next().map_or(0, char::len_utf8)..).unwrap_or_default();
        if let Some((reason, fix)) = lookalike(&line[..line.len() - value.len()]) {
            return Err(Problem::at(at + 1, "", reason, fix));
        }
    }
    let mut tree = Tree::default();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let reason = format!("this is not YAML ({})", error.info());
            Problem::at(error.marker().line(), "", reason, "correct the line")
        })?;
        tree.take(event, span)?;
    }
    Ok(tree.root.unwrap_or(YamlNode { line: 1, value: YamlValue::Null }))
}

impl Tree {
    fn take(&mut self, event: Event<'_>, span: Span) -> Result<(), Problem> {
        let line = span.start.line();
        let refused = |reason: &str, fix: &str| Err(Problem::at(line, "", reason, fix));
        if let Event::Scalar(_, _, _, Some(tag))
        | Event::SequenceStart(_, Some(tag))
        | Event::MappingStart(_, Some(tag)) = &event
            && !tag.is_yaml_core_schema()
        {
            return refused("custom YAML tags are not supported", "take it out");
        }
        match event {
            Event::DocumentStart(_) if self.root.is_some() => {
                return refused("a second document begins here", "keep one document in the file");
            }
            Event::Alias(_) => {
                return refused("an alias (`*name`) is not read here", "write the value out");
            }
            Event::Scalar(text, style, ..) => {
                let plain = matches!(style, ScalarStyle::Plain);
                let value = match &*text {
                    "" | "~" | "null" | "Null" | "NULL" if plain => YamlValue::Null,
                    text => YamlValue::Text(text.to_owned()),
                };
                return self.put(YamlNode { line, value });
            }
            Event::SequenceStart(..) => self.open.push(OpenCollection::List(line, Vec::new())),
            Event::MappingStart(..) => self.open.push(OpenCollection::Map(line, Vec::new(), None)),
            Event::SequenceEnd | Event::MappingEnd => {
                let node = match self.open.pop() {
                    Some(OpenCollection::List(line, list)) => {
                        YamlNode { line, value: YamlValue::List(list) }
                    }
                    Some(OpenCollection::Map(line, map, _)) => {
                        YamlNode { line, value: YamlValue::Map(map) }
                    }
                    None => return refused("something ends here that has not begun", "correct it"),
                };
                return self.put(node);
            }
            Event::DocumentStart(_)
            | Event::DocumentEnd
            | Event::StreamStart
            | Event::StreamEnd
            | Event::Nothing => {}
        }
        if self.open.len() > YAML_DEPTH_MAX {
            return refused("lists and maps are nested too deep here", "write it flatter");
        }
        Ok(())
    }

    /// A value is complete: it goes where one is expected.
    fn put(&mut self, node: YamlNode) -> Result<(), Problem> {
        let YamlNode { line, .. } = node;
        match self.open.last_mut() {
            None => self.root = Some(node),
            Some(OpenCollection::List(_, list)) => list.push(node),
            Some(OpenCollection::Map(_, map, key)) => match (key.take(), node.value) {
                (Some((key, line)), value) => {
                    map.push(MapEntry { key, line, value: YamlNode { line: node.line, value } });
                }
                (None, YamlValue::Text(text)) => {
                    if map.iter().any(|entry| entry.key == text) {
                        let reason = "this key is in the map already";
                        return Err(Problem::at(line, &text, reason, "write it once"));
                    }
                    *key = Some((text, line));
                }
                (None, value) => {
                    let reason = format!("{} cannot be a key", value.kind());
                    return Err(Problem::at(line, "", reason, "write a text before the colon"));
                }
            },
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{YamlValue, read};
    use crate::limits::YAML_DEPTH_MAX;

    #[test]
    fn values_know_their_lines() {
        let node = read("# a comment\nservices:\n- key: a.key\n  n: ~\n- 'x: y'\n").expect("YAML");
        let YamlValue::Map(map) = node.value else { panic!("a map") };
        assert_eq!((map[0].key.as_str(), map[0].line), ("services", 2));
        let YamlValue::List(list) = &map[0].value.value else { panic!("a list") };
        assert_eq!([list[0].line, list[1].line], [3, 5]);
        let YamlValue::Map(first) = &list[0].value else { panic!("a map") };
        assert_eq!(first[0].value.value, YamlValue::Text("a.key".to_owned()));
        assert_eq!((first[1].line, &first[1].value.value), (4, &YamlValue::Null));
        assert_eq!(list[1].value, YamlValue::Text("x: y".to_owned()));
        assert_eq!(read("").expect("nothing").value, YamlValue::Null);
    }

    #[test]
    fn what_cannot_be_read_has_a_line_and_takes_no_memory() {
        let line = |text: &str| read(text).expect_err(text).line;
        assert_eq!(line("a: 1\na: 2\n"), Some(2));
        assert_eq!(line("a: &x 1\nb: *x\n"), Some(2));
        assert_eq!(line("a: 1\n---\nb: 2\n"), Some(2));
        assert_eq!(line("a: !python/object 1\n"), Some(1));
        assert_eq!(line("? [a]\n: 1\n"), Some(1));
        assert!(line("a: [1\nb: 2\n").is_some());
        assert!(line("a:\n\t- b\n").is_some());
        for nested in [YAML_DEPTH_MAX + 1, 100_000] {
            assert!(read(&format!("{}1", "[".repeat(nested))).is_err());
            assert!(read(&"- ".repeat(nested)).is_err());
        }
    }
}
