//! The cases of `steady`, their names, and the programs that are measured in each.

use std::fmt;
use std::str::FromStr;

use crate::bench::C_TOR;

/// A program that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// The binary of `--rustbalance`.
    RustBalance,
    /// One C tor daemon.
    CTor,
    /// A C tor daemon on each machine, and OnionBalance on one more.
    OnionBalance,
}

impl Program {
    /// Returns its name as a subject.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Program::RustBalance => "RustBalance",
            Program::CTor => C_TOR,
            Program::OnionBalance => "OnionBalance",
        }
    }
}

/// How the service is deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Topology {
    /// One anonymous node.
    #[default]
    OneNode,
    /// A cluster.
    ThreeNodes,
    /// One node in single onion mode.
    SingleOnion,
}

/// A topology with its protections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Variant {
    /// How the service is deployed.
    pub topology: Topology,
    /// Whether proof of work is on.
    pub pow: bool,
    /// Whether client authorization is on.
    pub auth: bool,
}

/// A service, and the events that it goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    /// An upgrade of one node.
    Upgrade,
    /// A stop and a start, with one idle stream open.
    Restart,
    /// A crash of eight instances, whose descriptor a far client holds.
    Crash,
    /// A seeded schedule of events.
    Scheduled(Variant),
    /// The manual's configuration under browsers, at the same time as C tor.
    Production,
}

impl Case {
    /// Returns the cases that run by default.
    pub(crate) fn all() -> Vec<Case> {
        Case::possible().filter(|case| case.variant().pow == case.variant().auth).collect()
    }

    /// Returns how the service is deployed and protected.
    pub(crate) fn variant(self) -> Variant {
        match self {
            Case::Scheduled(variant) => variant,
            Case::Upgrade | Case::Restart | Case::Crash | Case::Production => Variant::default(),
        }
    }

    /// Returns the program that is measured after RustBalance. Peers run without protections.
    pub(crate) fn peer(self) -> Option<Program> {
        let Variant { topology, pow, auth } = self.variant();
        let peer = match topology {
            Topology::OneNode | Topology::SingleOnion => Program::CTor,
            Topology::ThreeNodes => Program::OnionBalance,
        };
        (!matches!(self, Case::Upgrade | Case::Production) && !pow && !auth).then_some(peer)
    }

    /// Returns every case that has a name.
    fn possible() -> impl Iterator<Item = Case> {
        let scheduled = |topology| {
            let protections = [(false, false), (true, false), (false, true), (true, true)];
            protections.map(|(pow, auth)| Case::Scheduled(Variant { topology, pow, auth }))
        };
        let topologies = [Topology::OneNode, Topology::ThreeNodes, Topology::SingleOnion];
        let single = [Case::Upgrade, Case::Restart, Case::Crash, Case::Production];
        single.into_iter().chain(topologies.into_iter().flat_map(scheduled))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Variant { topology, pow, auth } = self.variant();
        formatter.write_str(match (self, topology) {
            (Case::Upgrade, _) => "upgrade",
            (Case::Restart, _) => "restart",
            (Case::Crash, _) => "crash",
            (Case::Production, _) => "production",
            (_, Topology::OneNode) => "one-node",
            (_, Topology::ThreeNodes) => "three-nodes",
            (_, Topology::SingleOnion) => "single-onion",
        })?;
        formatter.write_str(if pow { "+pow" } else { "" })?;
        formatter.write_str(if auth { "+auth" } else { "" })
    }
}

impl FromStr for Case {
    type Err = ();

    fn from_str(name: &str) -> Result<Case, ()> {
        Case::possible().find(|case| case.to_string() == name).ok_or(())
    }
}
