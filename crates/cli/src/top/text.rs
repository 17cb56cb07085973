//! Texts that have to fit into so many columns of a terminal.

use ratatui_core::text::Span;

/// Columns that a text takes: some letters take two, some none.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// The beginning of a text that takes at most so many columns.
fn beginning(text: &str, columns: usize) -> &str {
    let mut end = 0;
    for (at, letter) in text.char_indices() {
        let next = at + letter.len_utf8();
        if width(&text[..next]) > columns {
            break;
        }
        end = next;
    }
    &text[..end]
}

/// A text that takes at most so many columns; `more` ends one that was cut.
pub(super) fn fit(text: &str, columns: usize, more: &str) -> String {
    match width(text) <= columns {
        true => text.to_owned(),
        false if columns == 0 => String::new(),
        false => format!("{}{more}", beginning(text, columns - 1)),
    }
}

/// As [`fit`], with the cut before the last letters of an ASCII text: an onion address is known by
/// both ends.
pub(super) fn fit_middle(text: &str, columns: usize, more: &str) -> String {
    const END: usize = ".onion".len() + 6;
    match text.is_ascii() && text.len() > columns && columns >= 2 * END {
        true => format!("{}{more}{}", &text[..columns - END - 1], &text[text.len() - END..]),
        false => fit(text, columns, more),
    }
}

/// The lines of a text, broken between words; a word that is too long is broken as well.
pub(super) fn wrap(text: &str, columns: usize) -> Vec<String> {
    let columns = columns.max(2);
    let mut lines = vec![String::new()];
    for mut word in text.split_whitespace() {
        loop {
            let last = lines.last_mut().expect("there is one from the beginning");
            let gap = usize::from(!last.is_empty());
            if width(last) + gap + width(word) <= columns {
                last.push_str(&" "[..gap]);
                last.push_str(word);
                break;
            }
            if last.is_empty() {
                let part = beginning(word, columns);
                last.push_str(part);
                word = &word[part.len()..];
            }
            lines.push(String::new());
        }
    }
    lines
}

/// As many of these facts as fit, the first ones first, with blanks between.
pub(super) fn facts(all: &[String], columns: usize) -> String {
    let mut line = String::new();
    for fact in all {
        let gap = if line.is_empty() { "" } else { "   " };
        if width(&line) + gap.len() + width(fact) > columns {
            break;
        }
        line.push_str(gap);
        line.push_str(fact);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::{facts, fit, fit_middle, width, wrap};

    #[test]
    fn a_text_is_cut_to_its_columns_and_says_so() {
        assert_eq!(fit("short", 5, "…"), "short");
        assert_eq!(fit("longer", 5, "…"), "long…");
        assert_eq!(fit("日本語", 4, "…"), "日…", "each takes two columns");
        assert_eq!(fit("longer", 0, "…"), "");
        let onion = format!("abcdef{}uvwxyz.onion", "x".repeat(44));
        let short = fit_middle(&onion, 30, "…");
        assert_eq!((short.as_str(), width(&short)), ("abcdefxxxxxxxxxxx…uvwxyz.onion", 30));
    }

    #[test]
    fn lines_break_between_words_and_no_word_is_lost() {
        assert_eq!(wrap("drain the backend now", 9), ["drain the", "backend", "now"]);
        assert_eq!(wrap("an endlessword", 5), ["an", "endle", "sswor", "d"]);
        assert_eq!(wrap("", 5), [""]);
        assert_eq!(wrap("日本", 1), ["日", "本"]);
    }

    #[test]
    fn facts_that_do_not_fit_are_left_out_whole() {
        let all = ["in 1 kB".to_owned(), "out 2 kB".to_owned(), "x".to_owned()];
        assert_eq!(facts(&all, 18), "in 1 kB   out 2 kB");
        assert_eq!(facts(&all, 17), "in 1 kB");
    }
}
