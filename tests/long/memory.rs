//! Clients that take the memory of a process with a small budget: those that take most lose it.

use std::io::{Read, Write};

use rustbalance_lab::{Lab, Size, backend, wait_until};
use support::service::{Service, Spec, echo, reaches};

/// What arti logs when its own quota for queues is reached.
const QUOTA_REACHED: &str = "reclamation started";

/// The top of a configuration with this `memory_max`, and a log level for [`QUOTA_REACHED`].
fn budget(max_bytes: u64) -> String {
    let level = "warn,rustbalance=info,tor_netdir=error,tor_memquota=info";
    format!("memory_max = \"{max_bytes} B\"\nlog.level = {level:?}")
}

/// A backend that sends for as long as the client receives. Ends with the test's process.
fn flood() -> String {
    backend(|mut stream| while stream.write_all(&[0; 4096]).is_ok() {}).expect("loopback has ports")
}

#[test]
fn near_the_memory_budget_new_clients_are_refused_and_the_largest_circuits_close() {
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = &lab.client("memory").expect("a client starts");
    let service_lines = format!("[[service.port]]\nvirtual = 9\nbackends = [\"{}\"]", flood());
    // So that the budget is above the least one, whatever a circuit costs.
    let fault = Some("memory:20000000".to_owned());
    let spec = Spec { backends: vec![echo()], service_lines, fault, ..Spec::default() };
    let memory = |service: &Service| service.status()["memory"].clone();
    let held = {
        let service = Service::start(&lab, &spec);
        assert!(reaches(client, &service.onion), "{}", service.log());
        memory(&service)["held_bytes"].as_u64().expect("Linux tells")
    };
    // Room for some clients below the 90 % at which new ones are refused.
    let max = (held + 6_000_000) / 9 * 10;
    let service = Service::start(&lab, &Spec { top_lines: budget(max), ..spec });
    let impatient = client.clone().with_timeout(std::time::Duration::from_secs(10));
    let (mut users, mut open, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    // Filling that room takes hundreds of clients, one after another: minutes on a busy machine.
    wait_until("new clients are refused", 900, || {
        let user = rustbalance_lab::client::fresh_user();
        if let Ok(stream) = impatient.stream(&service.onion, 80, &user) {
            open.push(stream);
            users.push(user);
        }
        (memory(&service)["refused_total"].as_u64() > Some(0)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {}\n{}", memory(&service), service.log()));
    // The clients that are there take more, and read nothing of it.
    let mut turn = users.iter().cycle();
    wait_until("circuits are closed for want of memory", 240, || {
        let user = turn.next().expect("somebody was served");
        unread.extend(impatient.stream(&service.onion, 9, user).ok());
        (memory(&service)["circuits_closed_total"].as_u64() > Some(0)).then_some(())
    })
    .unwrap_or_else(|error| panic!("{error}: {}\n{}", memory(&service), service.log()));
    let opened = open.len();
    let survived = still_open(open);
    println!("{survived} of {opened} are open");
    assert!(!service.log().contains(QUOTA_REACHED), "{}", service.log());
    assert!(
        (1..opened).contains(&survived),
        "{survived} of {opened} are open: {}\n{}",
        memory(&service),
        service.log()
    );
    drop(unread);
    // The circuits that are left open may well hold more than the limit for new clients.
    leave(client);
    let refuses = || memory(&service)["refusing"] == true;
    // A C tor relay that is told at once to destroy two circuits which share their next relay sends
    // the second DESTROY only with its next cell to that relay: a new client causes one.
    let ask = || drop(impatient.stream(&service.onion, 80, &rustbalance_lab::client::fresh_user()));
    wait_until("nobody is refused", 180, || {
        (!refuses()).then_some(()).or_else(|| {
            ask();
            None
        })
    })
    .unwrap_or_else(|error| panic!("{error}: {}\n{}", memory(&service), service.log()));
    wait_until("new clients are served", 60, || reaches(client, &service.onion).then_some(()))
        .unwrap_or_else(|error| panic!("{error}: {}\n{}", memory(&service), service.log()));
}

/// Proves that a client with many streams that hold no data cuts no other client off. arti's quota
/// counts 32 KiB and more for each, which is more than the whole budget here.
#[test]
fn idle_streams_within_the_memory_budget_close_no_link() {
    const MAX_BYTES: u64 = 96 << 20;
    let lab = Lab::shared(Size::Small).expect("a lab can be had");
    let client = &lab.client("idle").expect("a client starts");
    let service_lines = format!("[[service.port]]\nvirtual = 9\nbackends = [\"{}\"]", flood());
    let top_lines = budget(MAX_BYTES);
    let spec = Spec { backends: vec![echo()], service_lines, top_lines, ..Spec::default() };
    let service = Service::start(&lab, &spec);
    let open = |port, user: &str| {
        let stream = client.stream(&service.onion, port, user);
        stream.unwrap_or_else(|error| panic!("{error:#}\n{}", service.log()))
    };
    let (bystander, mut download, mut idle) = (open(80, "rests"), open(9, "loads"), Vec::new());
    for number in 0..MAX_BYTES / (32 << 10) {
        idle.push(open(80, &format!("idle-{}", number / 1000)));
        // So that cells wait in the queue of the link.
        download
            .read_exact(&mut [0; 4096])
            .unwrap_or_else(|error| panic!("{error} beside {number} streams\n{}", service.log()));
    }
    println!("{} idle streams: {}", idle.len(), service.status()["memory"]);
    assert_eq!(still_open(vec![bystander]), 1, "{}", service.log());
    assert!(!service.log().contains(QUOTA_REACHED), "{}", service.log());
}

/// How many of these streams answer. All at once: each second that passes may close more.
fn still_open(open: Vec<impl Read + Write + Send>) -> usize {
    std::thread::scope(|scope| {
        let answers = open.into_iter().map(|mut stream| {
            scope.spawn(move || {
                stream.write_all(b"hello")?;
                stream.read_exact(&mut [0; 5])
            })
        });
        let answers: Vec<_> = answers.collect();
        answers.into_iter().filter_map(|one| one.join().expect("no panic").ok()).count()
    })
}

/// Close every circuit of the client, as when its user ends it.
fn leave(client: &rustbalance_lab::Client) {
    let mut control = client.control().expect("tor answers");
    let circuits = control.command("GETINFO circuit-status").expect("tor knows its circuits");
    let numbers = circuits.iter().flat_map(|text| text.lines());
    let numbers = numbers.filter_map(|line| line.split(' ').next()?.parse::<u32>().ok());
    let closed =
        numbers.filter(|number| control.command(&format!("CLOSECIRCUIT {number}")).is_ok());
    assert!(closed.count() > 0, "{circuits:?}");
}
