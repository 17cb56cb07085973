//! A new project outside the tree builds `examples/embed_cluster.rs` beside its usual neighbours.
//! The project takes the last commit from a git URL, and has no lock file, so it needs the
//! registry.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustbalance_lab::{Lab, LabOptions, Size, repository, wait_until};
use support::client_hello;
use support::embedded::{EmbeddedNode, KeptKey};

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
    let project = tempfile::tempdir().expect("a temporary directory can be made");
    let write = |name: &str, text: &str| {
        std::fs::write(project.path().join(name), text).expect("there is room");
    };
    std::fs::create_dir_all(project.path().join("src/bin")).expect("there is room");
    let url = format!("file://{}", repository().display());
    write(
        "Cargo.toml",
        &format!("{MANIFEST}rustbalance = {{ git = {url:?}, features = ['axum'] }}"),
    );
    let example = include_str!("../../examples/embed_cluster.rs");
    assert!(example.contains(MAIN));
    write("src/main.rs", example);
    write("src/bin/neighbours.rs", &example.replace(MAIN, &format!("{MAIN}{NEIGHBOURS}")));
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("outside");
    let mut cargo = Command::new(env!("CARGO"));
    let built = cargo.args(["build", "--target-dir"]).arg(&target).current_dir(&project).output();
    let built = built.expect("cargo runs");
    let log = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success() && !log.contains("warning"), "{log}");
    ["outside", "neighbours"].map(|name| target.join("debug").join(name))
}

#[test]
fn a_new_project_builds_without_a_warning_greets_guards_as_the_binary_does_and_serves() {
    let programs = build();
    let lab =
        Lab::start(LabOptions { size: Size::Full, ..LabOptions::default() }).expect("a lab starts");
    let client = lab.client("outside").expect("a client starts");
    for program in programs {
        let key = KeptKey::generate();
        let start = |arti: &str| EmbeddedNode::start(&program, "a", arti, Some(&key));
        assert_eq!(client_hello::record(start), client_hello::of_the_binary());
        let mut node = start(&lab.arti_toml());
        node.command("found");
        node.last("event main: up");
        let onion = key.master().onion_address().to_string();
        let page = wait_until("a page", 120, || client.fetch_fresh(&onion, 80, "/").ok());
        assert_eq!(page.expect("the node serves").body, b"Hello\n");
        node.stop();
    }
}
