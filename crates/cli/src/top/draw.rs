//! Draws a picture of the state: what matters first, then the tables, then the keys.
//!
//! Everything is drawn for the size that there is. A small screen has one table, and the columns
//! that matter most; a large one has the newest events as well.

mod head;
mod table;

use std::time::Instant;

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use rustbalance_admin::status::EventStatus;
use rustbalance_admin::{BackendCommand, BackendRequest};

use super::cells::{Tone, arrange};
use super::palette::Palette;
use super::rows::TABLES;
use super::sample::StatusSamples;
use super::text::{fit, width, wrap};
use super::view::{InputMode, View};

/// Lines of a table: its head, a row, and what the last line says of the others.
const TABLE_LINES_MIN: usize = 3;

/// Keys, and what they do. Nine, so that they fit on a screen of ten lines.
const KEYS: [(&str, &str); 9] = [
    ("q", "end"),
    ("Tab", "next table"),
    ("up, down", "select a row"),
    ("s", "sort by the next column"),
    ("S", "reverse the order"),
    ("/", "filter rows; Esc shows all"),
    ("d", "drain the selected backend"),
    ("m", "the same, and no health check"),
    ("r", "give it streams again"),
];

pub(super) fn draw(view: &mut View, palette: Palette, now: Instant, buffer: &mut Buffer) {
    let whole = buffer.area;
    buffer.reset();
    let foot = foot(view, palette, whole.width.into());
    let foot_lines = u16::try_from(foot.len()).unwrap_or(u16::MAX).min(whole.height);
    let body = Rect { height: whole.height - foot_lines, ..whole };
    for (line, (text, style)) in (body.bottom()..).zip(foot.iter().take(foot_lines.into())) {
        buffer.set_stringn(whole.x, line, text, whole.width.into(), *style);
    }
    if matches!(view.mode, InputMode::Watch) && view.notice.is_none() && view.filter.is_empty() {
        keys_in_foot(palette, Rect { y: body.bottom(), height: foot_lines, ..whole }, buffer);
    }
    if view.mode == InputMode::Help {
        return help(palette, body, buffer);
    }
    // Taken out while the tables are drawn, which changes how they are scrolled.
    let Some(samples) = view.samples.take() else {
        return waiting(view, palette, body, buffer);
    };
    let head = head::lines(view.trouble.as_deref(), &samples, palette, now, body);
    let lines = u16::try_from(head.len()).unwrap_or(u16::MAX).min(body.height);
    for (line, text) in (body.y..).zip(head.iter().take(lines.into())) {
        buffer.set_line(body.x, line, text, body.width);
    }
    let rest = Rect { y: body.y + lines, height: body.height - lines, ..body };
    tables(view, &samples, palette, rest, buffer);
    view.samples = Some(samples);
}

/// The lines that a picture with every row would have.
pub(super) fn lines_of_all(view: &View) -> usize {
    let rows: usize = (0..TABLES.len()).map(|place| view.rows(place).len().max(1) + 2).sum();
    let services = view.samples.as_ref().map_or(0, |samples| samples.now.status.services.len());
    // Services take only a part of the screen, whatever its size.
    (rows + 2 * services + head::OTHER_LINES_MAX).max((2 * services + 1) * head::SERVICES_PART)
}

/// The tables that there is room for, and events where there is more.
fn tables(
    view: &mut View,
    samples: &StatusSamples,
    palette: Palette,
    area: Rect,
    buffer: &mut Buffer,
) {
    let needs: Vec<usize> = (0..TABLES.len())
        .map(|place| view_rows(view, samples, place).max(1) + TABLE_LINES_MIN - 1)
        .collect();
    let mut at = area.y;
    for (place, lines) in share(area.height.into(), &needs, view.active).into_iter().enumerate() {
        let lines = u16::try_from(lines).unwrap_or(u16::MAX);
        let part = Rect { y: at, height: lines, ..area };
        if lines > 0 {
            table::draw(view, samples, place, palette, part, buffer);
        }
        at += lines;
    }
    let rest = Rect { y: at, height: area.bottom().saturating_sub(at), ..area };
    if usize::from(rest.height) >= TABLE_LINES_MIN && !samples.now.events.is_empty() {
        events(&samples.now.events, palette, rest, buffer);
    }
}

/// How many rows a table has with the filter.
fn view_rows(view: &View, samples: &StatusSamples, place: usize) -> usize {
    arrange(TABLES[place].rows(samples), &view.filter, Default::default()).len()
}

/// How many lines each table gets: what it needs, as far as there is room; where there is very
/// little, the active one gets all.
fn share(room: usize, needs: &[usize], active: usize) -> Vec<usize> {
    let mut given = vec![0; needs.len()];
    if room < TABLE_LINES_MIN * needs.len() {
        given[active] = room;
        return given;
    }
    given.fill(TABLE_LINES_MIN);
    let mut spare = room - TABLE_LINES_MIN * needs.len();
    while spare > 0 {
        let before = spare;
        for place in (active..needs.len()).chain(0..active) {
            if given[place] < needs[place] && spare > 0 {
                given[place] += 1;
                spare -= 1;
            }
        }
        if spare == before {
            break;
        }
    }
    given
}

fn events(events: &[EventStatus], palette: Palette, area: Rect, buffer: &mut Buffer) {
    let columns = usize::from(area.width);
    buffer.set_stringn(area.x, area.y, "events", columns, palette.plain());
    buffer.set_style(Rect { height: 1, ..area }, palette.head(false));
    // Their head, and a blank line as below the tables.
    let room = usize::from(area.height) - 2;
    let newest = events.iter().skip(events.len().saturating_sub(room));
    for (line, event) in (area.y + 1..).zip(newest) {
        // The time of day is what matters here.
        let time = event.at.get(11..19).unwrap_or(&event.at);
        let service = event.service.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        let text = format!("{time}  {:<5}  {service}{}", event.level, event.text);
        let style = match &*event.level {
            "error" => palette.tone(Tone::Bad),
            "warn" => palette.tone(Tone::Busy),
            _ => Style::new(),
        };
        buffer.set_stringn(area.x, line, fit(&text, columns, palette.more()), columns, style);
    }
}

/// What stands there before the first answer.
fn waiting(view: &View, palette: Palette, area: Rect, buffer: &mut Buffer) {
    let mut lines = vec!["Waiting for the service".to_owned(), String::new()];
    if let Some(trouble) = &view.trouble {
        lines.extend(wrap(trouble, area.width.into()));
    }
    for (line, (number, text)) in (area.y..area.bottom()).zip(lines.iter().enumerate()) {
        let style = if number == 0 { palette.key() } else { Style::new() };
        buffer.set_stringn(area.x, line, text, area.width.into(), style);
    }
}

fn help(palette: Palette, area: Rect, buffer: &mut Buffer) {
    for (line, (key, meaning)) in (area.y..area.bottom()).zip(KEYS) {
        let (x, _) = buffer.set_stringn(area.x, line, key, area.width.into(), palette.key());
        let x = x.max(area.x + 10);
        buffer.set_stringn(
            x,
            line,
            meaning,
            area.right().saturating_sub(x).into(),
            palette.plain(),
        );
    }
}

/// The lines at the foot: a question, what a command has led to, or the filter.
fn foot(view: &View, palette: Palette, columns: usize) -> Vec<(String, Style)> {
    let (text, style) = match (&view.mode, &view.notice) {
        (InputMode::Confirm(request), _) => (question(request), palette.selected()),
        (InputMode::Filter, _) => (format!("filter: {}_", view.filter), palette.key()),
        (InputMode::Help, _) => ("any key goes back".to_owned(), palette.quiet()),
        (InputMode::Watch, Some(Ok(text))) => (text.clone(), palette.key()),
        (InputMode::Watch, Some(Err(text))) => (text.clone(), palette.tone(Tone::Bad)),
        (InputMode::Watch, None) if !view.filter.is_empty() => {
            (format!("with {:?} alone; Esc shows all", view.filter), palette.key())
        }
        (InputMode::Watch, None) => (String::new(), palette.plain()),
    };
    wrap(&text, columns).into_iter().map(|line| (line, style)).collect()
}

/// The most used keys.
fn keys_in_foot(palette: Palette, area: Rect, buffer: &mut Buffer) {
    let keys = [
        ("q", "end"),
        ("?", "keys"),
        ("Tab", "table"),
        ("s", "sort"),
        ("/", "filter"),
        ("d", "drain"),
        ("r", "ready"),
    ];
    let mut x = area.x;
    for (key, meaning) in keys {
        let columns = width(key) + 1 + width(meaning);
        if area.height == 0 || usize::from(x) + columns > area.right().into() {
            return;
        }
        let (after, _) = buffer.set_stringn(x, area.y, key, columns, palette.key());
        let (after, _) = buffer.set_stringn(after + 1, area.y, meaning, columns, palette.quiet());
        x = after + 3;
    }
}

fn question(request: &BackendRequest) -> String {
    let BackendRequest { address, service, port, order } = request;
    let port = port.map(|port| format!(", port {port}")).unwrap_or_default();
    let service = service.as_deref().unwrap_or("every service");
    let (what, then) = match order {
        BackendCommand::Drain => ("Drain", "It gets no new stream; open ones go on."),
        BackendCommand::Maintenance => {
            ("Maintenance of", "It gets no new stream and is not checked.")
        }
        BackendCommand::Ready => ("Put back", "It gets streams again."),
    };
    format!("{what} {address} ({service}{port})? {then} y: yes, any other key: no")
}

#[cfg(test)]
mod tests {
    use super::share;

    #[test]
    fn tables_share_the_room_and_the_active_one_comes_first() {
        assert_eq!(share(20, &[6, 4, 4], 0), [6, 4, 4]);
        assert_eq!(share(12, &[34, 4, 4], 0), [4, 4, 4]);
        assert_eq!(share(13, &[34, 4, 4], 0), [5, 4, 4]);
        assert_eq!(share(10, &[34, 10, 10], 2), [3, 3, 4]);
        assert_eq!(share(8, &[34, 4, 4], 1), [0, 8, 0]);
        assert_eq!(share(0, &[34, 4, 4], 1), [0, 0, 0]);
    }
}
