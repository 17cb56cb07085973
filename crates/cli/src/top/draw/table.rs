//! Draws one table of `rustbalance top`. Chooses the columns that fit the screen's width, and
//! scrolls so that the selected row is visible.

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;

use crate::top::cells::{Column, Row, Sort, TableCell, Tone, filter_and_sort};
use crate::top::palette::Palette;
use crate::top::rows::TABLES;
use crate::top::text::{truncate, width};
use crate::top::view::View;

/// Blanks between two columns.
const GAP: usize = 2;

/// Draws the table `TABLES[table_index]`: its header, its visible rows, and a last line that counts
/// the rows hidden above and below.
pub(super) fn draw(
    view: &mut View,
    table_index: usize,
    palette: Palette,
    area: Rect,
    buffer: &mut Buffer,
) {
    let table = TABLES[table_index];
    let columns = table.columns();
    let all_rows = view.all_rows(table_index);
    let sort = view.tables[table_index].sort;
    let is_redundant = |column: usize| table.is_redundant(column, &all_rows);
    let natural = natural_widths(columns, &all_rows, sort);
    let chosen = choose_columns(columns, &natural, is_redundant, area.width.into());
    let rows = filter_and_sort(all_rows, &view.filter, sort);
    let selected = view.selected_index(table_index, &rows);
    let visible_rows = usize::from(area.height).saturating_sub(2).max(1);
    let rows_above =
        first_visible_row(view.tables[table_index].rows_above, selected, rows.len(), visible_rows);
    view.tables[table_index].rows_above = rows_above;

    let is_active = view.active == table_index;
    let draw_cells = |buffer: &mut Buffer, line: u16, cells: &[TableCell]| {
        let mut x = area.x;
        for &(column, column_width) in &chosen {
            let cell = cells.get(column).cloned().unwrap_or_default();
            let text = aligned(&cell.text, column_width, columns[column].is_number, palette);
            buffer.set_stringn(x, line, text, column_width, palette.tone(cell.tone));
            x += (column_width + GAP) as u16;
        }
    };
    draw_cells(buffer, area.y, &titles(columns, sort, palette));
    buffer.set_style(Rect { height: 1, ..area }, palette.header(is_active));
    let shown_rows = rows.iter().skip(rows_above).take(visible_rows);
    for (line, row) in (area.y + 1..area.bottom()).zip(shown_rows) {
        draw_cells(buffer, line, &row.cells);
        if is_active && row.key == rows[selected].key {
            buffer.set_style(Rect { y: line, height: 1, ..area }, palette.selected());
        }
    }
    let footer = footer_text(rows_above, rows.len(), visible_rows, &view.filter);
    let line = if rows.is_empty() { area.y + 1 } else { area.bottom().saturating_sub(1) };
    // Leave the footer out if it would cover a row, or lie below the area.
    if line > area.y + rows.len().min(visible_rows) as u16 && line < area.bottom() {
        buffer.set_stringn(area.x, line, footer, area.width.into(), palette.dim());
    }
}

/// Returns the table's last line, which counts the hidden rows or says that the table is empty.
fn footer_text(above: usize, rows: usize, visible_rows: usize, filter: &str) -> String {
    let below = rows.saturating_sub(above + visible_rows);
    match (rows, above, below) {
        (0, ..) if filter.is_empty() => "none".to_owned(),
        (0, ..) => format!("none with {filter:?}"),
        (_, 0, 0) => String::new(),
        (_, 0, _) => format!("{below} more below"),
        (_, _, 0) => format!("{above} more above"),
        _ => format!("{above} more above, {below} below"),
    }
}

/// Returns the index of the first visible row. Scrolls from `previous` only as far as needed to
/// show the `selected` row and to fill the visible lines.
fn first_visible_row(previous: usize, selected: usize, rows: usize, visible_rows: usize) -> usize {
    let first_min = (selected + 1).saturating_sub(visible_rows);
    previous.clamp(first_min, selected.max(first_min)).min(rows.saturating_sub(visible_rows))
}

/// Returns the cells of the header. The column by which the rows are sorted gets a marker.
fn titles(columns: &[Column], sort: Sort, palette: Palette) -> Vec<TableCell> {
    let mut titles: Vec<TableCell> =
        columns.iter().map(|column| TableCell::text(column.title, Tone::Plain)).collect();
    if let Some(sorted) = sort.column {
        titles[sorted].text.push_str(palette.sort_marker(sort.reversed));
    }
    titles
}

/// Pads or truncates `text` to a width of exactly `columns`.
fn aligned(text: &str, columns: usize, align_right: bool, palette: Palette) -> String {
    let text = truncate(text, columns, palette.ellipsis());
    let blanks = " ".repeat(columns - width(&text).min(columns));
    if align_right { blanks + &text } else { text + &blanks }
}

/// Returns the width that each column needs to show its title and all its cells in full.
fn natural_widths(columns: &[Column], rows: &[Row], sort: Sort) -> Vec<usize> {
    let natural_width = |(index, column): (usize, &Column)| {
        let title = column.title.len() + usize::from(sort.column == Some(index));
        let cells = rows.iter().filter_map(|row| row.cells.get(index));
        let widest = cells.map(|cell: &TableCell| width(&cell.text)).max().unwrap_or_default();
        title.max(column.min_width).max(widest)
    };
    columns.iter().enumerate().map(natural_width).collect()
}

/// A column whose drop priority is above this value is *minor*. A minor column is kept only if all
/// columns fit at a *comfortable* width. At that width, a column that can shrink keeps twice its
/// minimum width, or less if its texts are shorter.
const MINOR_PRIORITY: u8 = 6;

/// Returns the index and width of each column that fits into the `available` width. Drops columns
/// by their drop priority until the rest fit, and then widens the truncated ones with what is left.
/// `natural` has each column's untruncated width.
fn choose_columns(
    columns: &[Column],
    natural: &[usize],
    is_redundant: impl Fn(usize) -> bool,
    available: usize,
) -> Vec<(usize, usize)> {
    let narrowest = |index: usize| {
        if columns[index].can_shrink {
            natural[index].min(columns[index].min_width.max(columns[index].title.len() + 1))
        } else {
            natural[index]
        }
    };
    let mut chosen: Vec<usize> = (0..columns.len()).filter(|index| !is_redundant(*index)).collect();
    let comfortable =
        |index: usize| natural[index].min((2 * columns[index].min_width).max(narrowest(index)));
    let total_width = |chosen: &[usize], widths: &dyn Fn(usize) -> usize| -> usize {
        chosen.iter().map(|index| widths(*index) + GAP).sum::<usize>().saturating_sub(GAP)
    };
    while let Some(next_to_drop) =
        chosen.iter().copied().max_by_key(|index| columns[*index].drop_priority)
    {
        let is_minor = columns[next_to_drop].drop_priority > MINOR_PRIORITY;
        let needed = if is_minor {
            total_width(&chosen, &comfortable)
        } else {
            total_width(&chosen, &narrowest)
        };
        if needed <= available || chosen.len() == 1 {
            break;
        }
        chosen.retain(|index| *index != next_to_drop);
    }
    let mut unused = available.saturating_sub(total_width(&chosen, &narrowest));
    let widen = |index: usize| {
        let extra = (natural[index] - narrowest(index)).min(unused);
        unused -= extra;
        (index, (narrowest(index) + extra).min(available))
    };
    chosen.into_iter().map(widen).collect()
}

#[cfg(test)]
mod tests {
    use super::{choose_columns, first_visible_row};
    use crate::top::cells::{long_text_column, number_column};

    #[test]
    fn columns_go_by_rank_and_names_take_what_is_left() {
        let columns =
            [long_text_column("name", 6, 0), number_column("a", 3, 2), number_column("b", 3, 1)];
        let widths = |room| choose_columns(&columns, &[20, 3, 3], |_| false, room);
        assert_eq!(widths(40), [(0, 20), (1, 3), (2, 3)]);
        assert_eq!(widths(20), [(0, 10), (1, 3), (2, 3)]);
        assert_eq!(widths(12), [(0, 7), (2, 3)], "the highest rank goes first");
        assert_eq!(widths(4), [(0, 4)]);
        assert_eq!(choose_columns(&columns, &[20, 3, 3], |at| at == 1, 40), [(0, 20), (2, 3)]);
    }

    #[test]
    fn the_selected_row_is_always_on_the_screen() {
        assert_eq!(first_visible_row(0, 0, 30, 5), 0);
        assert_eq!(first_visible_row(0, 7, 30, 5), 3);
        assert_eq!(first_visible_row(3, 4, 30, 5), 3, "it moves no further than it has to");
        assert_eq!(first_visible_row(3, 1, 30, 5), 1);
        assert_eq!(first_visible_row(25, 29, 30, 10), 20, "the screen has grown");
        assert_eq!(first_visible_row(3, 0, 0, 5), 0);
    }
}
