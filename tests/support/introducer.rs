//! Runs `bench/introducer` against a service of the lab. A C tor client fetches the descriptor.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use kit::{Client, Lab, Place, Program, Visitors, eventually, or_panic, wait_until};

/// Between two fetches of the descriptor. The lab's clients ask an HSDir once in 5 s.
const FETCH_INTERVAL: Duration = Duration::from_secs(3);

/// The kinds of introductions, which `bench/introducer` describes.
#[derive(Clone, Copy, Debug)]
pub enum Meeting {
    /// A circuit without a stream.
    Silent,
    /// A rendezvous point that never answers.
    Nowhere,
    /// As `Nowhere`, at a listener of the caller's.
    At(SocketAddr),
    /// As `Nowhere`, always with the same solution of the puzzle.
    Replayed,
    /// As `Nowhere`, each with a new solution.
    Paying,
    /// As `Nowhere`, always the same message.
    Repeated,
    /// They cannot be decrypted, and all go to one point.
    Nonsense,
}

/// Introductions that go on until this is dropped, and with it the circuits.
pub struct Introducer {
    program: Program,
    /// Fetches the latest descriptor.
    following: Option<Visitors>,
    place: Place,
}

impl Introducer {
    /// Starts six senders, each of which introduces itself no more often than once in `pace`.
    pub fn start(lab: &Lab, client: &Client, onion: &str, kind: Meeting, pace: Duration) -> Self {
        Introducer::begin(Place::new(), lab, client, onion, kind, pace)
    }

    /// As [`Introducer::start`], always at the points of the latest descriptor.
    pub fn following(lab: &Lab, tor: &Client, onion: &str, kind: Meeting, pace: Duration) -> Self {
        let mut introducer = Introducer::start(lab, tor, onion, kind, pace);
        let (tor, onion) = (tor.clone(), onion.to_owned());
        let place = introducer.place.clone();
        introducer.following = Some(Visitors::in_a_row(move || {
            kit::pause(FETCH_INTERVAL);
            fetch(&tor, &onion, &place)
        }));
        introducer
    }

    /// Sends nonsense to the first of these points, which the descriptor need not name. They are
    /// lines in the form in which nodes tell each other of points.
    pub fn at(lab: &Lab, client: &Client, onion: &str, points: &str, pace: Duration) -> Self {
        let place = Place::new();
        place.write("points", points);
        Introducer::begin(place, lab, client, onion, Meeting::Nonsense, pace)
    }

    /// Sends nonsense at 20 introductions a second, and returns when that has begun. The circuits
    /// for the first ten seconds are built ahead, so a slow machine reaches that rate too.
    pub fn stocked(lab: &Lab, client: &Client, onion: &str) -> Self {
        let place = Place::new();
        place.write("stock", "200");
        let pace = Duration::from_millis(300);
        let introducer = Introducer::begin(place, lab, client, onion, Meeting::Nonsense, pace);
        introducer.wait_until_sent(1, 240);
        introducer
    }

    /// Waits until so many introductions were sent.
    #[track_caller]
    pub fn wait_until_sent(&self, count: usize, seconds: u64) {
        let sent = wait_until("introductions", seconds, || (self.sent() >= count).then_some(()));
        or_panic(sent.with_context(|| format!("{} were sent: {}", self.sent(), self.failure())));
    }

    /// Returns the number of introductions so far.
    pub fn sent(&self) -> usize {
        let answers = self.program.out().lines().count();
        self.program.type_line("");
        eventually("the introducer answers", 60, || {
            assert!(self.program.ended().is_none(), "{}", self.program.err());
            self.program.out().lines().nth(answers)?.parse().ok()
        })
    }

    /// Returns why the last failed introduction failed.
    pub fn failure(&self) -> String {
        self.sent();
        self.program.err().lines().last().unwrap_or_default().to_owned()
    }

    fn begin(
        place: Place,
        lab: &Lab,
        client: &Client,
        onion: &str,
        kind: Meeting,
        pace: Duration,
    ) -> Introducer {
        // One HSFETCH can end without a descriptor.
        eventually("the descriptor", 180, || fetch(client, onion, &place).ok());
        place.write("arti.toml", lab.arti_toml());
        let mut command = Command::new(kit::built("introducer"));
        command.args([&place.name(""), onion, &pace.as_millis().to_string()]).args(match kind {
            Meeting::Nowhere => None,
            Meeting::At(address) => Some(address.to_string()),
            Meeting::Nonsense => Some("--invalid".to_owned()),
            other => Some(format!("--{other:?}").to_lowercase()),
        });
        let program = Program::start(command.stdin(Stdio::piped()));
        Introducer { program, following: None, place }
    }
}

impl Drop for Introducer {
    /// Fails the test if the introductions have ended before their time.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.sent();
        }
    }
}

fn fetch(client: &Client, onion: &str, place: &Place) -> anyhow::Result<()> {
    let descriptor = client.control()?.fetch_descriptor(onion)? + "\n";
    Ok(std::fs::rename(place.write("next", descriptor), place.path("descriptor"))?)
}
