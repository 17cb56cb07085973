//! What HAProxy was used for: backends that die and come back, that are taken out by hand, that
//! have a queue; and a real HAProxy behind us that reads the circuit from the PROXY header.

use kit::{Config, Json as _, Process, Signal, Value, assert_has, fresh_user, send_signal};

use crate::scene::{Site, Steps as _, c_tor, circuit_of, client, haproxy_that_says, start};

const CHECKS: &str = "check = { path = '/who', interval_s = 1 }";

/// Returns the name of the nginx that answers each of `requests`.
fn answers(service: &Process, requests: usize) -> Vec<String> {
    (0..requests).map(|_| service.page(&fresh_user(), 80, "/who")).collect()
}

/// Waits until the backend of this address is in a state and meets a condition; returns its status.
#[track_caller]
fn wait_for(service: &Process, address: &str, state: &str, is: impl Fn(&Value) -> bool) -> Value {
    let is = |one: &&Value| one["address"] == address && one["state"] == state && is(one);
    service.wait_until(address, 30, || service.main()["backends"].list().iter().find(is).cloned())
}

#[test]
fn a_backend_that_dies_or_is_taken_out_costs_no_request() {
    let sites = ["one", "two"].map(Site::named);
    let [one, two] = sites.each_ref().map(Site::address);
    let service = start(&Config::new().backends([&one, &two]).port(CHECKS));
    wait_for(&service, &two, "up", |_| true);
    let both = answers(&service, 6);
    assert_eq!(both.iter().filter(|name| *name == "one").count(), 3, "{both:?}");

    assert_eq!(service.ask(["backend", "drain", &two]), format!("{two} gets no new stream"));
    assert_eq!(answers(&service, 3), ["one"; 3]);
    assert_has(&service.ask("backend list"), &["draining"]);
    service.ask(["backend", "ready", &two]);
    service.run("backend ready 127.0.0.1:1").fails(1, &["there is no such backend as 127.0.0.1:1"]);

    send_signal(sites[0].nginx.pid, Signal::SIGKILL);
    assert_eq!(answers(&service, 4), ["two"; 4]);
    wait_for(&service, &one, "down", |backend| {
        backend["check"].as_str().is_some_and(|check| check.starts_with("refused: "))
    });
    service.wait_for_log("the backend is down", 15);
}

#[test]
fn a_real_haproxy_reads_the_circuit_from_both_versions_of_the_header() {
    let address = haproxy_that_says("%[src] %[src_port] %[dst_port] %[fc_pp_unique_id]");
    let port = |number, version| {
        format!(
            "[[service.port]]\nvirtual = {number}\nbackends = ['{address}']\n\
             proxy_protocol = '{version}'\ncheck.path = '/'"
        )
    };
    let service = start(&Config::new().with(port(81, "v1")).with(port(82, "v2")));
    let read = |user: &str, port| {
        Vec::from_iter(service.page(user, port, "/").split(' ').map(String::from))
    };
    let (first, second) = (fresh_user(), fresh_user());
    for port in [81, 82] {
        let [seen, again, other] = [&first, &first, &second].map(|user| read(user, port));
        assert_eq!(seen, again, "one circuit is one address");
        assert_ne!(seen[0], other[0]);
        let (instance, serial) = circuit_of(&seen[0]);
        assert_eq!(seen[1..3], [(serial & 0xffff).to_string(), port.to_string()]);
        match port {
            82 => assert_eq!(seen[3], format!("{instance}/{serial}")),
            _ => assert!(seen[3].is_empty() || seen[3] == "-", "{seen:?}"),
        }
    }

    let id = read(&second, 81).remove(0);
    assert!(service.ask(format!("circuit ban {id} --for 600")).ends_with(" is banned for 600 s"));
    client().fetch(&service.onion, 81, "/", &second).expect_err("the circuit is banned");
    let circuits = service.main()["circuits"].take();
    assert_eq!([&circuits["banned"], &circuits["refused_banned_total"]], [1, 1]);
    service.ask(["circuit", "forget", &id]);
    assert_eq!(read(&second, 81)[0], id, "the circuit has stayed");

    // A ban ends with its circuit, and the same client comes over another one.
    let id = read(&first, 81).remove(0);
    service.ask(format!("circuit ban {id} --for 600"));
    assert_eq!(service.main()["circuits"]["banned"], 1);
    assert!(service.ask(["circuit", "close", &id]).ends_with(" is closed"));
    service.wait_for_main("the ban is over", 60, |main| main["circuits"]["banned"] == 0);
    service.run(["circuit", "ban", &id]).fails(1, &["no such circuit is open"]);
    service.wait_until("another circuit", 60, || {
        let answer = client().fetch(&service.onion, 81, "/", &first);
        answer.is_ok_and(|answer| !answer.body.starts_with(id.as_bytes()))
    });
    service.run(["circuit", "close", &id]).fails(1, &["there is no open circuit"]);
    // Health checks carry a PROXY header of their own, and are answered.
    assert_eq!(wait_for(&service, &address, "up", |_| true)["check"], "ok");
}

#[test]
fn streams_beyond_a_backends_connections_wait_and_are_served() {
    let site = Site::named("one");
    let address = site.address();
    let backend = format!("{{ address = '{address}', connections_max = 1 }}");
    let service = start(&Config::new().backends([backend]).port("queue_timeout_s = 60"));
    let silent = service.open();
    wait_for(&service, &address, "up", |backend| backend["open"] == 1);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(answers(&service, 1), ["one"]));
        wait_for(&service, &address, "up", |backend| backend["queued"] == 1);
        drop(silent);
    });
    let after = wait_for(&service, &address, "up", |backend| backend["open"] == 0);
    assert_eq!(after["queue_refused_total"], 0);
}

#[test]
fn another_onion_service_is_a_backend_and_stands_in_no_log() {
    let site = Site::named("far");
    let hash = site.add("body", 300_000);
    let far = c_tor(8080, &site.address(), "");
    far.wait_reachable(client(), 8080).expect("C tor publishes");
    let address = format!("{}:8080", far.hostname);
    let service = start(&Config::new().backends([&address]).port(CHECKS));
    assert_eq!(answers(&service, 4), ["far"; 4]);
    assert_eq!(service.expect(client().fetch_fresh(&service.onion, 80, "/body")).sha256(), hash);
    wait_for(&service, &address, "up", |backend| backend["check"] == "ok");
    service.ask(["backend", "maintenance", &address]);
    client().fetch_fresh(&service.onion, 80, "/who").expect_err("the backend is taken out");
    let log = service.log();
    assert!(log.contains("backend command: ") && !log.contains(&far.hostname), "{log}");
}
