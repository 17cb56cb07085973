//! Visitors that behave as browsers do.

use std::time::Duration;

use rustbalance_load::{Browser, Failure, Plan, Report, limits, run_browsers};

use crate::loops::Unobserved;
use crate::server::{HELLO, Server, plan};

/// Three pages with twenty assets each.
fn browser() -> Browser {
    let assets = vec!["/hello".parse().expect("a path"); 20];
    Browser { assets, pages: 3, pause: Duration::ZERO, websocket: None, download: None }
}

async fn ten_visitors(server: &Server, browser: Browser) -> Report {
    let plan = Plan { clients: 2, requests: 10, ..plan(&[server], 80, "/hello") };
    run_browsers(plan, browser, &mut Unobserved, std::future::pending()).await.expect("a run")
}

#[tokio::test]
async fn a_visitor_keeps_one_circuit_and_six_connections_but_for_a_cancelled_download() {
    let server = Server::start().await;
    let report =
        ten_visitors(&server, Browser { download: "/big".parse().ok(), ..browser() }).await;
    assert_eq!((report.succeeded, report.failed, report.circuits_new), (30, 0, 10));
    assert_eq!((server.different_users(), server.users().len(), report.connections), (10, 61, 61));
    assert_eq!(report.bytes, 30 * 21 * HELLO.len() as u64 + limits::DOWNLOAD_BYTES);
}

#[tokio::test]
async fn a_visitor_is_lost_once_if_any_part_of_its_page_fails() {
    let server = Server::start().await;
    let mut broken = browser();
    broken.assets[13] = "/short".parse().expect("a path");
    let report = ten_visitors(&server, broken).await;
    assert_eq!((report.succeeded, report.failed), (0, 10));
    let report =
        ten_visitors(&server, Browser { websocket: "/hello".parse().ok(), ..browser() }).await;
    assert_eq!((report.succeeded, report.failed), (27, 1));
    assert_eq!(report.failures[0].failure, Failure::Status(200));
}
