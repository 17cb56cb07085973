//! Encrypts and decrypts the record that `onion::intro_point::store` keeps on disk for an
//! introduction point. An encrypted record has this layout:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | the number of the time period whose secret is used; 0 if the master key is used |
//! | 16 | a random salt |
//! | 200 | the record, under AES-256-CTR |
//! | 32 | Tor's MAC of the encrypted record |
//!
//! The cipher key and the MAC key are derived with SHAKE256, like the keys of a descriptor's layers
//! (rend-spec-v3, section 2.5.3). The inputs are a secret of the service, the first two fields, and
//! context bytes that the caller supplies. Nothing can be derived while the service's keys are
//! *locked*, that is, while they exist only in an encrypted file.
//!
//! On a node with the master key, the secret is the master key. Any other node has *credentials*,
//! which are keys for a range of time periods. Each period has a *counter key*, from which its
//! revision counters are computed. The secret is then the counter key of the last period, for two
//! reasons:
//!
//! * Renewed credentials contain that period too, so the record can still be decrypted.
//! * The setting `[vault] stored_periods` writes the keys of the next few periods to disk
//!   unencrypted. The last period's keys are the last to be written.

use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, Update as _, XofReader as _};
use rustbalance_types::secret::SecretBytes;
use tor_hscrypto::ops::hs_mac;
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::Shake256;

use crate::service::ServiceKeys;
use crate::stack;

/// Bytes of a record before its encryption.
pub const PLAIN_BYTES: usize = 200;

/// Bytes of an encrypted record.
pub const ENCRYPTED_BYTES: usize = PREFIX_BYTES + PLAIN_BYTES + 32;

/// Bytes of the first two fields: the period's number and the salt.
const PREFIX_BYTES: usize = 24;

/// The first input of the key derivation. It includes the record's version, so a record of another
/// version does not decrypt.
const LABEL: &[u8] = b"rustbalance introduction point 1\n";

/// Encrypt a record that decrypts only in the same `context`. `None` if the keys are locked.
pub fn encrypt(
    keys: &ServiceKeys,
    context: &[u8],
    plain: &SecretBytes<PLAIN_BYTES>,
) -> Option<Vec<u8>> {
    let period = match keys {
        ServiceKeys::Credentials(credentials) => credentials.window().last_number(),
        _ => 0,
    };
    let prefix = [&period.to_be_bytes()[..], &rand::random::<[u8; 16]>()].concat();
    stack::wiped(|| {
        let (mut cipher, mac_key) = derive(keys, &prefix, context)?;
        let mut body = *plain.expose();
        cipher.apply_keystream(&mut body);
        let mac: [u8; 32] = hs_mac(&mac_key, &body).into();
        Some([&prefix[..], &body, &mac].concat())
    })
}

/// Decrypt a record. `None` if the record is damaged, or was encrypted with other keys or another
/// `context`.
pub fn decrypt(
    keys: &ServiceKeys,
    context: &[u8],
    encrypted: &[u8; ENCRYPTED_BYTES],
) -> Option<SecretBytes<PLAIN_BYTES>> {
    let (prefix, rest) = encrypted.split_at(PREFIX_BYTES);
    let body: &[u8; PLAIN_BYTES] = rest.first_chunk()?;
    let mac: [u8; 32] = *rest.last_chunk()?;
    stack::wiped(|| {
        let (mut cipher, mac_key) = derive(keys, prefix, context)?;
        (hs_mac(&mac_key, body) == mac.into()).then(|| {
            let mut plain = SecretBytes::copied_from(body);
            cipher.apply_keystream(plain.expose_mut());
            plain
        })
    })
}

/// Returns the cipher and the MAC's key of one record. Call it inside [`stack::wiped`].
fn derive(keys: &ServiceKeys, prefix: &[u8], context: &[u8]) -> Option<(Aes256Ctr, [u8; 32])> {
    let mut shake = Shake256::default().chain(LABEL);
    match keys {
        ServiceKeys::Master(master) => master.hash_into(&mut shake),
        ServiceKeys::Credentials(credentials) => {
            let number = u64::from_be_bytes(*prefix.first_chunk()?);
            let mut periods = credentials.window().periods();
            let period = periods.find(|period| period.interval_num() == number)?;
            let period = credentials.period(keys.public_period(period).ok()?).ok()?;
            let (_, counter_key, _) = period.parts();
            shake.update(counter_key);
        }
        ServiceKeys::Locked(_) => return None,
    }
    let mut stream = shake.chain(prefix).chain(context).finalize_xof();
    // The cipher's key, then the MAC's key.
    let mut derived = [[0; 32]; 2];
    stream.read(derived.as_flattened_mut());
    Some((Aes256Ctr::new((&derived[0]).into(), &[0; 16].into()), derived[1]))
}
