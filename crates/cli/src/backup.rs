//! `rustbalance backup`: writes the configuration, the keys and the state into one archive. Changes
//! nothing else, and needs no running process. [`restore`] is the way back.
//!
//! | module | job |
//! |---|---|
//! | `units` | finds the processes, and the paths that each needs |
//! | `collect` | reads those paths, without what must stay out |
//! | `addresses` | lists the addresses, and says whose key is missing |
//! | `archive` | the format |
//! | `disk` | reads and writes a path with the rights of the user who controls it |

mod addresses;
mod archive;
mod collect;
mod disk;
pub(crate) mod restore;
mod units;

use std::io::{self, BufWriter, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::Args;
use rustbalance_config::ConfigError;
use rustbalance_types::{bounded_file, no_follow, shell, whole_file};

use self::archive::{Archive, normalize};
use self::units::BackupUnits;
use crate::args::{EXIT_CONFIG, EXIT_FAILED};
use crate::errors::Context as _;
use crate::importers::escape::{printable, printable_path};
use crate::output::{fail, finish, print_stdout};
use crate::secret_output;

/// The description at the top of `backup --help`.
pub(crate) const LONG: &str = "Save the configuration, the keys and the state in one archive.\n\n\
    The archive is a plain tar with mode 0600, and as secret as the keys in it. A sealed key stays \
    sealed. The service may be running. Left out are systemd's credentials, the file that [vault] \
    unlock names, introduction points, caches and other backups.\n\n\
    Lists the addresses. If a key or another file is missing, writes the rest and exits with 1.";

/// Arguments of `backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance backup backup.tar\n  \
        rustbalance backup backup.tar --config rustbalance.toml\n  \
        rustbalance backup - | age --passphrase > backup.tar.age")]
pub(crate) struct BackupArgs {
    /// The archive, or - for standard output; only an earlier backup is replaced
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// The configuration of one process; by default all in /etc/rustbalance
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// That process's state directory, as `run --state-dir` takes it
    #[arg(long, value_name = "DIR", requires = "config")]
    state_dir: Option<PathBuf>,

    /// The file of a master key that you keep elsewhere, so that its absence is no failure
    #[arg(long, value_name = "FILE")]
    without_key: Vec<PathBuf>,
}

/// Runs `rustbalance backup`.
pub(crate) fn run(args: &BackupArgs) -> ExitCode {
    match BackupUnits::find(args.config.as_deref(), args.state_dir.as_deref()) {
        Ok(units) => finish(back_up(args, &units)),
        Err(error) if error.is::<ConfigError>() => fail(EXIT_CONFIG, error),
        Err(error) => fail(EXIT_FAILED, error),
    }
}

fn back_up(args: &BackupArgs, units: &BackupUnits) -> anyhow::Result<()> {
    let is_piped = is_stream(&args.file);
    let output = if is_piped { Path::new("/dev/stdout") } else { args.file.as_path() };
    let mut archive = collect::collect(units, output)?;
    let mut absent_keys = Vec::new();
    for listed in archive.manifest.units.iter().flat_map(|unit| &unit.addresses) {
        if !listed.has_key() && args.without_key.iter().all(|file| normalize(file) != listed.file) {
            archive.manifest.problems.push(format!(
                "the master key is missing for {} ({})",
                printable(listed.service.as_deref().unwrap_or_default()),
                printable_path(&listed.file)
            ));
            absent_keys.push(listed.file.clone());
        }
    }
    let mut report = archive.manifest.describe();
    if is_piped {
        ensure!(!io::stdout().is_terminal(), "the archive has keys; send it to a pipe or a file");
        secret_output::make_private();
        archive.write(BufWriter::new(io::stdout())).context("cannot write to standard output")?;
        eprint!("{report}");
    } else {
        report += &store(&archive, &args.file)?;
        print_stdout(&report);
    }
    let mut problems = archive.manifest.problems;
    if !absent_keys.is_empty() {
        let advice = advice_without(args, &absent_keys);
        problems.push(format!("if you keep each of these keys elsewhere, {advice}"));
    }
    ensure!(
        problems.is_empty(),
        "the archive is written, but incomplete:\n{}",
        problems.join("\n")
    );
    Ok(())
}

/// Writes the archive to `file`, which appears only when it is whole. Returns the lines to print.
fn store(archive: &Archive, file: &Path) -> anyhow::Result<String> {
    let keeps_earlier = has_more(file, archive)?;
    let partial = file.with_added_extension(format!("{}.partial", std::process::id()));
    let write = || -> io::Result<String> {
        let output = no_follow::create(&partial, 0o600)?;
        archive.write(BufWriter::new(&output))?;
        output.sync_all()?;
        let mut report = String::new();
        if keeps_earlier {
            let kept = printable_path(&disk::move_aside(file, "earlier")?);
            report = format!("the earlier archive may have more than this one; kept as {kept}\n");
        }
        std::fs::rename(&partial, file)?;
        whole_file::sync_name(file)?;
        Ok(format!("{report}wrote {}\n", printable_path(file)))
    };
    let written = write().inspect_err(|_| {
        // The first error is the one to report.
        let _ = std::fs::remove_file(&partial);
    });
    written.with_context(|| format!("cannot write {}", printable_path(file)))
}

/// Whether `file` is an earlier backup with a key that `archive` lacks, or without one of its
/// problems. Fails if it is no backup.
fn has_more(file: &Path, archive: &Archive) -> anyhow::Result<bool> {
    let Ok(found) = file.symlink_metadata() else { return Ok(false) };
    let shown = printable_path(file);
    ensure!(found.is_file(), "{shown} is not a regular file; name one, or - for standard output");
    if found.len() == 0 {
        return Ok(false);
    }
    let input = bounded_file::open_regular(file).with_context(|| format!("cannot read {shown}"))?;
    let Ok(Some(earlier)) = Archive::read(input) else {
        bail!(
            "{shown} exists, and is no whole archive of this command; name another file, or run \
             `mv --backup=numbered {} {}`",
            shell::path(file),
            shell::path(file.with_added_extension("earlier"))
        );
    };
    let is_new = |problem: &String| !earlier.manifest.problems.contains(problem);
    Ok(archive.manifest.problems.iter().any(is_new) || !addresses::has_keys_of(archive, &earlier))
}

/// Returns the advice to repeat the backup with `--without-key` for each of `keys` too.
fn advice_without(args: &BackupArgs, keys: &[PathBuf]) -> String {
    let option = |key: &PathBuf| format!(" --without-key {}", shell::path(key));
    let mut line = command_line("backup", &args.file, args.config.as_deref());
    if let Some(state_dir) = &args.state_dir {
        line += &format!(" --state-dir {}", shell::path(state_dir));
    }
    line.extend(args.without_key.iter().map(option));
    advice_with(&args.file, &line, &keys.iter().map(option).collect::<String>())
}

/// Returns the advice to run `line` again with `options`, each of which begins with a space. If
/// the archive `file` is a stream, the rest of the pipeline is unknown, so no command is given.
fn advice_with(file: &Path, line: &str, options: &str) -> String {
    if is_stream(file) {
        format!("repeat your whole command, with{options} for rustbalance")
    } else {
        format!("run `{line}{options}`")
    }
}

/// Returns the command line of `backup` or `restore` with an archive in a file, for advice.
fn command_line(subcommand: &str, file: &Path, config: Option<&Path>) -> String {
    let config = config.map(|config| format!(" --config {}", shell::path(config)));
    format!("rustbalance {subcommand} {}{}", shell::path(file), config.unwrap_or_default())
}

/// Whether `file` stands for standard input or output.
fn is_stream(file: &Path) -> bool {
    file == Path::new("-")
}
