//! An engine as the client of another engine, with no relay between them.

use std::time::{Duration, Instant};

use rustbalance_types::clock;

use crate::cell::{CELL_BYTES, COMMAND_AT};
use crate::circuit::Circuit;
use crate::crypto::CipherBackend;
use crate::engine::client;
use crate::message::{Message, command, reason};
use crate::stream::Signal;
use crate::{
    CircuitKey, ClientArrival, CloseCause, EngineEvent, LinkBatch, LinkKey, NativeEngine,
    Parameters, Rendezvous, ServiceKey, StreamError, StreamKey, VegasParameters, limits,
};

const VEGAS: Parameters =
    Parameters { fixed_window: 1000, vegas: Some(VegasParameters::PUBLIC_NETWORK) };
const FIXED: Parameters = Parameters { fixed_window: 1000, vegas: None };

struct CircuitEnd {
    engine: NativeEngine,
    link: LinkKey,
    circuit: CircuitKey,
}

struct JoinedEngines {
    client: CircuitEnd,
    service: CircuitEnd,
    now: Instant,
}

impl CircuitEnd {
    fn new(seed: u8) -> CircuitEnd {
        let mut engine = NativeEngine::new(CipherBackend::detect(), [seed; 32], usize::MAX);
        let link = engine.add_link();
        let circuit = CircuitKey(engine.circuits.insert(Circuit {
            link,
            id: 7,
            layers: Vec::new(),
            pending_handshake: None,
            binding: Default::default(),
            point: None,
            client: None,
        }));
        engine.links.get_mut(link.0).expect("it was added").circuits.insert(7, circuit);
        CircuitEnd { engine, link, circuit }
    }

    /// Sends one batch; returns whether it had cells.
    fn send(&mut self, to: &mut CircuitEnd, now: Instant) -> bool {
        let batch =
            LinkBatch { link: self.link, wire: Vec::new(), cells_max: 252, takes_bulk: true };
        let mut batches = [batch];
        self.engine.transmit_together(&mut batches, now);
        let (cells, _) = batches[0].wire.as_chunks::<CELL_BYTES>();
        assert!(cells.iter().all(|cell| cell[..COMMAND_AT] == 7_u32.to_be_bytes()));
        to.engine.receive(to.link, cells, now);
        !cells.is_empty()
    }

    fn events(&mut self) -> Vec<EngineEvent> {
        std::iter::from_fn(|| self.engine.poll_event()).collect()
    }
}

impl JoinedEngines {
    fn new(parameters: Parameters) -> JoinedEngines {
        let (mut client, mut service, now) = (CircuitEnd::new(1), CircuitEnd::new(2), clock::now());
        let keys = &std::array::from_fn(|index| index as u8);
        let arrival = ClientArrival { service: ServiceKey::named("site"), at: now, effort: 0 };
        let (cookie, answer) = (&[0; 20], &[0; 64]);
        let rendezvous = Rendezvous { cookie, answer, keys, parameters, streams_max: 2, arrival };
        service.engine.join_client(service.circuit, &rendezvous, now).expect("it is unused");
        client.engine.join_service(client.circuit, keys, &parameters, now).expect("it is unused");
        JoinedEngines { client, service, now }
    }

    fn settle(&mut self) {
        self.now += Duration::from_millis(10);
        let JoinedEngines { client, service, now } = self;
        while client.send(service, *now) | service.send(client, *now) {}
    }

    /// Returns both ends of a stream whose BEGIN the service has not answered yet.
    fn begin(&mut self) -> (StreamKey, StreamKey) {
        let ours = self.client.engine.begin(self.client.circuit, 8080, self.now).expect("open");
        self.settle();
        let Some(EngineEvent::Begin { stream, port: 8080, .. }) = self.service.events().pop()
        else {
            panic!("the service has no BEGIN");
        };
        (ours, stream)
    }

    fn open(&mut self) -> (StreamKey, StreamKey) {
        let (ours, theirs) = self.begin();
        assert_eq!(self.client.engine.connected(ours), Err(StreamError::Blocked));
        self.service.engine.accept(theirs, self.now).expect("it is open");
        self.settle();
        assert_eq!(self.client.events().last(), Some(&EngineEvent::Writable(ours)));
        assert_eq!(self.client.engine.connected(ours), Ok(()));
        (ours, theirs)
    }

    /// Carries `bytes` from the service to the client, or with `is_upload` the other way.
    fn carry(&mut self, (ours, theirs): (StreamKey, StreamKey), bytes: usize, is_upload: bool) {
        let sent = Vec::from_iter((0..bytes).map(|index| (index % 251) as u8));
        let (mut written, mut received, mut buffer) = (0, Vec::new(), vec![0; 1 << 20]);
        for _ in 0..1000 {
            let mut ends = [(&mut self.service.engine, theirs), (&mut self.client.engine, ours)];
            ends.rotate_left(is_upload.into());
            let [(writer, from), (reader, to)] = ends;
            written += writer.write(from, &sent[written..], self.now).unwrap_or(0);
            let length = reader.read(to, &mut buffer, self.now).unwrap_or(0);
            received.extend_from_slice(&buffer[..length]);
            self.settle();
        }
        assert!(received == sent, "{} of {bytes} bytes", received.len());
    }
}

#[test]
fn bytes_pass_both_ways_and_the_services_end_follows_them() {
    for parameters in [VEGAS, FIXED] {
        let mut joined = JoinedEngines::new(parameters);
        let (ours, theirs) = joined.open();
        joined.carry((ours, theirs), 1_000_000, true);
        joined.carry((ours, theirs), 1_000_000, false);
        joined.service.engine.end(theirs, reason::DONE, joined.now);
        joined.settle();
        assert_eq!(joined.client.engine.read(ours, &mut [0], joined.now), Ok(0));
    }
}

#[test]
fn a_refusal_has_its_reason_and_a_late_answer_harms_no_other_stream() {
    let mut joined = JoinedEngines::new(VEGAS);
    let other = joined.open();
    let (refused, theirs) = joined.begin();
    joined.service.engine.end(theirs, reason::RESOURCELIMIT, joined.now);
    joined.settle();
    let refusal = Err(StreamError::Ended(reason::RESOURCELIMIT));
    assert_eq!(joined.client.engine.connected(refused), refusal);
    let (given_up, theirs) = joined.begin();
    joined.client.engine.end(given_up, reason::MISC, joined.now);
    joined.now += Duration::from_secs(10 * limits::HALF_CLOSED_SECONDS);
    joined.service.engine.accept(theirs, joined.now).expect("it is open");
    joined.service.engine.write(theirs, b"late", joined.now).expect("it is open");
    assert!(joined.service.send(&mut joined.client, joined.now));
    joined.carry(other, 100_000, false);
}

#[test]
fn a_stream_that_is_not_read_stalls_no_other_and_only_it_is_evicted() {
    let mut joined = JoinedEngines::new(VEGAS);
    let (other, (unread, theirs)) = (joined.open(), joined.open());
    // As C tor does with the bytes that it has read, the service sends on after the XOFF.
    let mut written = 0;
    for _ in 0..1000 {
        let stream = joined.service.engine.streams.get_mut(theirs.0).expect("it is open");
        let _ = stream.flow.signal(Signal::Xon(0), VEGAS.vegas.as_ref(), joined.now);
        let bytes = &vec![0; 3 * limits::AFTER_XOFF_BYTES_MAX - written];
        written += joined.service.engine.write(theirs, bytes, joined.now).unwrap_or(0);
        joined.settle();
    }
    assert_eq!(written, 3 * limits::AFTER_XOFF_BYTES_MAX);
    joined.client.engine.set_memory_bytes_max(2 * limits::AFTER_XOFF_BYTES_MAX);
    let evicted = joined.client.engine.read(unread, &mut [0], joined.now);
    assert_eq!(evicted, Err(StreamError::Closed(CloseCause::Memory)));
    joined.carry(other, 1_000_000, false);
    let ended = joined.service.engine.write(theirs, b"more", joined.now);
    assert_eq!(ended, Err(StreamError::Ended(reason::MISC)));
}

#[test]
fn a_service_that_breaks_the_protocol_loses_the_circuit() {
    use CloseCause::{NoStream, Unexpected};
    for (command, is_open, id_offset, data, cause) in [
        (command::BEGIN, true, 0, &b":80\0"[..], Unexpected),
        (command::CONNECTED, true, 0, b"", Unexpected),
        (command::DATA, false, 0, b"early", Unexpected),
        (command::END, true, 1, &[reason::DONE], NoStream),
    ] {
        let mut joined = JoinedEngines::new(VEGAS);
        let (ours, _) = if is_open { joined.open() } else { joined.begin() };
        let stream = joined.client.engine.streams.get(ours.0).expect("it is open").id + id_offset;
        let CircuitEnd { engine, circuit, .. } = &mut joined.service;
        let peer = client(&mut engine.circuits, *circuit).expect("it is joined");
        if command == command::DATA {
            peer.window.note_queued(1);
        }
        peer.queue_message(&Message { command, stream, data }, &mut engine.memory);
        engine.schedule(*circuit, joined.now);
        joined.service.send(&mut joined.client, joined.now);
        let closed = EngineEvent::Closed(joined.client.circuit, cause);
        assert!(joined.client.events().contains(&closed), "{command}");
    }
}
