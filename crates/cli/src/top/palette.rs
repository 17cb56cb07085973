//! The text styles and symbols of `rustbalance top`. Colours come from the terminal's own theme,
//! and can be turned off. No information is lost without them, because the text says the same.

use ratatui_core::style::{Color, Modifier, Style};

use super::cells::Tone;

/// The terminal's capabilities, which determine the styles and symbols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Palette {
    pub(super) has_colours: bool,
    pub(super) has_unicode: bool,
}

impl Palette {
    /// Detects the capabilities from `NO_COLOR` (<https://no-color.org>), `TERM` and the locale.
    /// `variable` looks up an environment variable.
    pub(super) fn from_environment(variable: impl Fn(&str) -> Option<String>) -> Palette {
        let non_empty = |name: &str| variable(name).filter(|value| !value.is_empty());
        let terminal = non_empty("TERM").unwrap_or_default();
        let is_monochrome = ["dumb", "vt100", "vt102", "vt220"].contains(&&*terminal)
            || ["-m", "-mono"].iter().any(|suffix| terminal.ends_with(suffix));
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(non_empty);
        let locale = locale.unwrap_or_default().to_lowercase().replace('-', "");
        Palette {
            has_colours: non_empty("NO_COLOR").is_none() && !is_monochrome,
            has_unicode: locale.contains("utf8"),
        }
    }

    fn coloured(self, colour: Color) -> Style {
        if self.has_colours { Style::new().fg(colour) } else { Style::new() }
    }

    pub(super) fn tone(self, tone: Tone) -> Style {
        match tone {
            Tone::Plain => Style::new(),
            Tone::Good => self.coloured(Color::Green),
            Tone::Busy => self.coloured(Color::Yellow),
            Tone::Bad => self.coloured(Color::Red).add_modifier(Modifier::BOLD),
        }
    }

    pub(super) fn dim(self) -> Style {
        // Not dark grey, because some themes use that colour for the background.
        Style::new().add_modifier(Modifier::DIM)
    }

    /// The style of a table's header. The active table is the one that key presses act on.
    pub(super) fn header(self, is_active: bool) -> Style {
        if is_active {
            self.coloured(Color::Cyan).add_modifier(Modifier::BOLD | Modifier::UNDERLINED)
        } else {
            Style::new().add_modifier(Modifier::UNDERLINED)
        }
    }

    /// The style of the selected row and of a confirmation prompt.
    pub(super) fn selected(self) -> Style {
        Style::new().add_modifier(Modifier::REVERSED)
    }

    /// The style of key names and of other text that should stand out.
    pub(super) fn emphasis(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    /// The symbol that marks where a text was truncated.
    pub(super) fn ellipsis(self) -> &'static str {
        if self.has_unicode { "…" } else { "~" }
    }

    /// The symbol after the title of the column that the rows are sorted by.
    pub(super) fn sort_marker(self, is_reversed: bool) -> &'static str {
        match (self.has_unicode, is_reversed) {
            (true, false) => "▾",
            (true, true) => "▴",
            (false, false) => "*",
            (false, true) => "^",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Palette;

    #[test]
    fn colours_and_signs_are_those_that_the_terminal_has() {
        let of = |variables: &[(&str, &str)]| {
            let palette = Palette::from_environment(|name| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            });
            (palette.has_colours, palette.has_unicode)
        };
        assert_eq!(of(&[("TERM", "xterm-256color"), ("LANG", "de_DE.UTF-8")]), (true, true));
        assert_eq!(of(&[("TERM", "xterm"), ("LC_ALL", "C"), ("LANG", "C.UTF-8")]), (true, false));
        assert_eq!(of(&[("TERM", "xterm"), ("NO_COLOR", "1")]), (false, false));
        assert_eq!(of(&[("TERM", "xterm"), ("NO_COLOR", ""), ("LANG", "C.utf8")]), (true, true));
        assert_eq!(of(&[("TERM", "vt100")]), (false, false));
    }
}
