//! The arguments and help text of `rustbalance cluster`.
//!
//! A node is *published* while its introduction points are in the service's descriptor.
//! *Credentials* let a node publish for some time periods without the master key.

use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use rustbalance_types::clock;

use crate::args::Target;
use crate::limits::CLUSTER_TICKET_SECONDS_MAX;

/// The description at the top of `cluster --help`.
pub(crate) const LONG: &str = "Several machines serve one onion address, and any of them may die. \
    One of them publishes at a time, with the introduction points of all.\n\nEach machine has \
    [cluster] in its configuration, and the same services with the same keys. With --listen, \
    `init` and `join` write that configuration.";

/// The flags that exclude `--listen`. clap drops a `requires` of an excluded flag, so each flag
/// that needs `--listen` excludes them too.
const WITHOUT_FILE: [&str; 2] = ["socket", "onionbalance"];

/// The keys that a ticket grants to the joining node.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Grant {
    /// No keys: the node has them already
    None,
    /// Credentials, which renew themselves: a thief of the node can publish for 30 days at most
    Credentials,
    /// The master key; a sealed key stays sealed on the node's disk
    Master,
}

/// The actions of `cluster roulette`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RouletteSubcommand {
    /// Publish all nodes
    Off,
    /// Publish other nodes after each epoch (`epoch_s` in [cluster.roulette])
    Calm,
    /// Publish other nodes every five minutes, which is as fast as clients can follow
    Panic,
    /// Show which nodes are published, and until when
    Status,
}

/// Parses `--ttl`, the time for which a ticket is valid.
fn parse_ttl(text: &str) -> Result<Duration, String> {
    let length = clock::length(text).map_err(|error| error.to_string())?;
    let longest = Duration::from_secs(CLUSTER_TICKET_SECONDS_MAX);
    match length {
        Duration::ZERO => Err("the time must be above zero".to_owned()),
        length if length > longest => Err("a ticket is valid for an hour at most".to_owned()),
        length => Ok(length),
    }
}

/// Parses a node's public identity key, in the form that `cluster identity` prints.
fn parse_identity(text: &str) -> Result<String, &'static str> {
    if text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Ok(text.to_lowercase())
    } else {
        Err("an identity has 64 hexadecimal digits; run `rustbalance cluster identity` on that \
             node")
    }
}

/// Parses `--draw` into the value of its configuration key, whose check knows the range.
fn parse_draw(text: &str) -> Result<toml::Value, &'static str> {
    match text {
        "auto" => Ok(text.into()),
        _ => text.parse::<u8>().map(Into::into).map_err(|_| "give a number of nodes, or auto"),
    }
}

// The keys of `[cluster]` that describe this machine.
#[derive(Debug, Default, Args)]
pub(crate) struct NodeArgs {
    /// Write the configuration, with this address for the other nodes. The file is that of
    /// --config, or else /etc/rustbalance/rustbalance.toml
    #[arg(long, value_name = "IP:PORT", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) listen: Option<SocketAddr>,

    /// The address that the other nodes dial, if it differs from --listen, as behind NAT
    #[arg(long, value_name = "IP:PORT")]
    #[arg(requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) advertise: Option<SocketAddr>,

    /// This node's name [default: the host's name]
    #[arg(long, requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) name: Option<String>,
}

// The flags with which `cluster init` writes the configuration.
#[derive(Debug, Default, Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,

    /// Whether a standby replaces a flooded node by itself [default: auto]
    #[arg(long, value_name = "MODE", value_parser = ["auto", "manual", "off"])]
    #[arg(requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) hydra: Option<String>,

    /// The number of standby nodes while Roulette is off [default: 1]
    #[arg(long, value_name = "N")]
    #[arg(requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) standby: Option<u8>,

    /// The number of nodes that Roulette publishes at a time [default: auto]
    #[arg(long, value_name = "N", value_parser = parse_draw)]
    #[arg(requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) draw: Option<toml::Value>,

    /// The network between the nodes: wan for round trips above 150 ms [default: lan]
    #[arg(long, value_parser = ["lan", "wan"])]
    #[arg(requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) profile: Option<String>,
}

// The flags with which `cluster join` writes the configuration.
#[derive(Debug, Default, Args)]
pub(crate) struct JoinArgs {
    #[command(flatten)]
    pub(crate) node: NodeArgs,

    /// Take the ticket's settings and backends without asking
    #[arg(long, requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) yes: bool,

    /// Join a cluster in single onion mode, which reveals where this machine is
    #[arg(long, requires = "listen", conflicts_with_all = WITHOUT_FILE)]
    pub(crate) location_is_public: bool,
}

/// Arguments of `cluster`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance cluster init --listen 10.0.0.1:7400           where the service runs\n  \
        rustbalance cluster identity                              on a fresh machine\n  \
        rustbalance cluster ticket --grant master --for IDENTITY  on the first machine\n  \
        rustbalance cluster join TICKET --listen 10.0.0.2:7400    on the fresh machine\n  \
        rustbalance cluster status\n  \
        rustbalance cluster ok-to-stop && systemctl restart rustbalance\n  \
        rustbalance cluster roulette calm\n  \
        rustbalance cluster swap node-b\n  \
        rustbalance cluster approve 3f2a-91c4-07be-55d0-a8e1\n  \
        rustbalance cluster evict node-c\n  \
        rustbalance cluster leave")]
pub(crate) struct ClusterArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: ClusterSubcommand,
}

/// The subcommands of `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterSubcommand {
    /// Create a cluster with this node as its only member
    ///
    /// With --listen, the command adds [cluster] to the configuration of the running service, and
    /// upgrades its process without a gap. If that fails, it restores the file.
    ///
    /// A node that has lost more than half of the others looks for them, and goes on without them
    /// after a minute (`refound_after_s`). With --refound it does so at once.
    Init {
        /// Re-create the cluster without the lost nodes. They may still be running, so until they
        /// return or are evicted, this node takes over only if they serve no visitor
        #[arg(long, conflicts_with_all = ["NodeArgs", "hydra", "standby", "draw", "profile"])]
        refound: bool,

        #[command(flatten)]
        setup: InitArgs,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Print this node's public identity key, for `ticket --for`
    ///
    /// The service need not run. The key is made if the machine has none.
    Identity {
        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Print a single-use ticket with which another node can join
    ///
    /// A ticket holds the nodes' addresses and public keys, and no key of a service. This node
    /// sends granted keys to the joining node, so it has to be running then. A ticket that grants
    /// keys also holds the services' settings and backends, for `join --listen`.
    Ticket {
        /// The only node that may use it, by its identity
        #[arg(long = "for", value_name = "IDENTITY", value_parser = parse_identity)]
        holder: Option<String>,

        /// In place of --for: any machine that gets hold of the ticket may join, and then learns
        /// all nodes, answers clients, and may evict nodes
        #[arg(long, conflicts_with = "holder")]
        anyone: bool,

        /// How long the ticket is valid, an hour at most
        #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_ttl)]
        ttl: Duration,

        /// What the node gets of the services' keys, where its configuration has key = "cluster"
        #[arg(
            long,
            value_name = "WHAT",
            default_value = "none",
            requires_if("credentials", "holder"),
            requires_if("master", "holder")
        )]
        grant: Grant,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Join a cluster with a ticket
    ///
    /// With --listen, the command writes the ticket's settings to the configuration of a fresh
    /// machine, and enables and starts the service first. It can be repeated.
    ///
    /// With a ticket that grants keys, a node that is in the cluster already gets new ones.
    Join {
        /// The ticket, or - to read it from standard input
        #[arg(value_name = "TICKET", required_unless_present = "ticket_fd")]
        ticket: Option<String>,

        /// Read the ticket from this file descriptor
        #[arg(long, value_name = "N", conflicts_with = "ticket")]
        ticket_fd: Option<RawFd>,

        #[command(flatten)]
        setup: JoinArgs,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Ask whether this node may stop or restart now
    ///
    /// Exits with 0 if the other nodes would serve and publish without it, and would give it its
    /// sealed keys back. Otherwise prints each reason with its remedy, and exits with 1. The answer
    /// holds for one node at a time.
    OkToStop {
        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Leave the cluster, after another node has taken over; rejoining needs a new ticket
    ///
    /// Locks the sealed keys, names the plain ones, deletes no key, and disables the systemd unit.
    Leave {
        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Remove another node; rejoining needs a new ticket
    ///
    /// The node keeps its keys, so a stolen machine can still publish with them.
    Evict {
        /// The node's name, or its member number if two nodes have the same name
        #[arg(value_name = "NODE")]
        node: String,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Replace a published node with a standby
    ///
    /// [cluster.hydra] standby says how many stand by. No open stream is cut; clients whose
    /// descriptor names the node still come to it.
    Swap {
        /// The node's name, or its member number if two nodes have the same name
        #[arg(value_name = "NODE")]
        node: String,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Publish a random subset of the nodes, and another one every few minutes
    ///
    /// An attacker who fetches the new descriptor can follow. Each draw is an upload to every
    /// HSDir, and more relays see the service over time.
    Roulette {
        /// What to do
        #[arg(value_name = "LEVEL")]
        command: RouletteSubcommand,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Show the nodes, and which one publishes
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Hand the keys to the node that asks for them with this code
    ///
    /// Run this on a node whose keys are not locked. Take the code from the asking machine itself:
    /// a stolen disk can ask too.
    Approve {
        /// Which running service is meant.
        #[command(flatten)]
        target: Target,

        /// The code, as `rustbalance status` prints it on the node that asks
        #[arg(value_name = "CODE")]
        code: String,
    },
}
