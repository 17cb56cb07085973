//! The arguments and help text of `rustbalance import`.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, Subcommand, value_parser};

/// `import --help` begins with this.
pub(super) const LONG: &str = "Convert another program's configuration and print the result, with \
    comments on the differences; start and write nothing.\n\n\
    Warnings go to stderr. Exits with 0, or with 78 and one line on stderr for each thing that \
    cannot be read: file, line, key, reason and what to do.";

/// `import torrc`. It is no variant of [`ImportSubcommand`], which programs match without `..`.
fn torrc() -> Command {
    let file = Arg::new("file").value_name("TORRC").required(true);
    let without = Arg::new("without").long("without").value_name("OPTION");
    Command::new("torrc")
        .about("The onion services in a torrc of C tor")
        .long_about(
            "The onion services in a torrc of C tor\n\nA comment says what became of each \
             HiddenService line. An option that protects the services and cannot be carried over \
             is an error. Run this as a user who may read each HiddenServiceDir; relative paths \
             start at the working directory, as with tor.",
        )
        .arg(file.value_parser(value_parser!(PathBuf)).help("The file"))
        .arg(without.action(ArgAction::Append).value_delimiter(',').help(
            "Leave this option of the torrc out, and give up what it protects; may be given \
             several times",
        ))
}

/// The file and the values of `--without` in a whole command line, if that is `import torrc`.
pub(crate) fn torrc_import(matches: &ArgMatches) -> Option<(PathBuf, Vec<String>)> {
    let matches = matches.subcommand_matches("import")?.subcommand_matches("torrc")?;
    let without = matches.get_many::<String>("without").unwrap_or_default().cloned().collect();
    Some((matches.get_one::<PathBuf>("file")?.clone(), without))
}

/// Arguments of `import`.
#[derive(Debug, Args)]
#[command(
    subcommand(torrc()),
    after_help = "Examples:\n  \
    rustbalance import torrc /etc/tor/torrc > rustbalance.toml\n  \
    rustbalance import onionbalance /etc/onionbalance/config.yaml > rustbalance.toml\n  \
    rustbalance import gobalance /etc/gobalance/config.yaml > rustbalance.toml\n  \
    rustbalance import rustbalance-v0 /etc/rustbalance > rustbalance.toml\n  \
    rustbalance check --config rustbalance.toml"
)]
pub struct ImportArgs {
    /// Whose configuration it is.
    #[command(subcommand)]
    pub command: ImportSubcommand,
}

/// Whose configuration it is.
#[derive(Debug, Subcommand)]
pub enum ImportSubcommand {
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
}
