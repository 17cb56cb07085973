//! A gate in front of a site, on mirror addresses that rotate. The process has no configured
//! service, and no key reaches a disk.
//!
//! ```text
//! echo 'added_services_max = 2' > gate.toml
//! cargo run --features axum --example embed_gate --config 'profile.dev.panic="abort"' -- gate.toml
//! ```
//!
//! The gate answers every new circuit. A circuit that asks for `/pass` becomes preferred, and its
//! next streams reach the site; a real gate would first have the client solve a puzzle. A circuit
//! that keeps asking for anything else is banned. Each line on standard input replaces the mirror.
//!
//! The test at the end needs no Tor: `cargo test --features axum --example embed_gate`.

use std::collections::HashMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::StatusCode;
use axum::http::header::CONNECTION;
use axum::response::IntoResponse;
use axum::routing::get;
use rustbalance::{
    AddedService, CircuitId, FullConfig, Handlers, Inbox, Launch, NewService, OnionListener,
    OnionOrigin, PortBuilder, Running, ServiceBuilder, Verdict,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::{block_in_place, spawn_blocking};

/// Requests that a circuit may send to the gate before it is banned.
const REQUESTS_MAX: u32 = 3;
/// The most circuits whose requests are counted. At this number, all counts are cleared.
const CIRCUITS_MAX: usize = 100_000;
const VERDICT_LIFETIME: Duration = Duration::from_secs(3600);

/// The state of the gate's router.
struct Gate {
    running: Running,
    /// The number of requests that each circuit has sent to the gate.
    requests: Mutex<HashMap<CircuitId, u32>>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let file = std::env::args_os().nth(1).ok_or("usage: embed_gate CONFIG.toml")?;
    let (handlers, inboxes) = Inboxes::new();
    let launch = Launch::new_full(FullConfig::load(file.as_ref())?).handlers(handlers);
    let running = spawn_blocking(|| launch.spawn(|notice| eprintln!("{notice}"))).await??;
    inboxes.serve(running.clone());

    println!("panic = {:?}", if cfg!(panic = "abort") { "abort" } else { "unwind" });
    rotate_mirrors(&running).await?;
    running.drain();
    running.ended().await;
    Ok(())
}

/// The streams that wait for the two routers.
struct Inboxes {
    gate: Inbox,
    site: Inbox,
}

impl Inboxes {
    fn new() -> (Handlers, Inboxes) {
        let mut handlers = Handlers::default();
        let inboxes = Inboxes { gate: handlers.add("gate", 256), site: handlers.add("site", 256) };
        (handlers, inboxes)
    }

    fn serve(self, running: Running) {
        let gate = Arc::new(Gate { running, requests: Mutex::default() });
        let router = Router::new().route("/pass", get(pass)).fallback(challenge);
        serve(self.gate, router.with_state(gate));
        serve(self.site, Router::new().fallback(site));
    }
}

fn serve(inbox: Inbox, router: Router) {
    let service = router.into_make_service_with_connect_info::<OnionOrigin>();
    tokio::spawn(async move { axum::serve(OnionListener::from(inbox), service).await });
}

/// Replace the mirror at each line of standard input, until the input ends.
async fn rotate_mirrors(running: &Running) -> Result<(), Box<dyn Error>> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut current: Option<AddedService> = None;
    for number in 1.. {
        let mirror = block_in_place(|| running.add_service(new_mirror(number)))?;
        if !mirror.reachable().await {
            return Err("the process has ended".into());
        }
        let onion = mirror.onion().to_owned();
        // Remove the previous mirror only now, so that one mirror is always reachable.
        if let Some(previous) = current.replace(mirror) {
            block_in_place(|| running.remove_service(previous.name()))?;
        }
        println!("mirror {onion}");
        if lines.next_line().await?.is_none() {
            break;
        }
    }
    Ok(())
}

/// Returns a service that sends preferred circuits to the site, and all others to the gate.
fn new_mirror(number: u64) -> NewService {
    let port = PortBuilder::new(80).handler("gate").handler_for(Verdict::Preferred, "site");
    NewService::new(ServiceBuilder::new(&format!("mirror-{number}")).port(port))
}

impl Gate {
    /// Counts a request, and returns how many its circuit has made.
    fn count(&self, circuit: CircuitId) -> u32 {
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        if requests.len() >= CIRCUITS_MAX {
            requests.clear();
        }
        *requests.entry(circuit).and_modify(|count| *count += 1).or_insert(1)
    }

    async fn judge(&self, circuit: CircuitId, verdict: Verdict) {
        let running = self.running.clone();
        // During an upgrade, this waits for the old process.
        let _ =
            spawn_blocking(move || running.set_verdict(circuit, verdict, VERDICT_LIFETIME)).await;
    }
}

/// Refuse a request, and ban its circuit after too many requests.
async fn challenge(
    State(gate): State<Arc<Gate>>,
    ConnectInfo(origin): ConnectInfo<OnionOrigin>,
) -> impl IntoResponse {
    if gate.count(origin.circuit) >= REQUESTS_MAX {
        gate.judge(origin.circuit, Verdict::Banned).await;
    }
    (StatusCode::FORBIDDEN, [(CONNECTION, "close")], "Ask for /pass first\n")
}

async fn pass(
    State(gate): State<Arc<Gate>>,
    ConnectInfo(origin): ConnectInfo<OnionOrigin>,
) -> impl IntoResponse {
    gate.judge(origin.circuit, Verdict::Preferred).await;
    // A verdict applies to the circuit's next stream.
    ([(CONNECTION, "close")], "Passed\n")
}

async fn site(ConnectInfo(origin): ConnectInfo<OnionOrigin>) -> String {
    format!("The site, on {}\n", origin.service)
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustbalance::{CircuitId, ConfigBuilder, Launch, TestClient};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::{Error, Inboxes, REQUESTS_MAX, new_mirror};

    const VISITOR: CircuitId = CircuitId { instance: 0, serial: 1 };
    const FLOODER: CircuitId = CircuitId { instance: 0, serial: 2 };

    async fn get(client: &TestClient, circuit: CircuitId, path: &str) -> io::Result<String> {
        let mut stream = client.connect("mirror-1", 80, circuit).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer)
    }

    #[tokio::test]
    async fn a_visitor_passes_and_a_flooder_is_banned() -> Result<(), Box<dyn Error>> {
        let directory = tempfile::tempdir()?;
        let config = ConfigBuilder::new(directory.path().join("state")).build_full()?;
        let (handlers, inboxes) = Inboxes::new();
        let (running, client) =
            Launch::new_full(config).handlers(handlers).spawn_without_tor(drop)?;
        inboxes.serve(running.clone());
        assert!(running.add_service(new_mirror(1))?.reachable().await);

        assert!(get(&client, VISITOR, "/pass").await?.ends_with("Passed\n"));
        for _ in 0..REQUESTS_MAX {
            assert!(get(&client, FLOODER, "/").await?.ends_with("Ask for /pass first\n"));
        }
        assert!(get(&client, FLOODER, "/pass").await.is_err());
        assert!(get(&client, VISITOR, "/").await?.ends_with("The site, on mirror-1\n"));
        Ok(())
    }
}
