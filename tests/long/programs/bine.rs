//! A web server in Go on the library bine: `bine.go`, built with Debian's packages.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use super::publisher::{Publisher, word_after};
use super::{Application, Setting, prove};
use crate::common::{new_client, run};

#[test]
fn a_bine_program_serves_through_a_reload_and_an_upgrade() {
    let scratch = kit::scratch();
    let program = scratch.join("bine");
    let source = kit::repository().join("tests/long/programs/bine.go");
    let mut go = Command::new("go");
    // Without modules, Go takes the libraries from Debian's directory and fetches nothing.
    go.env("GO111MODULE", "off").env("GOPATH", "/usr/share/gocode");
    run(go.env("GOCACHE", scratch.join("go")).args(["build", "-o"]).args([&program, &source]));
    prove(|setting| start(setting, &program));
}

fn start(setting: &Setting<'_>, program: &Path) -> impl Application + use<> {
    let process = setting.lab.spawn(setting.command(program).arg(setting.address()));
    let onion = word_after(&process, "published ");
    let client = new_client(setting.lab, "visitor");
    let visit = move || {
        let response = client.fetch_fresh(&onion, 80, "/")?;
        ensure!(response.body == b"hello from bine", "{response:?}");
        Ok(())
    };
    Publisher { process, visit }
}
