//! Why the Tor network cannot be reached, in words: from the failures of connections, and from what
//! arti reports of handshakes, the directory and our clock.
//!
//! [`crate::stack`] asks while there is no directory, and the publisher while no link is open.
//! Links go to addresses, never to names, so no resolver is involved.

use rustbalance_runtime::Failures;
use tor_chanmgr::ConnBlockage;
use tor_circmgr::SkewEstimate;
use tor_dirmgr::DirBlockage;

#[derive(Clone, Debug, Default)]
pub(crate) struct DirectoryReport {
    /// About connections that were established.
    pub(crate) links: Option<ConnBlockage>,
    /// About our clock, compared with those of the relays that answered.
    pub(crate) skew: Option<SkewEstimate>,
    pub(crate) directory: Option<DirBlockage>,
}

/// Why no relay is reached, by the most frequent failure; `None` when none has failed since a
/// connection succeeded.
pub fn unreachable(failures: Failures) -> Option<String> {
    let Failures { no_route, refused, silent, forbidden, other } = failures;
    let causes = [
        (no_route, "this machine has no route to them; check that its network is up (ip route)"),
        (
            forbidden,
            "this machine forbids the connection; check the packet filter, and IPAddressDeny= in \
             the systemd unit",
        ),
        (
            refused,
            "the connection is refused, by a firewall in between or by relays that are down; \
             allow outgoing TCP to any address and port",
        ),
        (
            silent,
            "nothing answers, as behind a firewall that drops packets, or where the network is \
             down; allow outgoing TCP to any address and port",
        ),
        (other, "the connection cannot be made; the log says more at level debug"),
    ];
    // Of equally frequent failures the first: a nearer cause is more certain.
    let most = causes.iter().map(|(count, _)| *count).max().filter(|most| *most > 0)?;
    let (_, cause) = causes.iter().find(|(count, _)| *count == most)?;
    Some(format!("no Tor relay can be reached: {cause}"))
}

/// Why there is no directory; `None` when no cause is known.
pub(crate) fn trouble(failures: Failures, reported: &DirectoryReport) -> Option<String> {
    if let Some(unreachable) = unreachable(failures) {
        return Some(unreachable);
    }
    if let Some(skew) = reported.skew.as_ref().filter(|skew| skew.noteworthy()) {
        return Some(format!("this machine's clock is {skew}: set it, preferably by NTP"));
    }
    let reached = match &reported.links {
        Some(ConnBlockage::CertsExpired) => {
            "their certificates have expired by this machine's clock; set the clock"
        }
        Some(ConnBlockage::NoHandshake) => {
            "none of them completes a handshake: something in between filters or intercepts the \
             connections"
        }
        _ => match &reported.directory {
            Some(_) => {
                "none of them has a directory that can be used now; if that lasts, check this \
                 machine's clock"
            }
            None => return None,
        },
    };
    Some(format!("Tor relays accept connections, and {reached}"))
}

#[cfg(test)]
mod tests {
    use rustbalance_runtime::Failures;
    use tor_chanmgr::ConnBlockage;
    use tor_dirmgr::DirBlockage;

    use super::{DirectoryReport, trouble, unreachable};

    #[test]
    fn what_happened_most_is_what_is_said() {
        let none = Failures::default();
        assert_eq!(unreachable(none), None);
        let says = |failures, word: &str| {
            let text = unreachable(failures).expect("something failed");
            assert!(
                text.starts_with("no Tor relay can be reached: ") && text.contains(word),
                "{text}"
            );
        };
        says(Failures { no_route: 1, ..none }, "no route");
        says(Failures { no_route: 2, refused: 3, ..none }, "refused");
        says(Failures { silent: 5, refused: 3, ..none }, "nothing answers");
        says(Failures { forbidden: 1, refused: 1, ..none }, "forbids");
        says(Failures { other: 1, ..none }, "log");
    }

    #[test]
    fn once_relays_are_reached_it_is_the_handshake_the_clock_or_the_directory() {
        let none = Failures::default();
        assert_eq!(trouble(none, &DirectoryReport::default()), None);
        let says = |reported: &DirectoryReport, word: &str| {
            let text = trouble(none, reported).expect("something is in the way");
            assert!(text.contains(word), "{text}");
        };
        let directory = Some(DirBlockage::Stalled);
        says(
            &DirectoryReport { directory: directory.clone(), ..DirectoryReport::default() },
            "directory",
        );
        let filtered = DirectoryReport {
            links: Some(ConnBlockage::NoHandshake),
            directory,
            ..DirectoryReport::default()
        };
        says(&filtered, "intercepts");
        says(
            &DirectoryReport {
                links: Some(ConnBlockage::CertsExpired),
                ..DirectoryReport::default()
            },
            "clock",
        );
        let refused = Failures { refused: 1, ..none };
        assert!(trouble(refused, &filtered).is_some_and(|text| text.contains("refused")));
    }
}
