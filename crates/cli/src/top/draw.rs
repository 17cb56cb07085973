//! Draws one frame of `rustbalance top`. From top to bottom it has a summary of the services, the
//! tables, and a footer with key hints or a message.
//!
//! The layout adapts to the terminal's size. A small screen shows one table, with only its most
//! important columns. A large screen also shows the newest log events.

mod head;
mod table;

use std::time::Instant;

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use rustbalance_status::EventStatus;

use super::cells::Tone;
use super::palette::Palette;
use super::rows::TABLES;
use super::text::{truncate, width, wrap};
use super::view::{InputMode, View};

/// The minimum height of a table: its header, one row, and a line that counts the hidden rows.
const TABLE_LINES_MIN: usize = 3;

/// The help screen: each key and its action. There are only nine, so that they fit on a screen of
/// ten lines.
const KEY_BINDINGS: [(&str, &str); 10] = [
    ("q", "end"),
    ("Tab", "next table"),
    ("up, down", "select a row"),
    ("s", "sort by the next column"),
    ("S", "reverse the order"),
    ("/", "filter rows; Esc shows all"),
    ("d", "drain the selected backend"),
    ("m", "the same, and no health check"),
    ("r", "give it streams again"),
    ("b, c", "ban, close the selected circuit"),
];

/// Draws the whole screen into `buffer`, and updates the scroll positions in `view`.
pub(super) fn draw(view: &mut View, palette: Palette, now: Instant, buffer: &mut Buffer) {
    let whole = buffer.area;
    buffer.reset();
    let footer = footer_lines(view, palette, whole.width.into());
    let footer_height = u16::try_from(footer.len()).unwrap_or(u16::MAX).min(whole.height);
    let body = Rect { height: whole.height - footer_height, ..whole };
    for (line, (text, style)) in (body.bottom()..).zip(footer.iter().take(footer_height.into())) {
        buffer.set_stringn(whole.x, line, text, whole.width.into(), *style);
    }
    if matches!(view.mode, InputMode::Browse) && view.notice.is_none() && view.filter.is_empty() {
        draw_key_hints(palette, Rect { y: body.bottom(), height: footer_height, ..whole }, buffer);
    }
    if view.mode == InputMode::Help {
        return draw_help(palette, body, buffer);
    }
    let Some(samples) = &view.samples else {
        return draw_waiting(view, palette, body, buffer);
    };
    let summary = head::lines(view.poll_error.as_deref(), samples, palette, now, body);
    let lines = u16::try_from(summary.len()).unwrap_or(u16::MAX).min(body.height);
    for (line, text) in (body.y..).zip(summary.iter().take(lines.into())) {
        buffer.set_line(body.x, line, text, body.width);
    }
    let rest = Rect { y: body.y + lines, height: body.height - lines, ..body };
    draw_tables(view, palette, rest, buffer);
}

/// Returns a screen height, in lines, at which every row of every table is visible.
pub(super) fn full_height(view: &View) -> usize {
    let rows: usize = full_table_heights(view).iter().sum();
    let services = view.samples.as_ref().map_or(0, |samples| samples.latest.status.services.len());
    // The summary has up to two lines for each service. These lines may take only a fixed fraction
    // of the screen's height, which gives a second lower bound for the height.
    (rows + 2 * services + head::OTHER_LINES_MAX)
        .max((2 * services + 1) * head::SERVICES_HEIGHT_DIVISOR)
}

/// Draws the tables that fit into `area`, and the newest log events if lines are left over.
fn draw_tables(view: &mut View, palette: Palette, area: Rect, buffer: &mut Buffer) {
    let heights = distribute_lines(area.height.into(), &full_table_heights(view), view.active);
    let mut y = area.y;
    for (table_index, lines) in heights.into_iter().enumerate() {
        let lines = u16::try_from(lines).unwrap_or(u16::MAX);
        let table_area = Rect { y, height: lines, ..area };
        if lines > 0 {
            table::draw(view, table_index, palette, table_area, buffer);
        }
        y += lines;
    }
    let rest = Rect { y, height: area.bottom().saturating_sub(y), ..area };
    let Some(samples) = &view.samples else { return };
    if usize::from(rest.height) >= TABLE_LINES_MIN && !samples.latest.events.is_empty() {
        draw_events(&samples.latest.events, palette, rest, buffer);
    }
}

/// Returns the height at which each table shows its header, all its rows and its last line.
fn full_table_heights(view: &View) -> Vec<usize> {
    // The last table, that of the circuits, takes no room until it has rows or is selected.
    let last = TABLES.len() - 1;
    let count = if view.active == last || !view.rows(last).is_empty() { last + 1 } else { last };
    (0..count).map(|table_index| view.rows(table_index).len().max(1) + 2).collect()
}

/// Divides the `available` lines among the tables, and returns each table's height. A table grows
/// up to its entry in `needed`. If the lines do not suffice for the minimum height of every table,
/// the table with the index `active` gets them all.
fn distribute_lines(available: usize, needed: &[usize], active: usize) -> Vec<usize> {
    let mut heights = vec![0; needed.len()];
    if available < TABLE_LINES_MIN * needed.len() {
        heights[active] = available;
        return heights;
    }
    heights.fill(TABLE_LINES_MIN);
    let mut unassigned = available - TABLE_LINES_MIN * needed.len();
    // In each round, every table that needs more gets one line, starting with the active table.
    while unassigned > 0 {
        let unassigned_before = unassigned;
        for table_index in (active..needed.len()).chain(0..active) {
            if heights[table_index] < needed[table_index] && unassigned > 0 {
                heights[table_index] += 1;
                unassigned -= 1;
            }
        }
        if unassigned == unassigned_before {
            break;
        }
    }
    heights
}

fn draw_events(events: &[EventStatus], palette: Palette, area: Rect, buffer: &mut Buffer) {
    let columns = usize::from(area.width);
    buffer.set_stringn(area.x, area.y, "events (UTC)", columns, Style::new());
    buffer.set_style(Rect { height: 1, ..area }, palette.header(false));
    // Reserve two lines: the heading, and a blank line at the bottom.
    let visible_count = usize::from(area.height) - 2;
    let newest = events.iter().skip(events.len().saturating_sub(visible_count));
    for (line, event) in (area.y + 1..).zip(newest) {
        // Show only `HH:MM:SS` of the RFC 3339 timestamp.
        let time = event.at.get(11..19).unwrap_or(&event.at);
        let service = event.service.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        let text = format!("{time}  {:<5}  {service}{}", event.level, event.text);
        let style = match &*event.level {
            "error" => palette.tone(Tone::Bad),
            "warn" => palette.tone(Tone::Busy),
            _ => Style::new(),
        };
        let text = truncate(&text, columns, palette.ellipsis());
        buffer.set_stringn(area.x, line, text, columns, style);
    }
}

/// Draws the screen that is shown until the service has answered for the first time.
fn draw_waiting(view: &View, palette: Palette, area: Rect, buffer: &mut Buffer) {
    let mut lines = vec!["Waiting for the service".to_owned(), String::new()];
    if let Some(error) = &view.poll_error {
        lines.extend(wrap(error, area.width.into()));
    }
    for (line, (number, text)) in (area.y..area.bottom()).zip(lines.iter().enumerate()) {
        let style = if number == 0 { palette.emphasis() } else { Style::new() };
        buffer.set_stringn(area.x, line, text, area.width.into(), style);
    }
}

fn draw_help(palette: Palette, area: Rect, buffer: &mut Buffer) {
    for (line, (key, description)) in (area.y..area.bottom()).zip(KEY_BINDINGS) {
        let (x, _) = buffer.set_stringn(area.x, line, key, area.width.into(), palette.emphasis());
        let x = x.max(area.x + 10);
        let columns = area.right().saturating_sub(x).into();
        buffer.set_stringn(x, line, description, columns, Style::new());
    }
}

/// Returns the footer's lines, such as a confirmation prompt, a command's result or the filter.
fn footer_lines(view: &View, palette: Palette, columns: usize) -> Vec<(String, Style)> {
    let (text, style) = match (&view.mode, &view.notice) {
        (InputMode::Confirm(command), _) => (
            command.prompt(view.samples.as_ref().map(|samples| &samples.latest.status)),
            palette.selected(),
        ),
        (InputMode::Filter, _) => (format!("filter: {}_", view.filter), palette.emphasis()),
        (InputMode::Help, _) => ("any key goes back".to_owned(), palette.dim()),
        (InputMode::Browse, Some(Ok(text))) => (text.clone(), palette.emphasis()),
        (InputMode::Browse, Some(Err(text))) => (text.clone(), palette.tone(Tone::Bad)),
        (InputMode::Browse, None) if !view.filter.is_empty() => {
            (format!("with {:?} alone; Esc shows all", view.filter), palette.emphasis())
        }
        (InputMode::Browse, None) => (String::new(), Style::new()),
    };
    wrap(&text, columns).into_iter().map(|line| (line, style)).collect()
}

/// Draws the most used key bindings into the footer, as many as fit.
fn draw_key_hints(palette: Palette, area: Rect, buffer: &mut Buffer) {
    let keys = [
        ("q", "end"),
        ("?", "keys"),
        ("Tab", "table"),
        ("s", "sort"),
        ("/", "filter"),
        ("d", "drain"),
        ("r", "ready"),
        ("b", "ban"),
    ];
    let mut x = area.x;
    for (key, description) in keys {
        let columns = width(key) + 1 + width(description);
        if area.height == 0 || usize::from(x) + columns > area.right().into() {
            return;
        }
        let (after, _) = buffer.set_stringn(x, area.y, key, columns, palette.emphasis());
        let (after, _) = buffer.set_stringn(after + 1, area.y, description, columns, palette.dim());
        x = after + 3;
    }
}

#[cfg(test)]
mod tests {
    use super::distribute_lines;

    #[test]
    fn tables_share_the_room_and_the_active_one_comes_first() {
        assert_eq!(distribute_lines(20, &[6, 4, 4], 0), [6, 4, 4]);
        assert_eq!(distribute_lines(12, &[34, 4, 4], 0), [4, 4, 4]);
        assert_eq!(distribute_lines(13, &[34, 4, 4], 0), [5, 4, 4]);
        assert_eq!(distribute_lines(10, &[34, 10, 10], 2), [3, 3, 4]);
        assert_eq!(distribute_lines(8, &[34, 4, 4], 1), [0, 8, 0]);
        assert_eq!(distribute_lines(0, &[34, 4, 4], 1), [0, 0, 0]);
    }
}
