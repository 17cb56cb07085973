//! Streams of several circuits that wait for one backend.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::EndReason;
use rustbalance_types::sync::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpListener, TcpStream};

use super::support::{Fate, begin, listen, port_80, serve, soon};
use crate::config::{BackendConfig, PortConfig, PortTarget};
use crate::{ServiceProxy, limits};

/// A client whose first byte is the number of its circuit.
async fn client(proxy: &Arc<ServiceProxy>, circuit: u8) -> (DuplexStream, Arc<Mutex<Fate>>) {
    let (begun, mut client, fate) = begin(80);
    let counters = Arc::new(InstanceCounters::default());
    drop(serve(proxy, begun.of_circuit(circuit.into()), &counters));
    client.write_all(&[circuit]).await.expect("there is room");
    (client, fate)
}

/// The circuit of the stream that gets the backend's next place, and the connection.
async fn next(listener: &TcpListener) -> (u8, TcpStream) {
    let (mut connection, _) = soon(listener.accept()).await.expect("a stream comes");
    let mut circuit = [0];
    soon(connection.read_exact(&mut circuit)).await.expect("it says which");
    (circuit[0], connection)
}

/// Wait until so many streams wait.
async fn queued(proxy: &ServiceProxy, count: u32) {
    let waits = async {
        while proxy.status()[0].queued != count {
            tokio::task::yield_now().await;
        }
    };
    soon(waits).await;
}

#[tokio::test]
async fn where_one_circuit_waits_with_1024_streams_anothers_only_stream_is_served_next() {
    let most = limits::BACKEND_QUEUE_DEFAULT;
    let (listener, address) = listen().await;
    let one = BackendConfig { connections_max: Some(1), ..address.into() };
    let target = PortTarget::Backends(vec![one]);
    let queue_timeout = Duration::from_secs(120);
    let proxy =
        ServiceProxy::for_tests(vec![PortConfig { target, queue_timeout, ..port_80(Vec::new()) }]);
    // One has the place, and the queue is full.
    let mut greedy = vec![client(&proxy, 1).await];
    let (who, first) = next(&listener).await;
    assert_eq!(who, 1);
    for _ in 0..most {
        greedy.push(client(&proxy, 1).await);
    }
    queued(&proxy, most).await;
    drop(first);
    let (who, second) = next(&listener).await;
    assert_eq!(who, 1);
    greedy.push(client(&proxy, 1).await);
    queued(&proxy, most).await;
    // The other is let in, the greedy circuit's newest is refused, and no other of its streams.
    let (_other, fate) = client(&proxy, 2).await;
    let refused = |fate: &Mutex<Fate>| fate.lock().rejected;
    let goes = async {
        while proxy.status()[0].queue_refused_total == 0 {
            tokio::task::yield_now().await;
        }
    };
    soon(goes).await;
    drop(second);
    let (who, _third) = next(&listener).await;
    assert_eq!((who, refused(&fate)), (2, None));
    let gone: Vec<_> = greedy.iter().filter_map(|(_, fate)| refused(fate)).collect();
    assert_eq!(gone, [EndReason::ResourceLimit]);
    queued(&proxy, most - 1).await;
}
