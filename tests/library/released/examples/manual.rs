//! The code of `docs/embedding.md` and of the crate's front page, and each name that they show.

use std::time::Duration;

use rustbalance::status::{HydraMode, RouletteLevel};
use rustbalance::{
    CircuitId, ClusterBuilder, ClusterGrant, ConfigBuilder, Error, ErrorKind, Event, FullConfig,
    FullStatus, HandlerStream, Handlers, Inbox, Launch, MasterKey, NewService, Notice,
    OnionListener, OnionOrigin, OnionPeer, PortBuilder, RedactingWriter, Running, ServiceBuilder,
    ServingLevel, TestClient, Verdict,
};
use tokio::io::AsyncWriteExt as _;

async fn front_page() -> Result<(), Box<dyn std::error::Error>> {
    let service = ServiceBuilder::new("main")
        .port(PortBuilder::new(80).handler("app"))
        .port(PortBuilder::new(22).backend("127.0.0.1:22"));
    let config = ConfigBuilder::new("state").service(service).build_full()?;
    let mut handlers = Handlers::default();
    let mut inbox = handlers.add("app", 256);
    let launch = Launch::new_full(config).handlers(handlers);
    let running = launch.spawn(|notice| eprintln!("{notice}"))?;
    if running.ready().await {
        println!("{}", running.onions()[0]);
    }
    while let Some(mut stream) = inbox.next().await {
        let greeting = format!("Hello, circuit {}\n", stream.circuit_id());
        tokio::spawn(async move { stream.write_all(greeting.as_bytes()).await });
    }
    Ok(())
}

async fn a_key_and_a_cluster(
    pem: String,
    port: PortBuilder,
    [a, b]: [Running; 2],
) -> anyhow::Result<()> {
    let service = ServiceBuilder::new("main").key_from_cluster().port(port);
    let cluster = ClusterBuilder::new("10.0.0.1:7400".parse()?).name("a").hydra(HydraMode::Auto, 1);
    let config = ConfigBuilder::new("state").cluster(cluster).service(service).build_full()?;
    let launch = Launch::new_full(config).key("main", MasterKey::from_pem(&pem)?);
    a.found_cluster().await?;
    let identity = b.node_identity().await?;
    let ticket = a.make_ticket(&identity, ClusterGrant::Master, Duration::from_secs(600)).await?;
    b.join_cluster(ticket.expose()).await?;
    Ok(())
}

async fn events(running: Running, alert: fn(&str)) {
    let mut events = running.events();
    while let Some(event) = events.next().await {
        match event {
            Event::Serving { level: ServingLevel::Down, service, .. } => alert(&service),
            Event::Lagged { .. } => {}
            event => tracing::info!("{event}"),
        }
    }
}

async fn without_tor(launch: Launch) -> anyhow::Result<()> {
    let (running, client) = launch.spawn_without_tor(drop)?;
    let mut stream = client.connect("main", 80, CircuitId { instance: 0, serial: 1 }).await?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    Ok(())
}

fn errors(error: Error) {
    use ErrorKind::{Address, AlreadyRunning, Config, Key, StateDir};
    matches!(error.kind(), Config | Key | StateDir | Address | AlreadyRunning);
    let _: bool = error.is_transient();
    let _: &[String] = error.problems();
    std::error::Error::source(&error);
}

fn settings() {
    let port = PortBuilder::new(80)
        .handler("gate")
        .handler_for(Verdict::Preferred, "site")
        .backend_for(Verdict::Preferred, "127.0.0.1:80")
        .idle_timeout(Duration::from_secs(600))
        .set("queue_max", 100);
    let service = ServiceBuilder::new("main").streams_per_circuit_per_second(20).port(port);
    let builder = ConfigBuilder::new("state").drain(Duration::from_secs(5)).service(service);
    let _ = FullConfig::load(std::path::Path::new("rustbalance.toml"));
    let _ = tracing_subscriber::fmt().with_writer(|| RedactingWriter::new(std::io::stderr()));
}

fn builders(address: std::net::SocketAddr, time: Duration, arti: toml::Table) {
    let cluster = ClusterBuilder::new(address).advertise(address).wan();
    let cluster = cluster.roulette(RouletteLevel::Calm).roulette_draw(1).roulette_epoch(time);
    let service = ServiceBuilder::new("main").key("main.key").authorized_clients("clients");
    let service = service.proof_of_work(true).streams_per_circuit_max(1);
    let builder = ConfigBuilder::new("state").instances(1).memory_max(1).dashboard(address);
    let builder = builder.arti(arti).hydra(HydraMode::Auto, 1);
    let _ = builder.require_locked_memory().require_rejoin_approval();
    let _ = (Launch::trim, Launch::log_book, Launch::take_over);
}

fn commands(running: Running, config: FullConfig) {
    let _ = running.reconfigure(&config, drop);
    let _ = (Running::full_status, Running::set_ports, Running::turbo, Running::hung_cores);
    let _ = (Running::set_verdict, Running::close_circuit);
    let _ = (Running::tighten_admission, Running::reset_admission);
    let _ = (
        Running::ok_to_stop,
        Running::leave_cluster,
        Running::evict_node,
        Running::refound_cluster,
    );
    let _ = (Running::swap_instance, Running::swap_node, Running::set_roulette);
    let _ = (Running::lock_keys, Running::provide_key, Running::unlock_keys, Running::wipe_keys);
    let _ = (Running::lock_cluster_keys, Running::wipe_cluster_keys, Running::approve_node);
    let _ = (Running::authorized_clients, Running::authorize_client, Running::revoke_client);
    let _ = (Running::add_service, Running::added_services, Running::remove_service);
    let _ = HandlerStream::abort;
    let _ = (Running::drain, Running::stop, Running::join, Running::ended);
}
