//! Tells a full uplink from a slow guard, by the samples of the links. Does no I/O.
//!
//! All links share the uplink, so when it is full they all lose packets or find a queue in the
//! network. A relay that is slow loses nothing: it closes its receive window, or answers late.

use std::time::Duration;

use rustbalance_link::LinkRecord;
use rustbalance_link::samples::LinkSamples;

use self::UplinkDirection::{Receiving, Sending};
use super::history::{Evidence, Fraction};
use crate::limits::bottleneck as limits;

/// The samples of one link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LinkEvidence {
    /// Whether the link leads straight to a client's relay, in single onion mode.
    pub(super) is_direct: bool,
    pub(super) samples: LinkSamples,
}

/// Why links hold clients up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LinkTrouble {
    /// The network loses or delays the packets of most links.
    Uplink(UplinkDirection, String),
    /// The relay at the far end of a link is slow, or the way to that one relay is.
    Relay { is_direct: bool, evidence: String },
    /// Cells wait, and the samples do not say where.
    Unknown(String),
}

/// A direction of the uplink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UplinkDirection {
    Sending,
    Receiving,
}

/// One link's samples, and the time that they cover.
#[derive(Clone, Copy)]
struct SampledLink {
    number: u64,
    is_direct: bool,
    samples: LinkSamples,
    span: Duration,
}

impl LinkEvidence {
    /// Takes the samples that `link` has collected.
    pub(super) fn take(link: &LinkRecord) -> LinkEvidence {
        LinkEvidence { is_direct: link.is_direct(), samples: link.take_samples() }
    }
}

/// Returns why links hold clients up, if they do. `are_rendezvous_slow` says that clients wait
/// somewhere, so that a lossy uplink counts even if no link has a backlog.
pub(super) fn trouble(evidence: &Evidence, are_rendezvous_slow: bool) -> Option<LinkTrouble> {
    let span = evidence.span;
    let links = evidence.links.iter().map(|(&number, &LinkEvidence { is_direct, samples })| {
        SampledLink { number, is_direct, samples, span }
    });
    let links = Vec::from_iter(links);
    let waiting = Vec::from_iter(links.iter().filter(|link| link.holds_clients_up()));
    let is_noticed = !waiting.is_empty() || are_rendezvous_slow;
    if is_noticed && let Some(trouble) = uplink_trouble(&links) {
        return Some(trouble);
    }
    // Among many links, one always leads to a slow relay.
    let share = |count: fn(&LinkSamples) -> u64| {
        let part = waiting.iter().map(|link| count(&link.samples)).sum();
        Fraction::of(part, links.iter().map(|link| count(&link.samples)).sum())
    };
    let shares = [share(|samples| samples.creates), share(|samples| samples.count)];
    let worst = waiting.iter().max_by_key(|link| (link.samples.window_limited, link.samples.count));
    let worst = worst.filter(|_| shares.iter().any(|share| share.reaches(limits::SOME_PERCENT)))?;
    Some(worst.trouble(&links))
}

/// Returns the trouble of the uplink, if the network hinders most active links.
fn uplink_trouble(links: &[SampledLink]) -> Option<LinkTrouble> {
    let active = Vec::from_iter(links.iter().filter(|link| link.is_active()));
    let hindered = Vec::from_iter(active.iter().filter(|link| link.is_hindered()));
    let share = Fraction::of(hindered.len() as u64, active.len() as u64);
    let mut all = LinkSamples::default();
    hindered.iter().for_each(|link| all += link.samples);
    if share.part < 2 || !share.reaches(limits::MOST_PERCENT) {
        return None;
    }
    // A queue delays both directions alike, so without losses the busier one has it.
    let direction = match (loses(&all, Sending), loses(&all, Receiving)) {
        (true, false) => Sending,
        (false, true) => Receiving,
        _ if all.segments_received > all.segments_sent => Receiving,
        _ => Sending,
    };
    let lost = lost(&all, direction).percent();
    let lost = match direction {
        Sending => format!("{lost}% of the packets that we send are lost"),
        Receiving => {
            format!("{lost}% of the packets that we receive come out of order")
        }
    };
    let evidence = format!(
        "the network holds up {} of {} active links: {lost}, and round trips take {} ms longer \
         than their best",
        share.part,
        share.whole,
        queue_delay(&all).as_millis(),
    );
    Some(LinkTrouble::Uplink(direction, evidence))
}

fn lost(samples: &LinkSamples, direction: UplinkDirection) -> Fraction {
    match direction {
        Sending => Fraction::of(samples.retransmitted, samples.segments_sent),
        Receiving => Fraction::of(samples.out_of_order, samples.segments_received),
    }
}

fn loses(samples: &LinkSamples, direction: UplinkDirection) -> bool {
    lost(samples, direction).reaches(match direction {
        Sending => limits::RETRANSMITTED_PERCENT,
        Receiving => limits::OUT_OF_ORDER_PERCENT,
    })
}

/// Returns the mean time by which a round trip was above the shortest.
fn queue_delay(samples: &LinkSamples) -> Duration {
    samples.queue_delay.div_f64(samples.with_tcp.max(1) as f64)
}

impl SampledLink {
    /// Returns the share of the time that so many samples stand for.
    fn time_of(&self, samples: u64) -> Fraction {
        Fraction::of(samples, self.span.as_secs().max(limits::INTERVAL_SECONDS))
    }

    fn was_mostly(&self, samples: u64) -> bool {
        self.time_of(samples).reaches(limits::MOST_PERCENT)
    }

    fn is_active(&self) -> bool {
        self.time_of(self.samples.with_tcp).reaches(limits::SOME_PERCENT)
    }

    fn window_limited(&self) -> Fraction {
        Fraction::of(self.samples.window_limited.as_millis() as u64, self.span.as_millis() as u64)
    }

    fn is_window_limited(&self) -> bool {
        self.window_limited().reaches(limits::WINDOW_LIMITED_PERCENT)
    }

    fn is_congested(&self) -> bool {
        self.time_of(self.samples.congested).reaches(limits::SOME_PERCENT)
    }

    /// Whether the network holds the link up. BBR, or a full interface of our own, does so without
    /// loss or delay: cells then wait, and neither the relay's window nor our pacing stops them.
    fn is_hindered(&self) -> bool {
        let samples = &self.samples;
        let waits_for_tcp = self.is_congested()
            && samples.with_tcp > 0
            && samples.paced == 0
            && !self.window_limited().reaches(limits::WINDOW_OPEN_PERCENT);
        let has_queue = queue_delay(samples) >= Duration::from_millis(limits::QUEUE_DELAY_MS);
        !self.is_window_limited()
            && (waits_for_tcp || has_queue || loses(samples, Sending) || loses(samples, Receiving))
    }

    fn late_creates(&self) -> Option<Fraction> {
        let late = Fraction::of(self.samples.late_creates, self.samples.creates);
        (late.part >= limits::EVENTS_MIN && late.reaches(limits::THIRD_PERCENT)).then_some(late)
    }

    /// Whether cells wait for this link. Unsent bytes alone do not show it, because TCP paces.
    fn has_backlog(&self) -> bool {
        let is_limited = self.is_window_limited() || self.is_hindered();
        self.is_congested() || is_limited && self.was_mostly(self.samples.backlogged)
    }

    /// Whether the relay's cells wait for this link. Only the relay sees them, so we go by a steady
    /// flow that the network hinders.
    fn hinders_uploads(&self) -> bool {
        let samples = &self.samples;
        let is_inward =
            loses(samples, Receiving) || samples.segments_received > samples.segments_sent;
        is_inward && self.is_hindered() && self.was_mostly(samples.count)
    }

    fn holds_clients_up(&self) -> bool {
        self.has_backlog() || self.hinders_uploads() || self.late_creates().is_some()
    }

    /// Returns why this link holds clients up, given that not all `links` are hindered.
    fn trouble(&self, links: &[SampledLink]) -> LinkTrouble {
        let number = self.number;
        let relay = |evidence| LinkTrouble::Relay { is_direct: self.is_direct, evidence };
        let unknown = |why| LinkTrouble::Unknown(format!("cells wait for link {number}, {why}"));
        if self.is_window_limited() {
            let percent = self.window_limited().percent();
            return relay(format!(
                "the relay of link {number} reads nothing {percent}% of the time"
            ));
        }
        if self.samples.count > 0 && self.samples.with_tcp == 0 {
            return unknown(
                "which leads through a proxy, or through the old process of an upgrade",
            );
        }
        if self.is_hindered() {
            let segments =
                |link: &Self| link.samples.segments_sent + link.samples.segments_received;
            let is_clear = |other: &Self| {
                !other.holds_clients_up() && segments(other) >= segments(self) && other.is_active()
            };
            if links.iter().any(is_clear) {
                return relay(format!("the network holds up only link {number}"));
            }
            return unknown("which is held up either at the uplink or near its relay");
        }
        if let Some(Fraction { part, whole }) = self.late_creates() {
            return relay(format!(
                "the relay of link {number} answered {part} of {whole} new circuits late, although \
                 the network delivers its packets in time"
            ));
        }
        if self.samples.paced > 0 {
            return relay(format!("link {number} is held at the rate that its relay passes on"));
        }
        unknown("although its relay reads, and no packet is lost")
    }
}
