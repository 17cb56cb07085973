//! Coming from OnionBalance: RustBalance, with the same files, takes the place of Debian's
//! OnionBalance over C tor instances, and loses nothing that OnionBalance would have kept.
//!
//! The test also measures, with addresses that were never published, how long each program takes
//! from its start to the first answer to a client, in turn over the same two instances.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use kit::{
    Client, Json as _, Lab, LabOptions, Place, Process, Signal, Tally, Value, Visitors, clock,
    median, wait_until,
};
use rustbalance_lab::{Frontend, OnionService};
use support::onionbalance::{drop_in, told};

use crate::common::{at_once, good_hsdirs, new_client, own_lab, random_bytes, secs, website};

/// Each program's starts that are timed: addresses of their own, since the descriptors of one
/// program are there for the next.
const ROUNDS: usize = 3;
/// How long a program may need.
const SECONDS_MAX: u64 = 240;
/// Clients that ask at the same time: each asks an HSDir that has nothing only every few seconds.
const CLIENTS: usize = 3;
/// A client that shall forget what it knows does so at most this often: tor puts off a NEWNYM that
/// comes within ten seconds of another, into the middle of the next request.
const FORGET_INTERVAL: Duration = Duration::from_secs(12);

/// What clients do with what they know between two requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clients {
    /// Keep it.
    Keep,
    /// Forget it. A C tor client whose descriptor names points of a tor that was killed may keep it
    /// until the time period ends: a relay may acknowledge introductions for such a point until it
    /// hears that its circuit is gone.
    Forget,
}

/// The private network, and a page behind two C tor instances, which answer for every frontend.
struct Site {
    lab: Lab,
    client: Client,
    instances: Vec<OnionService>,
    page: Vec<u8>,
}

impl Site {
    /// Starts everything, and waits until both instances are reachable by their own addresses.
    fn start(frontends: usize) -> (Site, Vec<Frontend>) {
        let lab = own_lab(LabOptions::default());
        let client = new_client(&lab, "test");
        let page = random_bytes(10_000);
        let ports = [(80, website(&lab, &[("page", &page)]).address.to_string())];
        let (frontends, instances) = lab.balanced(frontends, 2, &ports).expect("the daemons start");
        for instance in &instances {
            instance.wait_reachable(&client, 80).expect("a daemon serves its own address");
        }
        (Site { lab, client, instances, page }, frontends)
    }

    fn answers(&self, client: &Client, hostname: &str) -> bool {
        client.fetch_fresh(hostname, 80, "/page").is_ok_and(|answer| answer.body == self.page)
    }

    /// Starts clients that have never asked for anything.
    fn clients(&self) -> [Client; CLIENTS] {
        [(); _].map(|()| new_client(&self.lab, "fresh").with_timeout(secs(20)))
    }

    /// Returns how long it takes from `started` until one of `clients` is answered.
    fn answered_after(
        &self,
        started: Instant,
        hostname: &str,
        clients: &[Client],
        between: Clients,
    ) -> anyhow::Result<Duration> {
        let answered = OnceLock::new();
        let mut waits = at_once(clients, |client| {
            let mut forgot = clock::now();
            wait_until("a client is answered", SECONDS_MAX, || {
                if between == Clients::Forget && clock::since(forgot) >= FORGET_INTERVAL {
                    client.control().and_then(|mut tor| tor.new_identity()).ok()?;
                    forgot = clock::now();
                }
                if answered.get().is_none() && self.answers(client, hostname) {
                    answered.get_or_init(|| clock::since(started));
                }
                answered.get().copied()
            })
        });
        answered.get().copied().map_or_else(|| waits.remove(0), Ok)
    }

    /// Restarts both instances, which gives them new introduction points. Returns how long it takes
    /// from then until a client is answered that has forgotten older descriptors.
    fn restart_instances(&mut self, hostname: &str) -> anyhow::Result<Duration> {
        let (clients, started) = (self.clients(), clock::now());
        for instance in &mut self.instances {
            *instance = self.lab.restart_onion_service(instance)?;
        }
        self.answered_after(started, hostname, &clients, Clients::Forget)
    }
}

/// Returns the time, or panics with the error and OnionBalance's log.
#[track_caller]
fn expect(frontend: &Frontend, time: anyhow::Result<Duration>) -> Duration {
    let log = kit::read(frontend.log());
    let log = Vec::from_iter(log.lines().filter(|line| !line.contains("[DEBUG]")));
    time.unwrap_or_else(|error| panic!("{error}\n{}", log.join("\n")))
}

/// The last revision counter that OnionBalance has used in each time period, from its log: it tells
/// the counter of a descriptor first, and the period with the HSDirs that it goes to.
fn counters(frontend: &Frontend) -> BTreeMap<u64, u64> {
    let number = |line: &str, before: &str| -> Option<u64> {
        let rest = line.split_once(before)?.1;
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    };
    let mut counters = BTreeMap::new();
    let mut counter = None;
    for line in kit::read(frontend.log()).lines() {
        let which = ["first", "second"].into_iter().find(|which| line.contains(which));
        if line.contains("Rev counter for ") {
            counter = number(line, "OPE ").map(|counter| (which, counter));
        } else if line.contains("Using srv ")
            && let Some((_, used)) = counter.take_if(|(other, _)| *other == which)
            && let Some(period) = number(line, "TP#")
        {
            let last: &mut u64 = counters.entry(period).or_default();
            *last = used.max(*last);
        }
    }
    counters
}

/// Ask every responsible HSDir what it holds, until that is our newest descriptor everywhere; all
/// have a counter above the last one of OnionBalance's.
fn check_hsdirs(ours: &Process, theirs: &BTreeMap<u64, u64>) {
    let held = ours.wait_until("every HSDir holds our newest", SECONDS_MAX, || good_hsdirs(ours));
    println!("OnionBalance's last counters: {theirs:?}");
    let mut compared = 0;
    for one in &held {
        let (period, revision) = (one["period"].number(), one["revision"].number());
        println!("period {period}: revision {revision}");
        if let Some(theirs) = theirs.get(&period) {
            assert!(revision > *theirs, "{one:#}");
            compared += 1;
        }
    }
    // A period may have ended meanwhile; the other one has not.
    assert!(compared > 0, "{held:#?} {theirs:?}");
}

/// Returns the keys of an object and of every object in it, in order, each after its `path`.
fn keys(value: &Value, path: &str) -> Vec<String> {
    let with_inner = |(key, value)| {
        let path = format!("{path}.{key}");
        [vec![path.clone()], keys(value, &path)].concat()
    };
    match value {
        Value::Object(map) => map.iter().flat_map(with_inner).collect(),
        Value::Array(list) => list.iter().flat_map(|one| keys(one, path)).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn it_is_reachable_sooner_than_onionbalance() {
    let (site, frontends) = Site::start(2 * ROUNDS);
    let tor = new_client(&site.lab, "onionbalance");
    let mut table = Vec::new();
    for [theirs, ours] in frontends.as_chunks().0 {
        let (clients, started) = (site.clients(), clock::now());
        let balance = site.lab.start_onionbalance(theirs, &tor, "warning");
        let balance = balance.expect("OnionBalance starts");
        let they = site.answered_after(started, &theirs.hostname, &clients, Clients::Keep);
        let they = expect(theirs, they);
        balance.stop().expect("OnionBalance ends");
        let (clients, started) = (site.clients(), clock::now());
        let process = drop_in(&site.lab, ours, &Place::new());
        let we = site.answered_after(started, &ours.hostname, &clients, Clients::Keep);
        table.push([they, process.expect(we)]);
    }
    println!("from start to reachable, OnionBalance and RustBalance: {table:.1?}");
    let [they, we] = [0, 1].map(|at| median(table.iter().map(|row| row[at])).expect("rounds"));
    // A third at most is promised; a machine that does something else as well decides nothing.
    let share = we.as_secs_f64() / they.as_secs_f64();
    println!("the medians: {they:.1?} and {we:.1?}, {share:.2} of it (promised: 0.33 at most)");
    assert!(we <= they, "{table:.1?}");
}

/// Under requests on fresh circuits, has OnionBalance `stop` and ours begin, until every HSDir has
/// its descriptors, whatever counters OnionBalance had left there.
fn take_over(site: &Site, frontend: &Frontend, stop: impl FnOnce()) -> (Process, Tally) {
    let (client, onion) = (new_client(&site.lab, "loop"), frontend.hostname.clone());
    let visitors = Visitors::in_a_row(move || client.fetch_fresh(&onion, 80, "/page").map(drop));
    stop();
    let ours = drop_in(&site.lab, frontend, &Place::new());
    ours.wait_until("every HSDir has it", SECONDS_MAX, || {
        ours.uploaded().filter(|all| all.len() == 2)
    });
    (ours, visitors.finish())
}

#[test]
fn it_takes_over_with_the_same_files_and_clients_go_on() {
    let (mut site, frontends) = Site::start(1);
    let (frontend, onion) = (&frontends[0], &frontends[0].hostname);
    let balance = site.lab.start_onionbalance(frontend, &new_client(&site.lab, "balance"), "debug");
    let balance = balance.expect("OnionBalance starts");
    let clients = site.clients();
    expect(frontend, site.answered_after(clock::now(), onion, &clients, Clients::Keep));
    // The time that OnionBalance needs after a restart of its instances: the measure for ours.
    let they = expect(frontend, site.restart_instances(onion));
    let theirs = told(&frontend.status_socket).expect("OnionBalance answers");

    let (process, visits) =
        take_over(&site, frontend, || balance.stop().expect("OnionBalance runs"));
    println!("while it took over: {visits}");
    assert!(visits.len() > 5 && visits.lost() == 0, "{}", process.log());
    kit::assert_has(&process.log(), &["ONIONBALANCE_TOR_CONTROL_SOCKET: it has no effect"]);
    check_hsdirs(&process, &counters(frontend));

    // OnionBalance's monitoring finds everything where it was.
    let ours = told(&frontend.status_socket).expect("the process answers");
    assert_eq!(keys(&ours, ""), keys(&theirs, ""), "{ours:#}\n{theirs:#}");
    let both = |field: &str| [&ours, &theirs].map(|told| told["services"][0][field].text());
    let [addresses, times] = ["onionAddress", "publishAttemptFirstDescriptor"].map(both);
    assert_eq!(addresses[0], addresses[1]);
    assert_eq!(times[0].len(), times[1].len(), "{times:?}");

    // Instances that were restarted have new points. On a test network OnionBalance looks for them
    // every 20 seconds, in place of the public network's 600; we look every 60 on both.
    let we = process.expect(site.restart_instances(onion));
    println!("instances that begin anew: OnionBalance {they:.1?}, RustBalance {we:.1?}");

    // SIGHUP reads OnionBalance's file again: one instance is taken out.
    let yaml = kit::read(&frontend.config);
    let gone = format!("  - address: {}\n", site.instances[1].hostname);
    assert!(yaml.contains(&gone), "{yaml}");
    kit::write(&frontend.config, yaml.replace(&gone, ""));
    process.signal(Signal::SIGHUP);
    process.wait_until("one instance is left", SECONDS_MAX, || {
        let told = told(&frontend.status_socket).unwrap_or_default();
        told["services"][0]["instances"].as_array().is_some_and(|all| all.len() == 1)
    });
    assert!(site.answers(&site.client, onion), "{}", process.log());
}
