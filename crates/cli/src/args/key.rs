//! The arguments and help text of `rustbalance key`.
//!
//! A *sealed* key file is encrypted in age's format, and to *open* it is to decrypt it.
//! *Credentials* are derived from a master key, and suffice to publish for some time periods.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum, value_parser};
use rustbalance_types::clock::unix_seconds;
use rustbalance_vault::certificate_request::CaNonce;

use crate::limits::{CREDENTIALS_PERIODS_MAX, PERIOD_MINUTES_MAX, PERIOD_MINUTES_MIN};

/// Arguments of `key`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    rustbalance key new master.key\n  \
    rustbalance key import /var/lib/tor/site site/master.key\n  \
    rustbalance key import - master.key < reply-of-add-onion\n  \
    rustbalance key import onionbalance.pem master.key\n  \
    rustbalance key show master.key\n  \
    rustbalance key show --published-by gobalance master.key\n  \
    rustbalance key derive master.key main.periods --periods 30\n  \
    rustbalance key csr master.key --nonce 5f0c1e9ab7d24c6683e1a0f4d9b2\n  \
    rustbalance key seal master.key sealed.key\n  \
    rustbalance key unseal sealed.key master.key\n\n\
    A key file must belong to the user who runs RustBalance or root, have mode 0600, and no other\n\
    user may write to any directory on the way to it; secrets that systemd, Kubernetes or Docker\n\
    mount are read as well. Existing files are never overwritten.")]
pub(crate) struct KeyArgs {
    /// What opens a key that is sealed
    #[command(flatten)]
    pub opening: OpeningArgs,

    /// The number of a group that may share the files, as trusted_group in a configuration
    #[arg(long, value_name = "GID", global = true)]
    pub trusted_group: Option<u32>,

    /// The subcommand.
    #[command(subcommand)]
    pub command: KeySubcommand,
}

/// What opens a sealed key; without any of these, the passphrase is asked for.
#[derive(Clone, Debug, Default, Args)]
pub struct OpeningArgs {
    /// For a sealed key: the file of age-keygen that opens it
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "passphrase_fd")]
    pub identity: Option<PathBuf>,
    /// Read the passphrase from this file descriptor
    #[arg(long, value_name = "N", global = true)]
    pub passphrase_fd: Option<std::os::fd::RawFd>,
}

/// The subcommands of `key`.
#[derive(Debug, Subcommand)]
pub(crate) enum KeySubcommand {
    /// Make a new key and print its onion address
    New {
        /// The file to make
        file: PathBuf,
    },
    /// Copy a key of tor (a HiddenServiceDir, hs_ed25519_secret_key, or ED25519-V3:... of its
    /// control port), OnionBalance (PEM) or the first RustBalance (a bare seed) into a new file
    ///
    /// Root may copy a HiddenServiceDir of tor's user. The directory of the new file is then made
    /// if necessary, and the service's authorized_clients are copied into it.
    Import {
        /// The file or the HiddenServiceDir to read; - for standard input
        source: PathBuf,
        /// The file to make, in tor's form
        file: PathBuf,
        /// The program that has used the key; warns if its descriptors leak the key
        #[arg(long, value_name = "PROGRAM")]
        published_by: Option<PublishedBy>,
    },
    /// Derive credentials that let a node publish for some days without the master key;
    /// needs no network
    Derive {
        /// The master key
        key: PathBuf,
        /// The file to make
        file: PathBuf,
        /// For how many time periods: days on the public network
        #[arg(long, value_name = "N", value_parser = value_parser!(u32)
            .range(1..=i64::from(CREDENTIALS_PERIODS_MAX)))]
        periods: u32,
        /// From this day on, as in 2026-01-31, or from a time, as in 2026-01-31T12:00:00Z; from now
        /// on unless given. The period before is added, since it is published as well
        #[arg(long, value_name = "DATE", value_parser = parse_date)]
        from: Option<SystemTime>,
        /// Minutes of a time period (the consensus's hsdir_interval)
        #[arg(long, value_name = "N", default_value_t = 1440, value_parser = value_parser!(u32)
            .range(i64::from(PERIOD_MINUTES_MIN)..=i64::from(PERIOD_MINUTES_MAX)))]
        period_minutes: u32,
        /// Minutes from midnight to the beginning of a time period: twelve voting intervals
        #[arg(long, value_name = "N", default_value_t = 720, value_parser = value_parser!(u32)
            .range(0..=i64::from(PERIOD_MINUTES_MAX)))]
        offset_minutes: u32,
        /// Seal them to this recipient (age1...); may be given several times
        #[arg(long, value_name = "RECIPIENT")]
        recipient: Vec<String>,
    },
    /// Encrypt a key or credentials in age's format: with a passphrase, or to recipients
    Seal {
        /// The key or the credentials
        source: PathBuf,
        /// The file to make
        file: PathBuf,
        /// Encrypt to this age recipient (age1...); may be given several times
        #[arg(long, value_name = "RECIPIENT")]
        recipient: Vec<String>,
    },
    /// Decrypt a sealed key or sealed credentials
    Unseal {
        /// The sealed file
        file: PathBuf,
        /// The file to make
        out: PathBuf,
    },
    /// Print the onion address and the format of a key, or when credentials expire; never a secret
    Show {
        /// The key to read
        file: PathBuf,
        /// The program that has used the key; warns if its descriptors leak the key
        #[arg(long, value_name = "PROGRAM")]
        published_by: Option<PublishedBy>,
    },
    /// Print the signed request that proves an onion name to a certificate authority
    Csr {
        /// The master key
        key: PathBuf,
        /// The authority's nonce: 8 to 128 bytes
        #[arg(long, value_name = "HEX")]
        nonce: CaNonce,
    },
}

/// A program that may have given a key away. A key does not say who has published under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PublishedBy {
    /// GoBalance, which signed with a nonce that is no secret.
    Gobalance,
}

/// Parses a date, or a date with a time, in UTC. A date alone means its midnight.
fn parse_date(text: &str) -> Result<SystemTime, String> {
    let timestamp = if text.contains('T') { text.to_owned() } else { format!("{text}T00:00:00Z") };
    let seconds = unix_seconds(&timestamp)
        .ok_or("write a day as in 2026-01-31, or a time as in 2026-01-31T12:00:00Z")?;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}
