//! Which process a command reaches when several configurations have no `state_dir`.

use kit::{Answer, Config, Place, Program, eventually};

use crate::common::{unshared, without_state_dir};

#[test]
fn a_command_reaches_only_the_process_of_the_named_configuration() {
    let place = Place::new();
    place.write("main.toml", without_state_dir(&Config::new()));
    place.write("shop.toml", without_state_dir(&Config::new()));
    place.write("named.toml", Config::new().set("state_dir", "/var/lib/rustbalance").to_string());
    place.link("main.toml", "link.toml");
    let script = "mkdir -p lib; mount --bind lib /var/lib";
    let command = |line: &str| unshared(&place, "--mount", script, line);
    let has_turbo = |state_dir: &str| {
        let socket = place.path(&format!("lib/{state_dir}/admin.sock"));
        kit::api(&socket, "GET /api/v1/status", "", 90).ok()?["turbo_status"]["enabled"].as_bool()
    };
    let _main = Program::start(&mut command("run --config main.toml"));
    eventually("the main process answers", 90, || has_turbo("rustbalance"));

    for line in
        ["turbo off --no-wait", "vault wipe --yes", "upgrade", "admin token", "run --take-over"]
    {
        let answer = Answer::of(&mut command(&format!("{line} --config shop.toml")));
        answer.fails(78, &["another configuration"]);
    }
    for file in ["main.toml", "link.toml", "named.toml"] {
        Answer::of(&mut command(&format!("status --config {file}"))).ok();
    }

    // As rustbalance@shop.service starts it.
    let start = "run --config shop.toml --state-dir /var/lib/rustbalance-shop";
    let _shop = Program::start(&mut command(start));
    eventually("the instance answers", 90, || has_turbo("rustbalance-shop"));
    Answer::of(&mut command("turbo off --no-wait --config shop.toml")).ok();
    assert_eq!(["rustbalance", "rustbalance-shop"].map(has_turbo), [Some(true), Some(false)]);
}
