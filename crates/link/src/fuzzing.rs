//! The entry point of the fuzz target `tls_record`, which tests the decryption of TLS records on a
//! link to a relay. `fuzz/` calls it, and unit tests replay the fuzz corpus through it.

use crate::tls::keys::{TlsSuite, TrafficKeys};
use crate::tls::{Plaintext, RecordLayer, SealedBytes};

/// Feeds a [`RecordLayer`] the bytes of a simulated relay, and returns whether every record was
/// accepted. The input's first byte selects the cipher suite. The second selects the size of the
/// pieces in which the bytes are received. The remaining bytes encode the relay's steps. In each
/// step the relay encrypts a record with arbitrary content and type, updates its keys, flips a bit,
/// or sends raw bytes.
///
/// # Panics
/// If the record layer yields data that the relay has not sent. Also if the outcome depends on the
/// piece size, or on exporting and re-importing the layer's state between pieces.
pub fn tls_record(input: &[u8]) -> bool {
    let [suite, piece_size, steps @ ..] = input else { return false };
    // Also try the whole input as an exported state: a malformed state must not cause a panic.
    if let Some(mut imported) = RecordLayer::import(input) {
        let _ = imported.open(&mut steps.to_vec(), &mut Plaintext::default());
    }
    // The TLS 1.3 suites have the numbers 0x1301 to 0x1303. A secret is as long as its suite's
    // hash.
    let keys = || {
        let secret = vec![7; [32, 48, 32][usize::from(suite % 3)]];
        let suite = TlsSuite::new(0x1301 + u16::from(suite % 3)).expect("there are three suites");
        TrafficKeys::new(suite, secret.into(), 0)
    };
    let (wire, sent) = simulate_relay(keys(), steps);
    // Each run yields the decrypted data, and either the layer's final state or its error.
    let [whole, in_pieces] = [usize::MAX, usize::from(*piece_size) + 1].map(|piece_bytes| {
        let mut layer = RecordLayer::new(keys(), keys());
        let mut data = Vec::new();
        for (number, piece) in wire.clone().chunks_mut(piece_bytes).enumerate() {
            if number % 16 == 1 {
                let state = layer.export().expect("no record has failed");
                layer = RecordLayer::import(&state).expect("an exported state is valid");
            }
            let mut plaintext = Plaintext::default();
            let opened = layer.open(piece, &mut plaintext);
            plaintext.append_to(&mut data, piece);
            if let Err(error) = opened {
                return (data, Err(error));
            }
        }
        (data, Ok(layer.export()))
    });
    assert!(whole == in_pieces && sent.starts_with(&whole.0));
    whole.1.is_ok()
}

/// Simulates the relay. Returns the bytes on the wire, and the application data that is encrypted
/// in them.
fn simulate_relay(mut keys: TrafficKeys, mut steps: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let (mut wire, mut sent): (Vec<u8>, Vec<u8>) = Default::default();
    // A step is three bytes, followed by `length` bytes of content. `operation % 8` selects it:
    // * 0 updates the keys.
    // * 1 sends the content unencrypted.
    // * 2 flips a bit in the byte that is `argument` bytes before the last byte of `wire`.
    // * Any other value encrypts the content as a record of the content type `argument`.
    while let [operation, argument, length, rest @ ..] = steps {
        let content;
        (content, steps) = rest.split_at(rest.len().min((*length).into()));
        let mut sealed = SealedBytes::default();
        match operation % 8 {
            0 => keys.update(),
            1 => wire.extend(content),
            2 => {
                wire.iter_mut().nth_back((*argument).into()).into_iter().for_each(|byte| *byte ^= 1)
            }
            _ => {
                let mut plaintext = content.repeat(if *operation == u8::MAX { 128 } else { 1 });
                keys.seal_message(*argument, &mut sealed, &plaintext);
                // Trailing zeros are padding, and the last non-zero byte is the content type. 23 is
                // application data.
                plaintext.push(*argument);
                while plaintext.pop_if(|byte| *byte == 0).is_some() {}
                sent.extend(plaintext.strip_suffix(&[23]).unwrap_or_default());
            }
        }
        wire.extend(sealed.to_wire());
    }
    (wire, sent)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_corpus_of_records_breaks_no_invariant() {
        rustbalance_types::testing::replay_corpus("tls_record", super::tls_record);
    }
}
