//! `rustbalance vault`: shows the state of a running process's service keys, and seals, locks,
//! unlocks or wipes them. Each subcommand goes through the process's admin socket.

use std::os::fd::RawFd;
use std::path::Path;
use std::process::ExitCode;

use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::status::VaultStatus;
use rustbalance_admin::{
    ClusterVaultAnswer, ClusterVaultCommand, SecretText, VaultAnswer, VaultCommand,
};

use crate::args::{EXIT_FAILED, Target, VaultArgs, VaultSubcommand};
use crate::output::{
    TextTable, fail, finish, json, print_stdout, show, show_and_judge, variant_name, with_socket,
};
use crate::passphrase;

/// Runs a subcommand of `rustbalance vault`.
pub(crate) fn run(args: &VaultArgs) -> ExitCode {
    match &args.command {
        VaultSubcommand::Status { json: as_json, target } => show_status(target, *as_json),
        VaultSubcommand::Seal { passphrase_fd, target } => with_socket(target, |socket| {
            finish(seal(socket, *passphrase_fd).map_err(|error| format!("{error:#}")))
        }),
        // `all` also erases the keys of the current time periods, which stops publishing.
        VaultSubcommand::Lock { all, target, cluster: true } => {
            send_to_cluster(target, &ClusterVaultCommand::Lock { all: *all })
        }
        VaultSubcommand::Lock { all, target, cluster: false } => {
            let ask =
                |socket: &Path| client::order_vault(socket, &VaultCommand::Lock { all: *all });
            show(target, ask, |answer| format_new_state("locked", answer))
        }
        VaultSubcommand::Unlock { passphrase_fd, target } => unlock(target, *passphrase_fd),
        VaultSubcommand::Wipe { target, cluster: true, .. } => {
            send_to_cluster(target, &ClusterVaultCommand::Wipe)
        }
        VaultSubcommand::Wipe { target, cluster: false, .. } => {
            let ask = |socket: &Path| client::order_vault(socket, &VaultCommand::Wipe);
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
        let lists = [
            (&answer.nodes, outcome),
            // A key is *sealed* if its file is encrypted. Only such keys are locked or wiped.
            (&answer.unsealed, "has keys that are NOT SEALED, which stay open and on its disk"),
            (&answer.files_left, "locked, but a FILE IS LEFT; its log names the file"),
            (&answer.unreached, "NOT REACHED; the node obeys when it hears of this"),
        ];
        let lines =
            lists.map(|(nodes, text)| nodes.iter().map(move |node| format!("{node}: {text}\n")));
        lines.into_iter().flatten().collect::<String>()
    };
    let all_obeyed = |answer: &ClusterVaultAnswer| {
        answer.unreached.is_empty() && answer.unsealed.is_empty() && answer.files_left.is_empty()
    };
    let ask = |socket: &Path| client::command_cluster_vault(socket, command);
    show_and_judge(target, ask, render, all_obeyed)
}

/// Has the running process seal its keys, with the passphrase from `fd` if that is given. Prompts
/// for a passphrase only if the process answers that it needs one.
fn seal(socket: &Path, fd: Option<RawFd>) -> anyhow::Result<()> {
    // The text of an `AskError` includes its cause already.
    let ask = |passphrase: Option<SecretText>| {
        rustbalance_admin::seal::ask(socket, passphrase.as_ref())
            .map_err(|error| anyhow::anyhow!("{error}"))
    };
    let mut answer = ask(fd.map(passphrase::text_from_fd).transpose()?)?;
    if answer.wants_passphrase {
        answer = ask(Some(passphrase::ask_new_text()?))?;
    }
    if !answer.sealed.is_empty() {
        print_stdout(&(answer.sealed.join("\n") + "\n"));
        eprintln!(
            "warning: earlier backups and snapshots still have the plain keys, and so may an SSD \
             or a file system that copies on write"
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
        Err(error) => return fail(EXIT_FAILED, format!("{error:#}")),
    };
    let ask = |socket: &Path| -> Result<VaultAnswer, AskError> {
        let answer = client::order_vault(socket, &VaultCommand::Unlock { passphrase })?;
        if !answer.wants_passphrase {
            return Ok(answer);
        }
        match passphrase::read_hidden("Passphrase: ") {
            Ok(typed) => {
                let passphrase = Some(SecretText::new(typed.as_str().to_owned()));
                client::order_vault(socket, &VaultCommand::Unlock { passphrase })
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
        let vaults = status.services.iter().map(|service| (service.name.as_str(), &service.vault));
        if as_json {
            let by_name = vaults.map(|(name, vault)| (name, serde_json::json!(vault)));
            json(&by_name.collect::<serde_json::Value>())
        } else {
            format_table(&vaults.collect::<Vec<_>>())
        }
    })
}

/// Formats a row for each service. The column END says when the service's keys expire.
fn format_table(services: &[(&str, &VaultStatus)]) -> String {
    let mut text = TextTable::new(services)
        .column("SERVICE", |(name, _)| name)
        .column("KEYS", |(_, vault)| variant_name(vault.kind))
        .column("STATE", |(_, vault)| variant_name(vault.state))
        .column("MEMORY", |(_, vault)| variant_name(vault.memory))
        .column("END", |(_, vault)| match (&vault.until, vault.days_left) {
            (Some(until), Some(days)) => format!("{until}, {days} days left"),
            _ => "none".to_owned(),
        })
        .render();
    for (name, vault) in services {
        if let Some(reason) = &vault.reason {
            text.push_str(&format!("{name}: {reason}\n"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rustbalance_admin::status::VaultStatus;

    use super::format_table;

    #[test]
    fn each_service_has_a_line_and_a_reason_if_there_is_one() {
        let until = Some("2026-01-31T12:00:00Z".to_owned());
        let reason = Some("they are locked".to_owned());
        let locked = VaultStatus { reason, ..VaultStatus::default() };
        let ending = VaultStatus { until, days_left: Some(29), ..VaultStatus::default() };
        let text = format_table(&[("a", &locked), ("b", &ending)]);
        assert!(text.contains("29 days left") && text.ends_with("a: they are locked\n"), "{text}");
    }
}
