//! Proof of work with the real timers: beside a C tor service with its defence on, for the
//! service's own visits, and together with Hydra.

mod c_tor_client;

use std::time::Duration;

use kit::{Client, Config, Json as _, Lab, Process, clock, echo, eventually, pause, reaches};
use rustbalance_lab::client::IMPATIENT;
use support::arti_client::ArtiClient;
use support::descriptors::{RENEWAL, wait_for_renewal};
use support::introducer::{Introducer, Meeting};

use crate::common::{c_tor, full_lab, has_all_points, new_client, pause_until, secs};

/// A flood at this pace has 20 introductions a second at most.
const PACE: Duration = Duration::from_millis(300);
/// Requests of each kind of client to each service.
const REQUESTS: usize = 20;
/// C tor computes its effort 300 s after its start, and then publishes it.
const C_TOR_REACTS: Duration = Duration::from_secs(325);

/// Returns a lab, and the client through which floods find their descriptors.
fn lab() -> (Lab, Client) {
    let lab = full_lab();
    let client = new_client(&lab, "pow");
    (lab, client)
}

/// Returns an echoing service with the puzzle, and with these settings of its queue.
fn config(queue: &str) -> Config {
    Config::new().backends([echo()]).service(format!("pow = {{ enabled = true, {queue} }}"))
}

fn pow(service: &Process, field: &str) -> u64 {
    service.main()["pow"][field].number()
}

/// Make the requests for up to two minutes, and print how they fared; returns how many succeeded.
fn served(who: &str, request: impl Fn() -> bool) -> usize {
    let until = clock::now() + Duration::from_secs(120);
    let timed = |_| {
        let begun = clock::now();
        (begun < until).then(|| request().then(|| clock::since(begun).as_millis()))
    };
    let tried: Vec<Option<u128>> = (0..REQUESTS).map_while(timed).collect();
    let mut times: Vec<u128> = tried.iter().flatten().copied().collect();
    times.sort_unstable();
    println!("{who}: {} of {} served, in {times:?} ms", times.len(), tried.len());
    times.len()
}

#[test]
fn honest_clients_and_our_own_visits_are_served_in_a_flood_beside_c_tor() {
    let (lab, client) = lab();
    let extra = "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueRate 5\n\
                 HiddenServicePoWQueueBurst 5";
    let peer = c_tor(&lab, echo(), extra).hostname;
    // C tor shows its effort only inside its descriptor, so the test goes by C tor's timer.
    let reacts_at = clock::now() + C_TOR_REACTS;
    let ours = config("queue_rate = 5, queue_burst = 5").vanguards("lite").start(&lab);
    eventually("C tor has published", 200, || reaches(&client, &peer));
    pause_until(reacts_at - secs(70));
    let _floods = [&peer, &ours.onion]
        .map(|onion| Introducer::following(&lab, &client, onion, Meeting::Nowhere, PACE));
    ours.wait_until("the effort rises", 200, || pow(&ours, "suggested_effort") > 0);
    pause_until(reacts_at.max(clock::now() + secs(25)));

    let (tor, arti) = (new_client(&lab, "honest").with_timeout(secs(30)), ArtiClient::start(&lab));
    let request = |onion: &str, by_arti: bool| {
        if by_arti { arti.echo(onion, b"hello").is_ok() } else { reaches(&tor, onion) }
    };
    for (who, by_arti) in [("C tor", false), ("arti", true)] {
        ours.wait_until("the flood goes on", 200, || pow(&ours, "queue") > 5);
        let count = served(&format!("{who} at RustBalance"), || request(&ours.onion, by_arti));
        assert!(count * 100 >= REQUESTS * 95, "{}", ours.log());
        served(&format!("{who} at C tor"), || request(&peer, by_arti));
    }

    let verified = pow(&ours, "verified_total");
    let front = Config::new().backends([format!("{}:80", ours.onion)]).start(&lab);
    front.wait_until("the visit is served", 120, || reaches(&client, &front.onion));
    assert!(pow(&ours, "verified_total") > verified, "{:#}", ours.main());
}

#[test]
fn an_unpaid_flood_is_refused() {
    const INTRODUCTIONS: usize = 1200;
    let (lab, client) = lab();
    let ours = config("queue_rate = 1, queue_burst = 1").vanguards("lite").start(&lab);
    let flood = Introducer::following(&lab, &client, &ours.onion, Meeting::Nowhere, PACE);
    wait_for_renewal(&ours, 1);
    drop(flood);
    let flood = Introducer::start(&lab, &client, &ours.onion, Meeting::Nowhere, PACE / 10);
    flood.wait_until_sent(INTRODUCTIONS, 360);
    drop(flood);
    ours.wait_until("nine in ten are refused", 200, || {
        pow(&ours, "expired_total") + pow(&ours, "trimmed_total") >= INTRODUCTIONS as u64 * 9 / 10
    });
}

/// Prints when the client is served; the times decide nothing.
#[test]
fn a_returning_client_is_moved_to_the_puzzle_in_each_flood_and_an_upgrade_keeps_the_effort() {
    let (lab, client) = lab();
    let ours = config("queue_rate = 2").start(&lab);
    let relays = || ours.main()["roulette"]["relays_today"].take();
    let relays_before = relays();
    for round in 1..=2 {
        ours.wait_until("no puzzle is needed", 200, || pow(&ours, "suggested_effort") == 0);
        pause(secs(10));
        let holder = lab.client_with("holder", IMPATIENT).expect("a client starts");
        assert!(reaches(&holder, &ours.onion), "{}", ours.log());
        let verified = pow(&ours, "verified_total");
        let flood = Introducer::following(&lab, &client, &ours.onion, Meeting::Nowhere, 2 * PACE);
        flood.wait_until_sent(1, 120);
        let begun = clock::now();
        ours.wait_until("the client has solved a puzzle", 200, || {
            reaches(&holder, &ours.onion) && pow(&ours, "verified_total") > verified
        });
        println!("flood {round}: served with the puzzle after {:.1?}", clock::since(begun));
        assert_eq!(served("the holder", || reaches(&holder, &ours.onion)), REQUESTS);
        assert_eq!((ours.logged(RENEWAL), &relays()), (round, &relays_before));
    }
    ours.upgrade();
    assert_eq!(pow(&ours, "suggested_effort"), 8);
}

#[test]
fn a_flood_that_pays_is_outbid_with_one_renewal_and_an_upgrade_keeps_the_effort() {
    let (lab, client) = lab();
    let ours = config("queue_rate = 1, queue_burst = 1").start(&lab);
    let _flood = Introducer::following(&lab, &client, &ours.onion, Meeting::Paying, 4 * PACE);
    ours.wait_until("the effort rises", 200, || pow(&ours, "suggested_effort") == 200);
    wait_for_renewal(&ours, 1);
    // The flood's solutions are too cheap now, so its clients are unpaid and wait in vain.
    let expired = pow(&ours, "expired_total");
    ours.wait_until("the flood goes on", 200, || pow(&ours, "expired_total") > expired + 100);
    let verified = pow(&ours, "verified_total");
    assert!(reaches(&new_client(&lab, "visitor"), &ours.onion), "{}", ours.log());
    assert!((1..5).contains(&(pow(&ours, "verified_total") - verified)));
    assert_eq!(ours.logged(RENEWAL), 1, "{}", ours.log());
    ours.upgrade();
    assert_eq!(pow(&ours, "suggested_effort"), 200);
}

#[test]
fn one_flood_causes_one_decision_whichever_defence_is_first() {
    let (lab, client) = lab();
    // Hydra needs `hold_s` to see a flood, and proof of work a queue that outlasts its burst.
    let services = [(1, 100), (5, 5)].map(|(hold_s, burst)| {
        let hydra =
            format!("[hydra]\nstandby = 1\nmode = 'auto'\nrate_floor = 1\nhold_s = {hold_s}");
        config(&format!("queue_rate = 5, queue_burst = {burst}")).with(hydra).start(&lab)
    });
    for service in &services {
        service.wait_for_main("the standby has its points", 200, has_all_points);
    }
    let flood = |at: usize, meeting, pace| {
        Introducer::start(&lab, &client, &services[at].onion, meeting, pace)
    };
    let _unpaid = flood(0, Meeting::Nowhere, PACE);
    // Invalid introductions are harm that Hydra sees before the burst is used up.
    let _invalid = flood(0, Meeting::Nonsense, PACE / 4);
    let _unpaid_alone = flood(1, Meeting::Nowhere, PACE);
    for service in &services {
        service.wait_for_main("one of the defences decides", 200, |main| {
            main["hydra"]["swaps_total"] != 0 || service.logged(RENEWAL) > 0
        });
        let main = service.wait_for_main("the flood is over", 200, |main| {
            main["pow"]["suggested_effort"] == 0 && main["hydra"]["state"] == "calm"
        });
        let swapped = main["hydra"]["swaps_total"].number();
        let renewed = service.logged(RENEWAL) as u64;
        println!("{swapped} swaps, {renewed} renewals");
        assert_eq!(swapped + renewed, 1, "{}", service.log());
    }
}
