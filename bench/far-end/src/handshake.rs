//! Answers CREATE_FAST and ntor-v3 (tor-spec, "CREATE and CREATED cells"). A request's MAC is not
//! checked. The layers of tor1 have the engine's vector code, to keep up with the service.

use anyhow::{Context as _, Result};
use digest::{FixedOutput as _, Update as _};
use rustbalance_circuit::cell::Cell;
use rustbalance_circuit::crypto::{CipherBackend, RelayLayer};
use rustbalance_fake_relay::{NtorV3, Tor1};
use tor_llcrypto::d::Sha1;

use crate::onion_keys::OnionKeys;

const TYPE_NTOR_V3: [u8; 2] = [0, 3];

/// A relay's keys for one circuit.
pub(crate) type Layer = rustbalance_fake_relay::Layer<MirroredTor1>;

/// The engine's layer, with the keys of the directions exchanged.
pub(crate) struct MirroredTor1(RelayLayer);

impl Tor1 for MirroredTor1 {
    fn new(keys: &[u8]) -> MirroredTor1 {
        MirroredTor1(RelayLayer::tor1(CipherBackend::detect(), &mirrored(keys, 20)))
    }

    fn remove(&mut self, cells: &mut [Cell]) -> bool {
        self.0.decrypt(cells).is_some()
    }

    fn seal(&mut self, cell: &mut Cell) {
        self.0.originate(cell);
    }

    fn add(&mut self, cells: &mut [Cell]) {
        self.0.encrypt(cells);
    }
}

/// Answer `htype | hlen | hdata` with `hlen | hdata`.
pub(crate) fn answer(request: &[u8], onion_keys: &OnionKeys) -> Result<(Vec<u8>, Layer)> {
    let request = request.strip_prefix(&TYPE_NTOR_V3).context("a handshake is not ntor-v3")?;
    let (length, data) = request.split_first_chunk().context("a handshake has no length")?;
    let data = data.get(..u16::from_be_bytes(*length).into()).unwrap_or_default();
    let request = NtorV3::read(data, |b, x| onion_keys.agree(b, x))
        .context("a handshake is too short, or no relay has its onion key")?;
    let (reply, layer) = request.answer(None);
    Ok(([&(reply.len() as u16).to_be_bytes()[..], &reply].concat(), layer))
}

/// Answer the 20 bytes of a CREATE_FAST.
pub(crate) fn answer_fast(x: &[u8]) -> (Vec<u8>, Layer) {
    let y: [u8; 20] = rand::random();
    let block = |index: u8| Sha1::default().chain(x).chain(y).chain([index]).finalize_fixed();
    let keys: Vec<u8> = (0..5).flat_map(block).collect();
    ([&y, &keys[..20]].concat(), Layer::tor1(&keys[20..]))
}

/// `Db | Df | Kb | Kf` from `Df | Db | Kf | Kb`: with these the engine's layers are the other side.
pub(crate) fn mirrored<const BYTES: usize>(keys: &[u8], digest_bytes: usize) -> [u8; BYTES] {
    let mut keys: [u8; BYTES] = *keys.first_chunk().expect("the caller has expanded enough");
    let (digests, ciphers) = keys.split_at_mut(2 * digest_bytes);
    digests.rotate_left(digest_bytes);
    ciphers.rotate_left(BYTES / 2 - digest_bytes);
    keys
}
