//! `rustbalance cluster join --listen`: configures a fresh machine from a ticket, starts its
//! service, and joins.
//!
//! Any key can sign a ticket, so its settings are untrusted until the operator has confirmed them.
//! Before that, the file stays as it is and nothing is dialled. Each later step can be repeated.

use std::io::{BufRead as _, BufReader, Read as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{anyhow, bail, ensure};
use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::{ClusterCommand, SecretText};
use rustbalance_cluster::files::{self, StoredMembership};
use rustbalance_cluster::ticket::{Grant, Ticket, TicketError};
use rustbalance_config::node_settings::NodeSettings;
use rustbalance_config::{DASHBOARD_SERVICE, FullConfig};
use rustbalance_proxy::config::PortTarget;
use rustbalance_status::FullStatus;
use rustbalance_types::{clock, shell};

use super::installation::{Installation, check_listen, set_node, systemctl, wait_for_node};
use crate::args::Target;
use crate::cluster::args::JoinArgs;
use crate::config_file::format_tables;
use crate::errors::Context as _;
use crate::limits::CONFIRMATION_BYTES_MAX;
use crate::output::print_stdout;
use crate::target::refuse_other_process;
use crate::{check, local_backends, logging, package};

/// Runs the command with the ticket's `text`. Returns the node's status.
pub(crate) fn run(text: &str, args: &JoinArgs, target: &Target) -> anyhow::Result<FullStatus> {
    let ticket = Ticket::read(text)?;
    let mut installation = Installation::find(target)?;
    let tables = read_settings(&ticket)?.tables_for(&installation.config)?;
    ensure!(tables.contains_key("service"), "the ticket has no service");
    let before: toml::Table = installation.file.original().parse()?;
    let has_services = before.get("service") == tables.get("service");
    ensure!(
        has_services || before.get("service").is_none_or(package::is_built_in_page),
        "{} has a service of its own, which the ticket would replace; put the package's file \
         back, or configure this node by hand and join without --listen",
        installation.file.path().display()
    );
    set_node(&mut installation.file, &args.node);
    installation.file.merge(&tables);
    let config = installation.check_changes()?;
    let is_changed = installation.file.text().parse::<toml::Table>()? != before;
    let Installation { file, user, .. } = &installation;
    let is_running = user.run(&config, is_node_running)?;
    if is_changed {
        check_single_onion(&tables, &config, args)?;
        let input = (&installation.config, &config, &ticket, is_running);
        user.run(input, |(old_config, config, ticket, is_running)| {
            check_no_keys(old_config)?;
            check_no_keys(config)?;
            check_ticket(ticket, config)?;
            if !is_running || config.cluster.listen != old_config.cluster.listen {
                check_listen(config)?;
            }
            check::would_start(config)
        })?;
        let path = file.path().display();
        let settings = format_tables(&tables);
        print_stdout(&format!("The ticket sets this in {path}:\n\n{}\n\n", settings.trim()));
        print_stdout(&format_backends(&config));
        ensure!(args.yes || is_confirmed()?, "nothing was written");
        file.write()?;
        print_stdout(&format!("wrote {path}\n"));
    }
    if let Some(unit) = installation.unit() {
        if is_changed {
            systemctl(&["stop", &unit])?;
        }
        systemctl(&["enable", "--now", "--no-block", &unit])?;
        print_stdout(&format!("enabled and started {unit}\n"));
    } else if is_changed || !is_running {
        bail!(
            "this node has not joined yet: {} `rustbalance run --config {}` as the service's \
             user, and repeat this command",
            if is_running { "restart" } else { "start" },
            shell::path(file.path())
        );
    }
    user.run((text.to_owned(), &config), |(text, config)| {
        join(&text, config)?;
        wait_for_node(config, |status| status.quorum)?;
        Ok(client::status(&config.admin_socket())?)
    })
}

fn read_settings(ticket: &Ticket) -> anyhow::Result<NodeSettings> {
    ensure!(
        ticket.grant != Grant::None,
        "--listen needs a ticket that grants keys; make one with --grant and --for"
    );
    let settings = ticket.settings.clone().context(
        "the ticket has no settings, as when they are too long; configure this node by hand, and \
         join without --listen",
    )?;
    // The parser's message would quote the ticket.
    serde_json::from_value(settings)
        .map_err(|_| anyhow!("this version cannot read the ticket's settings; upgrade it"))
}

/// Whether a node runs. Fails if a process runs that is no node.
fn is_node_running(config: &FullConfig) -> anyhow::Result<bool> {
    refuse_other_process(config).map_err(|error| anyhow!("{error}"))?;
    match client::status(&config.admin_socket()) {
        Ok(status) if status.cluster.is_some() => Ok(true),
        Ok(_) => bail!("this machine serves an address of its own; stop its service first"),
        Err(AskError::NotListening { .. }) => Ok(false),
        Err(error) => bail!("{error}"),
    }
}

/// Checks that single onion mode is on only if both the cluster and the operator want it.
fn check_single_onion(
    tables: &toml::Table,
    config: &FullConfig,
    args: &JoinArgs,
) -> anyhow::Result<()> {
    if config.single_onion.is_some() {
        ensure!(
            tables.contains_key("single_onion"),
            "the cluster is anonymous; remove [single_onion] from this machine's configuration"
        );
        ensure!(
            args.location_is_public,
            "the cluster is in single onion mode, which reveals where this machine is; confirm \
             that with --location-is-public"
        );
    }
    Ok(())
}

/// Fails if a service has keys: its address would be lost, or mistaken for the cluster's.
fn check_no_keys(config: &FullConfig) -> anyhow::Result<()> {
    ensure!(
        StoredMembership::load(&config.state_dir)?.is_none(),
        "this machine is a node already, with other settings; join without --listen"
    );
    for service in &config.services {
        let is_dashboard = config.admin.onion && service.settings.name == DASHBOARD_SERVICE;
        for path in [config.key_file(service), config.clusters_credentials_file(service)] {
            ensure!(
                is_dashboard || path.symlink_metadata().is_err(),
                "this machine has a service's key already; move {} to another directory",
                path.display()
            );
        }
    }
    Ok(())
}

/// Makes those of the cluster's checks of a ticket that need no member.
fn check_ticket(ticket: &Ticket, config: &FullConfig) -> anyhow::Result<()> {
    let machine = files::identity(&config.state_dir)?.public();
    ensure!(ticket.holder == Some(machine), TicketError::OtherMachine);
    check_expiry(ticket.until, clock::wall())
}

/// Fails from `until` on, in seconds since the Unix epoch. A fresh machine's clock is often wrong.
fn check_expiry(until: u64, now: SystemTime) -> anyhow::Result<()> {
    match UNIX_EPOCH.checked_add(Duration::from_secs(until)) {
        Some(until) if until <= now => bail!(
            "the ticket has expired at {}, and this machine's clock says {}: correct the clock if \
             it is fast, or else make another ticket",
            clock::rfc3339(until),
            clock::rfc3339(now)
        ),
        _ => Ok(()),
    }
}

/// Lists the backends that the ticket's services would expose.
fn format_backends(config: &FullConfig) -> String {
    let mut text = "Visitors will reach these backends from this machine:\n".to_owned();
    for service in config.services.iter().filter(|service| service.has_clusters_key) {
        for port in &service.ports {
            let targets = match &port.target {
                PortTarget::Hello => vec!["the built-in page".to_owned()],
                PortTarget::Backends(backends) => {
                    backends.iter().map(|backend| backend.address.to_string()).collect()
                }
            };
            let name = &service.settings.name;
            text += &format!("  {name}, port {}: {}\n", port.virtual_first, targets.join(", "));
        }
    }
    text
}

/// Asks on the terminal, since standard input may have brought the ticket.
fn is_confirmed() -> anyhow::Result<bool> {
    let terminal = std::fs::File::open("/dev/tty").map_err(|_| {
        anyhow!("there is no terminal to ask on; confirm these settings with --yes")
    })?;
    eprint!("Join with these settings? [y/N] ");
    let mut answer = String::new();
    BufReader::new(terminal.take(CONFIRMATION_BYTES_MAX)).read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// Has the running node join, and prints its answer.
fn join(text: &str, config: &FullConfig) -> anyhow::Result<()> {
    for warning in local_backends::try_each(config).into_iter().filter_map(Result::err) {
        logging::print_stderr(&format_args!("warning: {warning}"));
    }
    wait_for_node(config, |_| true)?;
    let command = ClusterCommand::Join { ticket: SecretText::new(text.to_owned()) };
    let answer = command
        .send(&config.admin_socket())
        .map_err(|error| anyhow!("{error}\nrepeat this command once that is corrected"))?;
    print_stdout(&format!("{}\n", answer.text.as_deref().unwrap_or("this node is in the cluster")));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Duration, UNIX_EPOCH, check_expiry};

    #[test]
    fn an_expired_ticket_names_this_machines_clock() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        check_expiry(600, at(599)).expect("a second is left");
        check_expiry(u64::MAX, at(599)).expect("any key can sign such a ticket");
        let text = check_expiry(600, at(3600)).expect_err("the clock is fast").to_string();
        assert!(text.contains("expired at 1970-01-01T00:10:00Z"), "{text}");
        assert!(text.contains("clock says 1970-01-01T01:00:00Z: correct the clock"), "{text}");
    }
}
