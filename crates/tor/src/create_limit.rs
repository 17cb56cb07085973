//! The guards' limit on new circuits, which applies to an address with several links to a guard.
//! Guards take it from the consensus, and so does [`crate::directory`]. The rations of
//! [`crate::health`] and the shares of [`crate::turns`] stay below it.

use std::time::Duration;

use tor_netdoc::doc::netstatus::NetParams;

use crate::limits;

/// The token bucket that a guard keeps for each address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateLimit {
    /// `DoSCircuitCreationRate`; never 0.
    per_second: u64,
    /// `DoSCircuitCreationBurst`.
    burst: u64,
}

impl Default for CreateLimit {
    fn default() -> CreateLimit {
        CreateLimit::from_params(&NetParams::new())
    }
}

impl CreateLimit {
    /// Takes the limit from the parameters of a consensus. As in C tor, each value is at least 1.
    pub(crate) fn from_params(params: &NetParams<i32>) -> CreateLimit {
        let value = |name| params.get(name).map(|&value: &i32| value.max(1).unsigned_abs().into());
        let per_second =
            value("DoSCircuitCreationRate").unwrap_or(limits::GUARD_CREATES_PER_SECOND);
        let burst = value("DoSCircuitCreationBurst").unwrap_or(limits::GUARD_CREATES_BURST);
        CreateLimit {
            per_second: per_second.min(limits::GUARD_CREATES_MAX),
            burst: burst.min(limits::GUARD_CREATES_MAX),
        }
    }

    /// Returns the circuits that the bucket gains in a second.
    pub fn per_second(self) -> u64 {
        self.per_second
    }

    /// Returns the circuits that the full bucket holds.
    pub fn burst(self) -> u64 {
        self.burst
    }

    /// Returns the pause between two circuits that uses the same part of this limit as `default_ms`
    /// does of [`limits::GUARD_CREATES_PER_SECOND`].
    pub fn scale_pause(self, default_ms: u64) -> Duration {
        let micros = 1_000 * default_ms * limits::GUARD_CREATES_PER_SECOND;
        Duration::from_micros(micros.div_ceil(self.per_second))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::CreateLimit;

    /// The default, a stricter limit and a looser one.
    pub(crate) fn examples() -> [CreateLimit; 3] {
        [limit(2, 60), limit(1, 30), limit(3, 90)]
    }

    fn limit(rate: i32, burst: i32) -> CreateLimit {
        let params = format!("DoSCircuitCreationBurst={burst} DoSCircuitCreationRate={rate}");
        CreateLimit::from_params(&params.parse().expect("they are parameters"))
    }

    #[test]
    fn the_limit_follows_the_consensus_within_bounds() {
        assert_eq!(CreateLimit::default(), limit(2, 60));
        let values = |limit: CreateLimit| (limit.per_second(), limit.burst());
        assert_eq!(examples().map(values), [(2, 60), (1, 30), (3, 90)]);
        assert_eq!(values(limit(0, i32::MIN)), (1, 1));
        assert_eq!(values(limit(i32::MAX, i32::MAX)), (10_000, 10_000));
        assert_eq!(examples().map(|limit| limit.scale_pause(600).as_millis()), [600, 1200, 400]);
    }
}
