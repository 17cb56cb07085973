//! `rustbalance man`: writes the manual pages, one for the program and one for each command.
//!
//! Names, options and examples come from the definition of the command line, so the pages agree
//! with `--help`. Exit codes, files and environment variables are defined in this file.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{Args, Command};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::no_follow;

use crate::output::finish;

/// Arguments of `man`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance man /usr/local/share/man/man1\n  \
        man rustbalance-turbo\n\n\
        One page for the program and one for each command, with exit codes, files and environment. \
        Existing pages are overwritten.")]
pub(crate) struct ManArgs {
    /// An existing directory
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// A term and its description.
type Definition = (&'static str, &'static str);

const EXIT_CODES: &[Definition] = &[
    ("0", "Done."),
    ("1", "It failed; standard error says why."),
    ("64", "The command line is wrong. Nothing was touched."),
    ("78", "The configuration is wrong, or a key that it names."),
];

const FILES: &[Definition] = &[
    (
        "/etc/rustbalance/rustbalance.toml",
        "The configuration, where the service unit looks for it.",
    ),
    (
        "/var/lib/rustbalance",
        "The state directory: keys, revision counters, the state of Tor. For users who may not \
         write there: rustbalance in the XDG state directory, ~/.local/state.",
    ),
    (
        "admin.sock",
        "In the state directory, the socket on which the running service answers. Only its own \
         user and root may ask.",
    ),
];

/// Environment variables, each with the commands that read it; an empty list means all commands.
const ENVIRONMENT: &[(&[&str], Definition)] = &[
    (
        &[],
        ("XDG_STATE_HOME", "Where the state directory is for users who may not write to /var/lib."),
    ),
    (
        &["run"],
        ("RUSTBALANCE_LOG", "The log's level, in place of [log] level of the configuration."),
    ),
    (
        &["run", "check"],
        ("CREDENTIALS_DIRECTORY", "Where systemd puts credentials; keys may stand there."),
    ),
    (
        &["run"],
        ("NOTIFY_SOCKET, WATCHDOG_USEC", "Set by systemd, which is told how the service is."),
    ),
    (&["run"], ("LISTEN_FDS, LISTEN_PID", "Set by systemd, for sockets that it has bound.")),
    (&["top"], ("NO_COLOR", "If it is set and not empty, colours are left out.")),
    (&["top"], ("TERM", "Colours are left out as well where the terminal has none.")),
];

/// Runs `rustbalance man`.
pub(crate) fn run(args: &ManArgs, root: clap::Command) -> ExitCode {
    finish(write(root, &args.directory).map(drop))
}

/// Write every page; returns their paths.
///
/// # Errors
/// A message that names the page that could not be written.
fn write(root: clap::Command, directory: &Path) -> Result<Vec<PathBuf>, String> {
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let mut paths = Vec::new();
    let mut commands = vec![(root, None)];
    while let Some((command, parent)) = commands.pop() {
        let path = directory.join(format!("{}.1", page_name(&command)));
        let written = page(&command, parent.as_deref())
            .and_then(|page| no_follow::create(&path, 0o666)?.write_all(page.as_bytes()));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        paths.push(path);
        let parent = Some(page_name(&command).to_owned());
        commands.extend(visible_subcommands(&command).map(|child| (child.clone(), parent.clone())));
    }
    Ok(paths)
}

/// Returns the name of a command's page, such as `rustbalance-turbo-set`.
fn page_name(command: &Command) -> &str {
    command.get_display_name().unwrap_or_else(|| command.get_name())
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set())
}

/// Renders a command's page. `parent` is the name of the parent command's page.
fn page(command: &Command, parent: Option<&str>) -> io::Result<String> {
    let man = Man::new(command.clone())
        .title(page_name(command).to_uppercase())
        .date(date(std::env::var("SOURCE_DATE_EPOCH").ok().as_deref()))
        .source(concat!("RustBalance ", env!("CARGO_PKG_VERSION")))
        .manual("RustBalance Manual");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if visible_subcommands(command).next().is_some() {
        man.render_subcommands_section(&mut page)?;
    }
    let mut extra_sections = Roff::new();
    add_examples_and_notes(&mut extra_sections, command);
    add_definitions(&mut extra_sections, "EXIT STATUS", EXIT_CODES.iter());
    add_definitions(&mut extra_sections, "FILES", FILES.iter());
    let words: Vec<&str> = page_name(command).split('-').collect();
    let applies =
        |readers: &[&str]| readers.is_empty() || words.iter().any(|word| readers.contains(word));
    // The top-level page, whose name is a single word, lists every variable.
    let variables = ENVIRONMENT.iter().filter(|(readers, _)| words.len() == 1 || applies(readers));
    add_definitions(
        &mut extra_sections,
        "ENVIRONMENT",
        variables.map(|(_, definition)| definition),
    );
    add_see_also(&mut extra_sections, command, parent);
    extra_sections.to_writer(&mut page)?;
    let page = String::from_utf8_lossy(&page);
    // Drop empty lines and repeated `.br` requests, which would add blank space.
    let mut lines: Vec<&str> =
        page.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    lines.dedup_by(|line, previous| line == previous && *line == ".br");
    Ok(lines.join("\n") + "\n")
}

/// Returns the date of the pages. `epoch` is the value of `SOURCE_DATE_EPOCH`, which reproducible
/// builds set; without it the date is today.
fn date(epoch: Option<&str>) -> String {
    let seconds = epoch.and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
    let time = seconds.and_then(|seconds| SystemTime::UNIX_EPOCH.checked_add(seconds));
    let mut date = rfc3339(time.unwrap_or_else(clock::wall));
    date.truncate("2026-01-01".len());
    date
}

/// Adds the text that `--help` prints after the options. Its examples become the section EXAMPLES,
/// and the rest becomes NOTES.
fn add_examples_and_notes(page: &mut Roff, command: &Command) {
    let text = command.get_after_long_help().or_else(|| command.get_after_help());
    let text = text.map(ToString::to_string).unwrap_or_default();
    let (examples, notes): (Vec<_>, Vec<_>) =
        text.split("\n\n").partition(|block| block.starts_with("Examples:"));
    for block in examples {
        page.control("SH", ["EXAMPLES"]);
        add_preformatted(page, block.lines().skip(1));
    }
    // Exit codes have a section of their own.
    let notes = notes.into_iter().filter(|note| !note.starts_with("Exit codes:"));
    for (number, note) in notes.filter(|note| !note.trim().is_empty()).enumerate() {
        match number {
            0 => page.control("SH", ["NOTES"]),
            _ => page.control("PP", []),
        };
        // A run of spaces marks a table, whose lines must not be reflowed.
        if note.contains("   ") {
            add_preformatted(page, note.lines());
        } else {
            page.text([roman(note)]);
        }
    }
}

/// Adds lines that roff does not reflow.
fn add_preformatted<'a>(page: &mut Roff, lines: impl Iterator<Item = &'a str>) {
    page.control("nf", []);
    for line in lines {
        page.text([roman(line.trim())]);
    }
    page.control("fi", []);
}

/// Adds a section of terms and their descriptions.
fn add_definitions<'a>(
    page: &mut Roff,
    title: &str,
    entries: impl Iterator<Item = &'a Definition>,
) {
    page.control("SH", [title]);
    for (term, description) in entries {
        page.control("TP", []);
        page.text([bold(*term)]);
        page.text([roman(*description)]);
    }
}

fn add_see_also(page: &mut Roff, command: &Command, parent: Option<&str>) {
    let subcommands = visible_subcommands(command).map(|child| page_name(child).to_owned());
    let titles = parent.map(str::to_owned).into_iter().chain(subcommands);
    let pages: Vec<String> = titles.map(|title| format!("{title}(1)")).collect();
    if !pages.is_empty() {
        page.control("SH", ["SEE ALSO"]);
        page.text([roman(pages.join(", "))]);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{date, write};

    /// Proves that groff and mandoc read the pages without a warning.
    #[test]
    fn pages_are_made_for_every_command_and_are_read_without_a_warning() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let pages = write(crate::command(), directory.path()).expect("the directory is writable");
        let names: Vec<_> = pages.iter().filter_map(|path| path.file_name()?.to_str()).collect();
        for name in ["rustbalance.1", "rustbalance-turbo.1", "rustbalance-backend-drain.1"] {
            assert!(names.contains(&name), "{name} is not in {names:?}");
        }
        for path in &pages {
            let shown = Command::new("groff")
                .args(["-man", "-Tutf8", "-ww", "-rLL=100n", "-P-cbou"])
                .arg(path)
                .output();
            let shown = match shown {
                Ok(shown) => shown,
                Err(error) => {
                    return rustbalance_types::testing::skipped(format!("no groff: {error}"));
                }
            };
            let warnings = String::from_utf8_lossy(&shown.stderr);
            assert!(shown.status.success() && warnings.is_empty(), "{path:?}: {warnings}");
            if let Ok(found) =
                Command::new("mandoc").args(["-T", "lint", "-W", "warning"]).arg(path).output()
            {
                let found = String::from_utf8_lossy(&found.stdout);
                assert!(found.is_empty(), "{found}");
            }
            let text = String::from_utf8_lossy(&shown.stdout);
            for title in ["NAME", "SYNOPSIS", "DESCRIPTION", "OPTIONS", "EXIT STATUS", "FILES"] {
                assert!(text.lines().any(|line| line == title), "{path:?} has no {title}:\n{text}");
            }
        }
    }

    #[test]
    fn a_build_that_can_be_repeated_says_its_day() {
        assert_eq!(date(Some("1000000000")), "2001-09-09");
        assert_eq!(date(None).len(), 10);
    }

    #[test]
    fn a_page_has_examples_as_they_are_typed_and_its_own_environment() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        write(crate::command(), directory.path()).expect("the directory is writable");
        let read = |name: &str| {
            let page = std::fs::read_to_string(directory.path().join(name)).expect("a page");
            page.replace("\\-", "-")
        };
        let turbo = read("rustbalance-turbo.1");
        assert!(turbo.contains("\nrustbalance turbo status\n"), "{turbo}");
        assert!(read("rustbalance-top.1").contains("NO_COLOR"));
        assert!(!turbo.contains("NO_COLOR"));
        let whole = read("rustbalance.1");
        assert!(whole.contains("RUSTBALANCE_LOG") && whole.contains("rustbalance-turbo(1)"));
    }
}
