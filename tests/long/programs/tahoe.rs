//! A storage node of Tahoe-LAFS, without an introducer. `create-node` adds a service to get a key,
//! and removes it; `run` adds it again.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;

use anyhow::ensure;
use kit::fresh_user;
use support::python;

use super::publisher::{Publisher, word_after};
use super::{Application, Setting, prove};
use crate::common::{new_client, run};

const PACKAGES: [&str; 4] =
    ["tahoe-lafs[tor]==1.20.0", "txtorcon==26.6.0", "foolscap==24.9.0", "twisted==26.10.0"];

#[test]
fn tahoe_lafs_offers_storage_through_a_reload_and_an_upgrade() {
    let Some(programs) = python::programs("tahoe", &PACKAGES) else { return };
    prove(|setting| start(setting, &programs.join("tahoe")));
}

fn start(setting: &Setting<'_>, tahoe: &Path) -> impl Application + use<> {
    let control = format!("--tor-control-port=tcp:{}", setting.address());
    let options = ["--listen=tor", &control, "--hide-ip", "--webport=none"];
    run(setting.command(tahoe).arg("create-node").args(options).arg("node"));
    let mut command = setting.command(tahoe);
    let process = setting.lab.spawn(command.args(["run", "--allow-stdin-close", "node"]));
    word_after(&process, "client running");

    // pb://ID@tor:ONION:PORT/SECRET
    let furl = setting.home.read("node/private/storage.furl");
    let parts = Vec::from_iter(furl.split(['/', '@', ':']).map(str::to_owned));
    let port = parts[6].parse().expect("the port is a number");
    let client = new_client(setting.lab, "visitor");
    // Foolscap, Tahoe's transport, agrees to TLS only if the request names this node.
    let visit = move || {
        let mut stream = client.stream(&parts[5], port, &fresh_user())?;
        let request = format!("GET /id/{} HTTP/1.1\r\nUpgrade: TLS/1.0\r\n\r\n", parts[3]);
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        BufReader::new(stream).read_line(&mut answer)?;
        ensure!(answer.starts_with("HTTP/1.1 101 "), "{answer:?}");
        Ok(())
    };
    Publisher { process, visit }
}
