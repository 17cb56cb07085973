//! The benchmark of introductions for `rustbalance speed`: measures how many introductions all
//! cores together can refuse, and how many they can accept. It uses no network, but runs a
//! service's real code: the proof-of-work queue, the replay checks, and the dispatcher that picks a
//! core for each client.
//!
//! The simulated clients run in the same threads as the service. Their time is not counted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_types::clock;
use tor_bytes::Writeable as _;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_hscrypto::Subcredential;
use tor_linkspec::{EncodedLinkSpec, LinkSpecType};

use crate::admission::accept::accept;
use crate::admission::client::IntroductionError;
use crate::config::PowSettings;
use crate::intro_point::backlog::Backlog;
use crate::intro_point::{Introduction, PointKeys};
use crate::limits::{INTRODUCTIONS_BATCH, POW_QUEUE_MIN};
use crate::rendezvous_request::point::RendezvousPoint;
use crate::simulated_client::{introduce2, parse_introduce2};
use crate::{Instances, Service, ServiceSettings};

/// Dummy subcredentials, one for each of two time periods. No key here is secret.
const SUBCREDENTIALS: [[u8; 32]; 2] = [[1; 32], [2; 32]];

/// The introductions that one thread has handled.
#[derive(Clone, Copy, Debug, Default)]
pub struct IntroductionCount {
    /// The number of introductions.
    pub count: u64,
    /// The time that the service took for them.
    pub time: Duration,
}

/// The benchmark has failed: an introduction was not accepted or refused as expected.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("an introduction had another outcome than expected")]
pub struct IntroductionFailed;

/// A service with proof of work, an instance for each thread, and no network.
pub struct MeasuredService(Arc<Service>);

impl MeasuredService {
    /// Returns a service whose proof-of-work queue is full of clients that have sent no solution.
    ///
    /// # Errors
    /// [`IntroductionFailed`].
    pub fn flooded(threads: u16) -> Result<MeasuredService, IntroductionFailed> {
        let service = MeasuredService::new(threads, 1);
        let keys = PointKeys::generate();
        let backlog = Backlog::new(&Arc::default());
        let message = new_introduce2(&keys)?;
        for _ in 0..POW_QUEUE_MIN.div_ceil(INTRODUCTIONS_BATCH) {
            service.receive(0, &backlog, &keys, &[&message; INTRODUCTIONS_BATCH])?;
        }
        Ok(service)
    }

    /// Returns a service whose proof-of-work queue lets clients through so fast that none waits.
    pub fn unlimited(threads: u16) -> MeasuredService {
        MeasuredService::new(threads, 1_000_000)
    }

    /// Sends introductions to an instance of a [flooded](Self::flooded) service, which refuses
    /// them. Stops at the time `until`.
    ///
    /// # Errors
    /// [`IntroductionFailed`].
    pub fn refuse(
        &self,
        instance: usize,
        until: Instant,
    ) -> Result<IntroductionCount, IntroductionFailed> {
        let keys = PointKeys::generate();
        let backlog = Backlog::new(&self.0.table.local_instances()[instance].counters);
        // The service does not record refused messages, so one message can be reused.
        let message = new_introduce2(&keys)?;
        let start = clock::now();
        let mut count = 0;
        while count == 0 || clock::now() < until {
            self.receive(instance, &backlog, &keys, &[&message; INTRODUCTIONS_BATCH])?;
            count += INTRODUCTIONS_BATCH as u64;
        }
        let time = clock::since(start);
        let refused = self.0.pow.as_ref().map_or(0, |pow| pow.status().trimmed_total);
        (refused >= count).then_some(IntroductionCount { count, time }).ok_or(IntroductionFailed)
    }

    /// Sends introductions of new clients to an instance, which accepts them. The instance also
    /// answers the clients that the dispatcher assigns to it. Stops at the time `until`.
    ///
    /// `build_circuit` performs the handshakes of one rendezvous circuit, and returns the time that
    /// the service's side took.
    ///
    /// # Errors
    /// [`IntroductionFailed`].
    pub fn serve(
        &self,
        instance: usize,
        until: Instant,
        build_circuit: impl Fn() -> Option<Duration>,
    ) -> Result<IntroductionCount, IntroductionFailed> {
        let pow = self.0.pow.as_ref().ok_or(IntroductionFailed)?;
        let local = &self.0.table.local_instances()[instance];
        let keys = PointKeys::generate();
        let backlog = Backlog::new(&local.counters);
        let mut total = IntroductionCount::default();
        while total.count == 0 || clock::now() < until {
            let message = new_introduce2(&keys)?;
            let start = clock::now();
            self.receive(instance, &backlog, &keys, &[&message])?;
            pow.dispatch_queued(&self.0.dispatcher, &accept_any_point, usize::MAX, start);
            total.time += clock::since(start);
            while let Some(request) = local.rendezvous.try_recv() {
                total.time += build_circuit().ok_or(IntroductionFailed)?;
                let start = clock::now();
                request.client.into_parts().ok_or(IntroductionFailed)?;
                total.time += clock::since(start);
                total.count += 1;
            }
        }
        local.set_alive(false);
        Ok(total)
    }

    fn new(threads: u16, queue_rate: u32) -> MeasuredService {
        let pow =
            PowSettings { enabled: true, queue_rate: Some(queue_rate), queue_burst: queue_rate };
        let settings = ServiceSettings { pow, ..ServiceSettings::new("speed") };
        let service = Instances::new(threads, threads).create_service(
            settings,
            Vec::new(),
            Arc::default(),
            None,
        );
        service.subcredentials.set(SUBCREDENTIALS.map(Subcredential::from).to_vec());
        service.table.local_instances().iter().for_each(|local| local.set_alive(true));
        MeasuredService(service)
    }

    /// Handles INTRODUCE2 `messages` as if they had arrived at an introduction point: queues them
    /// in `backlog`, takes them out again, and verifies them with `accept`.
    fn receive(
        &self,
        instance: usize,
        backlog: &Backlog,
        keys: &Arc<PointKeys>,
        messages: &[&Vec<u8>],
    ) -> Result<(), IntroductionFailed> {
        let now = clock::now();
        for message in messages {
            let message = parse_introduce2(message).ok_or(IntroductionFailed)?;
            backlog.add(Introduction { keys: Arc::clone(keys), message, arrived: now });
        }
        let batch = backlog.take(messages.len(), now);
        let outcomes = accept(self.0.acceptor(), instance, &accept_any_point, &batch, now);
        if outcomes.iter().all(Result::is_ok) { Ok(()) } else { Err(IntroductionFailed) }
    }
}

/// Accepts every rendezvous point, because the benchmark has no directory to check against.
fn accept_any_point(_: &RendezvousPoint) -> Result<(), IntroductionError> {
    Ok(())
}

/// Returns the INTRODUCE2 message of a new client that sends no proof-of-work solution.
fn new_introduce2(point: &PointKeys) -> Result<Vec<u8>, IntroductionFailed> {
    let specifiers =
        [(LinkSpecType::ORPORT_V4, 6), (LinkSpecType::RSAID, 20), (LinkSpecType::ED25519ID, 32)]
            .map(|(kind, bytes)| EncodedLinkSpec::new(kind, vec![1; bytes]));
    let key = OnionKey::NtorOnionKey([9; 32].into());
    let payload = IntroduceHandshakePayload::new(rand::random(), key, specifiers.to_vec(), None);
    let mut plaintext = Vec::new();
    payload.write_onto(&mut plaintext).map_err(|_| IntroductionFailed)?;
    Ok(introduce2(point, SUBCREDENTIALS[0].into(), &plaintext))
}
