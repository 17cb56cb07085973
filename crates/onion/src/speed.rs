//! Measures how fast the cores together refuse and accept introductions, for `rustbalance speed`.
//! Runs in memory, through one service's real queue, replay caches, cookies and dispatcher.
//!
//! Only the service's time counts, not the time of the simulated clients in the same threads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tor_bytes::Writeable as _;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_hscrypto::Subcredential;
use tor_linkspec::{EncodedLinkSpec, LinkSpecType};

use crate::config::PowSettings;
use crate::intro::accept::accept;
use crate::intro::client::IntroductionError;
use crate::intro_point::backlog::Backlog;
use crate::intro_point::{Introduction, PointKeys};
use crate::limits::POW_QUEUE_MIN;
use crate::rendezvous::session::{introduce2, parsed};
use crate::rendezvous_request::point::RendezvousPoint;
use crate::{Instances, Service, ServiceSettings};

/// The subcredentials of two live periods. No key here is secret.
const PERIODS: [[u8; 32]; 2] = [[1; 32], [2; 32]];

/// The introductions that one thread has handled.
#[derive(Clone, Copy, Debug, Default)]
pub struct IntroductionCount {
    /// The number of introductions.
    pub count: u64,
    /// The time that the service took for them.
    pub time: Duration,
}

/// The service does not work on this machine.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("an introduction had another outcome than expected")]
pub struct IntroductionFailed;

impl From<IntroductionError> for IntroductionFailed {
    fn from(_: IntroductionError) -> IntroductionFailed {
        IntroductionFailed
    }
}

/// A service with proof of work, an instance for each thread, and no network.
pub struct MeasuredService(Arc<Service>);

impl MeasuredService {
    /// Returns a service whose queue is full of unpaid clients.
    ///
    /// # Errors
    /// [`IntroductionFailed`].
    pub fn flooded(threads: u16) -> Result<MeasuredService, IntroductionFailed> {
        let service = MeasuredService::new(threads, 1);
        let keys = PointKeys::generate();
        let backlog = Backlog::new(&Arc::default());
        let message = new_client(&keys)?;
        (0..POW_QUEUE_MIN).try_for_each(|_| service.receive(0, &backlog, &keys, &message))?;
        Ok(service)
    }

    /// Returns a service whose queue rate is too high to delay any client.
    pub fn unlimited(threads: u16) -> MeasuredService {
        MeasuredService::new(threads, 1_000_000)
    }

    /// Makes an instance of a [flooded](Self::flooded) service refuse introductions until `until`.
    ///
    /// # Errors
    /// [`IntroductionFailed`].
    pub fn refuse(
        &self,
        instance: usize,
        until: Instant,
    ) -> Result<IntroductionCount, IntroductionFailed> {
        let keys = PointKeys::generate();
        let backlog = Backlog::new(&self.0.local_instances()[instance].counters);
        // The service does not record refused messages, so one message can be reused.
        let message = new_client(&keys)?;
        let begun = Instant::now();
        let mut count = 0;
        while count == 0 || Instant::now() < until {
            self.receive(instance, &backlog, &keys, &message)?;
            count += 1;
        }
        let time = begun.elapsed();
        let refused = self.0.pow.as_ref().map_or(0, |pow| pow.status().trimmed_total);
        (refused >= count).then_some(IntroductionCount { count, time }).ok_or(IntroductionFailed)
    }

    /// Makes an instance accept new clients, and answer the clients that are handed to it, until
    /// `until`. `build_circuit` does a circuit's handshakes, and returns the service's time for
    /// them.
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
        let local = &self.0.local_instances()[instance];
        let keys = PointKeys::generate();
        let backlog = Backlog::new(&local.counters);
        let mut total = IntroductionCount::default();
        while total.count == 0 || Instant::now() < until {
            let message = new_client(&keys)?;
            let begun = Instant::now();
            self.receive(instance, &backlog, &keys, &message)?;
            pow.hand_out(&self.0.dispatcher, &accept_any_point, usize::MAX, begun);
            total.time += begun.elapsed();
            while let Some(request) = local.rendezvous.try_recv() {
                total.time += build_circuit().ok_or(IntroductionFailed)?;
                let begun = Instant::now();
                request.client.into_parts().ok_or(IntroductionFailed)?;
                total.time += begun.elapsed();
                total.count += 1;
            }
        }
        local.set_alive(false);
        Ok(total)
    }

    fn new(threads: u16, queue_rate: u32) -> MeasuredService {
        let pow = PowSettings { enabled: true, queue_rate, queue_burst: queue_rate };
        let settings = ServiceSettings { pow, ..ServiceSettings::new("speed") };
        let service = Instances::new(threads, threads).create_service(
            settings,
            Vec::new(),
            Arc::default(),
            None,
        );
        service.subcredentials.set(PERIODS.map(Subcredential::from).to_vec());
        service.local_instances().iter().for_each(|local| local.set_alive(true));
        MeasuredService(service)
    }

    /// Passes a message through the backlog and `accept`, as if it had arrived on a point's
    /// circuit.
    fn receive(
        &self,
        instance: usize,
        backlog: &Backlog,
        keys: &Arc<PointKeys>,
        message: &[u8],
    ) -> Result<(), IntroductionFailed> {
        let now = Instant::now();
        let message = parsed(message).ok_or(IntroductionFailed)?;
        backlog.add(Introduction { keys: Arc::clone(keys), message, arrived: now });
        let introduction = backlog.take(now).ok_or(IntroductionFailed)?;
        Ok(accept(self.0.acceptor(), instance, &accept_any_point, &introduction, now)?)
    }
}

/// Accepts every rendezvous point, because the benchmark has no directory to check against.
fn accept_any_point(_: &RendezvousPoint) -> Result<(), IntroductionError> {
    Ok(())
}

/// Returns the INTRODUCE2 of a new client without a solution.
fn new_client(point: &PointKeys) -> Result<Vec<u8>, IntroductionFailed> {
    let specifiers =
        [(LinkSpecType::ORPORT_V4, 6), (LinkSpecType::RSAID, 20), (LinkSpecType::ED25519ID, 32)]
            .map(|(kind, bytes)| EncodedLinkSpec::new(kind, vec![1; bytes]));
    let key = OnionKey::NtorOnionKey([9; 32].into());
    let payload = IntroduceHandshakePayload::new(rand::random(), key, specifiers.to_vec(), None);
    let mut plaintext = Vec::new();
    payload.write_onto(&mut plaintext).map_err(|_| IntroductionFailed)?;
    Ok(introduce2(point, PERIODS[0].into(), &plaintext))
}
