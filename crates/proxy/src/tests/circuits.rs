//! Limits of circuits, and the effects of verdicts.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::{CircuitId, EndReason};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::checks::once;
use super::serve::refused;
use super::support::{begin, listen, port_80, serve, soon};
use crate::config::{
    BackendAddress, BackendConfig, CircuitLimits, OverLimit, PortConfig, PortTarget, Rate, Verdict,
};
use crate::{ServiceProxy, StreamOutcome};

/// The circuit of every stream that tests begin.
const CIRCUIT: CircuitId = CircuitId { instance: 0, serial: 1 };
/// Longer than a test takes.
const LONG: Duration = Duration::from_secs(3600);

/// A proxy whose port 80 has a backend for each of these verdicts.
fn proxy(backends: Vec<(BackendAddress, Verdict)>) -> Arc<ServiceProxy> {
    let backend = |(address, lane): (BackendAddress, Verdict)| BackendConfig {
        lane,
        ..BackendConfig::from(address)
    };
    let target = PortTarget::Backends(backends.into_iter().map(backend).collect());
    ServiceProxy::for_tests(vec![PortConfig { target, ..port_80(Vec::new()) }])
}

#[tokio::test]
async fn each_verdict_has_backends_of_its_own() {
    let ((normal, at_normal), (preferred, at_preferred), (banned, at_banned)) =
        (listen().await, listen().await, listen().await);
    let proxy = proxy(vec![
        (at_normal, Verdict::Normal),
        (at_preferred, Verdict::Preferred),
        (at_banned, Verdict::Banned),
    ]);
    let counters = Arc::new(InstanceCounters::default());
    for (verdict, listener) in
        [(Verdict::Normal, normal), (Verdict::Preferred, preferred), (Verdict::Banned, banned)]
    {
        assert!(proxy.set_verdict(CIRCUIT, verdict, LONG));
        for _ in 0..3 {
            let (begun, _client, _fate) = begin(80);
            let served = serve(&proxy, begun, &counters);
            soon(listener.accept()).await.expect("it comes here");
            served.abort();
        }
    }
    assert_eq!((proxy.circuits().preferred, proxy.circuits().banned), (0, 1));
}

#[tokio::test]
async fn without_such_backends_the_preferred_are_as_others_and_the_banned_are_refused() {
    let (listener, address) = listen().await;
    let proxy = proxy(vec![(address, Verdict::Normal)]);
    let counters = Arc::new(InstanceCounters::default());
    assert!(proxy.set_verdict(CIRCUIT, Verdict::Preferred, LONG));
    let (begun, _client, _fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    soon(listener.accept()).await.expect("it comes here");
    served.abort();
    assert!(proxy.set_verdict(CIRCUIT, Verdict::Banned, LONG));
    assert_eq!(refused(&proxy, 80).await, EndReason::ResourceLimit);
    assert_eq!(proxy.circuits().refused_banned_total, 1);
    assert!(proxy.set_verdict(CIRCUIT, Verdict::Normal, LONG));
    let (begun, _client, _fate) = begin(80);
    let served = serve(&proxy, begun, &counters);
    soon(listener.accept()).await.expect("it comes here");
    served.abort();
}

#[tokio::test]
async fn a_circuit_that_begins_too_many_streams_is_refused_and_counted() {
    let (_listener, address) = listen().await;
    let proxy = proxy(vec![(address, Verdict::Normal)]);
    let streams = Some(Rate { per_second: 1, burst: 2 });
    proxy.set_circuit_limits(CircuitLimits { streams, ..CircuitLimits::default() });
    let counters = Arc::new(InstanceCounters::default());
    let served: Vec<_> = (0..2)
        .map(|_| {
            let (begun, client, _fate) = begin(80);
            (serve(&proxy, begun, &counters), client)
        })
        .collect();
    while counters.streams_open() < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(refused(&proxy, 80).await, EndReason::ResourceLimit);
    assert_eq!(proxy.circuits().refused_rate_total, 1);
    served.into_iter().for_each(|(task, _client)| task.abort());
}

#[tokio::test]
async fn a_circuit_that_sends_too_much_ends_as_it_was_configured() {
    for over in [OverLimit::End, OverLimit::Close] {
        let (listener, address) = listen().await;
        let proxy = proxy(vec![(address, Verdict::Normal)]);
        let bytes = Some(Rate { per_second: 1000, burst: 100_000 });
        proxy.set_circuit_limits(CircuitLimits { bytes, over, ..CircuitLimits::default() });
        let counters = Arc::new(InstanceCounters::default());
        let (begun, mut client, fate) = begin(80);
        let served = serve(&proxy, begun, &counters);
        let (mut backend, _) = soon(listener.accept()).await.expect("it comes here");
        client.write_all(&[1; 50_000]).await.expect("half of it may pass");
        soon(backend.read_exact(&mut [0; 50_000])).await.expect("it passes");
        let _ = client.write_all(&[1; 100_000]).await;
        assert_eq!(soon(served).await.expect("no panic"), StreamOutcome::OverLimit);
        assert_eq!(proxy.circuits().ended_bytes_total, 1);
        let fate = fate.lock();
        // Where this process cannot close the circuit, its stream is aborted.
        assert_eq!(fate.aborted, Some(EndReason::ResourceLimit));
    }
}

#[tokio::test]
async fn a_verdict_spares_open_streams_and_their_end_spares_the_circuit_and_its_new_lane() {
    let ((normal, at_normal), (banned, at_banned)) = (listen().await, listen().await);
    let target = PortTarget::Backends(vec![
        BackendConfig { connections_max: Some(1), ..at_normal.into() },
        BackendConfig { lane: Verdict::Banned, ..at_banned.into() },
    ]);
    let proxy = ServiceProxy::for_tests(vec![PortConfig { target, ..port_80(Vec::new()) }]);
    let counters = Arc::new(InstanceCounters::default());
    let (begun, mut client, fate) = begin(80);
    let open = serve(&proxy, begun, &counters);
    let (mut backend, _) = soon(normal.accept()).await.expect("it comes here");
    let (begun, _client, _fate) = begin(80);
    let waiting = serve(&proxy, begun, &counters);
    once(&proxy, |backend| backend.queued == 1).await;

    assert!(proxy.set_verdict(CIRCUIT, Verdict::Banned, LONG));
    client.write_all(b"on").await.expect("the pipe has room");
    soon(backend.read_exact(&mut [0; 2])).await.expect("the stream goes on");
    assert_eq!(proxy.end_streams(CircuitId { serial: 33, ..CIRCUIT }), 0);
    assert_eq!(proxy.end_streams(CIRCUIT), 2);
    assert_eq!(soon(open).await.expect("no panic"), StreamOutcome::OverLimit);
    let refusal = StreamOutcome::Refused(EndReason::ResourceLimit);
    assert_eq!(soon(waiting).await.expect("no panic"), refusal);
    assert!(soon(backend.read(&mut [0])).await.is_err(), "the backend finds a reset");
    assert_eq!(fate.lock().aborted, Some(EndReason::ResourceLimit));
    assert_eq!(proxy.circuits().ended_operator_total, 2);

    let (begun, mut client, _fate) = begin(80);
    let _served = serve(&proxy, begun, &counters);
    let (mut backend, _) = soon(banned.accept()).await.expect("it comes here");
    client.write_all(b"on").await.expect("the pipe has room");
    soon(backend.read_exact(&mut [0; 2])).await.expect("the new stream is served");
}
