//! The names of the suites, and which of them a run has.

use clap::ValueEnum;

/// A suite. They run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// CPU for a payload byte, beside C tor
    Bytes,
    /// CPU for a new client beside C tor, with a large and with a small directory
    Rendezvous,
    /// Single onion mode: CPU for a byte beside C tor, and on a busy core
    Wire,
    /// Memory of the whole process, beside C tor
    Memory,
    /// Memory for 32,000 users at the far end
    Users,
    /// The cores in use of 16 at the far end, each with a CPU quota; as root
    Scale,
    /// More introductions than can be served: CPU for a refusal, and the clients beside a flood
    Flood,
    /// From listeners to backends without Tor, beside HAProxy and nginx
    Plane,
    /// Time until another instance or node has taken over
    Moves,
    /// A visitor's seconds, with a delay on every hop; as root
    Far,
    /// With --long: the bandwidth of 1, 4 and 16 cores behind limited relays; as root
    Turbo,
    /// With --long: clients at a fixed rate through upgrades, crashes and stalls; as root
    Steady,
    /// With --long: clients at a fixed rate while relays refuse, crawl and hang; as root
    Rough,
    /// With --long: whole pages for more visitors than the uplink or the guards carry; as root
    Crowd,
    /// Only by name: CPU for bytes and clients on a busy core, beside --other
    Builds,
}

impl Suite {
    /// Returns the suites of a run, in their order: the `named` ones, or else the usual ones.
    pub(crate) fn chosen(named: &[Suite], is_long: bool) -> Vec<Suite> {
        let is_implied = |suite: &Suite| match suite {
            Suite::Turbo | Suite::Steady | Suite::Rough | Suite::Crowd => is_long,
            Suite::Builds => false,
            _ => named.is_empty(),
        };
        let all = Suite::value_variants().iter().copied();
        all.filter(|suite| named.contains(suite) || is_implied(suite)).collect()
    }

    /// Returns its name in arguments and results.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[cfg(test)]
mod tests {
    use super::Suite;

    #[test]
    fn long_adds_four_suites_to_the_usual_ten() {
        let usual = Suite::chosen(&[], false);
        let long = [Suite::Turbo, Suite::Steady, Suite::Rough, Suite::Crowd];
        assert_eq!(Suite::chosen(&[], true).split_at(10), (&usual[..], &long[..]));
    }
}
