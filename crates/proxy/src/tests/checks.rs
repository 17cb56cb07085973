//! Health checks against real sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use rustbalance_status::{BackendState, BackendStatus};
use rustbalance_types::stream::EndReason;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::serve::refused;
use super::support::{closed_port, listen, port_80, soon};
use crate::config::{BackendAddress, CheckConfig, CheckRequest, PortConfig, ProxyProtocol};
use crate::status::BackendCommand;
use crate::{ServiceProxy, health};

/// A quick check.
pub(super) fn check(request: CheckRequest) -> CheckConfig {
    let (interval, timeout) = (Duration::from_millis(20), Duration::from_millis(500));
    CheckConfig { rise: 2, fall: 2, ..CheckConfig::new(request, interval, timeout) }
}

/// A proxy whose backend is checked, and the task that checks it.
fn checked(
    address: BackendAddress,
    request: CheckRequest,
    proxy_protocol: Option<ProxyProtocol>,
) -> Arc<ServiceProxy> {
    let check = Some(check(request));
    let config = PortConfig { check, proxy_protocol, ..port_80(vec![address]) };
    let proxy = ServiceProxy::for_tests(vec![config]);
    tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    proxy
}

/// The status of the backend once `is` is true of it.
pub(super) async fn once(
    proxy: &ServiceProxy,
    is: impl Fn(&BackendStatus) -> bool,
) -> BackendStatus {
    soon(async {
        loop {
            let status = proxy.status().remove(0);
            if is(&status) {
                return status;
            }
            tokio::task::yield_now().await;
        }
    })
    .await
}

#[tokio::test]
async fn a_proxy_is_watched_by_one_of_those_who_are_told_to() {
    let (_listener, address) = listen().await;
    let proxy = checked(address, CheckRequest::Tcp, None);
    once(&proxy, |status| status.check.is_some()).await;
    soon(health::watch(Arc::downgrade(&proxy))).await;
}

#[tokio::test]
async fn a_backend_that_misses_a_check_is_in_doubt_before_it_is_down() {
    let (listener, address) = listen().await;
    let unchecked = ServiceProxy::for_tests(vec![port_80(vec![address.clone()])]);
    let check = Some(CheckConfig { fall: u32::MAX, ..check(CheckRequest::Tcp) });
    let proxy = ServiceProxy::for_tests(vec![PortConfig { check, ..port_80(vec![address]) }]);
    tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    once(&proxy, |status| status.check.as_deref() == Some("ok")).await;
    drop(listener);
    let status = once(&proxy, |_| proxy.are_backends_in_doubt(Duration::ZERO)).await;
    assert_eq!(status.state, BackendState::Up);
    assert!(!proxy.are_backends_in_doubt(Duration::MAX));
    assert!(!unchecked.are_backends_in_doubt(Duration::ZERO));
}

#[tokio::test]
async fn a_backend_that_nobody_listens_on_is_down_and_gets_no_stream() {
    let (bound, address) = closed_port();
    let proxy = checked(address.clone(), CheckRequest::Tcp, None);
    let status = once(&proxy, |status| status.state == BackendState::Down).await;
    assert!(status.check.is_some_and(|check| check.starts_with("refused: ")));
    assert_eq!(refused(&proxy, 80).await, EndReason::ConnectRefused);
    // Streams did not try it; only checks did.
    assert_eq!(proxy.status()[0].failed_total, 0);
    let _listener = bound.listen(8).expect("it is bound");
    let status = once(&proxy, |status| status.state == BackendState::Up).await;
    assert_eq!(status.check.as_deref(), Some("ok"));
    // Without checks, their results are forgotten.
    proxy.set_ports(vec![port_80(vec![address])]);
    assert_eq!(proxy.status()[0].check, None);
}

/// Answer every request with the status that `status` holds; 0: not at all. Gives what the first
/// request was.
async fn answer(listener: TcpListener, status: Arc<AtomicU16>, first: oneshot::Sender<Vec<u8>>) {
    let mut first = Some(first);
    let mut silent = Vec::new();
    while let Ok((mut connection, _)) = listener.accept().await {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            if !matches!(connection.read_buf(&mut head).await, Ok(1..)) {
                break;
            }
        }
        if let Some(first) = first.take() {
            let _ = first.send(head);
        }
        match status.load(Ordering::Relaxed) {
            0 => silent.push(connection),
            status => {
                let text = format!("HTTP/1.1 {status} Whatever\r\nContent-Length: 0\r\n\r\n");
                let _ = connection.write_all(text.as_bytes()).await;
            }
        }
    }
}

#[tokio::test]
async fn http_checks_want_a_good_status_in_time() {
    let (listener, address) = listen().await;
    let status = Arc::new(AtomicU16::new(503));
    let (tell, told) = oneshot::channel();
    tokio::spawn(answer(listener, Arc::clone(&status), tell));
    let request = CheckRequest::Http { path: "/up".to_owned(), host: "app".to_owned() };
    let proxy = checked(address.clone(), request, Some(ProxyProtocol::V1));
    let down = once(&proxy, |status| status.state == BackendState::Down).await;
    assert_eq!(down.check.as_deref(), Some("status 503"));
    let head = String::from_utf8(soon(told).await.expect("a request")).expect("text");
    let (line, request) = head.split_once("\r\n").expect("a line");
    assert!(line.starts_with("PROXY TCP4 127.0.0.1 127.0.0.1 "), "{head}");
    assert!(request.starts_with("GET /up HTTP/1.1\r\nHost: app\r\n"), "{head}");

    status.store(204, Ordering::Relaxed);
    once(&proxy, |status| status.state == BackendState::Up).await;
    status.store(0, Ordering::Relaxed);
    let silent = once(&proxy, |status| status.state == BackendState::Down).await;
    assert_eq!(silent.check.as_deref(), Some("no answer within 500 ms"));

    // A backend in maintenance is not checked; afterwards it is checked again.
    proxy.set_backend_command(&address.to_string(), None, BackendCommand::Maintenance);
    assert_eq!(proxy.status()[0].state, BackendState::Maintenance);
    status.store(200, Ordering::Relaxed);
    proxy.set_backend_command(&address.to_string(), None, BackendCommand::Ready);
    once(&proxy, |status| status.state == BackendState::Up).await;
}

#[tokio::test]
async fn a_bad_request_names_the_key_host_unless_it_is_set() {
    for (host, names_key) in [(crate::limits::CHECK_HOST_DEFAULT, true), ("app", false)] {
        let (listener, address) = listen().await;
        tokio::spawn(answer(listener, Arc::new(AtomicU16::new(400)), oneshot::channel().0));
        let request = CheckRequest::Http { path: "/".to_owned(), host: host.to_owned() };
        let proxy = checked(address, request, None);
        let down = once(&proxy, |status| status.state == BackendState::Down).await;
        let check = down.check.expect("it was checked");
        assert!(
            check.starts_with("status 400") && check.contains("`host`") == names_key,
            "{check}"
        );
    }
}

#[tokio::test]
async fn checks_end_with_their_proxy() {
    let (_bound, address) = closed_port();
    let config = PortConfig { check: Some(check(CheckRequest::Tcp)), ..port_80(vec![address]) };
    let proxy = ServiceProxy::for_tests(vec![config]);
    let watch = tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    once(&proxy, |status| status.check.is_some()).await;
    drop(proxy);
    soon(watch).await.expect("no panic");
}

#[tokio::test]
async fn early_hints_and_headers_that_nobody_should_write_do_not_matter_byte_by_byte() {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        let answer = b"HTTP/1.1 103 Early Hints\r\nLink : </a>\r\n\r\nHTTP/1.1 200\nServer : x\n\n";
        while let Ok((mut connection, _)) = listener.accept().await {
            connection.set_nodelay(true).expect("a TCP socket");
            for byte in answer {
                if connection.write_all(&[*byte]).await.is_err() {
                    break;
                }
                // Where the check reads, this lets it.
                tokio::task::yield_now().await;
            }
            let _ = connection.shutdown().await;
            let _ = connection.read_to_end(&mut Vec::new()).await;
        }
    });
    let request = CheckRequest::Http { path: "/".to_owned(), host: "app".to_owned() };
    let proxy = checked(address, request, None);
    let good = |status: &BackendStatus| status.check.as_deref() == Some("ok");
    once(&proxy, |status| good(status) && status.state == BackendState::Up).await;
}

#[tokio::test]
async fn a_good_check_puts_a_backend_back_that_streams_were_refused_at() {
    let (bound, address) = closed_port();
    let check = CheckConfig { fall: 100, ..check(CheckRequest::Tcp) };
    let config = PortConfig { check: Some(check), ..port_80(vec![address]) };
    let proxy = ServiceProxy::for_tests(vec![config]);
    assert_eq!(refused(&proxy, 80).await, EndReason::ConnectRefused);
    assert_eq!(proxy.status()[0].state, BackendState::Down);
    let _listener = bound.listen(8).expect("it is bound");
    tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    // No stream comes that would find it out.
    let status = once(&proxy, |status| status.state == BackendState::Up).await;
    assert_eq!(status.failed_total, 1);
}

/// Proves that a backend without health checks does not stay down for want of clients.
#[tokio::test]
async fn a_backend_that_is_not_checked_is_found_again_without_a_client() {
    let (bound, address) = closed_port();
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![address])]);
    assert_eq!(refused(&proxy, 80).await, EndReason::ConnectRefused);
    assert_eq!(proxy.status()[0].state, BackendState::Down);
    tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(proxy.status()[0].state, BackendState::Down, "it still refuses");
    let listener = bound.listen(8).expect("it is bound");
    let status = once(&proxy, |status| status.state == BackendState::Up).await;
    assert_eq!((status.failed_total, status.check), (1, None));
    soon(listener.accept()).await.expect("it was asked");
}

#[tokio::test]
async fn a_check_counts_as_an_answer_only_if_the_backend_has_sent_one() {
    let (_listener, address) = listen().await;
    let proxy = checked(address, CheckRequest::Tcp, None);
    once(&proxy, |status| status.check.as_deref() == Some("ok")).await;
    assert_eq!(proxy.request_counts().answers_total, 0);

    let (listener, address) = listen().await;
    let request = CheckRequest::Http { path: "/".to_owned(), host: "localhost".to_owned() };
    let proxy = checked(address, request, None);
    let (mut backend, _) = soon(listener.accept()).await.expect("the check connects");
    backend.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("the check reads");
    once(&proxy, |status| status.check.as_deref() == Some("ok")).await;
    assert_eq!(proxy.request_counts().answers_total, 1);
}
