//! A web server in Go on the library bine: `bine.go`, built with Debian's packages.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use super::publisher::{Process, Publisher, visitor};
use super::{Program, Setting, prove, run};

#[test]
fn a_bine_program_serves_through_a_reload_and_an_upgrade() {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let program = scratch.join("bine");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/long/programs/bine.go");
    let mut go = Command::new("go");
    // Without modules, Go takes the libraries from Debian's directory and fetches nothing.
    go.env("GO111MODULE", "off").env("GOPATH", "/usr/share/gocode");
    run(go.env("GOCACHE", scratch.join("go")).args(["build", "-o"]).args([&program, &source]));
    prove(|setting| start(setting, &program));
}

fn start(setting: &Setting<'_>, program: &Path) -> impl Program + use<> {
    let mut process = Process::start(setting, setting.command(program).arg(setting.address()));
    let onion = process.word_after("published ");
    let client = visitor(setting, "");
    let visit = move || {
        let response = client.fetch_fresh(&onion, 80, "/")?;
        ensure!(response.body == b"hello from bine", "{response:?}");
        Ok(())
    };
    Publisher { process, visit }
}
