//! How the pages write numbers, sizes, times and states: with units, and with words beside colours.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};
use rustbalance_types::clock;

use crate::limits;

/// What stands where a value is not known.
pub(super) const UNKNOWN: &str = "–";

/// Between a number and its unit, so that they stay on one line.
const SPACE: char = '\u{a0}';

/// A number with separators: `12,345`.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// As [`count`], for a number that may not be known.
pub(super) fn known(number: Option<u64>) -> String {
    number.map_or_else(|| UNKNOWN.to_owned(), count)
}

/// A size with three digits: `1.23 MB`.
pub(super) fn bytes(number: u64) -> String {
    const UNITS: [&str; 6] = ["B", "kB", "MB", "GB", "TB", "PB"];
    let mut value = number as f64;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    let digits = match (unit, value) {
        (0, _) | (_, 99.95..) => 0,
        (_, 9.995..) => 1,
        _ => 2,
    };
    format!("{value:.digits$}{SPACE}{}", UNITS[unit])
}

/// Bytes a second, which may not be known.
pub(super) fn pace(number: Option<u64>) -> String {
    number.map_or_else(|| UNKNOWN.to_owned(), |number| format!("{}/s", bytes(number)))
}

/// A length of time with its largest two units at the most: `3 h 12 min`.
pub(super) fn length(time: Duration) -> String {
    let seconds = time.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let both = |large, unit, small, smaller| match small {
        0 => format!("{large}{SPACE}{unit}"),
        _ => format!("{large}{SPACE}{unit} {small}{SPACE}{smaller}"),
    };
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}{SPACE}s"),
        (0, 0, _) => format!("{minutes}{SPACE}min"),
        (0, _, _) => both(hours, "h", minutes % 60, "min"),
        _ => both(days, "d", hours % 24, "h"),
    }
}

/// How long ago a time of the status was: `12 min ago`.
pub(super) fn ago(at: &str, now: SystemTime) -> String {
    let Some(at) = clock::unix_seconds(at) else { return UNKNOWN.to_owned() };
    let age = now.duration_since(SystemTime::UNIX_EPOCH + Duration::from_secs(at));
    format!("{} ago", length(age.unwrap_or_default()))
}

/// In how long a time of the status comes: `in 12 min`.
pub(super) fn ahead(at: &str, now: SystemTime) -> String {
    let Some(at) = clock::unix_seconds(at) else { return UNKNOWN.to_owned() };
    let wait = (SystemTime::UNIX_EPOCH + Duration::from_secs(at)).duration_since(now);
    match wait.unwrap_or_default() {
        Duration::ZERO => "now".to_owned(),
        wait => format!("in {}", length(wait)),
    }
}

/// A noun after its number: `1 instance`, `2 instances`.
pub(super) fn plural(number: u64, one: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{}{SPACE}{one}{ending}", count(number))
}

/// A text from outside, cut to a bound.
pub(super) fn cut(text: &str) -> String {
    match text.char_indices().nth(limits::PAGES_TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// How good a state is: its colour, and the form of its mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    /// As it should be.
    Good,
    /// Starting, or in progress.
    Soon,
    /// Out of service because the operator said so.
    Idle,
    /// Unremarkable: a word without a mark.
    Plain,
    /// Needs attention.
    Warn,
    /// It does not work.
    Bad,
}

impl Tone {
    /// Its class in the style sheet.
    pub(super) fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Soon => "soon",
            Tone::Idle => "idle",
            Tone::Plain => "plain",
            Tone::Warn => "warn",
            Tone::Bad => "bad",
        }
    }
}

/// A state: a mark and its word.
pub(super) fn state(tone: Tone, word: &str) -> Markup {
    html! { span class={ "state " (tone.class()) } { (word) } }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::{ago, ahead, bytes, count, cut, length, plural};
    use crate::limits;

    #[test]
    fn numbers_have_separators_and_units() {
        assert_eq!([0, 999, 1000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
        let sizes = [0, 999, 1000, 999_499, 999_500, 12_345_678, u64::MAX].map(bytes);
        let plain = sizes.map(|size| size.replace('\u{a0}', " "));
        let expected = ["0 B", "999 B", "1.00 kB", "999 kB", "1.00 MB", "12.3 MB", "18447 PB"];
        assert_eq!(plain, expected);
        assert_eq!(plural(1, "stream"), "1\u{a0}stream");
        assert_eq!(plural(0, "stream"), "0\u{a0}streams");
    }

    #[test]
    fn times_are_told_from_now() {
        let lengths = [5, 65, 3600, 7260, 90_000].map(|s| length(Duration::from_secs(s)));
        let plain = lengths.map(|text| text.replace('\u{a0}', " "));
        assert_eq!(plain, ["5 s", "1 min", "1 h", "2 h 1 min", "1 d 1 h"]);
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        assert_eq!(ago("2001-09-09T01:45:40Z", now), "1\u{a0}min ago");
        assert_eq!(ago("2001-09-09T01:47:40Z", now), "0\u{a0}s ago", "from the future");
        assert_eq!(ahead("2001-09-09T01:47:40Z", now), "in 1\u{a0}min");
        assert_eq!(ahead("2001-09-09T01:45:40Z", now), "now");
        assert_eq!(ago("<b>", now), "–");
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let text = cut(&"ä".repeat(limits::PAGES_TEXT_CHARS_MAX + 1));
        assert_eq!(text.chars().count(), limits::PAGES_TEXT_CHARS_MAX + 1);
        assert!(text.ends_with('…'));
    }
}
