//! Holds C tor's client to the behaviour on which the simulation of proof of work rests
//! (`crates/onion/src/admission/pow/tests/simulation/`). The client's own log shows what it does.

use std::path::PathBuf;
use std::thread;

use kit::{Client, Config, Json as _, Lab, Process, Signal, clock, echo, reaches, wait_until};

use crate::common::{full_lab, new_client, secs, start_again, stir};

const EFFORT: u32 = 20;
/// The clients' circuit build timeout. It leaves a busy machine 8 s for each acknowledgement.
const BUILD_TIMEOUT_SECONDS: u32 = 3;
/// From this version on, a client that has solved a puzzle goes on after a refusal (bug 41437).
const GOES_ON_AFTER_REFUSAL: [u32; 4] = [0, 4, 9, 14];

/// A line of a client's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientEvent {
    Fetch,
    /// The circuit to a point has broken, or was closed before it was used again.
    CircuitFailure,
    /// The next solution has more than the descriptor's effort.
    Raise,
    /// The circuits for an introduction are open. Repeated each second until one is sent.
    Ready,
    Solution {
        effort: u32,
    },
    Ack,
    Nack,
}

impl ClientEvent {
    fn parse(line: &str) -> Option<ClientEvent> {
        if let Some((_, rest)) = line.split_once("Solving proof of work (effort ") {
            return Some(ClientEvent::Solution { effort: rest.strip_suffix(')')?.parse().ok()? });
        }
        let texts = [
            ("Descriptor fetch request", ClientEvent::Fetch),
            ("Failed v3 intro circ", ClientEvent::CircuitFailure),
            ("Increasing PoW effort", ClientEvent::Raise),
            ("Considering sending INTRODUCE1", ClientEvent::Ready),
            ("INTRODUCE_ACK ack", ClientEvent::Ack),
            ("INTRODUCE_ACK nack", ClientEvent::Nack),
        ];
        texts.into_iter().find(|(text, _)| line.contains(text)).map(|(_, event)| event)
    }
}

struct LoggedClient {
    client: Client,
    log: PathBuf,
    /// The number of events before the current request.
    earlier_events: usize,
}

impl LoggedClient {
    fn start(lab: &Lab, name: &str) -> LoggedClient {
        let log = lab.dir().join(name);
        let torrc = format!(
            "CircuitBuildTimeout {BUILD_TIMEOUT_SECONDS}\nLog [rend,general]info file {}",
            log.display()
        );
        let client = lab.client_with(name, &torrc).expect("a client starts");
        LoggedClient { client: client.with_timeout(secs(120)), log, earlier_events: 0 }
    }

    fn version(&self) -> Vec<u32> {
        let answer = self.client.control().and_then(|mut tor| tor.command("GETINFO version"));
        let answer = answer.expect("tor answers");
        let numbers = answer[0].split(['=', '.', '-', ' ']).skip(1).take(4);
        numbers.map(|number| number.parse().expect("a version has four numbers")).collect()
    }

    /// Begins a request on a thread, which returns whether the request was served.
    fn request(&mut self, onion: &str) -> thread::JoinHandle<bool> {
        self.earlier_events += self.events().len();
        let client = self.client.clone();
        let onion = onion.to_owned();
        thread::spawn(move || reaches(&client, &onion))
    }

    fn is_served(&mut self, onion: &str) -> bool {
        self.request(onion).join().expect("a request does not panic")
    }

    /// Returns the events since the last request began.
    fn events(&self) -> Vec<ClientEvent> {
        let log = kit::read(&self.log);
        log.lines().filter_map(ClientEvent::parse).skip(self.earlier_events).collect()
    }

    fn wait_for(&self, what: &str, is_so: impl Fn(&[ClientEvent]) -> bool) -> Vec<ClientEvent> {
        wait_until(what, 120, || Some(self.events()).filter(|events| is_so(events)))
            .unwrap_or_else(|error| panic!("{error}: {:?}", self.events()))
    }
}

fn count(events: &[ClientEvent], wanted: ClientEvent) -> usize {
    events.iter().filter(|event| **event == wanted).count()
}

/// Asserts that each introduction has a solution of its own with the `cached` effort, or none for
/// an effort of 0. Only a failed circuit lets the client raise the effort, for that point.
#[track_caller]
fn assert_solves_for_each_introduction(events: &[ClientEvent], cached: u32) {
    let mut has_circuit_failed = false;
    let mut is_raised = false;
    let mut has_solution = false;
    for event in events {
        match event {
            ClientEvent::CircuitFailure => has_circuit_failed = true,
            ClientEvent::Raise => {
                assert!(has_circuit_failed, "{events:?}");
                is_raised = true;
            }
            ClientEvent::Solution { effort } => {
                assert_eq!(*effort != cached, std::mem::take(&mut is_raised), "{events:?}");
                has_solution = true;
            }
            ClientEvent::Ack | ClientEvent::Nack => {
                assert!(std::mem::take(&mut has_solution) || cached == 0, "{events:?}");
            }
            ClientEvent::Fetch | ClientEvent::Ready => {}
        }
    }
}

/// The points acknowledge, but the service does not come to the rendezvous point.
fn assert_retries_with_the_same_descriptor(paying: &mut LoggedClient, service: &Process) {
    service.signal(Signal::SIGSTOP);
    let begun = clock::now();
    let request = paying.request(&service.onion);
    let events = paying.wait_for("three attempts", |events| count(events, ClientEvent::Ack) >= 3);
    let wait = clock::since(begun) / 2;
    service.signal(Signal::SIGCONT);
    println!("the client waits {wait:.1?} at its rendezvous point");
    assert!(wait.as_secs() >= u64::from(3 * BUILD_TIMEOUT_SECONDS));
    assert_eq!(count(&events, ClientEvent::Fetch), 0, "{events:?}");
    assert_solves_for_each_introduction(&events, EFFORT);
    assert!(request.join().expect("a request does not panic"), "{:?}", paying.events());
}

/// All `points` of the client's descriptor have closed.
fn assert_fetches_after_the_last_point(
    client: &mut LoggedClient,
    onion: &str,
    points: usize,
    cached: u32,
) {
    let begun = clock::now();
    assert!(client.is_served(onion), "{:?}", client.events());
    let mut events = client.events();
    let fetch = events.iter().position(|event| *event == ClientEvent::Fetch);
    events.truncate(fetch.expect("no cached point is open"));
    let nacks = count(&events, ClientEvent::Nack);
    let time = clock::since(begun);
    println!("effort {cached}: served after {nacks} refusals of {points} points, in {time:.1?}");
    // A point is also given up if its acknowledgement is late, which counts as a failed circuit.
    assert!(nacks + count(&events, ClientEvent::CircuitFailure) >= points, "{events:?}");
    assert!(nacks * 2 >= points, "{events:?}");
    assert_solves_for_each_introduction(&events, cached);
}

/// The client extends the refused circuit to another point, and takes it for one whose puzzle is
/// still being solved.
fn assert_hangs_after_a_refusal(paying: &mut LoggedClient, onion: &str) {
    drop(paying.request(onion));
    let events = paying.wait_for("the client hangs", |events| {
        let ready = events.iter().rev().take_while(|event| **event == ClientEvent::Ready).count();
        ready >= 20 && events.iter().rev().nth(ready) == Some(&ClientEvent::Nack)
    });
    println!("effort {EFFORT}: hangs after {} refusals", count(&events, ClientEvent::Nack));
    assert_eq!(count(&events, ClientEvent::Fetch), 0, "{events:?}");
    assert_solves_for_each_introduction(&events, EFFORT);
}

#[test]
fn a_returning_c_tor_keeps_its_effort_and_its_descriptor_until_each_point_has_refused() {
    let lab = full_lab();
    let [mut unpaid, mut paying] = ["unpaid", "paying"].map(|name| LoggedClient::start(&lab, name));
    let config = Config::new().instances(4).backends([echo()]).service("pow.enabled = true");
    let mut service = config.start(&lab);
    let onion = service.onion.clone();
    let points = service.main()["instances"].sum("intro_points") as usize;
    assert!(unpaid.is_served(&onion), "{}", service.log());

    service.ask(format!("admission tighten --rate 50 --for 600 --effort {EFFORT}"));
    service.wait_until("a descriptor has the effort", 120, || {
        paying.client.control().ok()?.fetch_descriptor(&onion).ok()?;
        let solution = ClientEvent::Solution { effort: EFFORT };
        (paying.is_served(&onion) && paying.events().contains(&solution)).then_some(())
    });
    assert_retries_with_the_same_descriptor(&mut paying, &service);

    service.stop(60);
    service.place.remove("state/points");
    start_again(&lab, &mut service);
    let _stirring = stir(&lab, &new_client(&lab, "stirrer"));
    assert_fetches_after_the_last_point(&mut unpaid, &onion, points, 0);
    if paying.version()[..] >= GOES_ON_AFTER_REFUSAL[..] {
        assert_fetches_after_the_last_point(&mut paying, &onion, points, EFFORT);
    } else {
        assert_hangs_after_a_refusal(&mut paying, &onion);
    }
}
