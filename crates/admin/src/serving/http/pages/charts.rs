//! The last hour as charts, each with its numbers as text, and all of them as a table.

use maud::{Markup, html};

use super::history::{Series, SeriesKind};
use super::words::{bytes, count};
use crate::limits;

/// Height of a chart: `h48` of the style sheet.
const HEIGHT: u64 = 48;

/// Minutes in a row of the table.
const ROW_MINUTES: usize = 5;

pub(super) fn section(series: &Series) -> Markup {
    html! {
        section #charts .charts aria-labelledby="charts-title" {
            h2 #charts-title { "Last hour" }
            (row(series))
        }
    }
}

pub(super) fn row(series: &Series) -> Markup {
    html! {
        div .row {
            (traffic(series))
            (counted(series, "Introductions", SeriesKind::Introductions))
            (counted(series, "Rendezvous", SeriesKind::Rendezvous))
            (counted(series, "Failures", SeriesKind::Failures))
        }
        details .numbers {
            summary { "The charts as a table" }
            (table(series))
        }
    }
}

/// Bytes to clients above the line, bytes from clients below it.
fn traffic(series: &Series) -> Markup {
    // Both halves have one scale, so the line stands where the two peaks meet.
    let (out, back) = (series.peak(SeriesKind::BytesOut), series.peak(SeriesKind::BytesIn));
    let above = scaled(out, out.saturating_add(back), HEIGHT).clamp(2, HEIGHT - 2);
    let a_second = |kind| format!("{}/s", bytes(series.last(kind) / 60));
    html! {
        figure .chart.traffic {
            figcaption {
                h3 { "Traffic" }
                p {
                    b { (a_second(SeriesKind::BytesOut)) } " to clients, "
                    b { (a_second(SeriesKind::BytesIn)) } " from them"
                }
            }
            (columns(series, SeriesKind::BytesOut, above))
            (columns(series, SeriesKind::BytesIn, HEIGHT - above))
            p .axis {
                span { "1 h ago" }
                span {
                    (bytes(series.sum(SeriesKind::BytesOut))) " out, "
                    (bytes(series.sum(SeriesKind::BytesIn))) " in"
                }
                span { "now" }
            }
        }
    }
}

/// The chart of a count per minute.
fn counted(series: &Series, title: &str, kind: SeriesKind) -> Markup {
    html! {
        figure .chart.failures[kind == SeriesKind::Failures] {
            figcaption {
                h3 { (title) }
                p { b { (count(series.last(kind))) } "\u{a0}/min" }
            }
            (columns(series, kind, HEIGHT))
            p .axis {
                span { "1 h ago" }
                span { (count(series.sum(kind))) " in all" }
                span { "now" }
            }
        }
    }
}

/// A column for each minute, the newest at the right edge, the largest `tall` pixels high. The
/// style sheet has a class for each height: neither `style` attributes nor SVG work everywhere.
fn columns(series: &Series, kind: SeriesKind, tall: u64) -> Markup {
    let peak = series.peak(kind);
    let missing = limits::PAGES_HISTORY_MINUTES.saturating_sub(series.minutes().len());
    let heights = series.minutes().map(|minute| match minute.of(kind) {
        0 => 0,
        number => scaled(number, peak, tall).max(1),
    });
    html! {
        div class={ "bars h" (tall) } aria-hidden="true" {
            @for height in std::iter::repeat_n(0, missing).chain(heights) {
                @if height == 0 { i {} } @else { i class={ "h" (height) } {} }
            }
        }
    }
}

/// The part of `room` that `number` takes if `most` takes all of it.
fn scaled(number: u64, most: u64, room: u64) -> u64 {
    let part = u128::from(number) * u128::from(room) / u128::from(most.max(1));
    u64::try_from(part).unwrap_or(room).min(room)
}

/// The numbers, a row for a few minutes, the newest first.
fn table(series: &Series) -> Markup {
    let minutes: Vec<_> = series.minutes().rev().collect();
    let kinds = [SeriesKind::Introductions, SeriesKind::Rendezvous, SeriesKind::Failures];
    html! {
        div .scroll {
            table {
                thead {
                    tr {
                        th scope="col" { "Minutes ago" }
                        th scope="col" .n { "To clients" }
                        th scope="col" .n { "From clients" }
                        th scope="col" .n { "Introductions" }
                        th scope="col" .n { "Rendezvous" }
                        th scope="col" .n { "Failures" }
                    }
                }
                tbody {
                    @for (row, some) in minutes.chunks(ROW_MINUTES).enumerate() {
                        @let sum = |kind| some.iter().map(|minute| minute.of(kind)).sum::<u64>();
                        tr {
                            th scope="row" {
                                (row * ROW_MINUTES) " to " (row * ROW_MINUTES + some.len())
                            }
                            td .n { (bytes(sum(SeriesKind::BytesOut))) }
                            td .n { (bytes(sum(SeriesKind::BytesIn))) }
                            @for kind in kinds { td .n { (count(sum(kind))) } }
                        }
                    }
                }
            }
        }
    }
}
