//! Parses a YAML document into a tree in which each value has its line number.
//!
//! The import of OnionBalance and GoBalance configurations uses it. It supports what those files
//! need: maps, lists, strings, aliases (`*name`) and merge keys (`<<`). The copies for aliases are
//! limited, because a few nested aliases can expand to a tree that exhausts the memory.

use std::collections::{HashMap, HashSet};

use rustbalance_config::characters::lookalike;
use rustbalance_config::problem::Problem;
use saphyr_parser::{Event, Parser, ScalarStyle, Span};

use crate::limits::{YAML_COPIED_BYTES_MAX, YAML_DEPTH_MAX};

/// A value, and the line in which it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct YamlNode {
    /// Line in the file, from 1.
    pub(crate) line: usize,
    pub(crate) value: YamlValue,
}

/// A value in a YAML document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum YamlValue {
    /// An empty value, `~` or `null`.
    Null,
    /// A string, number or boolean, as written in the file.
    Text(String),
    List(Vec<YamlNode>),
    /// A map, in the order of the file.
    Map(Vec<MapEntry>),
}

/// A key of a map with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MapEntry {
    pub(crate) key: String,
    /// The line of the key.
    pub(crate) line: usize,
    pub(crate) value: YamlNode,
}

impl YamlValue {
    /// Returns about how much memory a copy takes.
    fn bytes(&self) -> usize {
        size_of::<MapEntry>()
            + match self {
                YamlValue::Null => 0,
                YamlValue::Text(text) => text.len(),
                YamlValue::List(list) => list.iter().map(|node| node.value.bytes()).sum(),
                YamlValue::Map(map) => {
                    map.iter().map(|entry| entry.key.len() + entry.value.value.bytes()).sum()
                }
            }
    }

    /// Returns how deep the lists and maps are nested.
    fn depth(&self) -> usize {
        match self {
            YamlValue::Null | YamlValue::Text(_) => 0,
            YamlValue::List(list) => {
                1 + list.iter().map(|node| node.value.depth()).fold(0, usize::max)
            }
            YamlValue::Map(map) => {
                1 + map.iter().map(|entry| entry.value.value.depth()).fold(0, usize::max)
            }
        }
    }

    /// Returns the name of the value's type, for an error message.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            YamlValue::Null => "nothing",
            YamlValue::Text(_) => "a text",
            YamlValue::List(_) => "a list",
            YamlValue::Map(_) => "a map",
        }
    }
}

/// A list or map that is still being parsed. The first field is the line in which it begins.
enum OpenCollection {
    List(usize, Vec<YamlNode>),
    /// The last field is a key that still waits for its value, with the key's line.
    Map(usize, Vec<MapEntry>, Option<(String, usize)>),
}

/// Builds the tree from the parser's events.
#[derive(Default)]
struct YamlTreeBuilder {
    /// The lists and maps that have begun but not ended, the outermost first, each with its anchor.
    open: Vec<(OpenCollection, usize)>,
    /// The complete values that have an anchor, by the parser's number for it. 0 means no anchor.
    anchored: HashMap<usize, YamlValue>,
    /// The size of all copies for anchors and aliases.
    copied_bytes: usize,
    /// The document's top-level value, once it is complete.
    root: Option<YamlNode>,
}

/// Parses a text that contains one YAML document. An empty text yields [`YamlValue::Null`].
///
/// # Errors
/// Returns the first problem in the text.
pub(super) fn read(text: &str) -> Result<YamlNode, Problem> {
    // Refuse characters that only look like syntax, such as a no-break space or a typographic dash.
    // YAML would read one as part of a key, and the import would skip that key as unknown. A line
    // with a colon is checked up to and including the first character of its value.
    for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = line.split_once('#').map_or(line, |(before, _)| before);
        let value = line.split_once(':').map_or("", |(_, value)| value.trim_start_matches(' '));
        let value_start = line.len() - value.len();
        let checked_end = value_start + value.chars().next().map_or(0, char::len_utf8);
        if let Some((reason, fix)) = lookalike(&line[..checked_end]) {
            return Err(Problem::at(index + 1, "", reason, fix));
        }
    }
    let mut builder = YamlTreeBuilder::default();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let reason = format!("this is not YAML ({})", error.info());
            Problem::at(error.marker().line(), "", reason, "correct the line")
        })?;
        builder.handle_event(event, span)?;
    }
    Ok(builder.root.unwrap_or(YamlNode { line: 1, value: YamlValue::Null }))
}

impl YamlTreeBuilder {
    /// Applies one event of the parser to the tree.
    fn handle_event(&mut self, event: Event<'_>, span: Span) -> Result<(), Problem> {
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
            Event::Alias(anchor) => {
                let Some(value) = self.anchored.get(&anchor).cloned() else {
                    return refused("this alias is inside its own anchor", "write the value out");
                };
                self.check_depth(value.depth(), line)?;
                let node = YamlNode { line, value };
                self.count_copy(&node)?;
                return self.add_node(node, 0);
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_unquoted = matches!(style, ScalarStyle::Plain);
                let value = match &*text {
                    "" | "~" | "null" | "Null" | "NULL" if is_unquoted => YamlValue::Null,
                    text => YamlValue::Text(text.to_owned()),
                };
                return self.add_node(YamlNode { line, value }, anchor);
            }
            Event::SequenceStart(anchor, _) => {
                self.open.push((OpenCollection::List(line, Vec::new()), anchor))
            }
            Event::MappingStart(anchor, _) => {
                self.open.push((OpenCollection::Map(line, Vec::new(), None), anchor))
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some((collection, anchor)) = self.open.pop() else {
                    return refused("something ends here that has not begun", "correct it");
                };
                let (line, value) = match collection {
                    OpenCollection::List(line, list) => (line, YamlValue::List(list)),
                    OpenCollection::Map(line, map, _) => (line, YamlValue::Map(merged(map)?)),
                };
                return self.add_node(YamlNode { line, value }, anchor);
            }
            Event::DocumentStart(_)
            | Event::DocumentEnd
            | Event::StreamStart
            | Event::StreamEnd
            | Event::Nothing => {}
        }
        self.check_depth(0, line)
    }

    /// Fails if a value with `depth` levels may not stand in the innermost open list or map.
    fn check_depth(&self, depth: usize, line: usize) -> Result<(), Problem> {
        if self.open.len() + depth > YAML_DEPTH_MAX {
            let reason = "lists and maps are nested too deep here";
            return Err(Problem::at(line, "", reason, "write it flatter"));
        }
        Ok(())
    }

    fn count_copy(&mut self, node: &YamlNode) -> Result<(), Problem> {
        self.copied_bytes += node.value.bytes();
        if self.copied_bytes > YAML_COPIED_BYTES_MAX {
            let reason = format!("the aliases expand to over {} MiB", YAML_COPIED_BYTES_MAX >> 20);
            return Err(Problem::at(node.line, "", reason, "use fewer of them"));
        }
        Ok(())
    }

    /// Adds a complete value to the innermost open list or map, or makes it the root if none is
    /// open. In a map, the values are alternately a key and that key's value.
    fn add_node(&mut self, node: YamlNode, anchor: usize) -> Result<(), Problem> {
        if anchor != 0 {
            self.count_copy(&node)?;
            self.anchored.insert(anchor, node.value.clone());
        }
        let YamlNode { line, .. } = node;
        match self.open.last_mut().map(|(collection, _)| collection) {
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

/// Replaces the merge key of `map` by the entries of its map, or of its list of maps. The first
/// entry with a key wins, and the map's own entries come first
/// (<https://yaml.org/type/merge.html>).
fn merged(mut map: Vec<MapEntry>) -> Result<Vec<MapEntry>, Problem> {
    let Some(index) = map.iter().position(|entry| entry.key == "<<") else { return Ok(map) };
    let sources = match map.remove(index).value {
        YamlNode { value: YamlValue::List(list), .. } => list,
        node => vec![node],
    };
    let mut keys: HashSet<String> = map.iter().map(|entry| entry.key.clone()).collect();
    for YamlNode { line, value } in sources {
        let YamlValue::Map(entries) = value else {
            let reason = format!("expected a map, found {}", value.kind());
            return Err(Problem::at(line, "<<", reason, "write the alias of a map"));
        };
        map.extend(entries.into_iter().filter(|entry| keys.insert(entry.key.clone())));
    }
    Ok(map)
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
        assert_eq!(line("a: &x\n- *x\n"), Some(2));
        assert_eq!(line("a: &x 1\n<<: *x\n"), Some(2));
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

    #[test]
    fn aliases_and_merge_keys_are_read_as_if_written_out() {
        let short = "[&a {k: &t 1, l: [x]}, *a, {k: 2, <<: [*a, {l: y, m: *t}]}]";
        let long = "[{k: 1, l: [x]}, {k: 1, l: [x]}, {k: 2, l: [x], m: 1}]";
        assert_eq!(read(short).expect("YAML"), read(long).expect("YAML"));
    }

    #[test]
    fn nested_aliases_are_limited_in_size_and_depth() {
        for (copies, word) in [(9, "aliases expand"), (1, "too deep")] {
            let level =
                |n: usize| format!("- &a{} [{}]\n", n + 1, format!("*a{n}, ").repeat(copies));
            let text = format!("- &a0 x\n{}", (0..40).map(level).collect::<String>());
            let problem = format!("{:?}", read(&text).expect_err("a limit"));
            assert!(problem.contains(word), "{problem}");
        }
    }
}
