//! The send queue of a client that ends streams, and of a congested link.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_types::clock;

use super::{Client, PADDED_CELL_DATA_BYTES, Slot};
use crate::answer::{ClientArrival, ServiceKey};
use crate::buffer::BufferMemory;
use crate::cell::CELL_BYTES;
use crate::congestion::CircuitWindow;
use crate::crypto::{CipherBackend, Tag, VirtualHop};
use crate::event::{StreamKey, TableKey};
use crate::message::{Message, command};
use crate::parameters::Parameters;

const WINDOW_CELLS: u32 = 1 << 30;

struct Sender {
    client: Client,
    memory: BufferMemory,
    rng: StdRng,
}

impl Sender {
    fn new(seed: u64) -> Sender {
        let hop = VirtualHop::new(CipherBackend::detect(), &[0; 128]);
        let window = CircuitWindow::new(&Parameters { fixed_window: WINDOW_CELLS, vegas: None });
        let arrival =
            ClientArrival { service: ServiceKey::named("site"), at: clock::now(), effort: 0 };
        let client = Client::new(1, hop, window, 9, arrival, arrival.at);
        Sender { client, memory: BufferMemory::default(), rng: StdRng::seed_from_u64(seed) }
    }

    /// Writes up to `length` bytes that have the value of `stream`; returns how many.
    fn write(&mut self, stream: u16, length: usize, is_shared: bool) -> usize {
        let bytes = Bytes::from(vec![stream as u8; length]);
        let Sender { client, memory, rng } = self;
        client.slots.insert(stream, Slot::Open(StreamKey(TableKey { index: 0, serial: 0 })));
        client.queue_data(stream, &bytes, is_shared.then_some(&bytes), client.room(), memory, rng).1
    }

    /// Handles the client's END; returns whether the client has missed a cell.
    fn end(&mut self, stream: u16) -> bool {
        self.client.slots.remove(&stream);
        self.client.drop_cells(stream, &mut self.memory)
    }

    /// Returns the command, the stream and the length of each cell that is sent.
    fn send(&mut self, cells_max: usize) -> Vec<(u8, u16, usize)> {
        let mut batch = Vec::new();
        self.client.dequeue(cells_max, &mut batch, &mut self.memory, &mut self.rng);
        let describe = |cell| {
            let Message { command, stream, data } = Message::of_tor1(cell).expect("a message");
            if command == command::DATA {
                assert!(data.iter().all(|byte| *byte == stream as u8));
                self.client.window.note_sent(&Tag::default(), clock::now());
            }
            (command, stream, data.len())
        };
        batch.as_chunks::<CELL_BYTES>().0.iter().map(describe).collect()
    }
}

#[test]
fn an_ended_stream_leaves_no_data_and_gives_window_and_memory_back() {
    for is_shared in [false, true] {
        let mut sender = Sender::new(0);
        sender.write(1, 100_000, is_shared);
        sender.client.queue_connected(2, false, &mut sender.memory);
        assert!(sender.end(1));
        assert!(!sender.end(1), "nothing of it is left");
        assert_eq!(sender.client.window.room(), WINDOW_CELLS as usize);
        assert_eq!(sender.send(usize::MAX), [(command::CONNECTED, 2, 0)]);
        assert_eq!(sender.memory.used_bytes, 0);
    }
}

#[test]
fn no_cell_of_an_ended_stream_stays_among_those_of_another() {
    for is_shared in [false, true] {
        let mut sender = Sender::new(0);
        sender.client.queue_connected(1, false, &mut sender.memory);
        // The 51st cell has random padding.
        sender.write(1, 69 * 498 + PADDED_CELL_DATA_BYTES, is_shared);
        sender.write(2, PADDED_CELL_DATA_BYTES + 498, is_shared);
        for command in [command::SENDME, command::XOFF, command::END] {
            let message = Message { command, stream: 1, data: &[] };
            sender.client.queue_message(&message, &mut sender.memory);
        }
        assert!(sender.end(1));
        let expected = [(command::DATA, 2, PADDED_CELL_DATA_BYTES), (command::DATA, 2, 498)];
        assert_eq!(sender.send(usize::MAX), expected);
        assert_eq!(sender.client.window.room(), WINDOW_CELLS as usize - 2);
        assert_eq!(sender.memory.used_bytes, 0);
    }
}

#[test]
fn however_streams_end_the_others_stay_whole_and_each_hundred_cells_have_random_bytes() {
    for seed in 0..20 {
        let mut sender = Sender::new(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        // Stream 1 stays open. Each of the others is ended and replaced again and again.
        let mut streams = [1, 2, 3];
        let mut unsent_bytes = 0;
        let mut sent = Vec::new();
        for _ in 0..1000 {
            let index = rng.random_range(0..streams.len());
            match rng.random_range(0..4) {
                0 if index > 0 => {
                    sender.end(streams[index]);
                    streams[index] += 2;
                }
                1 => sent.extend(sender.send(rng.random_range(1..100))),
                _ => {
                    // Whole cells, so that only the designated cells have random bytes.
                    let length = 498 * rng.random_range(1..60);
                    let written = sender.write(streams[index], length, rng.random());
                    unsent_bytes += if index == 0 { written } else { 0 };
                }
            }
        }
        sent.extend(sender.send(usize::MAX));
        let of_first = sent.iter().filter(|(_, stream, _)| *stream == 1);
        assert_eq!(of_first.map(|(.., length)| length).sum::<usize>(), unsent_bytes, "seed {seed}");
        let mut gaps = sent.split(|(.., length)| *length <= PADDED_CELL_DATA_BYTES);
        assert!(gaps.all(|gap| gap.len() < 100), "seed {seed}");
        assert_eq!(sender.client.window.room(), WINDOW_CELLS as usize - sent.len(), "seed {seed}");
        assert_eq!(sender.memory.used_bytes, 0, "seed {seed}");
    }
}

#[test]
fn connected_passes_the_data_of_other_streams_and_no_cell_with_its_own_id() {
    for is_shared in [false, true] {
        let mut sender = Sender::new(0);
        sender.write(1, 20 * 498 + 10, is_shared);
        for stream in [2, 1] {
            sender.client.queue_connected(stream, true, &mut sender.memory);
        }
        let mut expected = vec![(command::CONNECTED, 2, 0)];
        expected.extend([(command::DATA, 1, 498); 20]);
        expected.extend([(command::DATA, 1, 10), (command::CONNECTED, 1, 0)]);
        assert_eq!(sender.send(usize::MAX), expected);
    }
}
