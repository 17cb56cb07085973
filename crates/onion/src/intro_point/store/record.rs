//! Encodes and decodes the record in which an introduction point is stored on disk. The caller
//! encrypts the record. Numbers are big-endian, and the record is padded with zeros.
//!
//! A point has one of its instance's numbered *slots* while descriptors may list it. Afterwards it
//! lingers.
//!
//! | bytes | field |
//! |---|---|
//! | 32 | the seed of the point's keys |
//! | 32, 20 | the relay's Ed25519 and RSA identities |
//! | 2, 1 | the numbers of the instance and the slot; slot 255 for a point that lingers |
//! | 8 | when the point leaves its slot or stops lingering, in seconds since 1970 |
//! | 4 | the number of introductions after which the point is replaced |
//! | 32, 32 | [`RecordTerms`] |
//! | 4 | the load factor of the replay cache; 0, as in the padding of a shorter record, means 1 |

use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::point_record::PLAIN_BYTES;
use tor_bytes::Reader;
use tor_linkspec::{HasRelayIds as _, RelayIds};

use super::{KnownPoint, PointPlace};
use crate::intro_point::PointKeys;
use crate::limits::{LOAD_FACTOR_MAX, POINT_LIFETIME_SECONDS_MAX, POINT_LINGER_SECONDS};

const NO_SLOT: u8 = u8::MAX;

/// The conditions under which a record was written. The reader checks that they still hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordTerms {
    /// A digest of the boot ID. After a reboot, the point's replay log may lack entries that were
    /// only in the page cache.
    pub(super) boot: [u8; 32],
    /// The digest of the authorized clients.
    pub(super) clients: [u8; 32],
}

/// Returns the record of a point; `None` if the relay lacks an identity.
pub(super) fn encode(point: &KnownPoint, terms: RecordTerms) -> Option<SecretBytes<PLAIN_BYTES>> {
    let PointPlace { instance, slot, ends } = point.place();
    let time_left = ends.saturating_duration_since(clock::now());
    let ends_seconds = clock::unix_time().as_secs() + time_left.as_secs();
    let fields: [&[u8]; 10] = [
        point.keys.seed.expose(),
        point.relay.ed_identity()?.as_bytes(),
        point.relay.rsa_identity()?.as_bytes(),
        &instance.to_be_bytes(),
        &[slot.unwrap_or(NO_SLOT)],
        &ends_seconds.to_be_bytes(),
        &point.keys.introductions_max.to_be_bytes(),
        &terms.boot,
        &terms.clients,
        &point.keys.replay_cache.load_factor().to_be_bytes(),
    ];
    let mut record = SecretBytes::zeroed();
    for (to, from) in record.expose_mut().iter_mut().zip(fields.into_iter().flatten()) {
        *to = *from;
    }
    Some(record)
}

/// Decodes a record; `None` if the point has expired. If the clock was set back, the point's
/// remaining time is capped at the lifetime of a new point.
pub(super) fn decode(record: &SecretBytes<PLAIN_BYTES>) -> Option<(KnownPoint, RecordTerms)> {
    let (seed, rest) = record.expose().split_first_chunk()?;
    let mut reader = Reader::from_slice(rest);
    let mut relay = RelayIds::builder();
    relay.ed_identity(reader.extract().ok()?).rsa_identity(reader.extract().ok()?);
    let instance = reader.take_u16().ok()?;
    let mut slot = Some(reader.take_u8().ok()?).filter(|slot| *slot != NO_SLOT);
    let mut ends_seconds = reader.take_u64().ok()?;
    let now = clock::unix_time().as_secs();
    // A point whose time in its slot is over lingers.
    if ends_seconds <= now && slot.take().is_some() {
        ends_seconds += POINT_LINGER_SECONDS;
    }
    let longest = if slot.is_some() { POINT_LIFETIME_SECONDS_MAX } else { POINT_LINGER_SECONDS };
    let ends = clock::now() + Duration::from_secs(ends_seconds.checked_sub(now)?.min(longest));
    let introductions_max = reader.take_u32().ok()?;
    let terms = RecordTerms { boot: reader.extract().ok()?, clients: reader.extract().ok()? };
    let load_factor = reader.take_u32().ok()?.clamp(1, LOAD_FACTOR_MAX);
    let keys = PointKeys::from_seed(SecretBytes::copied_from(seed), introductions_max, load_factor);
    keys.set_published();
    Some((KnownPoint::new(keys, relay.build().ok()?, PointPlace { instance, slot, ends }), terms))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;
    use tor_linkspec::RelayIds;

    use super::{KnownPoint, PointKeys, PointPlace, RecordTerms, decode, encode};
    use crate::limits::{INTRODUCTIONS_PER_POINT_MIN, INTRODUCTIONS_SEEN_MAX};

    #[test]
    fn a_point_keeps_the_limits_of_its_load_factor() {
        let mut relay = RelayIds::builder();
        relay.ed_identity([1; 32].into()).rsa_identity([2; 20].into());
        let ends = clock::now() + Duration::from_secs(3600);
        let place = PointPlace { instance: 0, slot: Some(0), ends };
        let point = KnownPoint::new(PointKeys::for_load(2), relay.build().expect("ids"), place);
        let record = encode(&point, RecordTerms { boot: [3; 32], clients: [4; 32] });
        let (read, _) = decode(&record.expect("the relay has both ids")).expect("it is fresh");
        assert_eq!(read.keys.introductions_max, point.keys.introductions_max);
        assert!(read.keys.introductions_max >= 2 * INTRODUCTIONS_PER_POINT_MIN);
        let accepts =
            |number: &u32| read.keys.replay_cache.accepts(&number.to_be_bytes().repeat(8));
        assert_eq!((0..).take_while(accepts).count(), 2 * INTRODUCTIONS_SEEN_MAX);
    }
}
