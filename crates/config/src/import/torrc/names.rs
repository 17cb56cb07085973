//! Resolves a name in a torrc to an option of tor 0.4.9, and suggests an option for a misspelt
//! name.

use std::sync::LazyLock;

/// The output of `tor --list-torrc-options`.
const LISTED: &str = include_str!("names/listed.txt");

/// Further names that tor accepts: obsolete options, and former names of options for which the
/// import has no rule.
const UNLISTED: &str = include_str!("names/unlisted.txt");

/// Former and current names of the options for which the import has a rule (see `process`).
const ALIASES: [(&str, &str); 10] = [
    ("_HSLayer2Nodes", "HSLayer2Nodes"),
    ("_HSLayer3Nodes", "HSLayer3Nodes"),
    ("BandwidthBurstBytes", "BandwidthBurst"),
    ("BandwidthRateBytes", "BandwidthRate"),
    ("DirServer", "DirAuthority"),
    ("MaxMemInCellQueues", "MaxMemInQueues"),
    ("NumEntryNodes", "NumEntryGuards"),
    ("NumHelperNodes", "NumEntryGuards"),
    ("UseEntryNodes", "UseEntryGuards"),
    ("UseHelperNodes", "UseEntryGuards"),
];

/// The prefix of all options of a service.
pub(super) const SERVICE_PREFIX: &str = "HiddenService";

/// Prefixes that operators write by mistake for [`SERVICE_PREFIX`], in lower case.
const SERVICE_WORDS: [&str; 5] = ["onionservice", "onion", "service", "hidserv", "hs"];

/// A name counts as a misspelling with up to one edit per this many characters. Two edits are
/// always allowed.
const CHARS_PER_MISTAKE: usize = 4;

/// Resolves `name` as tor does, ignoring case: as a former name, a full name, or a prefix of
/// exactly one option.
pub(super) fn option(name: &str) -> Option<&'static str> {
    let by_alias = ALIASES.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(name));
    let by_name = || all_options().find(|option| option.eq_ignore_ascii_case(name));
    by_alias.map(|(_, option)| *option).or_else(by_name).or_else(|| {
        let mut options = beginning_with(name);
        options.next().filter(|_| options.next().is_none())
    })
}

/// Returns the options that begin with `name`. If there are several, tor picks the first in its
/// internal table.
pub(super) fn beginning_with(name: &str) -> impl Iterator<Item = &'static str> {
    all_options().filter(move |option| begins_with(option, name))
}

/// Returns the option that `name` most likely misspells, among the options that pass
/// `is_candidate`.
pub(super) fn misspelled(name: &str, is_candidate: impl Fn(&str) -> bool) -> Option<&'static str> {
    let typed = name.replace('_', "").to_ascii_lowercase();
    let rest = SERVICE_WORDS.iter().find_map(|word| typed.strip_prefix(word));
    let reworded = rest.map(|rest| format!("{}{rest}", SERVICE_PREFIX.to_ascii_lowercase()));
    let spellings = all_options().map(|option| (option, option)).chain(ALIASES);
    let candidates = spellings.filter(|(_, option)| is_candidate(option));
    let distances = candidates.flat_map(|(correct, option)| {
        let readings = std::iter::once(&typed).chain(&reworded);
        readings.filter_map(move |reading| Some((distance(reading, correct)?, option)))
    });
    distances.min().map(|(_, option)| option)
}

/// Whether `name` starts with `beginning`, ignoring case.
pub(super) fn begins_with(name: &str, beginning: &str) -> bool {
    name.get(..beginning.len()).is_some_and(|part| part.eq_ignore_ascii_case(beginning))
}

fn all_options() -> impl Iterator<Item = &'static str> {
    static ALL: LazyLock<Vec<&str>> =
        LazyLock::new(|| LISTED.split_whitespace().chain(UNLISTED.split_whitespace()).collect());
    ALL.iter().copied()
}

/// Returns the edit distance from `typed`, which must be in lower case, to `correct`, or `None` if
/// it is too large for a misspelling. `correct` with a suffix of any length counts as misspelt.
fn distance(typed: &str, correct: &str) -> Option<usize> {
    if begins_with(typed, correct) {
        return Some(typed.len() - correct.len());
    }
    let edits_max = (correct.len() / CHARS_PER_MISTAKE).max(2);
    // Comparing the lengths first bounds the work on a long name.
    let may_be_close = typed.len().abs_diff(correct.len()) <= edits_max;
    let edits = may_be_close.then(|| strsim::osa_distance(typed, &correct.to_ascii_lowercase()));
    edits.filter(|edits| *edits <= edits_max)
}
