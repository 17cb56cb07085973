//! Clients that take the memory of a process with a small budget: those that take most lose it.

use std::io::{Read as _, Write as _};

use kit::{Client, Config, Json as _, Process, assert_lacks, echo, echoes, fresh_user, reaches};

use crate::common::{at_once, new_client, secs, small_lab};

/// What arti logs when its own quota for queues is reached.
const QUOTA_REACHED: &str = "reclamation started";

/// Port 80 echoes, and port 9 sends for as long as the client receives.
fn config() -> Config {
    let flood = kit::backend(|mut stream| while stream.write_all(&[0; 4096]).is_ok() {});
    Config::new().backends([echo()]).add_port(9, flood)
}

/// Sets `memory_max`, and a log level for [`QUOTA_REACHED`].
fn with_budget(config: Config, max_bytes: u64) -> Config {
    let level = "warn,rustbalance=info,tor_netdir=error,tor_memquota=info";
    config.set("memory_max", format!("{max_bytes} B")).set("log.level", level)
}

fn memory(service: &Process, field: &str) -> u64 {
    service.status()["memory"][field].number()
}

#[test]
fn near_the_memory_budget_new_clients_are_refused_and_the_largest_circuits_close() {
    let lab = small_lab();
    let client = &new_client(&lab, "memory");
    // So that the budget is above the least one, whatever a circuit costs.
    let config = config().fault("memory:20000000");
    let held = {
        let service = config.start(&lab);
        assert!(reaches(client, &service.onion), "{}", service.log());
        memory(&service, "held_bytes")
    };
    // Room for some clients below the 90 % at which new ones are refused.
    let service = with_budget(config, (held + 6_000_000) / 9 * 10).start(&lab);
    let impatient = client.clone().with_timeout(secs(10));
    let (mut users, mut open, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    // Filling that room takes hundreds of clients, one after another: minutes on a busy machine.
    service.wait_until("new clients are refused", 900, || {
        let user = fresh_user();
        if let Ok(stream) = impatient.stream(&service.onion, 80, &user) {
            open.push(stream);
            users.push(user);
        }
        memory(&service, "refused_total") > 0
    });
    // The clients that are there take more, and read nothing of it.
    let mut users = users.iter().cycle();
    service.wait_until("circuits are closed for want of memory", 240, || {
        let user = users.next().expect("somebody was served");
        unread.extend(impatient.stream(&service.onion, 9, user).ok());
        memory(&service, "circuits_closed_total") > 0
    });
    let opened = open.len();
    // All at once: each second that passes may close more.
    let are_open = at_once(open, |mut stream| echoes(&mut stream, 5));
    let survived = are_open.iter().filter(|is_open| **is_open).count();
    println!("{survived} of {opened} are open");
    assert_lacks(&service.log(), &[QUOTA_REACHED]);
    assert!((1..opened).contains(&survived), "{}", service.report());
    drop(unread);
    // The circuits that are left open may well hold more than the limit for new clients.
    leave(client);
    // A C tor relay that is told at once to destroy two circuits which share their next relay sends
    // the second DESTROY only with its next cell to that relay: a new client causes one.
    service.wait_until("nobody is refused", 180, || {
        let refuses = service.status()["memory"]["refusing"] == true;
        if refuses {
            drop(impatient.stream(&service.onion, 80, &fresh_user()));
        }
        !refuses
    });
    service.wait_until("new clients are served", 60, || reaches(client, &service.onion));
}

/// Proves that a client with many streams that hold no data cuts no other client off. arti's quota
/// counts 32 KiB and more for each, which is more than the whole budget here.
#[test]
fn idle_streams_within_the_memory_budget_close_no_link() {
    const MAX_BYTES: u64 = 96 << 20;
    let lab = small_lab();
    let client = new_client(&lab, "idle");
    let service = with_budget(config(), MAX_BYTES).start(&lab);
    let open = |port, user: &str| service.expect(client.stream(&service.onion, port, user));
    let (mut bystander, mut download, mut idle) = (open(80, "rests"), open(9, "loads"), Vec::new());
    for number in 0..MAX_BYTES / (32 << 10) {
        idle.push(open(80, &format!("idle-{}", number / 1000)));
        // So that cells wait in the queue of the link.
        service.expect(download.read_exact(&mut [0; 4096]));
    }
    println!("{} idle streams: {}", idle.len(), service.status()["memory"]);
    assert!(echoes(&mut bystander, 5), "{}", service.log());
    assert_lacks(&service.log(), &[QUOTA_REACHED]);
}

/// Closes every circuit of the client, as when its user ends it.
fn leave(client: &Client) {
    let mut control = client.control().expect("tor answers");
    let circuits = control.command("GETINFO circuit-status").expect("tor knows its circuits");
    let numbers = circuits.iter().flat_map(|text| text.lines());
    let numbers = numbers.filter_map(|line| line.split(' ').next()?.parse::<u32>().ok());
    let closed =
        numbers.filter(|number| control.command(&format!("CLOSECIRCUIT {number}")).is_ok());
    assert!(closed.count() > 0, "{circuits:?}");
}
