//! Starts the subjects of the suite `turbo` on the relays of a draw, each core with its CPU quota.

use std::path::Path;

use anyhow::Result;
use rustbalance_lab::limited::LimitedNetwork;
use rustbalance_lab::quota::Quotas;

use super::draw::{Draw, RelayLimits, RelayUse};
use super::{ROWS, Row};
use crate::ours;
use crate::site::{Site, WEB};
use crate::subject::{OTHER, Subject};

/// A subject of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Contender {
    /// RustBalance with the row's bandwidth_mbit
    Ours,
    /// The same once more, for the noise; only with 2 guards
    Again,
    /// The binary of --other with its defaults; only with 2 guards
    Other,
    /// A C tor daemon for each two guards, with OnionBalance and HAProxy
    CTor,
}

/// A subject that serves. Its quotas are lifted before it ends.
pub(super) struct RunningContender {
    _quotas: Vec<Quotas>,
    pub(super) subject: Subject,
}

impl Contender {
    pub(super) fn name(self) -> &'static str {
        match self {
            Contender::Ours => "RustBalance",
            Contender::Again => "RustBalance (A/A)",
            Contender::Other => OTHER,
            Contender::CTor => "C tor daemons + OnionBalance + HAProxy",
        }
    }

    pub(super) fn runs_in(self, row: Row, other: Option<&Path>) -> bool {
        match self {
            Contender::Ours | Contender::CTor => true,
            Contender::Again => row == ROWS[0],
            Contender::Other => row == ROWS[0] && other.is_some(),
        }
    }

    /// Returns its data threads or daemons.
    pub(super) fn cores(self, row: Row) -> usize {
        if self == Contender::CTor { row.stacks } else { row.instances }
    }

    fn usage(self, row: Row) -> RelayUse {
        match self {
            Contender::Ours | Contender::Again => {
                RelayUse { clients: row.stacks, third_layer: 8, is_weighted: true }
            }
            Contender::Other => RelayUse { clients: 1, third_layer: 8, is_weighted: false },
            Contender::CTor => RelayUse { clients: row.stacks, third_layer: 0, is_weighted: false },
        }
    }

    pub(super) fn limits(self, row: Row, draw: &Draw<'_>) -> RelayLimits {
        draw.limits(self.usage(row))
    }

    /// Starts the subject, and waits until it serves. Each data thread or daemon then gets
    /// `percent` of a CPU. The control core, OnionBalance and HAProxy have no quota.
    pub(super) fn start(
        self,
        row: Row,
        draw: &Draw<'_>,
        (network, site): (&LimitedNetwork, &Site),
        other: Option<&Path>,
        percent: Option<f64>,
    ) -> Result<RunningContender> {
        let assignments = draw.assignments(self.usage(row));
        let subject = if self == Contender::CTor {
            let front = kit::free_address().to_string();
            let nginx = site.web.nginx.address;
            let haproxy = site.lab.haproxy(&format!(
                "defaults\n mode tcp\n timeout connect 5s\n timeout client 1m\n timeout server 1m\n\
                 listen site\n bind {front}\n server nginx {nginx}\n"
            ))?;
            let (balance, daemons) = network.onionbalance(&assignments, (WEB, &front))?;
            let others = [haproxy.pid, balance.pid, balance.tor.pid()];
            let roots = daemons.iter().map(|daemon| daemon.pid).chain(others).collect();
            Subject::of_peer(self.name().to_owned(), balance.hostname, roots)
        } else {
            let config = site.config().instances(row.instances).with("turbo.pin = false");
            let config = match other.filter(|_| self == Contender::Other) {
                Some(other) => config.binary(other),
                None => config.with(format!("[turbo]\n{}", row.keys)),
            };
            let place = ours::place(&site.lab);
            for (stack, relays) in assignments.iter().enumerate() {
                relays.write_state(&site.lab, &place.path("state"), stack)?;
            }
            Subject::of(self.name(), vec![ours::start(&config, &site.lab, &place)?])
        };
        site.wait_until_served(&subject.onion)?;
        let roots = &subject.tree.roots;
        let quotas = match percent {
            None => Vec::new(),
            Some(percent) if self == Contender::CTor => {
                let limit = |pid: &u32| Quotas::for_process(*pid, percent);
                roots[..row.stacks].iter().map(limit).collect::<Result<_>>()?
            }
            Some(percent) => vec![Quotas::for_data_threads(roots[0], percent)?],
        };
        Ok(RunningContender { _quotas: quotas, subject })
    }
}
