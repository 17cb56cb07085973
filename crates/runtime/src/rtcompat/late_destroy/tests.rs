//! DESTROYs on links that cut their bytes in every way.

use std::time::{Duration, Instant};

use futures::channel::mpsc;
use futures::{AsyncReadExt as _, TryStreamExt as _};

use super::{CELL_BYTES, DESTROY, LateDestroy, PADDING, VERSIONS};
use crate::testing::on_ring;
use crate::time::now;
use crate::{limits, timeout};

/// RELAY.
const RELAY: u8 = 3;
/// CERTS, a cell with a length.
const CERTS: u8 = 129;
/// What DESTROY says here: the reason DESTROYED.
const REASON: u8 = 11;

/// A cell of fixed length whose body begins with `first`.
fn cell(circuit: u32, command: u8, first: u8) -> Vec<u8> {
    let mut cell = circuit.to_be_bytes().to_vec();
    cell.extend([command, first]);
    cell.resize(CELL_BYTES, 0);
    cell
}

/// How each link begins: VERSIONS with 4 and 5, and CERTS of this length.
fn handshake(length: u16) -> Vec<u8> {
    let mut cells = vec![0, 0, VERSIONS, 0, 4, 0, 4, 0, 5, 0, 0, 0, 0, CERTS];
    cells.extend(length.to_be_bytes());
    cells.extend((0..length).map(|at| if at % 2 == 0 { DESTROY } else { 0 }));
    cells
}

/// Proves that however the bytes are cut, every other cell comes unchanged and in order, and the
/// DESTROY after its time, between two cells, also where one has half come by then.
#[test]
fn only_a_destroy_is_late_however_the_bytes_come() {
    for piece in [1, 2, 5, 6, 7, 300, 513, 514, 515, 700, 8192] {
        on_ring(move || async move {
            let (mut sender, receiver) = mpsc::channel(8192);
            let mut link = LateDestroy::new(receiver.into_async_read());
            let handshake = handshake(if piece == 1 { 0 } else { 900 });
            let destroy = cell(7, DESTROY, REASON);
            let [first, second, last] = [1, 2, 3].map(|number| cell(7 + number, RELAY, 1));
            let mut send = |bytes: &[u8]| {
                for bytes in bytes.chunks(piece) {
                    sender.try_send(Ok::<_, std::io::Error>(bytes.to_vec())).expect("it reads");
                }
            };
            let begun = Instant::now();
            send(&[&handshake[..], &first, &destroy, &second, &last[..100]].concat());
            let mut rest = Some(&last[100..]);
            let (mut read, mut buffer) = (Vec::new(), vec![0; 8192]);
            while read.len() < handshake.len() + 5 * CELL_BYTES {
                if begun.elapsed() > Duration::from_millis(2 * limits::DESTROY_HELD_MS)
                    && let Some(rest) = rest.take()
                {
                    send(rest);
                }
                let step = Duration::from_millis(limits::DESTROY_HELD_MS / 4);
                if let Ok(length) = timeout(step, link.read(&mut buffer)).await {
                    read.extend_from_slice(&buffer[..length.expect("it goes on")]);
                }
            }
            assert!(read.starts_with(&handshake), "{piece}");
            let mut cells: Vec<_> = read[handshake.len()..].chunks(CELL_BYTES).collect();
            let at = cells.iter().position(|cell| *cell == destroy).expect("it comes");
            assert!(at >= 2, "{piece}: it comes after what has taken its place");
            cells.remove(at);
            assert_eq!(cells, [first, cell(0, PADDING, 0), second, last], "{piece}");
        });
    }
}

/// Proves that a link on which nothing else comes gives a DESTROY all the same, and not early; that
/// a relay which sends more than are held gets none of them lost; and that the end is the end.
#[test]
fn a_destroy_comes_by_itself_and_the_oldest_early_where_there_are_too_many() {
    on_ring(|| async {
        let (mut sender, receiver) = mpsc::channel(8192);
        let mut link = LateDestroy::new(receiver.into_async_read());
        let mut buffer = vec![0; 8192];
        sender.try_send(Ok::<_, std::io::Error>(handshake(0))).expect("it reads");
        assert_eq!(link.read(&mut buffer).await.expect("it goes on"), handshake(0).len());
        let begun = now();
        sender.try_send(Ok(cell(7, DESTROY, REASON))).expect("it reads");
        let length = link.read(&mut buffer).await.expect("it goes on");
        assert_eq!(buffer[..length], cell(0, PADDING, 0));
        let length = link.read(&mut buffer).await.expect("it goes on");
        assert_eq!(buffer[..length], cell(7, DESTROY, REASON));
        assert!(now() - begun >= Duration::from_millis(limits::DESTROY_HELD_MS));

        let many = u32::try_from(limits::DESTROYS_HELD_MAX + 10).expect("it is small");
        let cells: Vec<u8> = (1..=many).flat_map(|id| cell(id, DESTROY, REASON)).collect();
        sender.try_send(Ok(cells)).expect("it reads");
        let (mut next, mut cells_read) = (1, 0);
        let mut read = Vec::new();
        while next <= many {
            let length = link.read(&mut buffer).await.expect("it goes on");
            read.extend_from_slice(&buffer[..length]);
            let whole = read.len() / CELL_BYTES * CELL_BYTES;
            for one in read.drain(..whole).collect::<Vec<_>>().chunks(CELL_BYTES) {
                cells_read += 1;
                if one[4] == DESTROY {
                    assert_eq!(one, cell(next, DESTROY, REASON));
                    next += 1;
                }
            }
        }
        assert_eq!(cells_read, 2 * many);
        drop(sender);
        assert_eq!(link.read(&mut buffer).await.expect("it ends"), 0);
    });
}
