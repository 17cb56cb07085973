//! Writes the message that tells an operator why the Tor network cannot be reached. The cause is
//! inferred from how connections have failed, and from arti's reports on handshakes, from refused
//! answers, and from the times that relays report.
//!
//! [`crate::stack`] calls this module while it has no directory, and for the descriptor publisher
//! while no link is open. DNS is never a cause, because links are opened to IP addresses.
//!
//! `check` and `doctor` open no link. They call [`missing_route`], and `doctor` [`try_proxy`].

use std::io::ErrorKind::{HostUnreachable, NetworkUnreachable};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use rustbalance_link::stream::check_proxy;
use rustbalance_link::trusted_time::ClockError;
use rustbalance_link::{Failures, ProxyFailure};
use rustbalance_runtime::open_files;
use tor_chanmgr::ConnBlockage;
use tor_linkspec::HasAddrs as _;

use crate::config::ArtiSettings;
use crate::directory::FalseAnswer;
use crate::limits::{BOOTSTRAP_STALL_SECONDS, DIRECTORY_KBIT_MIN, PROXY_TRIALS_MAX};

/// The warning comes before the setting, since a tunnel that is down looks like a machine that has
/// only IPv6.
const NO_IPV4_ROUTE: &str = "this machine has no route for IPv4: a tunnel may be down, and IPv6 \
    would bypass it; check the network (ip route). Only if this machine has no IPv4 and needs no \
    tunnel, write reachable_addrs = [\"[::]/0:*\"] in [arti.path_rules]";

/// The problems that have appeared while the directory is fetched.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirectoryReport {
    /// Why links fail, even though their TCP connections were established.
    pub(crate) links: Option<ConnBlockage>,
    /// How far our clock is off, compared with those of the relays, if that stops the download.
    pub(crate) clock: Option<ClockError>,
    /// The last answer of a directory cache that was refused.
    pub(crate) refusal: Option<FalseAnswer>,
    /// Set by a [`StallWatch`].
    pub(crate) stall: Option<StallCause>,
}

/// Why the download of the directory has made no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StallCause {
    /// No connection was attempted.
    NoRelay,
    /// Relays refuse our circuits.
    Refused,
    /// Relays have our requests, and no usable document has arrived.
    NoDocument,
}

/// Notices that the download of the directory makes no progress.
#[derive(Debug)]
pub(crate) struct StallWatch {
    /// The highest progress so far. A download that begins anew has not advanced.
    fraction: f32,
    advanced_at: Instant,
}

impl StallWatch {
    pub(crate) fn new(now: Instant) -> StallWatch {
        StallWatch { fraction: 0.0, advanced_at: now }
    }

    pub(crate) fn note_progress(&mut self, fraction: f32, now: Instant) {
        if fraction > self.fraction {
            *self = StallWatch { fraction, advanced_at: now };
        }
    }

    /// Returns the cause, if the download has stalled. `dials` counts the attempts to connect, and
    /// `refused_at` is the last time at which a relay refused a circuit.
    pub(crate) fn cause(
        &self,
        dials: u64,
        refused_at: Option<Instant>,
        now: Instant,
    ) -> Option<StallCause> {
        if now < self.advanced_at + Duration::from_secs(BOOTSTRAP_STALL_SECONDS) {
            None
        } else if refused_at > Some(self.advanced_at) {
            Some(StallCause::Refused)
        } else if dials == 0 {
            Some(StallCause::NoRelay)
        } else {
            Some(StallCause::NoDocument)
        }
    }
}

/// Returns a message that explains why no relay can be reached, based on the most frequent kind of
/// failure. Returns `None` if no connection has failed since the last one that succeeded.
pub fn unreachable(failures: Failures) -> Option<String> {
    let Failures { no_route, no_ipv4_route, refused, silent, forbidden, .. } = failures;
    let no_descriptor = format!(
        "no file descriptor is left; raise the limit of {} open files",
        open_files::read().limit
    );
    let proxy = failures.proxy_failure.map(|failure| failure.to_string());
    let other = failures.other_kind.map(|kind| format!("the cause is unknown ({kind})"));
    let causes = [
        (failures.no_descriptor, no_descriptor.as_str()),
        (failures.proxy, proxy.as_deref().unwrap_or_default()),
        (no_ipv4_route, NO_IPV4_ROUTE),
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
        (failures.other, other.as_deref().unwrap_or_default()),
    ];
    // On a tie the earlier entry wins: its cause is nearer to this machine, and so more certain.
    let highest_count =
        causes.iter().map(|(count, _)| *count).max().filter(|highest_count| *highest_count > 0)?;
    let (_, cause) = causes.iter().find(|(count, _)| *count == highest_count)?;
    Some(format!("no Tor relay can be reached: {cause}"))
}

/// Asks the outbound proxy, if there is one, for a connection to a relay that is known without a
/// directory. Sends nothing to the relay. Returns the address of a proxy that works. Blocks.
pub fn try_proxy(
    settings: &ArtiSettings,
    source: Option<Ipv4Addr>,
) -> Option<Result<SocketAddr, ProxyFailure>> {
    let proxy = settings.proxy.as_ref()?;
    let mut failure = None;
    for relay in fallback_addresses(settings).into_iter().take(PROXY_TRIALS_MAX) {
        match check_proxy(proxy, relay, source) {
            Ok(()) => return Some(Ok(proxy.address)),
            Err(fault) => failure = Some(Err(ProxyFailure { address: proxy.address, fault })),
        }
    }
    failure
}

/// Returns the allowed addresses of the relays that are known without a directory.
fn fallback_addresses(settings: &ArtiSettings) -> Vec<SocketAddr> {
    let Ok(directory) = settings.config().dir_mgr_config() else { return Vec::new() };
    let reachable = settings.reachable_addrs();
    let relays = directory.network.fallback_caches().iter().flat_map(|cache| cache.addrs());
    relays.filter(|relay| (reachable.allows)(relay)).collect()
}

/// Returns a message if links need a route for IPv4, and the kernel has none to any of the relays
/// that are known without a directory. `source` is the links' source address. Sends no packet.
pub fn missing_route(settings: &ArtiSettings, source: Option<Ipv4Addr>) -> Option<String> {
    let needs_route = settings.reachable_addrs().needs_ipv4_route();
    let relays = needs_route.then(|| fallback_addresses(settings))?;
    let socket = UdpSocket::bind((source.unwrap_or(Ipv4Addr::UNSPECIFIED), 0)).ok()?;
    // Connecting a datagram socket only looks the route up.
    let lacks_route = |relay: &&SocketAddr| {
        let error = socket.connect(relay).err();
        error.is_some_and(|error| matches!(error.kind(), NetworkUnreachable | HostUnreachable))
    };
    let no_ipv4_route = relays.iter().take_while(lacks_route).count();
    let failures = Failures { no_ipv4_route: no_ipv4_route as u64, ..Failures::default() };
    unreachable(failures).filter(|_| no_ipv4_route == relays.len())
}

/// Returns a message that explains why there is no directory; `None` if no cause is known.
pub(crate) fn why_no_directory(failures: Failures, reported: &DirectoryReport) -> Option<String> {
    if let Some(unreachable) = unreachable(failures) {
        return Some(unreachable);
    }
    if let Some(error) = reported.clock {
        let skew = match error {
            ClockError::Slow(by) => format!("{} s slow", by.as_secs()),
            ClockError::Fast(by) => format!("{} s fast", by.as_secs()),
        };
        return Some(format!("this machine's clock is {skew}: set it, preferably by NTP"));
    }
    let problem = match &reported.links {
        Some(ConnBlockage::CertsExpired) => {
            "their certificates have expired by this machine's clock; set the clock"
        }
        Some(ConnBlockage::NoHandshake) => {
            "none of them completes a handshake: something in between filters or intercepts the \
             connections"
        }
        _ => match (reported.stall, reported.refusal) {
            (Some(StallCause::NoRelay), _) => {
                let problem = "no Tor relay was dialled: [arti.path_rules] reachable_addrs allows \
                               none of the relays that are known without a directory; allow more";
                return Some(problem.to_owned());
            }
            (Some(StallCause::Refused), _) => {
                "refuse circuits: they limit an address that has several Tor clients; give this \
                 process an address of its own, or wait an hour"
            }
            (Some(StallCause::NoDocument), Some(refusal)) => &format!(
                "none of them sends a directory that can be used now; the last one has sent \
                 {refusal}; if that lasts, RustBalance may be too old"
            ),
            (Some(StallCause::NoDocument), None) => &format!(
                "none of them sends a directory that can be used now; the cause is unknown: the \
                 line may have less than {DIRECTORY_KBIT_MIN} kbit/s, or RustBalance may be too old"
            ),
            (None, _) => return None,
        },
    };
    Some(format!("Tor relays accept connections, and {problem}"))
}

#[cfg(test)]
mod tests {
    use rustbalance_link::Failures;
    use tor_chanmgr::ConnBlockage;

    use super::{DirectoryReport, FalseAnswer, StallCause, unreachable, why_no_directory};

    #[test]
    fn what_happened_most_is_what_is_said() {
        let none = Failures::default();
        assert_eq!(unreachable(none), None);
        let expect_advice = |failures, word: &str| {
            let text = unreachable(failures).expect("something failed");
            assert!(
                text.starts_with("no Tor relay can be reached: ") && text.contains(word),
                "{text}"
            );
        };
        expect_advice(Failures { no_route: 1, ..none }, "no route");
        expect_advice(Failures { no_ipv4_route: 1, ..none }, "a tunnel may be down");
        expect_advice(Failures { no_route: 2, refused: 3, ..none }, "refused");
        expect_advice(Failures { silent: 5, refused: 3, ..none }, "nothing answers");
        expect_advice(Failures { forbidden: 1, refused: 1, ..none }, "forbids");
        expect_advice(Failures { no_descriptor: 1, ..none }, "open files");
        let other_kind = Some(std::io::ErrorKind::OutOfMemory);
        expect_advice(Failures { other: 1, other_kind, ..none }, "unknown (out of memory)");
    }

    #[test]
    fn once_relays_are_reached_it_is_the_handshake_the_clock_or_the_directory() {
        let none = Failures::default();
        assert_eq!(why_no_directory(none, &DirectoryReport::default()), None);
        let expect_advice = |reported: &DirectoryReport, word: &str| {
            let text = why_no_directory(none, reported).expect("something is in the way");
            assert!(text.contains(word), "{text}");
        };
        let (stall, refusal) = (Some(StallCause::NoDocument), Some(FalseAnswer::Unsigned));
        let lied_to = DirectoryReport { stall, refusal, ..DirectoryReport::default() };
        expect_advice(&lied_to, "has sent a consensus that the authorities have not signed");
        let filtered = DirectoryReport { links: Some(ConnBlockage::NoHandshake), ..lied_to };
        expect_advice(&filtered, "intercepts");
        let clock = Some(super::ClockError::Slow(std::time::Duration::from_secs(90_000)));
        expect_advice(&DirectoryReport { clock, ..filtered.clone() }, "clock is 90000 s slow");
        expect_advice(
            &DirectoryReport {
                links: Some(ConnBlockage::CertsExpired),
                ..DirectoryReport::default()
            },
            "clock",
        );
        let refused = Failures { refused: 1, ..none };
        assert!(why_no_directory(refused, &filtered).is_some_and(|text| text.contains("refused")));
    }

    #[test]
    fn a_download_without_progress_has_a_cause_within_a_minute() {
        let start = rustbalance_types::clock::now();
        let after = |seconds| start + std::time::Duration::from_secs(seconds);
        let mut watch = super::StallWatch::new(start);
        watch.note_progress(0.3, after(20));
        assert_eq!(watch.cause(1, None, after(40)), None);
        watch.note_progress(0.0, after(50));
        watch.note_progress(0.3, after(70));
        for (dials, refused_at, word) in [
            (0, None, "reachable_addrs"),
            (3, Some(after(30)), "refuse circuits"),
            (3, Some(after(10)), "620 kbit/s"),
        ] {
            let stall = watch.cause(dials, refused_at, after(75));
            let reported = DirectoryReport { stall, ..DirectoryReport::default() };
            let text = why_no_directory(Failures::default(), &reported).expect("a cause");
            assert!(text.contains(word) && !text.contains("clock"), "{text}");
        }
    }
}
