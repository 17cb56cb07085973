//! Sends the introductions of `bench/introducer` to a service of the lab. A C tor client fetches
//! the service's descriptor.

use std::sync::Arc;
use std::time::Duration;

pub use rustbalance_introducer::Meeting;
use rustbalance_introducer::{FetchDescriptor, IntroductionPlan, Introductions, Targets};
use rustbalance_lab::{Client, Lab, wait_until};
use tor_netdoc::doc::hsdesc::IntroPointDesc;

/// Introductions that go on until this is dropped, and with it the circuits.
pub struct Introducer {
    introductions: Introductions,
    /// The files of their Tor stack; dropped after it.
    _files: tempfile::TempDir,
}

impl Introducer {
    /// Introduce oneself again and again, each of six senders no more often than once in `pace`.
    pub fn start(
        lab: &Lab,
        client: &Client,
        onion: &str,
        meeting: Meeting,
        pace: Duration,
    ) -> Introducer {
        Introducer::begin(lab, client, onion, (meeting, Targets::First), pace)
    }

    /// As [`Introducer::start`], always at the points of the latest descriptor.
    pub fn following(
        lab: &Lab,
        client: &Client,
        onion: &str,
        meeting: Meeting,
        pace: Duration,
    ) -> Introducer {
        Introducer::begin(
            lab,
            client,
            onion,
            (meeting, Targets::Latest(fetcher(client, onion))),
            pace,
        )
    }

    /// As [`Introducer::start`], at the first of these points, which the descriptor need not name.
    /// The introductions make no sense.
    pub fn at(
        lab: &Lab,
        client: &Client,
        onion: &str,
        points: Vec<IntroPointDesc>,
        pace: Duration,
    ) -> Introducer {
        Introducer::begin(lab, client, onion, (Meeting::Nonsense, Targets::Known(points)), pace)
    }

    /// See [`Introducer::start`].
    fn begin(
        lab: &Lab,
        client: &Client,
        onion: &str,
        (meeting, targets): (Meeting, Targets),
        pace: Duration,
    ) -> Introducer {
        // One HSFETCH can end without a descriptor.
        let descriptor = wait_until("the descriptor", 180, &*fetcher(client, onion));
        let files = tempfile::tempdir().expect("a temporary directory can be made");
        let introductions = Introductions::start(IntroductionPlan {
            tables: lab.arti_toml(),
            dir: files.path().to_owned(),
            onion: onion.to_owned(),
            descriptor: descriptor.expect("the service is published"),
            meeting,
            targets,
            pace,
        });
        Introducer { introductions, _files: files }
    }

    /// Introductions so far.
    pub fn sent(&self) -> usize {
        self.introductions.sent()
    }

    /// Why the last failed introduction failed.
    pub fn failure(&self) -> String {
        self.introductions.failure()
    }
}

fn fetcher(client: &Client, onion: &str) -> FetchDescriptor {
    let (client, onion) = (client.clone(), onion.to_owned());
    Arc::new(move || Some(client.control().ok()?.fetch_descriptor(&onion).ok()? + "\n"))
}
