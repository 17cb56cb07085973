//! `rustbalance reload` says what was applied, what needs a restart, and what is wrong.

use std::os::unix::net::UnixStream;

use serde_json::json;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

#[test]
fn a_reload_reports_each_change_and_a_wrong_file_changes_nothing() {
    let place = Place::new();
    let configure = |top: &str, port: &str| {
        let service = format!("[[service]]\nname = 'main'\n[[service.port]]\nvirtual = 80\n{port}");
        place.configure(&format!("state_dir = 'state'\n{top}\n{service}\n{NO_NETWORK}"));
    };
    let reload = || place.rustbalance(&["reload", "--socket", "state/admin.sock"]);
    configure("", "hello = true");
    assert_eq!(reload().code, 1, "no process runs");
    let mut process = Process::start(&place);
    let backends = || process.status().map(|status| status["services"][0]["backends"].to_string());
    assert!(reload().out.starts_with("no setting was applied"));

    let backend = format!("backends = ['unix:{}']", place.path("app.sock").display());
    configure("drain_s = 7\nlog.level = 'warn'", &backend);
    let answer = reload();
    let expected = "applied: service \"main\" has new ports or backends\napplied: [log] level\n\
                    drain_s: the change takes effect after a restart\n";
    assert_eq!((answer.code, answer.out.as_str()), (0, expected), "{answer:?}");
    assert!(reload().out.starts_with("drain_s: "), "the restart is still due");

    configure("log.level = 'warn'", &format!("{backend}\n[service.clients]\npublic = true"));
    assert_eq!(reload().out, "applied: service \"main\" has new settings\n");

    configure("ctor.instances = 1", &backend);
    let answer = reload().out;
    assert!(
        answer.contains("\n[ctor] instances: ") && !answer.contains("applied: [ctor]"),
        "{answer}"
    );

    configure("", "helo = true");
    let answer = reload();
    assert!(answer.code == 78 && answer.err.contains("rustbalance.toml:7"), "{answer:?}");
    assert!(backends().is_some_and(|backends| backends.contains("app.sock")));

    // An address in use is no fault of the file.
    let (occupied, listen) = support::occupied_address();
    configure("", &format!("{backend}\n{listen}"));
    assert_eq!(reload().code, 1);
    process.wait_for("the log advises a retry", |process| {
        process.read("err").contains("reload again later").then_some(())
    });
    drop(occupied);
    assert!(reload().out.contains("applied: listeners"));
}

#[test]
fn the_status_shows_a_failed_reload_and_a_pending_restart_until_they_are_mended() {
    let place = Place::new();
    let configure = |top: &str, names: &[&str]| {
        let port = "[[service.port]]\nvirtual = 80\nhello = true\n";
        let tables = names.iter().map(|name| format!("[[service]]\nname = '{name}'\n{port}"));
        let tables: String = tables.collect();
        place.configure(&format!("state_dir = 'state'\n{top}\n{tables}{NO_NETWORK}"));
    };
    let run = |command: &str| place.rustbalance(&[command, "--socket", "state/admin.sock"]);
    configure("", &["b"]);
    let process = Process::start(&place);
    let reload = |top: &str, names: &[&str], code: i32| {
        configure(top, names);
        let answer = run("reload");
        assert_eq!(answer.code, code, "{answer:?}");
        process.status().expect("it answers")
    };
    let clean =
        json!({ "failed_at": null, "problem": null, "needs_restart": [], "unpublished": [] });

    let status = reload("drain_s = 7\nctor.instances = 1", &["b"], 0)["reload"].take();
    assert_eq!(status["needs_restart"], json!(["drain_s", "[ctor] instances"]));
    // The first file cannot be read, and the process refuses the second.
    for (top, cause) in
        [("drain = 7", "rustbalance.toml:2"), ("vault.memory = 'require'", "[vault]")]
    {
        let failed = reload(top, &["b"], 78)["reload"].take();
        assert!(failed["failed_at"].is_string(), "{failed}");
        assert!(failed["problem"].as_str().is_some_and(|text| text.contains(cause)), "{failed}");
        assert_eq!(failed["needs_restart"], status["needs_restart"]);
    }
    for shown in
        [run("status"), place.rustbalance(&["top", "--once", "--socket", "state/admin.sock"])]
    {
        let has_both = ["the reload at ", "restart or upgrade to apply drain_s"];
        assert!(has_both.iter().all(|words| shown.out.contains(words)), "{shown:?}");
    }

    // A new service gets its place in the configuration.
    let status = reload("", &["a", "b"], 0);
    assert_eq!(status["reload"], clean);
    assert_eq!([0, 1].map(|place| &status["services"][place]["name"]), ["a", "b"]);
}

#[test]
fn the_visits_at_a_listener_still_count_after_it_is_renewed_or_removed() {
    let place = Place::new();
    let configure = |listen: &str| {
        let service = "[[service]]\nname = 'main'\n[[service.port]]\nvirtual = 80\nhello = true";
        place.configure(&format!("state_dir = 'state'\n{service}\n{listen}\n{NO_NETWORK}"));
    };
    let socket = place.path("listener.sock");
    let backend = place.path("missing.sock");
    let port = format!("[[service.port]]\nvirtual = 81\nbackends = ['unix:{}']", backend.display());
    let listen = format!("{port}\n[[listen]]\naddress = 'unix:{}'\nvirtual = 81", socket.display());
    configure(&listen);
    let mut process = Process::start(&place);
    let _client = UnixStream::connect(&socket).expect("it listens");
    process.wait_for("the stream is refused", |process| {
        (process.status()?["recent"]["failed"] == 1).then_some(())
    });
    for (listen, refused) in [(format!("{listen}\nbacklog = 9"), json!(1)), (port, json!(null))] {
        configure(&listen);
        let answer = place.rustbalance(&["reload", "--socket", "state/admin.sock"]);
        assert!(answer.out.contains("applied: listeners"), "{answer:?}");
        let status = process.status().expect("it answers");
        assert_eq!(status["listens"][0]["streams_refused_total"], refused);
        assert_eq!(status["recent"]["failed"], 1);
    }
}
