//! A tokio program that serves its own axum router at an onion address, and controls the running
//! service. `embed_hello.rs` is a shorter program.
//!
//! ```text
//! cargo run --features axum --example embed_axum -- STATE_DIR [ARTI.toml]
//! ```
//!
//! The program prints the onion address, and `ready` once clients can connect. It then reads one
//! command from each line of standard input:
//!
//! * `status` prints the status as JSON.
//! * `maintenance` serves the built-in page instead of the router.
//! * `open` serves the router again.
//! * `stop` drains the service, and ends the program.
//!
//! The program has its own allocator, logger and runtime: the library sets none of them.
//! It may be built with `panic = "abort"`; a data core that panics then ends the program
//! instead of being restarted.

use std::alloc::System;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::get;
use rustbalance::{
    BackendAddress, ConfigBuilder, Handlers, Launch, OnionListener, OnionPeer, PortBuilder,
    PortConfig, PortTarget, RedactingWriter, Running, ServiceBuilder,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::{block_in_place, spawn_blocking};

#[global_allocator]
static ALLOCATOR: System = System;

/// The application's only page.
async fn page(ConnectInfo(OnionPeer(circuit)): ConnectInfo<OnionPeer>) -> String {
    // Requests with the same circuit come from the same client.
    format!("Hello, circuit {circuit}\n")
}

/// Returns a list of ports in which port 80 leads to `target`.
fn port_80(target: PortTarget) -> Vec<PortConfig> {
    vec![PortConfig::new(80, target)]
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(|| RedactingWriter::new(io::stderr())).init();
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let state_dir = arguments.next().context("usage: embed_axum STATE_DIR [ARTI.toml]")?;
    let arti = match arguments.next() {
        Some(file) => std::fs::read_to_string(file)?.parse()?,
        None => toml::Table::new(),
    };
    let service = ServiceBuilder::new("main").port(PortBuilder::new(80).handler("shop"));
    let config =
        ConfigBuilder::new(state_dir).drain(Duration::from_secs(5)).arti(arti).service(service);
    let config = config.build_full()?;

    let mut handlers = Handlers::default();
    let listener = OnionListener::from(handlers.add("shop", 256));
    let launch = Launch::new_full(config).handlers(handlers);
    let running = spawn_blocking(|| launch.spawn(|notice| tracing::info!("{notice}"))).await??;

    let router = Router::new().route("/", get(page));
    let service = router.into_make_service_with_connect_info::<OnionPeer>();
    let serving = tokio::spawn(async move { axum::serve(listener, service).await });
    wait_until_ready(&running).await?;
    run_commands(&running).await?;
    running.drain();
    spawn_blocking(move || running.join()).await?;
    serving.abort();
    Ok(())
}

/// Print the address, and wait until clients can connect.
async fn wait_until_ready(running: &Running) -> Result<()> {
    running.onions().iter().for_each(|onion| println!("onion {onion}"));
    if !running.ready().await {
        bail!(
            "the service ended: {}",
            running.progress().borrow().ended.clone().unwrap_or_default()
        );
    }
    println!("ready");
    Ok(())
}

/// Run the commands on standard input, until `stop` or the end of the input.
async fn run_commands(running: &Running) -> Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let lead_to = |target| block_in_place(|| running.set_ports("main", port_80(target)));
        match line.trim() {
            "status" => {
                println!("{}", serde_json::to_string(&block_in_place(|| running.full_status()))?);
            }
            "maintenance" => lead_to(PortTarget::Hello)?,
            "open" => lead_to(PortTarget::backends([BackendAddress::Handler("shop".to_owned())]))?,
            "stop" => break,
            other => println!("{other}? status, maintenance, open or stop"),
        }
    }
    Ok(())
}
