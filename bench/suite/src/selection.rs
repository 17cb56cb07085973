//! The names of the suites and of their cases, and which of them a run has.

use clap::ValueEnum;

use crate::suites::{onion_backend, steady};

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
    /// With --long: a front end whose backend is an onion service, beside C tor and socat; as root
    OnionBackend,
    /// Only by name: CPU for bytes and clients on a busy core, beside --other
    Builds,
}

impl Suite {
    /// Returns the suites of a run, in their order: the `named` ones, or else the usual ones.
    pub(crate) fn chosen(named: &[Suite], is_long: bool) -> Vec<Suite> {
        let is_implied = |suite: &Suite| match suite {
            Suite::Turbo | Suite::Steady | Suite::Rough | Suite::Crowd | Suite::OnionBackend => {
                is_long
            }
            Suite::Builds => false,
            _ => named.is_empty(),
        };
        let all = Suite::value_variants().iter().copied();
        all.filter(|suite| named.contains(suite) || is_implied(suite)).collect()
    }

    /// Returns whether it makes network namespaces, which needs root.
    pub(crate) fn needs_namespaces(self) -> bool {
        matches!(self, Self::Far | Self::Steady | Self::Rough | Self::Crowd | Self::OnionBackend)
    }

    /// Returns its name in arguments and results.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("no suite is hidden").get_name().to_owned()
    }
}

/// The cases of `--cases`, by their suites. A suite of which none is named runs its default ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Cases {
    pub steady: Vec<steady::case::Case>,
    pub onion_backend: Vec<onion_backend::Case>,
}

impl Cases {
    /// Sorts the cases with these names.
    ///
    /// # Errors
    /// When no suite has one of them.
    pub(crate) fn named(names: &[String]) -> anyhow::Result<Cases> {
        let mut cases = Cases::default();
        for name in names {
            let mut of_backend = onion_backend::Case::ALL.into_iter();
            if let Ok(case) = name.parse() {
                cases.steady.push(case);
            } else if let Some(case) = of_backend.find(|case| case.name() == name) {
                cases.onion_backend.push(case);
            } else {
                anyhow::bail!("there is no case {name:?}; --help lists the cases");
            }
        }
        Ok(cases)
    }
}

#[cfg(test)]
mod tests {
    use super::{Cases, Suite, onion_backend, steady};

    #[test]
    fn long_adds_five_suites_to_the_usual_ten() {
        let usual = Suite::chosen(&[], false);
        let long = [Suite::Turbo, Suite::Steady, Suite::Rough, Suite::Crowd, Suite::OnionBackend];
        assert_eq!(Suite::chosen(&[], true).split_at(10), (&usual[..], &long[..]));
        assert_eq!(Suite::OnionBackend.name(), onion_backend::NAME);
    }

    #[test]
    fn each_case_goes_to_its_suite() {
        let named = |names: &[&str]| {
            Cases::named(&Vec::from_iter(names.iter().map(|name| (*name).to_owned())))
        };
        let steady = vec![steady::case::Case::Crash];
        let expected = Cases { steady, onion_backend: vec![onion_backend::Case::Downloads] };
        assert_eq!(named(&["downloads", "crash"]).expect("both exist"), expected);
        assert!(named(&["crash", "download"]).is_err());
    }
}
