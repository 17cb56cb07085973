//! Serves a client after its introduction: builds a circuit to the rendezvous point that the client
//! chose, and carries the client's streams over it. See rend-spec-v3, sections 3.3 and 4.
//!
//! 1. `dispatch` puts the client's request into the queue of an instance, which runs on one core.
//!    Or it passes the request to another node of the cluster ([`referral`]).
//! 2. The request waits for a *build slot*: a core builds at most
//!    [`limits::RENDEZVOUS_BUILDING_MAX`] circuits at a time. `build_slots` decides which builds
//!    are abandoned for newer requests.
//! 3. [`CircuitAttempts`] builds the circuit.
//! 4. A [`session`] serves the streams until the circuit closes. A core keeps as many circuits open
//!    as fit into its share of the memory; `service::eviction` closes circuits to make room.

mod build_slots;
mod core_choice;
pub(crate) mod dispatch;
pub mod referral;
pub(crate) mod session;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustbalance_runtime::{self as runtime, Mailbox};
use rustbalance_tor::attempts::{BuildTimes, CircuitAttempts};
use rustbalance_tor::circuits::CircuitError;
use rustbalance_tor::engine::{ClientArrival, RefusalCounter, ServiceKey};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::stack::native::pool_engine;
use rustbalance_types::clock;
use tor_hscrypto::RendCookie;
use tor_linkspec::OwnedCircTarget;
use tor_linkspec::verbatim::VerbatimLinkSpecCircTarget;
use tor_netdir::{NetDir, Timeliness};

use self::build_slots::{BuildSlot, BuildSlots};
use self::dispatch::Dispatcher;
use self::session::{ClientCircuitError, RendezvousCircuit, ServeStream, Session, StreamLimit};
use crate::config::ServiceSettings;
use crate::defence::Defence;
use crate::instance_table::LocalInstance;
use crate::limits;
use crate::rendezvous_request::RendezvousRequest;

/// The state that the rendezvous tasks of one instance share.
pub(crate) struct RendezvousContext {
    pub(crate) settings: ServiceSettings,
    /// Gives the service's clients their share of a congested link.
    pub(crate) service_key: ServiceKey,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) defence: Arc<Defence>,
    /// The instance, with its queue of requests and its counters.
    pub(crate) local: Arc<LocalInstance>,
    /// How long recent builds took, which decides when a build counts as late.
    pub(crate) build_times: BuildTimes,
}

/// Why a rendezvous failed. Counted; logged at debug, since clients can cause all of these.
#[derive(Debug, thiserror::Error)]
enum RendezvousError {
    /// No circuit can end at this rendezvous point. Only a request from another node fails with
    /// this error. This node checks the points of its own clients before it queues their requests.
    #[error("unusable rendezvous point")]
    BadPoint,
    /// Clients choose this rendezvous point too often, and `[defence]` refuses such points.
    #[error("overused rendezvous point")]
    Overused,
    /// The request waited so long that the client has given up by now.
    #[error("waited too long for a core")]
    TooLate,
    /// The link is overloaded, and new circuits have had their part of it.
    #[error("turned away from an overloaded link")]
    TurnedAway,
    #[error(transparent)]
    Circuit(#[from] ClientCircuitError),
    /// The build was abandoned to free its slot for a newer request.
    #[error("given up for a newer one")]
    GivenUp,
    /// An authorized client was revoked since this introduction, and all circuits were closed.
    #[error("disconnected while it was being built")]
    Disconnected,
    /// The attempts together, or the last one, took too long.
    #[error("no circuit to the rendezvous point in time")]
    Timeout,
}

/// Serves the requests in one instance's queue, for as long as the future is polled.
pub(crate) async fn run(
    context: Arc<RendezvousContext>,
    pool: &CircuitPool,
    serve: &impl ServeStream,
) {
    let local = &context.local;
    let slots = BuildSlots::new(context.settings.rendezvous_building_max, &local.counters);
    // Record whether our own (native) circuit engine builds the circuits, rather than arti.
    if let Some(engine) = pool_engine(pool) {
        local.circuits.set_native();
        engine.report_ready_stems(&local.entry.ready_stems);
    }
    let counting = serve.clone();
    let on_refusal: RefusalCounter = Arc::new(move || counting.note_stream_limit());
    loop {
        let mut request = local.rendezvous.recv().await;
        let open_guard = local.counters.open_rendezvous();
        // Counts the client as new ("young") until its first stream has ended; see `Session::run`.
        let new_client_guard = local.counters.young_rendezvous();
        let were_slots_full = slots.are_all_taken();
        let slot = slots.take().await;
        if were_slots_full {
            request = skip_stale_requests(request, &local.rendezvous, |stale| {
                note_failed(&context, stale.cookie, &RendezvousError::GivenUp);
            });
        }
        let context = Arc::clone(&context);
        let serve = serve.clone();
        let streams_max = context.settings.streams_per_circuit_max;
        let limit = StreamLimit {
            streams_max,
            closes_circuit: serve.closes_circuits(),
            on_refusal: Arc::clone(&on_refusal),
        };
        let received = request.received;
        let connecting = connect_in_time(Arc::clone(&context), pool.clone(), request, limit, slot);
        // Boxed: the task lives as long as the session, and would otherwise keep the memory of this
        // large future.
        let connecting = Box::pin(connecting);
        runtime::spawn(async move {
            let Some(session) = connecting.await else { return };
            let RendezvousContext { settings, defence, local, dispatcher, .. } = &*context;
            let is_spared = || dispatcher.is_spared(received);
            session
                .run(local, &settings.defence, defence, new_client_guard, is_spared, &serve)
                .await;
            drop(open_guard);
        });
    }
}

/// Runs [`connect`] with a time limit. Counts the outcome, and releases the slot.
async fn connect_in_time(
    context: Arc<RendezvousContext>,
    pool: CircuitPool,
    mut request: RendezvousRequest,
    limit: StreamLimit,
    slot: BuildSlot,
) -> Option<Session> {
    if !request.tag_write.allows_serving().await {
        context.local.counters.note_replay_refused();
        return None;
    }
    let cookie = request.cookie;
    let received = request.received;
    let deadline = Duration::from_millis(limits::RENDEZVOUS_BUILD_MS_MAX);
    let built = runtime::timeout(deadline, connect(&context, &pool, request, limit, &slot)).await;
    drop(slot);
    let built = built.unwrap_or(Err(RendezvousError::Timeout));
    let built = built.and_then(|session| {
        if context.dispatcher.is_disconnected(received) {
            return Err(RendezvousError::Disconnected);
        }
        Ok(session)
    });
    let session = built.inspect_err(|error| note_failed(&context, cookie, error)).ok()?;
    context.local.counters.note_rendezvous();
    context.local.counters.rendezvous_times.note(clock::since(received));
    Some(session)
}

/// Returns the request that gets the next slot. That is `request`, if it is so recent that its
/// client probably still waits. Otherwise takes requests from `queue` until one is recent enough or
/// none is left, and returns the newest. The other requests are passed to `on_skipped`.
///
/// Without this skipping, an overloaded core would give each slot to a client that has already
/// left.
fn skip_stale_requests(
    mut request: RendezvousRequest,
    queue: &Mailbox<RendezvousRequest>,
    mut on_skipped: impl FnMut(RendezvousRequest),
) -> RendezvousRequest {
    while clock::since(request.received) > Duration::from_millis(limits::INTRODUCTIONS_IN_ORDER_MS)
        && let Some(mut queued) = queue.try_recv()
    {
        // The queue is not sorted by arrival: an overloaded core decrypts the newest first.
        if queued.received > request.received {
            std::mem::swap(&mut request, &mut queued);
        }
        on_skipped(queued);
    }
    request
}

/// Counts a failed rendezvous and forgets its cookie, so that the client may retry with it.
fn note_failed(context: &RendezvousContext, cookie: RendCookie, error: &RendezvousError) {
    let local = &context.local;
    local.counters.note_rendezvous_failed();
    match error {
        RendezvousError::Circuit(error) if error.is_throttled() => {
            local.counters.note_rendezvous_throttled();
        }
        RendezvousError::TurnedAway => local.counters.note_rendezvous_turned_away(),
        RendezvousError::GivenUp => local.counters.note_rendezvous_given_up(),
        _ => {}
    }
    context.dispatcher.cookies.forget(&cookie.into());
    tracing::debug!(instance = local.number(), "rendezvous: {error}");
}

/// Builds the circuit, adds the client as its last hop, and sends RENDEZVOUS1.
async fn connect(
    context: &RendezvousContext,
    pool: &CircuitPool,
    request: RendezvousRequest,
    limit: StreamLimit,
    slot: &BuildSlot,
) -> Result<Session, RendezvousError> {
    if clock::since(request.received) > Duration::from_millis(limits::RENDEZVOUS_WAIT_MS_MAX) {
        return Err(RendezvousError::TooLate);
    }
    let service = context.service_key;
    // Proof of work already limits the rate of the clients that pay.
    if request.effort == 0 && pool_engine(pool).is_some_and(|engine| !engine.admit_client(service))
    {
        return Err(RendezvousError::TurnedAway);
    }
    let netdir = pool.directory().netdir(Timeliness::Timely).map_err(setup_error)?;
    let target = request.point.target(&netdir).ok_or(RendezvousError::BadPoint)?;
    let defence_settings = &context.settings.defence;
    let is_overused =
        context.defence.note_point(&netdir, &target, defence_settings.rendezvous_use_ratio);
    if is_overused && defence_settings.closes_overused {
        return Err(RendezvousError::Overused);
    }
    let is_direct = context.settings.single_onion.is_some() && netdir.by_ids(&target).is_some();
    let arrived = request.received;
    let build_times = &context.build_times;
    let circuit = tokio::select! {
        circuit = build(pool, &netdir, &target, is_direct, arrived, slot, build_times) => circuit?,
        () = slot.given_up() => return Err(RendezvousError::GivenUp),
    };
    drop(netdir);
    let RendezvousRequest { client, congestion_control, cookie, effort, .. } = request;
    let arrival = ClientArrival { service, at: arrived, effort };
    Ok(circuit.join_client(client, congestion_control, cookie, limit, arrival).await?)
}

/// Wraps an error that occurred before a circuit engine (ours or arti's) was asked to build.
fn setup_error(error: impl Into<CircuitError>) -> ClientCircuitError {
    ClientCircuitError::Circuit(error.into())
}

/// Builds a circuit to the rendezvous point of a client whose introduction arrived at `arrived`.
/// With `is_direct` (single onion mode) the first attempt uses no guard, so it skips the guards'
/// rate limit.
async fn build(
    pool: &CircuitPool,
    netdir: &Arc<NetDir>,
    target: &VerbatimLinkSpecCircTarget<OwnedCircTarget>,
    is_direct: bool,
    arrived: Instant,
    slot: &BuildSlot,
    build_times: &BuildTimes,
) -> Result<RendezvousCircuit, RendezvousError> {
    let skips_rate_limit = &AtomicBool::new(is_direct);
    let wait_for_rate_limit = || async move {
        if !skips_rate_limit.swap(false, Ordering::Relaxed) {
            pool.client_turn(arrived).await.map_err(setup_error)?;
        }
        Ok(())
    };
    let build = |number: u32| async move {
        if number > 0 {
            tracing::debug!(number, "another attempt at a rendezvous circuit");
            slot.note_failed();
        }
        let timeout = Duration::from_millis(limits::RENDEZVOUS_ATTEMPT_MS_MAX);
        let begun = clock::now();
        let building = RendezvousCircuit::build(pool, netdir, target, is_direct && number == 0);
        let built = runtime::timeout(timeout, building);
        let circuit = built.await.map_err(|_| RendezvousError::Timeout)??;
        build_times.note(clock::since(begun));
        Ok(circuit)
    };
    let retries = netdir.params().hs_service_rendezvous_failures_max.into();
    let is_before_point = |error: &RendezvousError| match error {
        RendezvousError::Circuit(error) => error.is_before_point(),
        _ => false,
    };
    let late_after = build_times.late_after();
    CircuitAttempts { retries, late_after, wait_for_rate_limit, build, is_before_point }
        .first_built()
        .await
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;

    use super::{Mailbox, skip_stale_requests};
    use crate::rendezvous_request::RendezvousRequest;
    use crate::service::tests::Clients;

    #[test]
    fn a_slot_that_was_waited_for_goes_to_a_client_that_still_waits_or_to_the_newest() {
        let mut clients = Clients::new();
        // In the future, so that the ages hold however slowly this test runs.
        let (now, fresh) = (clock::now(), clock::now() + Duration::from_secs(3600));
        let ago = |seconds| now.checked_sub(Duration::from_secs(seconds)).expect("enough uptime");
        let mut choose = |arrivals: &[Instant]| {
            let (queue, mut skipped) = (Mailbox::new(8), 0);
            for &received in arrivals {
                queue.push(RendezvousRequest { received, ..clients.next() }).expect("at most 8");
            }
            let first = queue.try_recv().expect("a request was pushed");
            (skip_stale_requests(first, &queue, |_| skipped += 1).received, skipped, queue.len())
        };
        assert_eq!(choose(&[fresh, ago(5)]), (fresh, 0, 1));
        assert_eq!(choose(&[ago(9), ago(5), fresh, fresh]), (fresh, 2, 1));
        assert_eq!(choose(&[ago(3), ago(10), ago(5)]), (ago(3), 2, 0));
    }
}
