//! The programs that RustBalance is compared with, as the lab starts them: OnionBalance over two C
//! tor onion services, HAProxy behind those, nginx behind that. They have to serve.

use kit::{LabOptions, Signal, clock, eventually, free_address, send_signal};
use rustbalance_lab::ClientCheck;

use crate::common::{full, new_client, own_lab, random_bytes, website};

#[test]
fn onionbalance_c_tor_haproxy_and_nginx_serve_one_page_together() {
    let lab = own_lab(full());
    let client = new_client(&lab, "test");
    let page = random_bytes(100_000);
    let (nginx, front) = (website(&lab, &[("page", &page)]).address, free_address());
    let haproxy = lab.haproxy(&format!(
        "defaults\n  mode tcp\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n\
         listen web\n  bind {front}\n  server nginx {nginx}\n"
    ));
    let haproxy = haproxy.expect("HAProxy starts");
    let ports = [(80, front.to_string())];
    let (balance, services) = lab.onionbalance(2, &ports).expect("OnionBalance starts");
    assert_eq!(services.len(), 2);
    assert!(services.iter().all(|one| one.hostname != balance.hostname));
    let fetch = || client.fetch_fresh(&balance.hostname, 80, "/page");
    assert!(eventually("OnionBalance has published", 240, || fetch().ok()).body == page);
    send_signal(haproxy.pid, Signal::SIGKILL);
    fetch().expect_err("HAProxy is gone and the page came all the same");
}

#[test]
fn the_control_of_client_processes_finds_only_the_one_that_is_stuck() {
    let lab = own_lab(LabOptions::hourly());
    let clients = ["well", "stuck"].map(|name| new_client(&lab, name));
    let begun = clock::now();
    let check = ClientCheck::start(&lab, &clients).expect("both work");
    let mut tor = clients[1].control().expect("tor answers");
    let before = begun..clock::now();
    tor.command("SETCONF DisableNetwork=1").expect("tor has the option");
    let stuck = || Some(check.stuck_during(&(begun..clock::now()))).filter(|count| *count > 0);
    assert_eq!(eventually("a process is stuck", 90, stuck), 1);
    assert_eq!(check.stuck_during(&before), 0);
}
