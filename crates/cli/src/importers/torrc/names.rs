//! Resolves a name in a torrc to an option of tor 0.4.9, and suggests an option for a misspelt
//! name. Used by the torrc import, whose module `process` has the rules for converting options.

use std::sync::LazyLock;

/// The output of `tor --list-torrc-options`.
const LISTED_OPTIONS: &str = include_str!("names/listed.txt");

/// Names that tor accepts but does not list: obsolete options, and those former names of options
/// that are not in [`ALIASES`].
const UNLISTED_OPTIONS: &str = include_str!("names/unlisted.txt");

/// Pairs of an option's former name and its current name. Only options for which `process` has a
/// rule are here.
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
const MISTAKEN_PREFIXES: [&str; 5] = ["onionservice", "onion", "service", "hidserv", "hs"];

/// Sets how many edits a misspelt name may be away from an option's name. The limit is the length
/// of the option's name divided by this number, but at least two.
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

/// Returns the options that `name` may abbreviate. If there are several, tor picks the first in its
/// internal table, whose order may differ from the order here.
pub(super) fn beginning_with(name: &str) -> impl Iterator<Item = &'static str> {
    all_options().filter(move |option| begins_with(option, name))
}

/// Returns the option that `name` most likely misspells, among the options that pass
/// `is_candidate`.
pub(super) fn misspelled(name: &str, is_candidate: impl Fn(&str) -> bool) -> Option<&'static str> {
    let typed = name.replace('_', "").to_ascii_lowercase();
    // Also try the name with a mistaken prefix, such as `Onion`, replaced by `HiddenService`.
    let rest = MISTAKEN_PREFIXES.iter().find_map(|word| typed.strip_prefix(word));
    let corrected = rest.map(|rest| format!("{}{rest}", SERVICE_PREFIX.to_ascii_lowercase()));
    let spellings = all_options().map(|option| (option, option)).chain(ALIASES);
    let candidates = spellings.filter(|(_, option)| is_candidate(option));
    let distances = candidates.flat_map(|(correct, option)| {
        let variants = std::iter::once(&typed).chain(&corrected);
        variants.filter_map(move |variant| Some((distance(variant, correct)?, option)))
    });
    distances.min().map(|(_, option)| option)
}

/// Whether `name` starts with `prefix`, ignoring case.
pub(super) fn begins_with(name: &str, prefix: &str) -> bool {
    name.get(..prefix.len()).is_some_and(|part| part.eq_ignore_ascii_case(prefix))
}

fn all_options() -> impl Iterator<Item = &'static str> {
    static ALL: LazyLock<Vec<&str>> = LazyLock::new(|| {
        LISTED_OPTIONS.split_whitespace().chain(UNLISTED_OPTIONS.split_whitespace()).collect()
    });
    ALL.iter().copied()
}

/// Returns the edit distance from `typed`, which must be in lower case, to `correct`, or `None` if
/// it is too large for a misspelling. If `typed` begins with `correct`, it counts as a misspelling
/// however long the rest is.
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
