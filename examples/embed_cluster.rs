//! An axum application on a cluster of machines, whose master key is on no disk.
//!
//! ```text
//! cargo run --features axum --example embed_cluster -- NAME IP:PORT STATE_DIR [ARTI.toml]
//! ```
//!
//! Standard input begins with the key, as `openssl genpkey -algorithm ed25519` prints it. Keeping
//! that key is the program's duty. A node that gets the key from the cluster begins with an empty
//! line instead. The program prints its identity and its events, and reads a command from each
//! further line:
//!
//! * `found` founds the cluster, and turns Roulette on.
//! * `invite IDENTITY` prints a ticket, and `join TICKET` uses it on the other node.
//! * `attack` reports an attack, as the page does when it is overloaded.
//! * `lock` locks all nodes. `unlock`, with the key on the next lines, opens them again.
//! * `stop` drains the node, and ends the program.
//!
//! A real program also wipes its own copies of the key, and turns core dumps off.

use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use rustbalance::status::{HydraMode, KeysState, RouletteLevel};
use rustbalance::{
    ClusterBuilder, ClusterGrant, ConfigBuilder, Event, FullConfig, Handlers, Launch, MasterKey,
    OnionListener, PortBuilder, RedactingWriter, Running, ServiceBuilder,
};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines, Stdin};
use tokio::sync::Semaphore;
use tokio::task::{block_in_place, spawn_blocking};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Input = Lines<BufReader<Stdin>>;

const SERVICE: &str = "main";
const TEN_MINUTES: Duration = Duration::from_secs(600);

/// Stands for what the application has little of, such as connections to its database.
static WORKERS: Semaphore = Semaphore::const_new(64);

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(|| RedactingWriter::new(std::io::stderr())).init();
    let mut handlers = Handlers::default();
    let listener = OnionListener::from(handlers.add("app", 256));
    let mut launch = Launch::new_full(configure()?).handlers(handlers);
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    if let Some(key) = read_key(&mut input).await? {
        launch = launch.key(SERVICE, key);
    }
    let running = spawn_blocking(|| launch.spawn(|notice| eprintln!("{notice}"))).await??;
    println!("identity {}", running.node_identity().await?);
    tokio::spawn(print_events(running.clone()));
    tokio::spawn(read_commands(running.clone(), input));

    let router = Router::new().route("/", get(page)).with_state(running.clone());
    axum::serve(listener, router).with_graceful_shutdown(running.ended()).await?;
    let failure = running.progress().borrow().ended.clone().filter(|error| !error.is_empty());
    failure.map_or(Ok(()), |error| Err(error.into()))
}

fn configure() -> Result<FullConfig> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, listen, state_dir, arti @ ..] = &arguments[..] else {
        return Err("usage: embed_cluster NAME IP:PORT STATE_DIR [ARTI.toml]".into());
    };
    // arti's settings, for example those of a private Tor network. The default is the public one.
    let arti = arti.first().map_or(Ok(String::new()), std::fs::read_to_string)?;
    let cluster = ClusterBuilder::new(listen.parse()?).name(name).hydra(HydraMode::Auto, 1);
    let service = ServiceBuilder::new(SERVICE)
        .key_from_cluster()
        .proof_of_work(true)
        .port(PortBuilder::new(80).handler("app"));
    let config = ConfigBuilder::new(state_dir).cluster(cluster).service(service);
    Ok(config.arti(arti.parse()?).build_full()?)
}

/// Reads a key in PEM, or an empty line.
async fn read_key(input: &mut Input) -> Result<Option<MasterKey>> {
    let mut pem = String::new();
    while let Some(line) = input.next_line().await?.filter(|line| !line.is_empty()) {
        pem.extend([&line, "\n"]);
        if line.starts_with("-----END") {
            break;
        }
    }
    Ok(if pem.is_empty() { None } else { Some(MasterKey::from_pem(&pem)?) })
}

async fn page(State(running): State<Running>) -> (StatusCode, &'static str) {
    let Ok(_worker) = WORKERS.try_acquire() else {
        report_attack(&running).unwrap_or_else(|error| eprintln!("{error}"));
        return (StatusCode::SERVICE_UNAVAILABLE, "Try again soon\n");
    };
    tokio::time::sleep(Duration::from_millis(20)).await;
    (StatusCode::OK, "Hello\n")
}

/// Admits 20 new clients a second, and asks each for a puzzle of effort 50.
fn report_attack(running: &Running) -> Result<()> {
    Ok(block_in_place(|| running.tighten_admission(SERVICE, 20, 50, TEN_MINUTES))?)
}

async fn print_events(running: Running) {
    let mut events = running.events();
    while let Some(event) = events.next().await {
        println!("event {event}");
        if let Event::Keys { state: KeysState::Open, .. } = event {
            running.onions().iter().for_each(|onion| println!("http://{onion}/"));
        }
    }
}

async fn read_commands(running: Running, mut input: Input) {
    while let Ok(Some(line)) = input.next_line().await {
        if line.trim() == "stop" {
            return running.drain();
        }
        match run_command(&running, &line, &mut input).await {
            Ok(()) => println!("ok"),
            Err(error) => println!("error {error}"),
        }
    }
}

async fn run_command(running: &Running, line: &str, input: &mut Input) -> Result<()> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["found"] => {
            running.found_cluster().await?;
            let notices = running.set_roulette(RouletteLevel::Calm).await?;
            notices.iter().for_each(|notice| eprintln!("{notice}"));
        }
        ["invite", identity] => {
            let ticket = running.make_ticket(identity, ClusterGrant::Master, TEN_MINUTES).await?;
            println!("ticket {}", ticket.expose());
        }
        ["join", ticket] => running.join_cluster(ticket).await?,
        ["attack"] => report_attack(running)?,
        ["lock"] => running.lock_cluster_keys(true).await?,
        ["unlock"] => {
            let key = read_key(input).await?.ok_or("no key came")?;
            block_in_place(|| running.provide_key(SERVICE, key))?;
        }
        _ => return Err("the commands are found, invite, join, attack, lock, unlock, stop".into()),
    }
    Ok(())
}
