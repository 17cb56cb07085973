//! Measures, truncates and wraps text for `rustbalance top`. All widths are in terminal columns.

use ratatui_core::text::Span;

/// Returns the width of `text` in columns. Some characters take two columns, and some take none.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Returns the longest prefix of `text` that fits into `columns`.
fn longest_prefix(text: &str, columns: usize) -> &str {
    let mut end = 0;
    for (offset, character) in text.char_indices() {
        let next = offset + character.len_utf8();
        if width(&text[..next]) > columns {
            break;
        }
        end = next;
    }
    &text[..end]
}

/// Truncates `text` to `columns`. A truncated text ends with `ellipsis`, which is one column wide.
pub(super) fn truncate(text: &str, columns: usize, ellipsis: &str) -> String {
    if width(text) <= columns {
        text.to_owned()
    } else if columns == 0 {
        String::new()
    } else {
        format!("{}{ellipsis}", longest_prefix(text, columns - 1))
    }
}

/// Like [`truncate`], but cuts out the middle of an ASCII text if there is room for both ends.
/// People recognize an onion address by its two ends.
pub(super) fn truncate_middle(text: &str, columns: usize, ellipsis: &str) -> String {
    const TAIL_LEN: usize = ".onion".len() + 6;
    if !text.is_ascii() || text.len() <= columns || columns < 2 * TAIL_LEN {
        return truncate(text, columns, ellipsis);
    }
    let head = &text[..columns - TAIL_LEN - 1];
    let tail = &text[text.len() - TAIL_LEN..];
    format!("{head}{ellipsis}{tail}")
}

/// Wraps `text` into lines of at most `columns`. Breaks between words, and inside a word only if
/// the word is longer than a line.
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
                let part = longest_prefix(word, columns);
                last.push_str(part);
                word = &word[part.len()..];
            }
            lines.push(String::new());
        }
    }
    lines
}

/// Joins `items` with blanks into one line. Stops at the first item that does not fit `columns`.
pub(super) fn join_fitting(items: &[String], columns: usize) -> String {
    let mut line = String::new();
    for item in items {
        let gap = if line.is_empty() { "" } else { "   " };
        if width(&line) + gap.len() + width(item) > columns {
            break;
        }
        line.push_str(gap);
        line.push_str(item);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::{join_fitting, truncate, truncate_middle, width, wrap};

    #[test]
    fn a_text_is_cut_to_its_columns_and_says_so() {
        assert_eq!(truncate("short", 5, "…"), "short");
        assert_eq!(truncate("longer", 5, "…"), "long…");
        assert_eq!(truncate("日本語", 4, "…"), "日…", "each takes two columns");
        assert_eq!(truncate("longer", 0, "…"), "");
        let onion = format!("abcdef{}uvwxyz.onion", "x".repeat(44));
        let short = truncate_middle(&onion, 30, "…");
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
        assert_eq!(join_fitting(&all, 18), "in 1 kB   out 2 kB");
        assert_eq!(join_fitting(&all, 17), "in 1 kB");
    }
}
