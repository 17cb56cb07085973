//! The values of kernel settings, for `rustbalance tune`: parses and formats them, and computes the
//! value to write from a setting's current and wanted values.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::topology::parse_list;

/// The value of a kernel setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// One number, or several in a row.
    Numbers(Vec<u64>),
    /// A word.
    Word(String),
    /// A set of CPUs, ports or NUMA nodes.
    Set(BTreeSet<u16>),
}

/// The text format of a value in the kernel's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notation {
    /// Numbers with blanks between them.
    Numbers,
    /// A word. If the kernel lists all choices, as in `always [never]`, the value is the word in
    /// brackets.
    Word,
    /// A list of numbers and ranges, such as `0-2,5`.
    List,
    /// A hexadecimal bit mask, in comma-separated groups of 32 bits.
    Mask,
}

/// Which way a setting may be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AllowedChange {
    /// Only upwards: a larger current value is kept. A range or a set only grows. A CPU mask is
    /// written only if the current mask is empty.
    Raise,
    /// Only downwards: a smaller current value is kept. A range or a list only shrinks. A CPU mask
    /// is kept.
    Lower,
    /// In either direction, to exactly the wanted value.
    Set,
    /// Never: a differing value is only reported.
    Report,
}

impl Notation {
    /// Parses `text`; `None` if it is not in this notation.
    pub(super) fn parse(self, text: &str) -> Option<Value> {
        let text = text.trim();
        match self {
            Notation::Numbers => {
                let numbers: Option<Vec<u64>> =
                    text.split_whitespace().map(|number| number.parse().ok()).collect();
                numbers.filter(|numbers| !numbers.is_empty()).map(Value::Numbers)
            }
            Notation::Word => {
                let chosen = text.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
                let word = chosen.map_or(text, |(word, _)| word);
                let is_word = !word.is_empty() && !word.contains(char::is_whitespace);
                is_word.then(|| Value::Word(word.to_owned()))
            }
            Notation::List => parse_list(text).map(Value::Set),
            Notation::Mask => parse_mask(text).map(Value::Set),
        }
    }

    /// Formats `value` as the kernel accepts it.
    pub(super) fn format(self, value: &Value) -> String {
        match value {
            Value::Numbers(numbers) => {
                let texts: Vec<String> = numbers.iter().map(u64::to_string).collect();
                texts.join(" ")
            }
            Value::Word(word) => word.clone(),
            Value::Set(set) if self == Notation::Mask => mask_text(set),
            Value::Set(set) => list_text(set),
        }
    }
}

impl AllowedChange {
    /// Returns the value that the setting should get, given its `current` and its `wanted` value.
    /// If `is_range`, the two numbers are the ends of a range: `Raise` then lowers the first number
    /// and raises the second, and `Lower` does the opposite.
    pub(super) fn target_value(
        self,
        notation: Notation,
        current: &Value,
        wanted: &Value,
        is_range: bool,
    ) -> Value {
        let upwards = match self {
            AllowedChange::Raise => true,
            AllowedChange::Lower => false,
            AllowedChange::Set | AllowedChange::Report => return wanted.clone(),
        };
        match (current, wanted) {
            (Value::Numbers(current), Value::Numbers(wanted)) if current.len() == wanted.len() => {
                let pairs = current.iter().zip(wanted).enumerate();
                let targets = pairs.map(|(index, (current, wanted))| {
                    let takes_larger = upwards != (is_range && index == 0);
                    if takes_larger { *current.max(wanted) } else { *current.min(wanted) }
                });
                Value::Numbers(targets.collect())
            }
            (Value::Set(current), Value::Set(wanted)) => match notation {
                Notation::Mask if !current.is_empty() => Value::Set(current.clone()),
                _ if upwards => Value::Set(current | wanted),
                _ => Value::Set(current & wanted),
            },
            _ => wanted.clone(),
        }
    }
}

/// Formats a set as a list such as `0-2,5`.
pub(super) fn list_text(set: &BTreeSet<u16>) -> String {
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for number in set.iter().copied() {
        match runs.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(number) => *last = number,
            _ => runs.push((number, number)),
        }
    }
    let run = |(first, last): &(u16, u16)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    runs.iter().map(run).collect::<Vec<_>>().join(",")
}

/// Parses a [`Notation::Mask`] into the numbers of its set bits.
fn parse_mask(text: &str) -> Option<BTreeSet<u16>> {
    let mut set = BTreeSet::new();
    for (group, digits) in text.rsplit(',').enumerate() {
        let bits = u32::from_str_radix(digits, 16).ok()?;
        let first = u16::try_from(group * 32).ok()?;
        set.extend((0..32_u16).filter(|bit| bits & (1 << bit) != 0).map(|bit| first + bit));
    }
    Some(set)
}

/// Formats a set as a [`Notation::Mask`].
fn mask_text(set: &BTreeSet<u16>) -> String {
    let groups = set.last().map_or(0, |last| last / 32) + 1;
    let bits = |group: u16| {
        let inside = set.iter().filter(|cpu| **cpu / 32 == group);
        inside.fold(0_u32, |bits, cpu| bits | 1 << (cpu % 32))
    };
    let texts: Vec<String> =
        (0..groups).rev().map(|group| format!("{:08x}", bits(group))).collect();
    texts.join(",")
}

#[cfg(test)]
mod tests {
    use super::{AllowedChange, Notation, Value};

    /// Calls [`AllowedChange::target_value`] with texts.
    fn aim(direction: AllowedChange, form: Notation, current: &str, wanted: &str) -> String {
        let read = |text| form.parse(text).unwrap_or_else(|| panic!("{text:?} is no {form:?}"));
        let is_range = wanted == "15000 64000";
        form.format(&direction.target_value(form, &read(current), &read(wanted), is_range))
    }

    /// Proves that a value that is already better than the profile's is never made worse.
    #[test]
    fn a_raise_never_lowers_and_a_range_only_grows() {
        use AllowedChange::{Lower, Raise, Set};
        assert_eq!(aim(Raise, Notation::Numbers, "4096", "16384"), "16384");
        assert_eq!(aim(Raise, Notation::Numbers, "65535", "16384"), "65535");
        assert_eq!(
            aim(Raise, Notation::Numbers, "4096\t131072\t100", "4096 1 200"),
            "4096 131072 200"
        );
        assert_eq!(aim(Raise, Notation::Numbers, "32768\t60999", "15000 64000"), "15000 64000");
        assert_eq!(aim(Raise, Notation::Numbers, "1024 65000", "15000 64000"), "1024 65000");
        assert_eq!(aim(Lower, Notation::Numbers, "1", "10"), "1");
        assert_eq!(aim(Set, Notation::Numbers, "1", "10"), "10");
        assert_eq!(aim(Raise, Notation::List, "8080,9000-9001", "8081"), "8080-8081,9000-9001");
        assert_eq!(aim(Lower, Notation::List, "8080,9000-9001", "8080-8081"), "8080");
        assert_eq!(aim(Raise, Notation::Mask, "00000000", "f"), "0000000f");
        assert_eq!(aim(Raise, Notation::Mask, "2", "f"), "00000002", "somebody has chosen");
    }

    /// Proves that the kernel's formats are parsed, and are printed as the kernel accepts them.
    #[test]
    fn lists_masks_and_choices_are_read_as_the_kernel_writes_them() {
        assert_eq!(
            Notation::Word.parse("always [madvise] never\n"),
            Some(Value::Word("madvise".into()))
        );
        assert_eq!(Notation::Word.parse("two words"), None);
        assert_eq!(Notation::Numbers.parse("-1"), None);
        assert_eq!(Notation::Numbers.parse(""), None);
        assert_eq!(Notation::List.parse("0-x"), None);
        let high = Notation::Mask.parse("00000001,80000000,00000003").expect("a mask");
        assert_eq!(Notation::List.format(&high), "0-1,63-64");
        assert_eq!(Notation::Mask.format(&high), "00000001,80000000,00000003");
        let empty = Notation::List.parse("\n").expect("an empty list");
        assert_eq!(
            (Notation::List.format(&empty), Notation::Mask.format(&empty)),
            ("".into(), "00000000".into())
        );
    }
}
