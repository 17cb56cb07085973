//! OnionShare shares a file. Its service is private, as by default: the visitor has the key.

use std::path::Path;

use anyhow::ensure;
use kit::json;
use support::python;

use super::publisher::{Publisher, word_after};
use super::{Application, Setting, prove};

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

fn start(setting: &Setting<'_>, programs: &Path) -> impl Application + use<> {
    let settings = json!({
        "connection_type": "control_port",
        "control_port_address": "127.0.0.1",
        "control_port_port": setting.port,
        "auth_type": "no_auth",
    });
    setting.home.write("settings.json", settings.to_string());
    setting.home.write("file.txt", CONTENT);
    let mut command = setting.command(programs.join("onionshare-cli"));
    command.args(["--config", "settings.json", "--no-autostop-sharing", "file.txt"]);
    let process = setting.lab.spawn(&mut command);
    let key = word_after(&process, "Private key: ");
    let onion = word_after(&process, "recipient:\nhttp://");

    let line = format!("{}:descriptor:x25519:{key}", onion.trim_end_matches(".onion"));
    setting.home.write_private("keys/share.auth_private", line);
    let torrc = format!("ClientOnionAuthDir {}", setting.home.name("keys"));
    let client = setting.lab.client_with("visitor", &torrc).expect("a client starts");
    let visit = move || {
        let response = client.fetch_fresh(&onion, 80, "/download")?;
        ensure!(response.body == CONTENT.as_bytes(), "{response:?}");
        Ok(())
    };
    Publisher { process, visit }
}
