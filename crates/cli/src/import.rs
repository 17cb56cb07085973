//! `rustbalance import`: converts another program's configuration to RustBalance's, and prints it.
//! Warnings go to standard error; nothing is started, and only [`install`] writes files.

mod install;

use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rustbalance_config::ConfigError;
use rustbalance_vault::authorized_clients::AuthorizedClients;
use rustbalance_vault::{KeyError, KeyFormat, KeyFormatError, MasterKey, OnionAddress};

use self::install::InstallArgs;
use crate::args::{EXIT_CONFIG, EXIT_FAILED};
use crate::importers::first_rustbalance::FirstRustBalance;
use crate::importers::onionbalance::OnionBalance;
use crate::importers::{check_result, torrc};
use crate::key::GOBALANCE_LEAKS;
use crate::output::{Stderr, Stdout};

/// The description at the top of `import --help`.
pub(crate) const LONG: &str = "Convert another program's configuration and print the result, with \
    comments on the differences; start nothing, and write nothing without --install.\n\n\
    Warnings go to stderr. Exits with 0, or with 78 and one line on stderr for each thing that \
    cannot be read: file, line, key, reason and what to do.";

/// Arguments of `import`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    rustbalance import torrc /etc/tor/torrc --install\n  \
    rustbalance import torrc /etc/tor/torrc > rustbalance.toml\n  \
    rustbalance import onionbalance /etc/onionbalance/config.yaml > rustbalance.toml\n  \
    rustbalance import gobalance /etc/gobalance/config.yaml > rustbalance.toml\n  \
    rustbalance import rustbalance-v0 /etc/rustbalance > rustbalance.toml\n  \
    rustbalance check --config rustbalance.toml")]
pub(crate) struct ImportArgs {
    /// The program whose configuration is converted.
    #[command(subcommand)]
    pub(crate) command: ImportSubcommand,
}

/// The program whose configuration is converted.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportSubcommand {
    /// config.yaml of OnionBalance
    Onionbalance {
        /// The file
        #[arg(value_name = "CONFIG.yaml")]
        file: PathBuf,
    },
    /// config.yaml of GoBalance, whose descriptors leak keys that are in tor's format
    Gobalance {
        /// The file
        #[arg(value_name = "CONFIG.yaml")]
        file: PathBuf,
    },
    /// config.toml of the first RustBalance
    #[command(name = "rustbalance-v0")]
    RustbalanceV0 {
        /// The file, or the directory in which it is
        #[arg(value_name = "CONFIG")]
        file: PathBuf,
    },
    /// The onion services in a torrc of C tor, or its control port if it has none
    ///
    /// A comment says what became of each HiddenService line. An option that protects the services
    /// and cannot be carried over is an error. Run this as a user who may read each
    /// HiddenServiceDir; relative paths start at the working directory, as with tor.
    Torrc {
        /// The file
        #[arg(value_name = "TORRC")]
        file: PathBuf,
        /// Leave this option of the torrc out, and give up what it protects; may be given several
        /// times
        #[arg(long, value_name = "OPTION", value_delimiter = ',')]
        without: Vec<String>,
        /// Where the result goes, if it is not printed.
        #[command(flatten)]
        install: InstallArgs,
    },
}

/// Runs `rustbalance import`. Exits with 0, or with 78 if the file cannot be read.
pub(crate) fn run(args: &ImportArgs) -> ExitCode {
    if let ImportSubcommand::Torrc { file, without, install } = &args.command
        && install.install
    {
        return install::run(file, without, install);
    }
    let mut err = Stderr;
    // If a write fails, the exit code alone reports the error.
    let code = import(&args.command, &mut Stdout, &mut err).unwrap_or(EXIT_FAILED);
    ExitCode::from(code)
}

/// The converted configuration as TOML, and the warnings about it.
type Imported = Result<(String, Vec<String>), ConfigError>;

/// Converts the file that `command` names, prints the result, and returns the exit code.
fn import(
    command: &ImportSubcommand,
    out: &mut impl Write,
    err: &mut impl Write,
) -> std::io::Result<u8> {
    match command {
        ImportSubcommand::Onionbalance { file } => {
            print(convert_onionbalance(file, false), out, err)
        }
        ImportSubcommand::Gobalance { file } => print(convert_onionbalance(file, true), out, err),
        ImportSubcommand::RustbalanceV0 { file } => {
            print(convert_first_rustbalance(file), out, err)
        }
        ImportSubcommand::Torrc { file, without, .. } => {
            let import = torrc::import(file, without, Path::new(""), &[]);
            print(import.map(|import| (import.text(), import.warnings)), out, err)
        }
    }
}

/// Prints the converted configuration and its warnings, or the error. Returns the exit code.
fn print(
    imported: Result<(String, Vec<String>), impl Display>,
    out: &mut impl Write,
    err: &mut impl Write,
) -> std::io::Result<u8> {
    let (text, warnings) = match imported {
        Ok(imported) => imported,
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(EXIT_CONFIG);
        }
    };
    for warning in warnings {
        writeln!(err, "warning: {warning}")?;
    }
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(0)
}

/// The comment at the top of a configuration that was converted from GoBalance's.
const GOBALANCE_HEADER: &str = "\
# GoBalance has published under these keys. It gives a key in tor's form (96 bytes) away: a holder
# of one of its descriptors can compute it. Make new keys with `rustbalance key new FILE`, and
# move to their addresses: no program makes the old ones safe again. Keys in PEM are not concerned.
#
";

/// Runs `import onionbalance` or `import gobalance`: both files have the same format.
fn convert_onionbalance(file: &Path, is_gobalance: bool) -> Imported {
    let old_config = OnionBalance::load(file)?;
    let mut warnings: Vec<String> =
        old_config.warnings.iter().map(|warning| format!("{}:{warning}", file.display())).collect();
    for service in &old_config.services {
        warnings.extend(private_service_warning(file, &service.key));
        let loaded_key = MasterKey::load_with_format(&service.key);
        // A key that cannot be read may be in tor's format, so it gets the warning too.
        if is_gobalance && !matches!(loaded_key, Ok((_, KeyFormat::Pem))) {
            let name = &service.name;
            warnings.push(format!("{}: service {name:?}: {GOBALANCE_LEAKS}", file.display()));
        }
        match loaded_key {
            Ok((key, _)) => {
                let service_address = key.onion_address();
                if service.instances.iter().any(|instance| instance.address == service_address) {
                    warnings.push(format!(
                        "{}: service {:?}: one of its instances has the address of the service \
                         itself; an instance has an address of its own",
                        file.display(),
                        service.name
                    ));
                }
            }
            Err(error) => warnings.push(format!("{}: {error}", file.display())),
        }
    }
    let text = old_config.to_toml(None);
    check_result(&text, file, |_| false)?;
    let text = if is_gobalance { format!("{GOBALANCE_HEADER}{text}") } else { text };
    Ok((text, warnings))
}

/// Runs `import rustbalance-v0`, which converts the `config.toml` of the first RustBalance.
fn convert_first_rustbalance(path: &Path) -> Imported {
    let old_config = FirstRustBalance::load(path)?;
    let file = old_config.file.display();
    let mut warnings: Vec<String> =
        old_config.warnings.iter().map(|warning| format!("{file}: {warning}")).collect();
    warnings.extend(private_service_warning(&old_config.file, &old_config.key));
    let mut loaded = MasterKey::load(&old_config.key);
    let mut converted_key = None;
    if matches!(loaded, Err(KeyError::Format { source: KeyFormatError::BareSeed, .. })) {
        loaded = MasterKey::load_seed(&old_config.key);
        // The new configuration names a copy of the seed in tor's format, in the same directory.
        converted_key =
            loaded.is_ok().then(|| old_config.key.with_file_name("hs_ed25519_secret_key"));
    }
    if let Err(error) = &loaded {
        warnings.push(format!("{file}: master.identity_key_path: {error}"));
    }
    let address = loaded.ok().map(|key| key.onion_address());
    if let (Some(address), Some(configured)) = (address, &old_config.onion)
        && configured.parse::<OnionAddress>().ok() != Some(address)
    {
        warnings.push(format!(
            "{file}: master.onion_address: the key in identity_key_path has another address; the \
             service will have the key's"
        ));
    }
    let text = old_config.to_toml(converted_key.as_deref().zip(address));
    // Tolerate missing backends: if the old target cannot be converted, a comment in the output
    // asks for the server's address.
    check_result(&text, &old_config.file, |problem| problem.key.ends_with(".backends"))?;
    Ok((text, warnings))
}

/// Returns a warning if C tor's `authorized_clients` directory is next to the key file `key`, which
/// means that the service is private. `file` is the configuration that is being imported.
fn private_service_warning(file: &Path, key: &Path) -> Option<String> {
    AuthorizedClients::find_next_to(key)
        .map(|clients| format!("{}: {}", file.display(), clients.warning()))
}

#[cfg(test)]
mod tests;
