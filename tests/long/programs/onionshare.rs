//! OnionShare shares a file. Its service is private, as by default: the visitor has the key.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::ensure;
use serde_json::json;
use support::python;

use super::publisher::{Process, Publisher, visitor};
use super::{Program, Setting, prove};

const PACKAGES: [&str; 2] = ["onionshare-cli==2.7", "stem==1.8.1"];

const CONTENT: &str = "the shared file\n";

#[test]
fn onionshare_from_debian_shares_a_file_through_a_reload_and_an_upgrade() {
    prove(|setting| start(setting, Path::new("/usr/bin")));
}

#[test]
fn onionshare_from_pypi_shares_a_file_through_a_reload_and_an_upgrade() {
    let Some(programs) = python::programs("onionshare", &PACKAGES) else { return };
    prove(|setting| start(setting, &programs));
}

fn start(setting: &Setting<'_>, programs: &Path) -> impl Program + use<> {
    let write = |name: &str, text: &str| {
        std::fs::write(setting.home.join(name), text).expect("the directory is writable");
    };
    let settings = json!({
        "connection_type": "control_port",
        "control_port_address": "127.0.0.1",
        "control_port_port": setting.port,
        "auth_type": "no_auth",
    });
    write("settings.json", &settings.to_string());
    write("file.txt", CONTENT);
    let mut command = setting.command(programs.join("onionshare-cli"));
    command.args(["--config", "settings.json", "--no-autostop-sharing", "file.txt"]);
    let mut process = Process::start(setting, &mut command);
    let key = process.word_after("Private key: ");
    let onion = process.word_after("recipient:\nhttp://");

    let keys = setting.home.join("keys");
    std::fs::DirBuilder::new().mode(0o700).create(&keys).expect("the directory is writable");
    let line = format!("{}:descriptor:x25519:{key}", onion.trim_end_matches(".onion"));
    write("keys/share.auth_private", &line);
    let client = visitor(setting, &format!("ClientOnionAuthDir {}", keys.display()));
    let visit = move || {
        let response = client.fetch_fresh(&onion, 80, "/download")?;
        ensure!(response.body == CONTENT.as_bytes(), "{response:?}");
        Ok(())
    };
    Publisher { process, visit }
}
