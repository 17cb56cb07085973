//! Asks whether an introduction point is still there, as every client does: INTRODUCE1, over a
//! circuit of its own, with a body that no key decrypts.
//!
//! The relay looks up the point by its key and answers at once (rend-spec-v3, section 3.3): it has
//! no such point, or it has passed the message on. The instance drops what it cannot decrypt, at a
//! twentieth of the cost of serving a client. Descriptors cannot tell this: HSDirs keep that of a
//! dead instance for three hours.
//!
//! A relay that limits the rate of a point's introductions refuses one above the limit with the
//! same answer as one for an unknown point (C tor, `handle_introduce1`). So such a point is gone
//! only after several refusals in a row, each in another second of the relay's token bucket.

use std::time::Duration;

use rand::{Rng as _, RngExt as _};
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use tor_cell::relaycell::hs::IntroduceAckStatus;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::limits;

/// What the relay answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    There,
    Gone,
    /// No answer came, which says nothing about the point.
    Unknown,
}

/// Ask whether `point` is there; again after a refusal, if its relay `may_limit` its rate.
pub(crate) async fn probe(pool: &CircuitPool, point: &IntroPointDesc, may_limit: bool) -> Presence {
    let ask_after = |pause: Duration| async move {
        if !pause.is_zero() {
            runtime::sleep(pause).await;
        }
        ask(pool, point).await
    };
    ask_repeatedly(may_limit, ask_after).await
}

/// The first answer that is no refusal, or the last refusal. `ask_after` asks after a pause.
async fn ask_repeatedly<F: Future<Output = Presence>>(
    may_limit: bool,
    mut ask_after: impl FnMut(Duration) -> F,
) -> Presence {
    let mut presence = ask_after(Duration::ZERO).await;
    for _ in 1..limits::PROBE_REFUSALS {
        if presence != Presence::Gone || !may_limit {
            break;
        }
        // At random within the second: the bucket is filled at the beginning of each.
        let pause_ms = rand::rng().random_range(limits::PROBE_PAUSE_MS..2 * limits::PROBE_PAUSE_MS);
        presence = ask_after(Duration::from_millis(pause_ms)).await;
    }
    presence
}

/// Send one INTRODUCE1.
async fn ask(pool: &CircuitPool, point: &IntroPointDesc) -> Presence {
    if let Err(error) = pool.turn(Purpose::Look).await {
        tracing::debug!("probe of an introduction point: {error}");
        return Presence::Unknown;
    }
    let mut body = vec![0; limits::PROBE_BODY_BYTES];
    rand::rng().fill_bytes(&mut body);
    let deadline = Duration::from_millis(limits::PROBE_MS_MAX);
    match runtime::timeout(deadline, pool.introduce(point, body)).await {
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
    fn probe(may_limit: bool, refuses_seconds: u64) -> (Presence, u32) {
        let (mut passed, mut asked) = (Duration::ZERO, 0);
        let relay = |pause| {
            passed += pause;
            asked += 1;
            let refuses = passed.as_secs() < refuses_seconds;
            std::future::ready(if refuses { Presence::Gone } else { Presence::There })
        };
        let presence = futures::executor::block_on(ask_repeatedly(may_limit, relay));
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
