//! Where the onion address appears: in `hostname_file` and at a terminal, and in no log.

use kit::{Config, Json as _, Process, assert_has, assert_lacks};
use support::unfolded;

use crate::common::{OTHER_ONION, RUN, at_a_terminal, configured, hello, stop};

fn writing(file: &str) -> Config {
    hello().set("service.hostname_file", file)
}

#[test]
fn the_address_is_written_at_the_start_and_at_a_reload_but_never_over_a_key() {
    let place = configured(writing("hostname"));
    assert_has(&place.run("check --explain").ok(), &["/hostname\"\n"]);
    let process = Process::start(&place);
    let line = format!("{}\n", process.main()["onion"].text());
    process.wait_until("the file is written", 90, || place.has("hostname"));
    assert_eq!(place.read("hostname"), line);

    let key = place.bytes("state/main.key");
    process.reload(&writing("state/main.key"));
    let main =
        process.wait_for_main("an error", 90, |main| main["hostname_file_error"].is_string());
    let error = main["hostname_file_error"].text();
    assert_has(error, &["main.key: the file holds something else"]);
    assert_has(&unfolded(&process.ask("status")), &[error]);
    assert_eq!(place.bytes("state/main.key"), key);

    place.write("other", "earlier.onion\n");
    process.reload(&writing("other"));
    process.wait_for_main("no error", 90, |main| main["hostname_file_error"].is_null());
    assert_eq!(place.read("other"), line);
}

/// Waits for the line of its output that begins with `onion`, and returns it.
fn onion_line(process: &Process) -> String {
    process.wait_until("the line of the address", 90, || {
        let out = process.out();
        let mut lines = out.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.find(|line| line.starts_with("onion ")).map(|line| line.trim_end().to_owned())
    })
}

#[test]
fn run_prints_the_address_only_at_a_terminal() {
    let process = writing("hostname").start_offline();
    let onion = process.main()["onion"].take();
    let line = onion_line(&process);
    assert!(line.starts_with("onion [redacted] "), "{line}");
    assert_has(&line, &["`rustbalance status`", "`hostname_file`"]);
    stop(&process);
    assert_lacks(&process.log(), &[&onion.text()[..56]]);

    let terminal = at_a_terminal(&process.place, RUN).answering();
    assert_eq!(onion_line(&terminal), format!("onion {}", onion.text()));
    terminal.type_line("\x03");
    terminal.wait(90);
}

#[test]
fn an_error_at_the_start_has_an_address_only_at_a_terminal() {
    let place = configured(hello().backends([format!("{OTHER_ONION}:no-port")]));
    assert_lacks(&place.run("run").fails(78, &["[redacted]"]), &[&OTHER_ONION[..56]]);
    let terminal = at_a_terminal(&place, RUN);
    terminal.wait(90);
    assert_has(&terminal.out(), &[OTHER_ONION]);
}
