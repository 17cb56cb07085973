//! The figures that streams leave in the status of their backends.

use std::net::Ipv6Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use nix::sched::{CloneFlags, unshare};
use rustbalance_status::BackendState;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::EndReason;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::serve::refused;
use super::support::{begin, listen, port_80, serve, soon};
use crate::ServiceProxy;
use crate::config::{BackendAddress, PortConfig, PortTarget};

/// Sends a request of four bytes to a new backend, which sends `answer` and closes.
async fn proxy_after(answer: &[u8]) -> Arc<ServiceProxy> {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    assert!(proxy.status()[0].untried);
    let (begun, mut client, _) = begin(80);
    client.write_all(b"ping").await.expect("the pipe has room");
    let served = serve(&proxy, begun, &Arc::new(InstanceCounters::default()));
    let (mut backend, _) = soon(listener.accept()).await.expect("the proxy connects");
    soon(backend.read_exact(&mut [0; 4])).await.expect("the request arrives");
    backend.write_all(answer).await.expect("the proxy reads");
    drop(backend);
    soon(served).await.expect("no panic");
    proxy
}

#[tokio::test]
async fn an_answered_stream_leaves_its_times_and_bytes() {
    let proxy = proxy_after(b"pong!").await;
    let backend = proxy.status().remove(0);
    assert!(!backend.untried && backend.last_error.is_none(), "{backend:?}");
    assert_eq!((backend.bytes_in_total, backend.bytes_out_total), (4, 5));
    assert_eq!(backend.connect_times.count(), 1);
    assert_eq!(backend.first_byte_times.count(), 1);
    let answers = proxy.answers();
    assert_eq!((answers.answered_total, answers.unanswered_total), (1, 0));
    assert!(answers.last_at.is_some());
}

#[tokio::test]
async fn a_backend_that_accepts_and_sends_nothing_serves_no_client_and_stays_up() {
    let proxy = proxy_after(b"").await;
    assert_eq!(proxy.status()[0].unanswered_total, 1);
    let answers = proxy.answers();
    assert_eq!((answers.answered_total, answers.unanswered_total, answers.last_at), (0, 1, None));
    assert_eq!(proxy.status()[0].state, BackendState::Up);
}

#[tokio::test]
async fn a_backend_that_closes_before_the_request_has_failed_its_client() {
    let (listener, address) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    let (begun, _client, _) = begin(80);
    let served = serve(&proxy, begun, &Arc::new(InstanceCounters::default()));
    drop(soon(listener.accept()).await.expect("the proxy connects"));
    soon(served).await.expect("no panic");
    let backend = proxy.status().remove(0);
    assert_eq!((backend.unanswered_total, proxy.answers().unanswered_total), (1, 1));
    assert!(backend.last_error.is_some_and(|error| error.contains("closed it without an answer")));
    assert!(backend.unchecked && backend.reached_at.is_some());
}

#[test]
fn a_backend_on_ipv6_is_down_on_a_machine_without_it() {
    let without_ipv6 = || {
        // A new namespace has no address, not even on loopback.
        if let Err(refused) = unshare(CloneFlags::CLONE_NEWNET) {
            return rustbalance_types::testing::skipped(format!("no namespace: {refused}"));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let address = BackendAddress::Tcp((Ipv6Addr::LOCALHOST, 8080).into());
        let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
        let reason = runtime.expect("a runtime").block_on(refused(&proxy, 80));
        let backend = proxy.status().remove(0);
        assert_eq!((reason, backend.state), (EndReason::ConnectRefused, BackendState::Down));
        assert!(backend.last_error.is_some_and(|error| error.contains("IPv6 is off")));
    };
    std::thread::spawn(without_ipv6).join().expect("no panic");
}

#[tokio::test]
async fn the_built_in_page_counts_as_an_answer() {
    let proxy = ServiceProxy::for_tests(vec![PortConfig::new(80, PortTarget::Hello)]);
    let (begun, mut client, _) = begin(80);
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.expect("the pipe has room");
    soon(serve(&proxy, begun, &Arc::new(InstanceCounters::default()))).await.expect("no panic");
    assert_eq!(proxy.answers().answered_total, 1);
}

#[tokio::test]
async fn the_status_has_the_error_of_a_socket_that_cannot_be_reached() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("app.sock");
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![BackendAddress::Unix(path.clone())])]);
    let set_mode = |mode| {
        let permissions = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(directory.path(), permissions).expect("it is ours");
    };
    set_mode(0o000);
    // Root may enter the directory, and finds no socket there.
    let expected = std::os::unix::net::UnixStream::connect(&path).expect_err("no socket");
    refused(&proxy, 80).await;
    set_mode(0o700);
    let backend = proxy.status().remove(0);
    assert_eq!(backend.last_error, Some(format!("refused: {expected}")));
    assert!(!backend.untried && backend.last_error_at.is_some(), "{backend:?}");
}
