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

use self::archive::Archive;
use self::units::BackupUnits;
use crate::args::{EXIT_CONFIG, EXIT_FAILED};
use crate::errors::Context as _;
use crate::importers::escape::printable_path;
use crate::output::{fail, finish, print_stdout};
use crate::secret_output;

/// The description at the top of `backup --help`.
pub(crate) const LONG: &str = "Save the configuration, the keys and the state in one archive.\n\n\
    The archive is a plain tar with mode 0600, and as secret as the keys in it. A sealed key stays \
    sealed. The service may be running. Left out are systemd's credentials, the file that [vault] \
    unlock names, introduction points and caches.\n\n\
    Lists the addresses. If a key or another file is missing, writes the rest and exits with 1.";

/// The name that stands for standard input or output.
const STANDARD_STREAM: &str = "-";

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

    /// A service whose master key you keep elsewhere, so that its absence is no failure
    #[arg(long, value_name = "SERVICE")]
    without_key: Vec<String>,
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
    let is_piped = args.file == Path::new(STANDARD_STREAM);
    let output = if is_piped { Path::new("/dev/stdout") } else { args.file.as_path() };
    let (archive, mut problems) = collect::collect(units, output)?;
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
    let keyless: Vec<&str> = archive
        .manifest
        .addresses()
        .filter(|listed| !listed.has_key())
        .filter_map(|listed| listed.service.as_deref())
        .filter(|service| !args.without_key.iter().any(|name| name == service))
        .collect();
    if !keyless.is_empty() {
        problems.push(format!(
            "the master key is missing for {}; if you keep it elsewhere, run `{}`",
            keyless.join(", "),
            command_without(args, &keyless)
        ));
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
    let keeps_earlier = has_other_keys(file, archive)?;
    let partial = file.with_added_extension(format!("{}.partial", std::process::id()));
    let write = || -> io::Result<String> {
        let output = no_follow::create(&partial, 0o600)?;
        archive.write(BufWriter::new(&output))?;
        output.sync_all()?;
        let mut report = String::new();
        if keeps_earlier {
            let kept = printable_path(&disk::move_aside(file, "earlier")?);
            report = format!("the earlier archive has a key that this one lacks; kept as {kept}\n");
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

/// Whether `file` is an earlier backup with a key that `archive` lacks. Fails if it is no backup.
fn has_other_keys(file: &Path, archive: &Archive) -> anyhow::Result<bool> {
    let Ok(found) = file.symlink_metadata() else { return Ok(false) };
    let shown = printable_path(file);
    ensure!(found.is_file(), "{shown} is not a regular file; name one, or - for standard output");
    if found.len() == 0 {
        return Ok(false);
    }
    let input = bounded_file::open_regular(file).with_context(|| format!("cannot read {shown}"))?;
    let Ok(Some(earlier)) = Archive::read(input) else {
        bail!(
            "{shown} exists, and is no archive of this command; name another file, or run \
             `mv --backup=numbered {} {}`",
            shell::path(file),
            shell::path(file.with_added_extension("earlier"))
        );
    };
    let mut keys = earlier.manifest.addresses().filter(|listed| listed.has_key());
    Ok(keys.any(|key| !archive.manifest.addresses().any(|new| new.has_key_of(key))))
}

/// Returns the command line of `args`, with `--without-key` for each of `services` too.
fn command_without(args: &BackupArgs, services: &[&str]) -> String {
    let mut line = command_line("backup", &args.file, args.config.as_deref());
    if let Some(state_dir) = &args.state_dir {
        line += &format!(" --state-dir {}", shell::path(state_dir));
    }
    for service in args.without_key.iter().map(String::as_str).chain(services.iter().copied()) {
        line += &format!(" --without-key {}", shell::word(service));
    }
    line
}

/// Returns the command line of `backup` or `restore`, for advice.
fn command_line(subcommand: &str, file: &Path, config: Option<&Path>) -> String {
    let is_piped = file == Path::new(STANDARD_STREAM);
    let file = if is_piped { STANDARD_STREAM.to_owned() } else { shell::path(file) };
    let config = config.map(|config| format!(" --config {}", shell::path(config)));
    format!("rustbalance {subcommand} {file}{}", config.unwrap_or_default())
}
