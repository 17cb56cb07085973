//! `rustbalance reload` says what was applied, what needs a restart, and what is wrong.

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
    let expected = "applied: service \"main\" has other ports or backends\napplied: [log] level\n\
                    drain_s: the change takes effect after a restart\n";
    assert_eq!((answer.code, answer.out.as_str()), (0, expected), "{answer:?}");
    assert!(reload().out.starts_with("drain_s: "), "the restart is still due");

    configure("log.level = 'warn'", &format!("{backend}\n[service.clients]\npublic = true"));
    assert_eq!(reload().out, "applied: service \"main\" has other settings\n");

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
