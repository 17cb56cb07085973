//! `rustbalance vault`: shows the state of a running process's service keys, and seals, locks,
//! unlocks or wipes them. Each subcommand goes through the process's admin socket.
//!
//! A *sealed* key is encrypted on disk; it is *open* while its decrypted form is in memory, and
//! *locked* otherwise. *Credentials* are derived from a master key, and suffice to publish for some
//! time periods.

use std::os::fd::RawFd;
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::{
    ClusterVaultAnswer, ClusterVaultCommand, SecretText, VaultAnswer, VaultCommand,
};
use rustbalance_status::{KeyOnDisk, VaultStatus};

use crate::args::{EXIT_FAILED, Target};
use crate::output::{
    TextTable, fail, finish, json, or_dash, print_stdout, show, show_and_judge, variant_name,
    with_socket,
};
use crate::passphrase;

/// Arguments of `vault`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance vault status\n  \
        rustbalance vault seal          encrypt the key files, and keep serving\n  \
        rustbalance vault lock          wipe the keys from memory, and keep serving\n  \
        rustbalance vault unlock        asks for the passphrase\n  \
        rustbalance vault wipe --yes    remove the sealed files as well\n\n\
        A lock or a wipe names each plain key, leaves it alone, and exits with 1. A locked \
        service keeps serving clients and publishing the descriptors of current time periods. A \
        new time period, which begins once a day, waits until the keys are open.")]
pub(crate) struct VaultArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: VaultSubcommand,
}

/// The subcommands of `vault`.
#[derive(Debug, Subcommand)]
pub(crate) enum VaultSubcommand {
    /// Show the state of each service's keys, and when they expire
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Encrypt the key files of the running service with a passphrase; the keys stay open
    Seal {
        /// Read the passphrase from this file descriptor; else it is asked for twice
        #[arg(long, value_name = "N")]
        passphrase_fd: Option<std::os::fd::RawFd>,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Wipe sealed keys from memory
    Lock {
        /// Also wipe the credentials of the current time periods: publishing stops
        #[arg(long)]
        all: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,

        /// On all nodes of the cluster; a node that is not reached obeys when it is back
        #[arg(long)]
        cluster: bool,
    },
    /// Open sealed keys, as [vault] unlock says or with a passphrase; in a cluster, on all nodes
    Unlock {
        /// Read the passphrase from this file descriptor; else it is asked for
        #[arg(long, value_name = "N")]
        passphrase_fd: Option<std::os::fd::RawFd>,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Lock everything, and remove the sealed files from this machine
    Wipe {
        /// Yes, remove them
        #[arg(long, required = true)]
        yes: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,

        /// On all nodes of the cluster; a node that is not reached obeys when it is back
        #[arg(long)]
        cluster: bool,
    },
}

/// One service in `vault status`.
struct KeysRow<'a> {
    name: &'a str,
    vault: &'a VaultStatus,
    key_on_disk: Option<KeyOnDisk>,
}

/// Runs a subcommand of `rustbalance vault`.
pub(crate) fn run(args: &VaultArgs) -> ExitCode {
    match &args.command {
        VaultSubcommand::Status { json: as_json, target } => show_status(target, *as_json),
        VaultSubcommand::Seal { passphrase_fd, target } => {
            with_socket(target, |socket| finish(seal(socket, *passphrase_fd)))
        }
        // `all` also erases the keys of the current time periods, which stops publishing.
        VaultSubcommand::Lock { all, target, cluster: true } => {
            send_to_cluster(target, &ClusterVaultCommand::Lock { all: *all })
        }
        VaultSubcommand::Lock { all, target, cluster: false } => {
            let ask = |socket: &Path| VaultCommand::Lock { all: *all }.send(socket);
            show(target, ask, |answer| format_new_state("locked", answer))
        }
        VaultSubcommand::Unlock { passphrase_fd, target } => unlock(target, *passphrase_fd),
        VaultSubcommand::Wipe { target, cluster: true, .. } => {
            send_to_cluster(target, &ClusterVaultCommand::Wipe)
        }
        VaultSubcommand::Wipe { target, cluster: false, .. } => {
            let ask = |socket: &Path| VaultCommand::Wipe.send(socket);
            show(target, ask, format_removed_files)
        }
    }
}

/// Locks or wipes the keys on all nodes, or approves a node's request for keys. Fails unless every
/// node has carried out the command.
pub(crate) fn send_to_cluster(target: &Target, command: &ClusterVaultCommand) -> ExitCode {
    let outcome = match command {
        ClusterVaultCommand::Lock { .. } => "locked",
        ClusterVaultCommand::Wipe => "wiped",
        ClusterVaultCommand::Approve { .. } => "has the keys",
    };
    let render = |answer: &ClusterVaultAnswer| {
        let obeyed = answer.nodes.iter().map(|node| format!("{node}: {outcome}"));
        obeyed.chain(answer.failures()).map(|line| line + "\n").collect::<String>()
    };
    let all_obeyed = |answer: &ClusterVaultAnswer| answer.failures().is_empty();
    let ask = |socket: &Path| command.send(socket);
    show_and_judge(target, ask, render, all_obeyed)
}

/// Has the running process seal its keys, with the passphrase from `fd` if that is given. Prompts
/// for a passphrase only if the process answers that it needs one.
fn seal(socket: &Path, fd: Option<RawFd>) -> anyhow::Result<()> {
    // The text of an `AskError` includes its cause already.
    let ask = |passphrase: Option<SecretText>| {
        client::seal(socket, passphrase.as_ref()).map_err(|error| anyhow::anyhow!("{error}"))
    };
    let mut answer = ask(fd.map(passphrase::text_from_fd).transpose()?)?;
    if answer.wants_passphrase {
        answer = ask(Some(passphrase::ask_new_text()?))?;
    }
    if !answer.sealed.is_empty() {
        print_stdout(&(answer.sealed.join("\n") + "\n"));
    }
    if !answer.sealed.is_empty() || answer.failures.is_empty() {
        eprintln!(
            "warning: other copies of the keys are still plain: in tor's HiddenServiceDir or \
             wherever a key came from, in earlier backups and snapshots, and perhaps on an SSD or \
             a file system that copies on write"
        );
    }
    answer.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    anyhow::ensure!(answer.failures.is_empty(), "{}", answer.failures.join("\n"));
    Ok(())
}

/// Unlocks the keys, with the passphrase from `fd` if that is given. Prompts for a passphrase only
/// if the running process answers that it needs one.
fn unlock(target: &Target, fd: Option<RawFd>) -> ExitCode {
    let passphrase = match fd.map(passphrase::text_from_fd).transpose() {
        Ok(passphrase) => passphrase,
        Err(error) => return fail(EXIT_FAILED, error),
    };
    let ask = |socket: &Path| -> Result<VaultAnswer, AskError> {
        let answer = VaultCommand::Unlock { passphrase }.send(socket)?;
        if !answer.wants_passphrase {
            return Ok(answer);
        }
        match passphrase::read_hidden("Passphrase: ") {
            Ok(typed) => {
                let passphrase = Some(SecretText::new(typed.as_str().to_owned()));
                VaultCommand::Unlock { passphrase }.send(socket)
            }
            Err(_) => Ok(answer),
        }
    };
    let render = |answer: &VaultAnswer| {
        if answer.wants_passphrase {
            "a passphrase is needed: give it with --passphrase-fd\n".to_owned()
        } else {
            format_new_state("open", answer)
        }
    };
    show_and_judge(target, ask, render, |answer| !answer.wants_passphrase)
}

/// Formats a line "name: state" for each service that the command has changed.
fn format_new_state(state: &str, answer: &VaultAnswer) -> String {
    answer.services.iter().map(|name| format!("{name}: {state}\n")).collect()
}

/// Lists the removed files, and warns that the disk may keep their bytes.
fn format_removed_files(answer: &VaultAnswer) -> String {
    let removed = answer.files.iter().map(|file| format!("removed {}\n", file.display()));
    let mut text: String = removed.collect();
    text.push_str(
        "The files were overwritten first. SSDs, and file systems that copy on write, may keep the \
         old bytes: they are worth as much as the passphrase.\n",
    );
    text
}

/// Prints the state of each service's keys, as a table or as JSON.
fn show_status(target: &Target, as_json: bool) -> ExitCode {
    show(target, client::status, |status| {
        let vaults = status.services.iter().map(|service| KeysRow {
            name: &service.name,
            vault: &service.vault,
            key_on_disk: service.key_on_disk,
        });
        if as_json {
            let by_name = vaults.map(|row| {
                let mut fields = serde_json::json!(row.vault);
                fields["key_on_disk"] = serde_json::json!(row.key_on_disk);
                (row.name, fields)
            });
            json(&by_name.collect::<serde_json::Value>())
        } else {
            format_table(&vaults.collect::<Vec<_>>())
        }
    })
}

/// Formats a row for each service. The column END says when the service's keys expire.
fn format_table(services: &[KeysRow<'_>]) -> String {
    let mut text = TextTable::new(services)
        .column("SERVICE", |row| row.name)
        .column("KEYS", |row| variant_name(row.vault.kind))
        .column("STATE", |row| variant_name(row.vault.state))
        .column("MEMORY", |row| variant_name(row.vault.memory))
        .column("DISK", |row| or_dash(row.key_on_disk.map(variant_name)))
        .column("END", |row| match (&row.vault.until, row.vault.days_left) {
            (Some(until), Some(days)) => format!("{until}, {days} days left"),
            _ => "none".to_owned(),
        })
        .render();
    for KeysRow { name, vault, .. } in services {
        if let Some(reason) = &vault.reason {
            text.push_str(&format!("{name}: {reason}\n"));
        }
    }
    text
}

#[cfg(test)]
mod tests {

    use rustbalance_status::VaultStatus;

    use super::{KeysRow, format_table};

    #[test]
    fn each_service_has_a_line_and_a_reason_if_there_is_one() {
        let until = Some("2026-01-31T12:00:00Z".to_owned());
        let reason = Some("they are locked".to_owned());
        let mut locked = VaultStatus::default();
        locked.reason = reason;
        let mut ending = VaultStatus::default();
        ending.until = until;
        ending.days_left = Some(29);
        let row = |name, vault| KeysRow { name, vault, key_on_disk: None };
        let text = format_table(&[row("a", &locked), row("b", &ending)]);
        assert!(text.contains("29 days left") && text.ends_with("a: they are locked\n"), "{text}");
    }
}
