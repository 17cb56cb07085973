//! Probes whether an introduction point of another instance still exists. A probe acts like a
//! client: it builds a circuit to the point's relay and sends an INTRODUCE1, but with a payload
//! of zeros. Used for remote instances.
//!
//! The relay looks up the point by its key and answers at once (rend-spec-v3, section 3.3): either
//! it has no such point, or it has passed the message on. The instance decrypts the message, finds
//! no rendezvous point in it, and drops it. C tor warns only of a message that it cannot decrypt,
//! so a probe leaves nothing in the log of an instance that answers for our address.
//!
//! Probes are needed because a descriptor does not show whether its points still exist: HSDirs keep
//! the descriptor of a dead instance for three hours.
//!
//! A relay may limit the rate of a point's introductions. Above that limit it gives the same
//! refusal as for an unknown point (C tor, `handle_introduce1`). So a point that may have a rate
//! limit counts as gone only after several refusals in a row. The probes are at least a second
//! apart, so that the relay refills its token bucket between them.

use std::time::Duration;

use futures::TryFutureExt as _;
use rand::RngExt as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use tor_cell::relaycell::hs::IntroduceAckStatus;
use tor_hscrypto::Subcredential;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::limits;

/// Whether a point exists, according to its relay's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The relay knows the point, and has passed the message on.
    There,
    /// The relay refused the message as being for an unknown point.
    Gone,
    /// The probe failed or got another answer, which says nothing about the point.
    Unknown,
}

/// Asks the relay of `point` whether the point exists. If `may_be_rate_limited`, a refused probe is
/// repeated a few times.
pub(crate) async fn probe(
    pool: &CircuitPool,
    point: &IntroPointDesc,
    subcredential: Subcredential,
    may_be_rate_limited: bool,
) -> Presence {
    let ask_after = |pause: Duration| async move {
        if !pause.is_zero() {
            runtime::sleep(pause).await;
        }
        ask(pool, point, subcredential).await
    };
    ask_repeatedly(may_be_rate_limited, ask_after).await
}

/// Repeats a refused probe if `may_be_rate_limited`, and returns the last answer. `ask_after` waits
/// for the given time and then sends one probe.
async fn ask_repeatedly<F: Future<Output = Presence>>(
    may_be_rate_limited: bool,
    mut ask_after: impl FnMut(Duration) -> F,
) -> Presence {
    let mut presence = ask_after(Duration::ZERO).await;
    for _ in 1..limits::PROBE_REFUSALS {
        if presence != Presence::Gone || !may_be_rate_limited {
            break;
        }
        // The relay refills its bucket at the start of each second. A random pause makes the probes
        // arrive at different times within their seconds.
        let pause_ms = rand::rng().random_range(limits::PROBE_PAUSE_MS..2 * limits::PROBE_PAUSE_MS);
        presence = ask_after(Duration::from_millis(pause_ms)).await;
    }
    presence
}

/// Send one INTRODUCE1, whose payload is all padding.
async fn ask(pool: &CircuitPool, point: &IntroPointDesc, subcredential: Subcredential) -> Presence {
    // Wait until the rate limit allows a new circuit. `Purpose::Poll` is the lowest priority.
    if let Err(error) = pool.turn(Purpose::Poll).await {
        tracing::debug!("probe of an introduction point: {error}");
        return Presence::Unknown;
    }
    let deadline = Duration::from_millis(limits::PROBE_MS_MAX);
    let answer = pool.introduce(point, subcredential, &[]).map_ok(|(status, _)| status);
    match runtime::timeout(deadline, answer).await {
        Ok(Ok(IntroduceAckStatus::NOT_RECOGNIZED)) => Presence::Gone,
        Ok(Ok(IntroduceAckStatus::SUCCESS)) => Presence::There,
        Ok(Ok(status)) => {
            tracing::debug!("probe of an introduction point: {status}");
            Presence::Unknown
        }
        Ok(Err(error)) => {
            tracing::debug!("probe of an introduction point: {error}");
            Presence::Unknown
        }
        Err(_) => Presence::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Presence, ask_repeatedly};

    /// The result, and the number of questions, where the relay refuses for so many seconds.
    fn probe(may_be_rate_limited: bool, refuses_seconds: u64) -> (Presence, u32) {
        let (mut passed, mut asked) = (Duration::ZERO, 0);
        let relay = |pause| {
            passed += pause;
            asked += 1;
            let refuses = passed.as_secs() < refuses_seconds;
            std::future::ready(if refuses { Presence::Gone } else { Presence::There })
        };
        let presence = futures::executor::block_on(ask_repeatedly(may_be_rate_limited, relay));
        (presence, asked)
    }

    #[test]
    fn a_point_whose_relay_refuses_for_some_seconds_is_there() {
        assert_eq!(probe(true, 0), (Presence::There, 1));
        for seconds in 1..=4 {
            assert_eq!(probe(true, seconds).0, Presence::There, "{seconds}");
        }
    }

    #[test]
    fn a_point_is_gone_after_five_refusals_or_after_one_without_a_limit() {
        assert_eq!(probe(true, u64::MAX), (Presence::Gone, 5));
        assert_eq!(probe(false, u64::MAX), (Presence::Gone, 1));
    }
}
