//! Renders the dashboard's bar charts of the last hour: traffic, introductions, rendezvous and
//! failures. A [`Series`] supplies the counts of each minute. A table below the charts repeats the
//! numbers as text.

use maud::{Html, html};

use super::history::Series;
use super::parts::table_head;
use super::words::{bytes, count};
use crate::{SeriesKind, limits};

/// Height of a chart in pixels. It matches the style sheet's class `h48`.
const HEIGHT: u64 = 48;

/// Number of minutes that one row of the table sums up.
const ROW_MINUTES: usize = 5;

/// Renders the charts as a section with its own heading.
pub(super) fn section(series: &Series) -> Html {
    html! {
        section #charts .charts aria-labelledby="charts-title" {
            h2 #charts-title { "Last hour" }
            (charts_and_table(series))
        }
    }
}

/// Renders the four charts side by side, and the table below them.
pub(super) fn charts_and_table(series: &Series) -> Html {
    html! {
        div .row {
            (traffic_chart(series))
            (count_chart(series, "Introductions", SeriesKind::Introductions))
            (count_chart(series, "Rendezvous", SeriesKind::Rendezvous))
            (count_chart(series, "Not served", SeriesKind::Failures))
        }
        details .numbers {
            summary { "The charts as a table" }
            (table(series))
        }
    }
}

/// Renders the traffic chart: bytes to clients above a horizontal axis, bytes from clients below.
fn traffic_chart(series: &Series) -> Html {
    // Both directions use the same scale, so the height is divided in the ratio of their peaks.
    let peak_out = series.peak(SeriesKind::BytesOut);
    let peak_in = series.peak(SeriesKind::BytesIn);
    let height_out =
        scaled(peak_out, peak_out.saturating_add(peak_in), HEIGHT).clamp(2, HEIGHT - 2);
    let per_second = |kind| format!("{}/s", bytes(series.last_minute(kind) / 60));
    html! {
        figure .chart.traffic {
            figcaption {
                h3 { "Traffic" }
                p {
                    b { (per_second(SeriesKind::BytesOut)) } " to clients, "
                    b { (per_second(SeriesKind::BytesIn)) } " from them"
                }
            }
            (bars(series, SeriesKind::BytesOut, height_out))
            (bars(series, SeriesKind::BytesIn, HEIGHT - height_out))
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

/// Renders the chart of one count per minute, such as introductions.
fn count_chart(series: &Series, title: &str, kind: SeriesKind) -> Html {
    html! {
        figure .chart.failures[kind == SeriesKind::Failures] {
            figcaption {
                h3 { (title) }
                p { b { (count(series.last_minute(kind))) } "\u{a0}/min" }
            }
            (bars(series, kind, HEIGHT))
            p .axis {
                span { "1 h ago" }
                span { (count(series.sum(kind))) " in all" }
                span { "now" }
            }
        }
    }
}

/// Renders a bar for each minute, with the newest at the right edge. The highest bar is
/// `height_max` pixels high. A bar gets its height from a class of the style sheet, such as `h12`.
/// The Content-Security-Policy forbids `style` attributes, and SVG does not work in every browser.
fn bars(series: &Series, kind: SeriesKind, height_max: u64) -> Html {
    let peak = series.peak(kind);
    let missing_minutes = limits::PAGES_HISTORY_MINUTES.saturating_sub(series.minutes().len());
    let heights = series.minutes().map(|minute| match minute.get(kind) {
        0 => 0,
        number => scaled(number, peak, height_max).max(1),
    });
    html! {
        div class={ "bars h" (height_max) } aria-hidden="true" {
            @for height in std::iter::repeat_n(0, missing_minutes).chain(heights) {
                @if height == 0 { i {} } @else { i class={ "h" (height) } {} }
            }
        }
    }
}

/// Scales `number` from the range `0..=number_max` to the range `0..=height_max`.
fn scaled(number: u64, number_max: u64, height_max: u64) -> u64 {
    let height = u128::from(number) * u128::from(height_max) / u128::from(number_max.max(1));
    u64::try_from(height).unwrap_or(height_max).min(height_max)
}

/// Renders the charts' numbers as a table, with a row for every [`ROW_MINUTES`], newest first.
fn table(series: &Series) -> Html {
    let minutes: Vec<_> = series.minutes().rev().collect();
    let kinds = [SeriesKind::Introductions, SeriesKind::Rendezvous, SeriesKind::Failures];
    html! {
        div .scroll {
            table {
                (table_head(
                    &["Minutes ago"],
                    &["To clients", "From clients", "Introductions", "Rendezvous", "Not served"],
                ))
                tbody {
                    @for (row, chunk) in minutes.chunks(ROW_MINUTES).enumerate() {
                        @let sum = |kind| chunk.iter().map(|minute| minute.get(kind)).sum::<u64>();
                        tr {
                            th scope="row" {
                                (row * ROW_MINUTES) " to " (row * ROW_MINUTES + chunk.len())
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
