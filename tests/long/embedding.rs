//! A new project outside the tree builds `examples/embed_cluster.rs` beside its usual neighbours.
//! The project takes the last commit from a git URL, and has no lock file, so it needs the
//! registry.

use std::path::PathBuf;
use std::process::Command;

use kit::{Place, eventually, repository};
use support::client_hello;
use support::embedded::{EmbeddedNode, KeptKey};

use crate::common::{full, new_client, own_lab, run};

const MANIFEST: &str = r#"
[package]
name = "outside"
edition = "2024"

[profile.dev]
debug = false
incremental = false

[dependencies]
axum = "0.8"
reqwest = "0.13"
rustls = { version = "0.23", features = ["aws_lc_rs", "zlib"] }
sqlx = { version = "0.9", features = ["runtime-tokio", "sqlite"] }
tokio = { version = "1", features = ["full"] }
tracing-subscriber = "0.3"
"#;

const MAIN: &str = "async fn main() -> Result<()> {";

/// The second program begins with these lines, so that the neighbours are linked and in use.
const NEIGHBOURS: &str = r#"
    rustls::crypto::aws_lc_rs::default_provider().install_default().expect("the first provider");
    let _client = reqwest::Client::new();
    sqlx::query("select 1").execute(&sqlx::SqlitePool::connect("sqlite::memory:").await?).await?;
"#;

/// Returns the example as it stands, and the example with [`NEIGHBOURS`].
fn build() -> [PathBuf; 2] {
    let project = Place::new();
    let url = format!("file://{}", repository().display());
    let ours = format!("rustbalance = {{ git = {url:?}, features = ['axum'] }}");
    project.write("Cargo.toml", [MANIFEST, &ours].concat());
    let example = include_str!("../../examples/embed_cluster.rs");
    assert!(example.contains(MAIN));
    project.write("src/main.rs", example);
    project.write("src/bin/neighbours.rs", example.replace(MAIN, &format!("{MAIN}{NEIGHBOURS}")));
    let target = kit::scratch().join("outside");
    let mut cargo = Command::new(env!("CARGO"));
    let log = run(cargo.args(["build", "--target-dir"]).arg(&target).current_dir(project.path("")));
    kit::assert_lacks(&log, &["warning"]);
    ["outside", "neighbours"].map(|name| target.join("debug").join(name))
}

#[test]
fn a_new_project_builds_without_a_warning_greets_guards_as_the_binary_does_and_serves() {
    let programs = build();
    let lab = own_lab(full());
    let client = new_client(&lab, "outside");
    for program in programs {
        let key = KeptKey::generate();
        let start = |arti: &str| EmbeddedNode::start(&program, "a", arti, Some(&key));
        assert_eq!(client_hello::record(start), client_hello::of_the_binary());
        let node = start(&lab.arti_toml());
        node.command("found");
        node.last("event main: up");
        let onion = key.onion();
        let page = eventually("a page", 120, || client.fetch_fresh(&onion, 80, "/").ok());
        assert_eq!(page.body, b"Hello\n");
        node.stop();
    }
}
