//! Styles and signs of `rustbalance top`: colours of the terminal's own theme, or none at all. What
//! a colour says stands in words as well.

use ratatui_core::style::{Color, Modifier, Style};

use super::cells::Tone;

/// What the terminal can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Palette {
    pub(super) has_colours: bool,
    pub(super) has_unicode: bool,
}

impl Palette {
    /// As the environment asks for (<https://no-color.org>, locale(7), `$TERM`).
    pub(super) fn of(variable: impl Fn(&str) -> Option<String>) -> Palette {
        let set = |name: &str| variable(name).filter(|value| !value.is_empty());
        let terminal = set("TERM").unwrap_or_default();
        let has_none = ["dumb", "vt100", "vt102", "vt220"].contains(&&*terminal)
            || ["-m", "-mono"].iter().any(|end| terminal.ends_with(end));
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(set);
        let locale = locale.unwrap_or_default().to_lowercase().replace('-', "");
        Palette {
            has_colours: set("NO_COLOR").is_none() && !has_none,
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

    pub(super) fn plain(self) -> Style {
        Style::new()
    }

    pub(super) fn quiet(self) -> Style {
        // Themes give the darkest grey the colour of the background.
        Style::new().add_modifier(Modifier::DIM)
    }

    pub(super) fn head(self, is_active: bool) -> Style {
        match is_active {
            true => self.coloured(Color::Cyan).add_modifier(Modifier::BOLD | Modifier::UNDERLINED),
            false => Style::new().add_modifier(Modifier::UNDERLINED),
        }
    }

    /// Of the selected row, and of a question.
    pub(super) fn selected(self) -> Style {
        Style::new().add_modifier(Modifier::REVERSED)
    }

    /// Of a key that can be pressed.
    pub(super) fn key(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    /// Ends a text that was cut.
    pub(super) fn more(self) -> &'static str {
        if self.has_unicode { "…" } else { "~" }
    }

    /// Behind the title of the column that rows are sorted by.
    pub(super) fn sorted(self, is_reversed: bool) -> &'static str {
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
            let palette = Palette::of(|name| {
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
