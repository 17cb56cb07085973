//! Upgrades under requests.
//!
//! Where points change, C tor itself loses one kind of request, which its own log shows. At the
//! start of a time period the client forgets the descriptor that it has; a request that has chosen
//! an introduction point by then looks the point up in the new descriptor, and is given up if that
//! has others: `consider_sending_introduce1` in its `hs_client.c`. A fast lab often shows that.

use kit::{Client, Lab, Place, Process, Tally, Visitors};

/// C tor's log line when it gives a request up because the chosen point is not in the descriptor.
pub const GIVEN_UP: &str = "Unable to find introduction point for service";

/// A change of a configuration that keeps links from passing, and excludes no relay of the lab.
pub const OTHER_LINKS: &str = "arti.path_rules.reachable_addrs = ['0.0.0.0/0:*']";

/// Requests that come to their end after each upgrade, at least.
const REQUESTS_EACH: usize = 3;

/// A C tor client whose log tells what it does with onion services.
pub struct LoggedClient {
    /// The client.
    pub client: Client,
    /// Has its log.
    place: Place,
}

impl LoggedClient {
    /// Starts one with these lines in its torrc.
    pub fn start(lab: &Lab, name: &str, torrc: &str) -> LoggedClient {
        let place = Place::new();
        let torrc = format!("{torrc}Log [rend]info file {}", place.name("client.log"));
        LoggedClient { client: lab.client_with(name, &torrc).expect("a client starts"), place }
    }

    /// Returns its log so far.
    pub fn log(&self) -> String {
        self.place.read("client.log")
    }

    /// Returns how often its log has this text.
    pub fn count(&self, text: &str) -> usize {
        self.log().matches(text).count()
    }
}

/// Returns how many requests failed, less one that C tor's client gave up by itself. `given_up` is
/// how often the client's log has [`GIVEN_UP`] for that time.
pub fn unexcused(tally: &Tally, given_up: usize) -> usize {
    let errors = tally.iter().filter_map(|one| one.result.as_ref().err());
    let by_client = errors.filter(|error| format!("{error:#}").contains("SOCKS error 1")).count();
    tally.lost() - by_client.min(given_up).min(1)
}

/// Upgrades so many times in a row under requests on fresh circuits; none may fail.
#[track_caller]
pub fn upgrade_under_requests(service: &Process, client: &Client, times: usize) {
    let visitors = Visitors::fetching(client, &service.onion);
    for _ in 0..times {
        service.upgrade();
        visitors.wait_for_more(REQUESTS_EACH, 120);
    }
    let tally = visitors.finish();
    assert_eq!(tally.lost(), 0, "{tally}\n{}", service.log());
}
