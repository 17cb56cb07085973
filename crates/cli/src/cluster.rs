//! `rustbalance cluster`: shows and manages the cluster of machines that serve one onion address.
//!
//! A node is *published* (in the status: `named`) while the descriptors list its introduction
//! points.

pub(crate) mod args;
#[cfg(feature = "cluster")]
mod setup;
#[cfg(not(feature = "cluster"))]
#[path = "cluster/no_setup.rs"]
mod setup;

use std::fs::File;
use std::io::{IsTerminal as _, Read as _, read_to_string, stdin};
use std::os::fd::{AsFd as _, RawFd};
use std::path::Path;
use std::process::ExitCode;

use rustbalance_admin::{ClusterCommand, ClusterGrant, ClusterVaultCommand, SecretText, client};
use rustbalance_status::view::{node_flood_label, node_label};
use rustbalance_status::{
    ClusterStatus, FullStatus, HydraState, KeysState, NodeRole, NodeStatus, NodesHydraStatus,
    RouletteLevel, RouletteState, RouletteStatus,
};

use self::args::{ClusterArgs, ClusterSubcommand, Grant, InitArgs, JoinArgs, RouletteSubcommand};
use crate::args::{EXIT_FAILED, EXIT_USAGE, Target};
use crate::errors::Context as _;
use crate::hydra::format_swaps;
use crate::limits::CLUSTER_TICKET_BYTES_MAX;
use crate::output::{
    TextTable, fail, finish, json, or_dash, print_stdout, show, show_and_judge, variant_name,
};
use crate::target::socket;
use crate::{paste, vault};

/// Runs `rustbalance cluster`.
pub(crate) fn run(args: &ClusterArgs) -> ExitCode {
    match &args.command {
        ClusterSubcommand::Init { refound: true, target, .. } => {
            let confirmation = "this node continues without the lost nodes; remove each one that \
                will not return with `rustbalance cluster evict NODE`\n";
            send(target, &ClusterCommand::Refound, confirmation)
        }
        ClusterSubcommand::Init { setup, target, .. } => run_init(setup, target),
        ClusterSubcommand::Identity { target } => {
            setup::identity(target).unwrap_or_else(|| send(target, &ClusterCommand::Identity, ""))
        }
        ClusterSubcommand::Ticket { holder, anyone, ttl, grant, target } => {
            let grant = match grant {
                Grant::None => ClusterGrant::None,
                Grant::Credentials => ClusterGrant::Credentials,
                Grant::Master => ClusterGrant::Master,
            };
            let seconds = ttl.as_secs();
            let ticket =
                ClusterCommand::Ticket { holder: holder.clone(), anyone: *anyone, seconds, grant };
            send(target, &ticket, "")
        }
        ClusterSubcommand::Join { ticket, ticket_fd, setup, target } => {
            match read_ticket(ticket.as_deref(), *ticket_fd) {
                Ok(ticket) => run_join(ticket.trim(), setup, target),
                Err(error) => fail(EXIT_FAILED, error),
            }
        }
        ClusterSubcommand::OkToStop { target } => {
            send(target, &ClusterCommand::OkToStop, "this node may stop now\n")
        }
        ClusterSubcommand::Leave { target } => run_leave(target),
        ClusterSubcommand::Evict { node, target } => {
            let confirmation = format!("{node} is out of the cluster\n");
            send(target, &ClusterCommand::Evict { node: node.clone() }, &confirmation)
        }
        ClusterSubcommand::Swap { node, target } => {
            if is_unknown_node(target, node) {
                return fail(EXIT_USAGE, format!("there is no node {node:?} in the cluster"));
            }
            let confirmation = format!("a standby replaces {node} in new descriptors\n");
            send(target, &ClusterCommand::Swap { node: node.clone() }, &confirmation)
        }
        ClusterSubcommand::Roulette { command, target } => run_roulette(*command, target),
        ClusterSubcommand::Status { json: as_json, target } => show_status(target, *as_json),
        ClusterSubcommand::Approve { code, target } => {
            vault::send_to_cluster(target, &ClusterVaultCommand::Approve { code: code.clone() })
        }
    }
}

/// Runs `cluster init`, without `--refound`.
fn run_init(args: &InitArgs, target: &Target) -> ExitCode {
    let confirmation = "this node is the first of its cluster; `rustbalance cluster ticket` lets \
        another node join\n";
    if args.node.listen.is_none() {
        return enter(target, &ClusterCommand::Init, confirmation);
    }
    finish(setup::init(args, target, confirmation))
}

/// Runs `cluster join`.
fn run_join(ticket: &str, args: &JoinArgs, target: &Target) -> ExitCode {
    if args.node.listen.is_none() {
        let join = ClusterCommand::Join { ticket: SecretText::new(ticket.to_owned()) };
        return enter(target, &join, "this node is in the cluster\n");
    }
    let status = setup::join(ticket, args, target);
    finish(status.map(|status| print_stdout(&format_nodes(&status))))
}

/// Sends a command that makes the running process a member. Warns if a reboot would end that.
fn enter(target: &Target, command: &ClusterCommand, confirmation: &str) -> ExitCode {
    let code = send(target, command, confirmation);
    if code == ExitCode::SUCCESS {
        setup::warn_of_disabled_unit(target);
    }
    code
}

/// Runs `cluster leave`.
fn run_leave(target: &Target) -> ExitCode {
    let is_member = || {
        let status = socket(target).ok().and_then(|socket| client::status(&socket).ok())?;
        Some(status.cluster?.id.is_some())
    };
    let was_member = is_member();
    let code = send(target, &ClusterCommand::Leave, "this node has left its cluster\n");
    // A node may have left although a later part of the command has failed.
    if code != ExitCode::SUCCESS && (was_member, is_member()) != (Some(true), Some(false)) {
        return code;
    }
    print_stdout(
        "It keeps its key files, and publishes nothing, also after a restart. To rejoin, give \
         `rustbalance cluster join` a new ticket. If no other node is left, `rustbalance cluster \
         init` serves the address from here; locked keys then need `rustbalance vault unlock`.\n",
    );
    let disabled = finish(setup::disable_unit(target));
    if code == ExitCode::SUCCESS { disabled } else { code }
}

/// Whether the running process is in a cluster in which `node` is neither a node's name nor its
/// member number (the field `member`).
fn is_unknown_node(target: &Target, node: &str) -> bool {
    let status = socket(target).ok().and_then(|socket| client::status(&socket).ok());
    let members = status.and_then(|status| status.cluster).map(|cluster| cluster.members);
    let is_match = |member: &NodeStatus| member.node == node || member.member.to_string() == node;
    members.is_some_and(|nodes| !nodes.is_empty() && !nodes.iter().any(is_match))
}

/// Runs `cluster roulette`: sets how often the published nodes change, or shows them.
fn run_roulette(command: RouletteSubcommand, target: &Target) -> ExitCode {
    let (level, confirmation) = match command {
        RouletteSubcommand::Off => {
            (RouletteLevel::Off, "all nodes are published, except standbys\n")
        }
        RouletteSubcommand::Calm => {
            (RouletteLevel::Calm, "other nodes are published in each epoch\n")
        }
        RouletteSubcommand::Panic => {
            (RouletteLevel::Panic, "other nodes are published every five minutes\n")
        }
        RouletteSubcommand::Status => {
            return show(target, client::status, |status| {
                let first = status.services.first();
                first.map_or_else(String::new, |service| format_roulette(&service.roulette))
            });
        }
    };
    send(target, &ClusterCommand::Roulette { level }, confirmation)
}

/// Formats Roulette's state and the nodes that it has drawn.
fn format_roulette(roulette: &RouletteStatus) -> String {
    let published = roulette.named.join(", ");
    let next_draw = roulette.next_at.as_deref().unwrap_or("the next draw");
    match roulette.state {
        RouletteState::Off => format!("Roulette is off; published: {published}\n"),
        RouletteState::PoolTooSmall => format!(
            "too few nodes: Roulette needs twice as many nodes with introduction points as it \
             draws; all are published: {published}\n"
        ),
        RouletteState::PutOff => format!(
            "the next draw is postponed until its nodes have introduction points and are not \
             flooded; published: {published}\n"
        ),
        _ => {
            let RouletteStatus { epoch, relays_today: relays, .. } = roulette;
            format!(
                "epoch {epoch}, until {next_draw} at the latest; published: {published}; relays \
                 that have seen the first service today: {relays}\n"
            )
        }
    }
}

/// Sends `command` to the running process, and prints the text of the answer. If the answer has no
/// text, prints `confirmation`.
fn send(target: &Target, command: &ClusterCommand, confirmation: &str) -> ExitCode {
    let ask = |socket: &Path| command.send(socket);
    show(target, ask, |answer| {
        answer.text.as_ref().map_or_else(|| confirmation.to_owned(), |text| format!("{text}\n"))
    })
}

/// Returns the ticket from the argument, from standard input, or from an inherited descriptor.
fn read_ticket(argument: Option<&str>, fd: Option<RawFd>) -> anyhow::Result<String> {
    let read = |input: File| {
        // A mail program may have wrapped the ticket, which makes it longer.
        let bytes_max = 2 * CLUSTER_TICKET_BYTES_MAX;
        if input.is_terminal() {
            let prompt = "Paste the ticket, and press Enter. An empty line ends the input.";
            paste::read(&input, prompt, bytes_max, setup::is_whole_ticket)
        } else {
            read_to_string(input.take(bytes_max as u64))
        }
    };
    if let Some(fd) = fd {
        return File::open(format!("/proc/self/fd/{fd}")).and_then(read).context("--ticket-fd");
    }
    match argument {
        Some("-") | None => {
            let input = stdin().as_fd().try_clone_to_owned().map(File::from);
            input.and_then(read).context("standard input")
        }
        Some(ticket) => Ok(ticket.to_owned()),
    }
}

/// Runs `cluster status`. Exits with 1 if this process is not a cluster node, or unless the cluster
/// [works](is_working).
fn show_status(target: &Target, as_json: bool) -> ExitCode {
    let is_healthy = |status: &FullStatus| status.cluster.as_ref().is_some_and(is_working);
    let render = |full: &FullStatus| {
        if as_json {
            return json(&full.cluster);
        }
        let problems = full.cluster.iter().flat_map(ClusterStatus::problems);
        problems.map(|text| text + "\n").collect::<String>() + &format_nodes(full)
    };
    show_and_judge(target, client::status, render, is_healthy)
}

/// Whether the cluster has a quorum, the keys to publish, and a node that serves each service.
fn is_working(status: &ClusterStatus) -> bool {
    status.quorum && !lacks_keys(status) && status.unserved.is_empty()
}

/// Whether the cluster has no publisher, and no node can sign descriptors ([`KeysState::Open`]).
/// Ignores nodes whose key state is unknown. Returns false if no node's key state is known.
fn lacks_keys(status: &ClusterStatus) -> bool {
    let mut key_states = status.members.iter().filter_map(|member| member.keys).peekable();
    status.publisher.is_none()
        && key_states.peek().is_some()
        && key_states.all(|keys| keys != KeysState::Open)
}

/// Formats the cluster of a process, without its problems.
fn format_nodes(full: &FullStatus) -> String {
    let Some(status) = &full.cluster else {
        return "this process is not a cluster node: [cluster] is not enabled\n".to_owned();
    };
    format_status(status)
}

/// Formats the cluster's status as text.
fn format_status(status: &ClusterStatus) -> String {
    let ClusterStatus { node, publisher, next_draw_at, members, .. } = status;
    let state = match status.role {
        NodeRole::Outside => {
            return format!(
                "{node} is in no cluster: `rustbalance cluster init` founds one, `cluster join` \
                 enters one\n"
            );
        }
        NodeRole::Island => "more than half of the voting nodes do not answer\n".to_owned(),
        _ => match (publisher, next_draw_at) {
            (Some(publisher), Some(next)) => {
                format!("{publisher} publishes, until {next} at the latest\n")
            }
            (Some(publisher), None) => format!("{publisher} publishes\n"),
            (None, _) if lacks_keys(status) => "no node publishes: no node has open keys; run \
                                               `rustbalance vault unlock` on one\n"
                .to_owned(),
            (None, _) => "no node publishes yet\n".to_owned(),
        },
    };
    let lost = match &status.lost[..] {
        [] => String::new(),
        lost => format!(
            "{} were lost: until they return, this cluster takes the address over only if they \
             serve no visitor; remove each one that will not return with `rustbalance cluster \
             evict NODE`\n",
            lost.join(", ")
        ),
    };
    let away = match &status.away[..] {
        [] => String::new(),
        away => format!(
            "away, and may rejoin without a ticket until `rustbalance cluster evict NODE`: {}\n",
            away.join(", ")
        ),
    };
    let missing = status.missing_nodes().map(|text| text + "\n").unwrap_or_default();
    let reason = |peer: &NodeStatus| Some(format!("{}: {}\n", peer.node, peer.reason.as_ref()?));
    let reasons: String = members.iter().filter_map(reason).collect();
    let table = node_table(status);
    let unserved = |name: &String| format!("{name}: no published node can serve its visitors\n");
    let unserved: String = status.unserved.iter().map(unserved).collect();
    let keys = status.key_warnings.iter().map(|text| format!("warning: {text}\n")).collect();
    [state, unserved, missing, lost, away, table, reasons, keys, format_hydra(&status.hydra)]
        .concat()
}

/// Formats a table of the cluster's nodes.
fn node_table(status: &ClusterStatus) -> String {
    let disk = |node: &NodeStatus| {
        let unstored = if node.unstored { ", NOT STORED" } else { "" };
        Some(format!("{}{unstored}", variant_name(node.key_on_disk?)))
    };
    TextTable::new(&status.members)
        .column("NODE", |node| &node.node)
        .column("MEMBER", |node| node.member)
        .column("STATE", |node| {
            let standby = if node.named { "" } else { ", stands by" };
            let flooded = if node.flooded { ", flooded" } else { "" };
            format!("{}{standby}{flooded}", node_label(status, node).word)
        })
        .column("POINTS", |node| node.points)
        .column("DISK", |node| or_dash(disk(node)))
        .column("HEARD", |node| match node.heard_ms {
            _ if Some(node.member) == status.member => "this node".to_owned(),
            Some(ms @ 0..10_000) => format!("{ms} ms ago"),
            Some(ms) => format!("{} s ago", ms / 1000),
            None => "not yet".to_owned(),
        })
        .column("CLOCK", |node| node.skew_ms.map_or_else(String::new, |ms| format!("{ms:+} ms")))
        .render()
}

/// Formats the state of flood detection and the number of swaps. Returns an empty string if no node
/// is flooded and none was ever swapped.
fn format_hydra(hydra: &NodesHydraStatus) -> String {
    if hydra.state == HydraState::Calm && hydra.swaps_total == 0 {
        return String::new();
    }
    let state = node_flood_label(hydra).word;
    format!("\n{state}; {}\n", format_swaps(hydra.swaps_total, hydra.last_swap_at.as_deref()))
}

#[cfg(test)]
mod tests {
    use rustbalance_status::{HydraState, NodeRole, testing};
    use serde_json::json;

    use super::{format_status, is_working};

    #[test]
    fn a_cluster_that_serves_no_visitor_fails_and_names_the_service() {
        let status = json!({ "cluster": { "role": "leader", "quorum": true, "publisher": "a" } });
        let mut cluster = testing::status(status).cluster.expect("the status has a cluster");
        assert!(is_working(&cluster));
        cluster.unserved = vec!["shop".to_owned()];
        assert!(!is_working(&cluster));
        assert!(format_status(&cluster).contains("shop: no published node can serve"));
    }

    #[test]
    fn people_read_who_publishes_and_which_node_is_silent() {
        let members = json!([
            { "node": "a", "state": "serving", "named": true, "flooded": true },
            { "node": "b", "member": 7, "state": "suspect", "named": true, "heard_ms": 9000,
              "skew_ms": -7 } ]);
        let status = json!({ "cluster": { "node": "a", "member": 0, "role": "leader",
            "publisher": "a", "members": members } });
        let mut cluster = testing::status(status).cluster.expect("it has one");
        let text = format_status(&cluster);
        assert!(
            text.starts_with("a publishes\n1 of 2 nodes answer; b was last heard 9 s"),
            "{text}"
        );
        assert!(text.contains("this node") && text.contains("9000 ms ago"), "{text}");
        assert!(text.contains("serving, flooded") && !text.contains("suspect, "), "{text}");
        assert!(!text.contains("swaps"), "{text}");
        cluster.hydra.state = HydraState::Exhausted;
        cluster.hydra.swaps_total = 12;
        let text = format_status(&cluster);
        assert!(text.ends_with("too many swaps already; 12 swaps\n"), "{text}");
        cluster.role = NodeRole::Outside;
        let outside = format_status(&cluster);
        assert!(outside.contains("cluster init"), "{outside}");
    }
}
