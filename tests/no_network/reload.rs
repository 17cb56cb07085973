//! `rustbalance reload` says what was applied, what needs a restart, and what is wrong.

use std::os::unix::net::UnixStream;

use kit::{Answer, Config, Json as _, Place, Process, assert_has, assert_lacks, json};

use crate::common::{hello, service};

/// Writes the file, and runs `reload`.
pub(crate) fn reload(process: &Process, config: impl std::fmt::Display) -> Answer {
    process.place.configure(config);
    process.run("reload")
}

#[test]
fn a_reload_reports_each_change_and_a_wrong_file_changes_nothing() {
    let place = Place::new();
    assert_eq!(place.rustbalance("reload --socket state/admin.sock").code, 1, "no process runs");
    let process = hello().start_offline_in(&place);
    assert!(process.ask("reload").starts_with("no setting was applied"));

    let app = || hello().backends([format!("unix:{}", place.name("app.sock"))]);
    let expected = "applied: service \"main\" has new ports or backends\napplied: [log] level\n\
                    drain_s: the change takes effect after a restart\n";
    assert_eq!(reload(&process, app().with("drain_s = 7\nlog.level = 'warn'")).ok(), expected);
    assert!(process.ask("reload").starts_with("drain_s: "), "the restart is still due");

    let public = app().set("log.level", "warn").service("clients.public = true");
    assert_eq!(reload(&process, public).ok(), "applied: service \"main\" has new settings\n");

    let answer = reload(&process, app().with("ctor.instances = 1")).ok();
    assert_has(&answer, &["\n[ctor] instances: "]);
    assert_lacks(&answer, &["applied: [ctor]"]);

    let misspelt = hello().to_string().replace("hello", "helo");
    let number = misspelt.lines().take_while(|line| !line.starts_with("helo")).count() + 1;
    reload(&process, misspelt).fails(78, &[&format!("rustbalance.toml:{number}")]);
    assert_has(&process.main()["backends"].to_string(), &["app.sock"]);

    // An address in use is no fault of the file.
    let (occupied, listen) = support::occupied_address();
    reload(&process, app().with(listen)).fails(1, &[]);
    process.wait_for_log("reload again later", 90);
    drop(occupied);
    assert_has(&process.ask("reload"), &["applied: listeners"]);
}

#[test]
fn the_status_shows_a_failed_reload_and_a_pending_restart_until_they_are_mended() {
    let process = hello().start_offline();
    reload(&process, hello().with("drain_s = 7\nctor.instances = 1")).ok();
    let needs_restart = json!(["drain_s", "[ctor] instances"]);
    assert_eq!(process.status()["reload"]["needs_restart"], needs_restart);
    // The first file cannot be read, and the process refuses the second.
    for (line, cause) in
        [("drain = 7", "rustbalance.toml:2"), ("vault.memory = 'require'", "[vault]")]
    {
        reload(&process, format!("\n{line}\n{}", hello())).fails(78, &[]);
        let failed = process.status()["reload"].take();
        assert!(failed["failed_at"].is_string(), "{failed}");
        assert_has(failed["problem"].text(), &[cause]);
        assert_eq!(failed["needs_restart"], needs_restart);
    }
    for command in ["status", "top --once"] {
        assert_has(
            &process.ask(command),
            &["the reload at ", "restart or upgrade to apply drain_s"],
        );
    }

    // A new service gets its place in the configuration.
    reload(&process, Config::bare().instances(1).with(service("a", "") + &service("main", "")))
        .ok();
    let status = process.status();
    let clean =
        json!({ "failed_at": null, "problem": null, "needs_restart": [], "unpublished": [] });
    assert_eq!(status["reload"], clean);
    assert_eq!([0, 1].map(|place| &status["services"][place]["name"]), ["a", "main"]);
}

#[test]
fn the_visits_at_a_listener_still_count_after_it_is_renewed_or_removed() {
    let place = Place::new();
    let config = |tables: &str| hello().add_port(81, "unix:missing.sock").with(tables);
    let listen = "[[listen]]\naddress = 'unix:listener.sock'\nvirtual = 81";
    let process = config(listen).start_offline_in(&place);
    let _client = UnixStream::connect(place.path("listener.sock")).expect("the process listens");
    process.wait_for("the stream is refused", 90, |status| status["recent"]["failed"] == 1);
    for (listen, refused) in [(&*format!("{listen}\nbacklog = 9"), json!(1)), ("", json!(null))] {
        assert_has(&reload(&process, config(listen)).ok(), &["applied: listeners"]);
        let status = process.status();
        assert_eq!(status["listens"][0]["streams_refused_total"], refused);
        assert_eq!(status["recent"]["failed"], 1);
    }
}
