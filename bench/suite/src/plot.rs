//! Pictures of a report: bars with the spread of the rounds, bars of shares, and lines over time
//! or over a load. As SVG, and as PNG where rsvg-convert is there.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;
use plotters::coord::Shift;
use plotters::prelude::{
    ChartBuilder, Circle, Color as _, DrawingArea, IntoDrawingArea as _, IntoFont as _,
    PathElement, RGBColor, Rectangle, SVGBackend, SeriesLabelPosition, Text, WHITE,
};

use crate::sample::Summary;

/// One bar.
#[derive(Clone, Debug)]
pub(crate) struct Bar {
    /// Below it.
    pub label: String,
    /// Which colour: bars of one subject have the same.
    pub series: usize,
    /// Its height and spread.
    pub summary: Summary,
}

/// One figure over time.
pub(crate) struct Panel {
    /// The figure's name.
    pub title: &'static str,
    /// Each subject's name, and its value in each slice of time.
    pub series: Vec<(&'static str, Vec<f64>)>,
}

/// A percentage over a load.
pub(crate) struct Curves {
    /// The panel's name.
    pub title: &'static str,
    /// Each line's name, and its points in the order of their loads.
    pub series: Vec<(&'static str, Vec<(f64, f64)>)>,
}

/// Size of a picture in pixels.
const SIZE: (u32, u32) = (900, 420);

/// Colours of the series, which people with every kind of sight tell apart (Okabe and Ito).
const COLOURS: [RGBColor; 7] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(86, 180, 233),
    RGBColor(213, 94, 0),
    RGBColor(90, 90, 90),
];

/// Draw bars; `names` are the series.
pub(crate) fn bars(
    path: &Path,
    title: &str,
    unit: &str,
    names: &[String],
    bars: &[Bar],
) -> Result<()> {
    let top = bars.iter().map(|bar| bar.summary.most).fold(0.0, f64::max).max(f64::MIN_POSITIVE);
    // The legend stands above the bars.
    let headroom = 1.2 + 0.1 * names.len() as f64;
    let area = begin(path, SIZE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 20).into_font())
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(64)
        .build_cartesian_2d(0.0..bars.len() as f64, 0.0..top * headroom)?;
    chart.configure_mesh().disable_x_mesh().disable_x_axis().y_desc(unit).draw()?;
    for (series, name) in names.iter().enumerate() {
        let colour = COLOURS[series % COLOURS.len()];
        let own = bars.iter().enumerate().filter(|(_, bar)| bar.series == series);
        if own.clone().next().is_none() {
            continue;
        }
        let boxes = own.clone().map(|(at, bar)| {
            let (left, right) = (at as f64 + 0.15, at as f64 + 0.85);
            Rectangle::new([(left, 0.0), (right, bar.summary.median)], colour.filled())
        });
        chart.draw_series(boxes)?.label(name.clone()).legend(move |at| swatch(at, 5, colour));
        let whiskers = own.map(|(at, bar)| {
            let middle = at as f64 + 0.5;
            let ends = vec![(middle, bar.summary.least), (middle, bar.summary.most)];
            PathElement::new(ends, RGBColor(0, 0, 0).stroke_width(2))
        });
        chart.draw_series(whiskers)?;
    }
    let decimals = if top < 100.0 { 3 } else { 0 };
    let labels = bars.iter().enumerate().map(|(at, bar)| {
        let value = format!("{} {:.decimals$}", bar.label, bar.summary.median);
        Text::new(value, (at as f64 + 0.1, bar.summary.most + top * 0.02), ("sans-serif", 12))
    });
    chart.draw_series(labels)?;
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperLeft).border_style(RGBColor(160, 160, 160)).draw()?;
    finish(&area, path)
}

/// Draw a row for each label: three counts, from good to bad, and a bar of their shares.
pub(crate) fn shares(path: &Path, names: [&str; 3], rows: &[(String, [f64; 3])]) -> Result<()> {
    const ROW: i32 = 22;
    const BAR_LEFT: f64 = 330.0;
    const BAR_WIDTH: f64 = 360.0;
    const COLUMNS: [i32; 3] = [705, 780, 840];
    let colours = [COLOURS[4], COLOURS[1], RGBColor(0, 0, 0)];
    let height = ROW.unsigned_abs() * u32::try_from(rows.len() + 2)?;
    let area = begin(path, (SIZE.0, height))?;
    let write = |text: &str, x, y| area.draw(&Text::new(text, (x, y + 3), ("sans-serif", 15)));
    let fill = |left, right, y, colour: RGBColor| {
        area.draw(&Rectangle::new([(left, y), (right, y + ROW - 6)], colour.filled()))
    };
    for ((name, x), colour) in names.into_iter().zip(COLUMNS).zip(colours) {
        fill(x, x + 10, ROW / 2, colour)?;
        write(name, x + 14, ROW / 2)?;
    }
    for (row, (label, counts)) in (1..).zip(rows) {
        let y = row * ROW + ROW / 2;
        write(label, 10, y)?;
        let mut left = BAR_LEFT;
        for ((count, x), colour) in counts.iter().zip(COLUMNS).zip(colours) {
            write(&count.to_string(), x + 14, y)?;
            if *count > 0.0 {
                let right = left + BAR_WIDTH * count / counts.iter().sum::<f64>();
                fill(left as i32, right.round() as i32, y, colour)?;
                left = right;
            }
        }
    }
    finish(&area, path)
}

/// Draw panels below each other, for slices of so many minutes. `shaded` has an entry for each
/// slice, and says whether its background is grey.
pub(crate) fn timeline(path: &Path, minutes: f64, shaded: &[bool], panels: &[Panel]) -> Result<()> {
    const PANEL_HEIGHT: u32 = 150;
    let height = PANEL_HEIGHT * u32::try_from(panels.len())?;
    let area = begin(path, (SIZE.0, height))?;
    let minute = |slice: usize| minutes * slice as f64;
    for (panel, part) in panels.iter().zip(area.split_evenly((panels.len(), 1))) {
        let values = panel.series.iter().flat_map(|(_, values)| values.iter().copied());
        let top = 1.1 * values.fold(1.0, f64::max);
        let mut chart = ChartBuilder::on(&part)
            .caption(format!("{}, by minute", panel.title), ("sans-serif", 15).into_font())
            .margin(6)
            .margin_right(16)
            .x_label_area_size(20)
            .y_label_area_size(44)
            .build_cartesian_2d(0.0..minute(shaded.len().max(1)), 0.0..top)?;
        let grey = RGBColor(228, 228, 228).filled();
        let slices = (0..shaded.len()).filter(|at| shaded[*at]);
        chart.draw_series(
            slices.map(|at| Rectangle::new([(minute(at), 0.0), (minute(at + 1), top)], grey)),
        )?;
        chart.configure_mesh().disable_mesh().y_labels(4).draw()?;
        // The first line is wider, so that it shows where the second one covers it.
        for (((name, values), colour), width) in panel.series.iter().zip(COLOURS).zip([4, 2]) {
            let step =
                |(at, value): (usize, &f64)| [(minute(at), *value), (minute(at + 1), *value)];
            let points: Vec<_> = values.iter().enumerate().flat_map(step).collect();
            chart
                .draw_series([PathElement::new(points, colour.stroke_width(width))])?
                .label(*name)
                .legend(move |at| swatch(at, 2, colour));
        }
        chart.configure_series_labels().draw()?;
    }
    finish(&area, path)
}

/// Draw panels side by side, each with the grey line `ideal` behind its curves. `units` name the
/// horizontal and the vertical axis.
pub(crate) fn curves(
    path: &Path,
    units: [&str; 2],
    ideal: &[(f64, f64)],
    panels: &[Curves],
) -> Result<()> {
    let area = begin(path, SIZE)?;
    let right = 1.05 * ideal.iter().map(|(load, _)| *load).fold(1.0, f64::max);
    for (panel, part) in panels.iter().zip(area.split_evenly((1, panels.len()))) {
        let mut chart = ChartBuilder::on(&part)
            .caption(panel.title, ("sans-serif", 18).into_font())
            .margin(10)
            .x_label_area_size(40)
            .y_label_area_size(50)
            // The legend stands above the curves.
            .build_cartesian_2d(0.0..right, 0.0..135.0)?;
        chart.configure_mesh().disable_mesh().x_desc(units[0]).y_desc(units[1]).draw()?;
        chart.draw_series([PathElement::new(ideal, RGBColor(190, 190, 190))])?;
        for ((name, points), colour) in panel.series.iter().zip(COLOURS) {
            if points.is_empty() {
                continue;
            }
            chart.draw_series(points.iter().map(|at| Circle::new(*at, 4, colour.filled())))?;
            chart
                .draw_series([PathElement::new(points.clone(), colour.stroke_width(2))])?
                .label(*name)
                .legend(move |at| swatch(at, 2, colour));
        }
        chart.configure_series_labels().position(SeriesLabelPosition::UpperRight).draw()?;
    }
    finish(&area, path)
}

/// Returns the mark of a series in a legend, which reaches so far above and below its place.
fn swatch((x, y): (i32, i32), reach: i32, colour: RGBColor) -> Rectangle<(i32, i32)> {
    Rectangle::new([(x, y - reach), (x + 12, y + reach)], colour.filled())
}

/// Returns a white picture.
fn begin(path: &Path, size: (u32, u32)) -> Result<DrawingArea<SVGBackend<'_>, Shift>> {
    let area = SVGBackend::new(path, size).into_drawing_area();
    area.fill(&WHITE)?;
    Ok(area)
}

/// Writes the SVG, and a PNG beside it.
fn finish(area: &DrawingArea<SVGBackend<'_>, Shift>, path: &Path) -> Result<()> {
    area.present()?;
    // Without the program there is the SVG alone.
    let _ = Command::new("rsvg-convert")
        .arg("--output")
        .arg(path.with_extension("png"))
        .arg(path)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .status();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Bar, bars};
    use crate::sample::Summary;

    #[test]
    fn a_picture_shows_names_and_values() {
        let place = kit::Place::new();
        let summary = Summary { median: 21.5, least: 20.0, most: 23.0, count: 5 };
        let bar = Bar { label: "4".to_owned(), series: 0, summary };
        let path = place.path("one.svg");
        bars(&path, "a title", "ns", &["C tor".to_owned()], &[bar]).expect("the bars are drawn");
        kit::assert_has(&kit::read(path), &["a title", "C tor", "21.500"]);
    }
}
