//! A relay's layer of tor1: AES-128-CTR and a running SHA-1 (tor-spec, "Routing relay cells").

use std::ops::Range;

use aes::Aes128;
use aes::cipher::{KeyIvInit as _, StreamCipher as _};
use ctr::Ctr128BE;
use rustbalance_circuit::cell::{BODY_AT, Cell};
use sha1::{Digest as _, Sha1};

const RECOGNIZED: Range<usize> = BODY_AT + 1..BODY_AT + 3;
const DIGEST: Range<usize> = BODY_AT + 5..BODY_AT + 9;

/// The ciphers of a tor1 layer. A benchmark's load needs faster ones than [`PlainTor1`].
pub trait Tor1 {
    /// Takes `Df | Db | Kf | Kb` from the beginning of `keys`.
    fn new(keys: &[u8]) -> Self;
    /// As [`Layer::remove`](crate::Layer::remove).
    fn remove(&mut self, cells: &mut [Cell]) -> bool;
    /// As [`Layer::seal`](crate::Layer::seal).
    fn seal(&mut self, cell: &mut Cell);
    /// Adds the layer to cells from a farther hop.
    fn add(&mut self, cells: &mut [Cell]);
}

/// tor1 with the libraries' ciphers, so that it shares no mistake with the engine's.
pub struct PlainTor1 {
    forward: (Sha1, Ctr128BE<Aes128>),
    backward: (Sha1, Ctr128BE<Aes128>),
}

impl Tor1 for PlainTor1 {
    fn new(keys: &[u8]) -> PlainTor1 {
        let [forward, backward] = [(0, 40), (20, 56)].map(|(seed_at, key_at)| {
            let stream = Ctr128BE::new_from_slices(&keys[key_at..][..16], &[0; 16]);
            (Sha1::new_with_prefix(&keys[seed_at..][..20]), stream.expect("both have 16 bytes"))
        });
        PlainTor1 { forward, backward }
    }

    fn remove(&mut self, cells: &mut [Cell]) -> bool {
        let (running, stream) = &mut self.forward;
        cells.iter_mut().any(|cell| {
            stream.apply_keystream(&mut cell[BODY_AT..]);
            if cell[RECOGNIZED] != [0, 0] {
                return false;
            }
            let (mut digest, mut expected) = (running.clone(), *cell);
            authenticate(&mut digest, &mut expected);
            let is_own = expected == *cell;
            if is_own {
                *running = digest;
            }
            is_own
        })
    }

    fn seal(&mut self, cell: &mut Cell) {
        authenticate(&mut self.backward.0, cell);
        self.add(std::slice::from_mut(cell));
    }

    fn add(&mut self, cells: &mut [Cell]) {
        cells.iter_mut().for_each(|cell| self.backward.1.apply_keystream(&mut cell[BODY_AT..]));
    }
}

/// Adds a cell to the running `digest`, and sets its fields `recognized` and `digest`.
fn authenticate(digest: &mut Sha1, cell: &mut Cell) {
    cell[RECOGNIZED].fill(0);
    cell[DIGEST].fill(0);
    digest.update(&cell[BODY_AT..]);
    cell[DIGEST].copy_from_slice(&digest.clone().finalize()[..DIGEST.len()]);
}
