//! Draws one table: which columns there is room for, and which rows are on the screen.

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::Style;

use crate::top::cells::{Cell, Column, Row, Sort, arrange};
use crate::top::palette::Palette;
use crate::top::rows::TABLES;
use crate::top::sample::StatusSamples;
use crate::top::text::{fit, width};
use crate::top::view::View;

/// Blanks between two columns.
const GAP: usize = 2;

/// Draw the table at this place of [`TABLES`]: its head, its rows, and in the last line how many
/// there are above and below.
pub(super) fn draw(
    view: &mut View,
    samples: &StatusSamples,
    place: usize,
    palette: Palette,
    area: Rect,
    buffer: &mut Buffer,
) {
    let table = TABLES[place];
    let all = table.rows(samples);
    let sort = view.shown[place].sort;
    let is_idle = |column: usize| table.is_idle(column, &all);
    let natural = natural_widths(table.columns(), &all, sort);
    let columns = choose(table.columns(), &natural, is_idle, area.width.into());
    let rows = arrange(all, &view.filter, sort);
    let selected = view.selected(place, &rows);
    let room = usize::from(area.height).saturating_sub(2).max(1);
    let above = first_row(view.shown[place].above, selected, rows.len(), room);
    view.shown[place].above = above;

    let is_active = view.active == place;
    let mut x = area.x;
    for (column, columns) in &columns {
        let title = title(table.columns(), *column, sort, palette);
        let cell = aligned(&title, *columns, table.columns()[*column].is_number, palette);
        buffer.set_stringn(x, area.y, cell, *columns, Style::new());
        x += (*columns + GAP) as u16;
    }
    buffer.set_style(Rect { height: 1, ..area }, palette.head(is_active));
    for (line, row) in (area.y + 1..area.bottom()).zip(rows.iter().skip(above).take(room)) {
        let mut x = area.x;
        for (column, columns) in &columns {
            let cell = row.cells.get(*column).cloned().unwrap_or_default();
            let text = aligned(&cell.text, *columns, table.columns()[*column].is_number, palette);
            buffer.set_stringn(x, line, text, *columns, palette.tone(cell.tone));
            x += (*columns + GAP) as u16;
        }
        if is_active && row.key == rows[selected].key {
            buffer.set_style(Rect { y: line, height: 1, ..area }, palette.selected());
        }
    }
    let foot = foot(above, rows.len(), room, &view.filter);
    let line = if rows.is_empty() { area.y + 1 } else { area.bottom().saturating_sub(1) };
    if line > area.y + rows.len().min(room) as u16 && line < area.bottom() {
        buffer.set_stringn(area.x, line, foot, area.width.into(), palette.quiet());
    }
}

/// What the last line says of rows that are not shown.
fn foot(above: usize, rows: usize, room: usize, filter: &str) -> String {
    let below = rows.saturating_sub(above + room);
    match (rows, above, below) {
        (0, ..) if filter.is_empty() => "none".to_owned(),
        (0, ..) => format!("none with {filter:?}"),
        (_, 0, 0) => String::new(),
        (_, 0, _) => format!("{below} more below"),
        (_, _, 0) => format!("{above} more above"),
        _ => format!("{above} more above, {below} below"),
    }
}

/// The first row on the screen, so that the selected one is on it.
fn first_row(before: usize, selected: usize, rows: usize, room: usize) -> usize {
    let lowest = (selected + 1).saturating_sub(room);
    before.clamp(lowest, selected.max(lowest)).min(rows.saturating_sub(room))
}

/// A column's title, with a sign if rows are sorted by it.
fn title(columns: &[Column], column: usize, sort: Sort, palette: Palette) -> String {
    match sort.column == Some(column) {
        true => format!("{}{}", columns[column].title, palette.sorted(sort.reversed)),
        false => columns[column].title.to_owned(),
    }
}

/// A text of exactly so many columns.
fn aligned(text: &str, columns: usize, to_the_right: bool, palette: Palette) -> String {
    let text = fit(text, columns, palette.more());
    let blanks = " ".repeat(columns - width(&text).min(columns));
    if to_the_right { blanks + &text } else { text + &blanks }
}

fn natural_widths(columns: &[Column], rows: &[Row], sort: Sort) -> Vec<usize> {
    let of = |(at, column): (usize, &Column)| {
        let title = column.title.len() + usize::from(sort.column == Some(at));
        let cells = rows.iter().filter_map(|row| row.cells.get(at));
        let widest = cells.map(|cell: &Cell| width(&cell.text)).max().unwrap_or_default();
        title.max(column.width).max(widest)
    };
    columns.iter().enumerate().map(of).collect()
}

/// Columns above this rank go before a name is cut to less than twice its column's width.
const MINOR: u8 = 6;

/// The columns that there is room for, each with its width.
fn choose(
    columns: &[Column],
    natural: &[usize],
    is_idle: impl Fn(usize) -> bool,
    room: usize,
) -> Vec<(usize, usize)> {
    let least = |at: usize| match columns[at].is_elastic {
        true => natural[at].min(columns[at].width.max(columns[at].title.len() + 1)),
        false => natural[at],
    };
    let mut chosen: Vec<usize> = (0..columns.len()).filter(|at| !is_idle(*at)).collect();
    let easy = |at: usize| natural[at].min((2 * columns[at].width).max(least(at)));
    let taken = |chosen: &[usize], widths: &dyn Fn(usize) -> usize| -> usize {
        chosen.iter().map(|at| widths(*at) + GAP).sum::<usize>().saturating_sub(GAP)
    };
    while let Some(last) = chosen.iter().copied().max_by_key(|at| columns[*at].rank) {
        let is_minor = columns[last].rank > MINOR;
        let wanted = if is_minor { taken(&chosen, &easy) } else { taken(&chosen, &least) };
        if wanted <= room || chosen.len() == 1 {
            break;
        }
        chosen.retain(|at| *at != last);
    }
    let mut spare = room.saturating_sub(taken(&chosen, &least));
    let grown = |at: usize| {
        let more = (natural[at] - least(at)).min(spare);
        spare -= more;
        (at, (least(at) + more).min(room))
    };
    chosen.into_iter().map(grown).collect()
}

#[cfg(test)]
mod tests {
    use super::{choose, first_row};
    use crate::top::cells::{names, numbers};

    #[test]
    fn columns_go_by_rank_and_names_take_what_is_left() {
        let columns = [names("name", 6, 0), numbers("a", 3, 2), numbers("b", 3, 1)];
        let widths = |room| choose(&columns, &[20, 3, 3], |_| false, room);
        assert_eq!(widths(40), [(0, 20), (1, 3), (2, 3)]);
        assert_eq!(widths(20), [(0, 10), (1, 3), (2, 3)]);
        assert_eq!(widths(12), [(0, 7), (2, 3)], "the highest rank goes first");
        assert_eq!(widths(4), [(0, 4)]);
        assert_eq!(choose(&columns, &[20, 3, 3], |at| at == 1, 40), [(0, 20), (2, 3)]);
    }

    #[test]
    fn the_selected_row_is_always_on_the_screen() {
        assert_eq!(first_row(0, 0, 30, 5), 0);
        assert_eq!(first_row(0, 7, 30, 5), 3);
        assert_eq!(first_row(3, 4, 30, 5), 3, "it moves no further than it has to");
        assert_eq!(first_row(3, 1, 30, 5), 1);
        assert_eq!(first_row(25, 29, 30, 10), 20, "the screen has grown");
        assert_eq!(first_row(3, 0, 0, 5), 0);
    }
}
