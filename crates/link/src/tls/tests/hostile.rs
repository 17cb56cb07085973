//! Records that are forged, or authentic and against the rules; and the end of a key's life.

use super::records;
use crate::limits::{IDLE_RECORDS_MAX, RECORDS_PER_KEY_MAX};
use crate::tls::keys::{TlsSuite, TrafficKeys};
use crate::tls::record::{ALERT, APPLICATION_DATA as DATA, HANDSHAKE, RecordError};
use crate::tls::{Plaintext, RecordLayer, SealedBytes, TlsSession};

/// The type and the content of each record.
type Contents<'a> = &'a [(u8, &'a [u8])];

fn keys(sequence: u64) -> TrafficKeys {
    TrafficKeys::new(TlsSuite::new(0x1301).expect("a known suite"), vec![7; 32].into(), sequence)
}

fn wire(contents: Contents<'_>) -> Vec<u8> {
    let mut keys = keys(0);
    let mut sealed = SealedBytes::default();
    contents.iter().for_each(|(kind, content)| keys.seal_message(*kind, &mut sealed, content));
    sealed.to_wire()
}

/// Returns the data and the error of records from number `first` on.
fn outcome(first: u64, mut wire: Vec<u8>) -> (Vec<u8>, Option<RecordError>) {
    let mut layer = RecordLayer::new(keys(0), keys(first));
    let (mut plaintext, mut data): (Plaintext, Vec<u8>) = Default::default();
    let error = layer.open(&mut wire, &mut plaintext).err();
    assert_eq!(layer.open(&mut [], &mut Plaintext::default()).err(), error, "an error lasts");
    assert_eq!(layer.export().is_none(), error.is_some());
    plaintext.append_to(&mut data, &wire);
    (data, error)
}

#[test]
fn no_changed_repeated_or_missing_record_passes() {
    let honest = wire(&[(DATA, b"a"), (DATA, b"b"), (DATA, b"c")]);
    let places = records(&honest);
    for bit in 8 * places[1].start..8 * places[1].end {
        let mut forged = honest.clone();
        forged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(outcome(0, forged).0, b"a", "bit {bit}");
    }
    for order in [[0, 0], [0, 2]] {
        let moved = order.map(|number| &honest[places[number].clone()]).concat();
        assert_eq!(outcome(0, moved), (b"a".to_vec(), Some(RecordError::BadRecordMac)));
    }
}

#[test]
fn each_broken_rule_has_its_error() {
    let unexpected = Some(RecordError::UnexpectedMessage);
    let empty = [(DATA, &[][..]); IDLE_RECORDS_MAX as usize + 1];
    let cases: [(Contents<'_>, _); 16] = [
        (&[(HANDSHAKE, &[4, 0]), (HANDSHAKE, &[0, 2, 9]), (HANDSHAKE, &[9, 4, 0, 0, 1, 9])], None),
        (&[(ALERT, &[1, 90])], None),
        (&empty[1..], None),
        (&empty, unexpected),
        (&[(HANDSHAKE, &[4, 0, 0, 2, 9])], unexpected),
        (&[(HANDSHAKE, &[24, 0, 0, 1, 0, 4])], unexpected),
        (&[(HANDSHAKE, &[13, 0, 0, 0])], unexpected),
        (&[(HANDSHAKE, &[])], unexpected),
        (&[(20, &[1])], unexpected),
        (&[(0, &[0; 9])], unexpected),
        (&[(HANDSHAKE, &[24, 0, 0, 1, 2])], Some(RecordError::IllegalParameter)),
        (&[(HANDSHAKE, &[24, 0, 0, 2, 0, 0])], Some(RecordError::Decode)),
        (&[(ALERT, &[2])], Some(RecordError::Decode)),
        (&[(ALERT, &[1, 0])], Some(RecordError::Closed)),
        (&[(ALERT, &[1, 80])], Some(RecordError::Alert(80))),
        (&[(DATA, &vec![1; 16_385])], Some(RecordError::RecordOverflow)),
    ];
    for (number, (contents, error)) in cases.into_iter().enumerate() {
        let data = if error.is_none() { b"end".to_vec() } else { Vec::new() };
        let wire = wire(&[contents, &[(DATA, b"end")]].concat());
        assert_eq!(outcome(0, wire), (data, error), "case {number}");
    }
}

#[test]
fn the_last_record_under_a_key_is_a_key_update_as_long_as_a_cell() {
    let first = RECORDS_PER_KEY_MAX - 2;
    let mut sealed = SealedBytes { buffer: vec![1; 10_000], parts: Vec::new() };
    TlsSession::InPlace(RecordLayer::new(keys(first), keys(0)).into()).seal(&mut sealed);
    let lengths: Vec<_> = records(&sealed.to_wire()).iter().map(|place| place.len() - 22).collect();
    assert_eq!(lengths, [4048, 514, 4048, 1904]);
    assert!(outcome(first, sealed.to_wire()) == (vec![1; 10_000], None));
}
