//! The file of bounds: a name, a limit and perhaps a goal on each line, `#` before a comment. Its
//! tests hold `bench/README.md` to this file and to the reports under `perf/runs`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, bail};

/// The limit of a measured figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bound {
    /// Written as a number.
    AtMost(f64),
    /// Written as `at least` and a number.
    AtLeast(f64),
}

/// Each bound and its goal, by its name.
pub(crate) type Bounds = BTreeMap<String, (Bound, Option<f64>)>;

impl Bound {
    /// Returns by how much a figure misses the bound: 0 or less if the bound holds.
    pub(crate) fn miss(self, measured: f64) -> f64 {
        match self {
            Bound::AtMost(limit) => measured - limit,
            Bound::AtLeast(limit) => limit - measured,
        }
    }
}

impl std::fmt::Display for Bound {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Bound::AtMost(limit) => write!(formatter, "{limit:.2}"),
            Bound::AtLeast(limit) => write!(formatter, "at least {limit:.2}"),
        }
    }
}

/// Read the file.
///
/// # Errors
/// When it cannot be read, a line is not a name and a number from 0 up, a goal is no better than
/// its bound, or a name stands twice.
pub(crate) fn read(path: &Path) -> Result<Bounds> {
    let text =
        std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    parse(&text).with_context(|| format!("cannot use {}", path.display()))
}

/// The bounds of a text.
fn parse(text: &str) -> Result<Bounds> {
    let mut bounds = Bounds::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        let limit =
            |text: &str| text.parse().ok().filter(|limit: &f64| limit.is_finite() && *limit >= 0.0);
        let (words, goal) = match &words[..] {
            [words @ .., "goal", text] if !words.is_empty() => (words, Some(limit(text))),
            words => (words, None),
        };
        let (name, bound) = match *words {
            [] => continue,
            [name, text] => (name, limit(text).map(Bound::AtMost)),
            [name, "at", "least", text] => (name, limit(text).map(Bound::AtLeast)),
            _ => ("", None),
        };
        let Some(bound) = bound else {
            bail!("line {number}: write a name and a number from 0 up, as in `bytes.up 0.6`");
        };
        if goal.is_some_and(|goal| goal.is_none_or(|goal| bound.miss(goal) >= 0.0)) {
            bail!("line {number}: write a goal that is better than the bound");
        }
        if bounds.insert(name.to_owned(), (bound, goal.flatten())).is_some() {
            bail!("line {number}: `{name}` has a bound already");
        }
    }
    Ok(bounds)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    use super::{Bound, Bounds, parse};
    use crate::bounds::{FILE, measured, suite_of};

    /// The page with the bounds and the runs.
    const PAGE: &str = "bench/README.md";

    /// The manual's page with the main figures.
    const MANUAL: &str = "docs/performance.md";

    /// The chart of the README's figures, which the manual shows.
    const CHART: &str = "docs/pictures/figures.svg";

    /// What the page has in place of a figure that no run has.
    const NOT_MEASURED: &str = "not measured";

    /// The path of a file of the repository.
    fn path(file: &str) -> PathBuf {
        kit::repository().join(file)
    }

    /// The text of a file of the repository.
    fn text(file: &str) -> String {
        kit::read(path(file))
    }

    /// The cells of each row of the first table below a heading, without the table's head.
    fn rows<'a>(page: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
        let below = page.lines().skip_while(|line| *line != heading);
        let table = below.skip_while(|line| !line.starts_with('|'));
        let rows = table.take_while(|line| line.starts_with('|')).skip(2);
        let rows: Vec<Vec<&str>> =
            rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect();
        assert!(!rows.is_empty(), "no table below `{heading}`");
        rows
    }

    #[test]
    fn a_bound_is_read_from_its_line_and_a_wrong_line_is_named() {
        let bounds =
            parse("# x 1\n\nx.y  1.45 # why\nz at least 2 goal 3").expect("the text is valid");
        assert_eq!(
            bounds,
            Bounds::from([
                ("x.y".to_owned(), (Bound::AtMost(1.45), None)),
                ("z".to_owned(), (Bound::AtLeast(2.0), Some(3.0)))
            ])
        );
        for wrong in
            ["x", "x 1 2", "x one", "x -1", "x inf", "x NaN", "a 2", "x 1 goal 2", "goal 1 2"]
        {
            let error = parse(&format!("a 1\n{wrong}\n")).expect_err(wrong);
            assert!(error.to_string().starts_with("line 2: "), "{wrong}: {error}");
        }
    }

    #[test]
    fn every_rule_has_a_bound_and_every_bound_a_rule() {
        let bounds = parse(&text(FILE)).expect("the file is right");
        let rules: BTreeSet<&str> = measured(&[]).into_iter().map(|(name, ..)| name).collect();
        assert_eq!(bounds.keys().map(String::as_str).collect::<BTreeSet<_>>(), rules);
    }

    #[test]
    fn the_page_has_the_bounds_of_the_file() {
        let page = text(PAGE);
        let line =
            |row: &Vec<&str>| format!("{} {}\n", row[0].trim_matches('`'), row[2].replace(',', ""));
        let told: String = rows(&page, "## Bounds").iter().map(line).collect();
        assert_eq!(parse(&told).expect(PAGE), parse(&text(FILE)).expect(FILE));
    }

    #[test]
    fn each_figure_of_the_page_is_that_of_its_run_and_a_miss_is_marked() {
        let page = text(PAGE);
        let runs = rows(&page, "## Runs");
        for row in rows(&page, "## Bounds") {
            let [name, _, bound, figure] = row[..] else { panic!("{PAGE}: {row:?}") };
            if figure == NOT_MEASURED {
                continue;
            }
            let suite = format!("`{}`", suite_of(name.trim_matches('`')));
            let reports = runs.iter().filter(|run| run[0].contains(&suite)).map(|run| {
                let link = run[0].split_once("](../").expect("the suite links to its report").1;
                text(link.split_once(')').expect("a link ends with a parenthesis").0)
            });
            let reports: String = reports.collect();
            let (bound, _) = parse(&format!("x {}", bound.replace(',', ""))).expect(PAGE)["x"];
            let (figure, mark) = figure.split_once(", ").unwrap_or((figure, ""));
            let reported = format!("| {name} | {figure} | ");
            let line = reports.lines().find(|line| line.starts_with(&reported));
            let line = line.unwrap_or_else(|| panic!("no run of {suite} says {reported}"));
            let is_missed = bound.miss(figure.parse().expect(PAGE)) > 0.0;
            let expected = if line.contains(&format!("| {bound} | inconclusive")) {
                "inconclusive"
            } else if is_missed {
                "**missed**"
            } else {
                ""
            };
            assert_eq!(mark, expected, "{name}");
        }
    }

    #[test]
    fn the_figures_of_the_readme_are_those_of_the_page() {
        let (readme, page) = (text("README.md"), text(MANUAL));
        let below = readme.split_once("\n## Figures").expect("the README has figures").1;
        let section = below.split_once("\n## ").expect("another section follows").0;
        for row in section.lines().filter(|line| line.starts_with('|')) {
            assert!(page.lines().any(|line| line == row), "{MANUAL} does not have {row}");
        }
    }

    /// Draws the rows of a table as groups of bars, each group to a scale of its own.
    fn chart(rows: &[Vec<&str>]) -> String {
        const SUBJECTS: [(&str, &str); 3] = [
            ("RustBalance", "#0072b2"),
            ("C tor", "#e69f00"),
            ("2 C tor, OnionBalance, HAProxy", "#999999"),
        ];
        const LONGEST_BAR: f64 = 440.0;
        let mut shapes = String::new();
        let mut y = 0;
        for row in rows {
            y += 28;
            shapes += &format!("<text x='12' y='{y}' font-weight='bold'>{}</text>\n", row[0]);
            let bars = SUBJECTS.iter().zip(&row[1..]).filter(|(_, cell)| !cell.is_empty());
            let value = |cell: &str| cell.parse::<f64>().expect("a figure is a number");
            let highest = bars.clone().map(|(_, cell)| value(cell)).fold(0.0, f64::max);
            for ((subject, colour), cell) in bars {
                y += 19;
                let width = (value(cell) / highest * LONGEST_BAR).round();
                shapes += &format!(
                    "<text x='232' y='{y}' text-anchor='end'>{subject}</text>\
                     <rect x='240' y='{}' width='{width}' height='15' fill='{colour}'/>\
                     <text x='{}' y='{y}'>{cell}</text>\n",
                    y - 12,
                    246.0 + width
                );
            }
        }
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 740 {}' font-size='13' \
             font-family='sans-serif'>\n<rect width='100%' height='100%' fill='white'/>\n\
             {shapes}</svg>\n",
            y + 16
        )
    }

    #[test]
    fn the_chart_shows_the_figures_of_the_readme() {
        let drawn = chart(&rows(&text("README.md"), "## Figures"));
        if std::env::var_os("RUSTBALANCE_BLESS").is_some() {
            std::fs::write(path(CHART), &drawn).expect("the repository is writable");
        }
        assert!(text(CHART) == drawn, "run this test with RUSTBALANCE_BLESS=1 to draw {CHART}");
    }
}
