//! `cluster identity`, and `cluster init` and `cluster join` with `--listen`, without systemd:
//! what they write, what they refuse, and the rule for root.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;

use kit::{NO_NETWORK, Place, Process, assert_has, free_address, lacks_root};

use crate::common::{
    PACKAGE, RUN, at_a_terminal, configured, listener, service, stop, under, unshared, with_input,
};

const FILE: &str = "rustbalance.toml";
const NOBODY: u32 = 65534;

/// Returns a machine with the package's configuration, and `more` after its port.
fn machine(more: &str) -> Place {
    let tables = format!("[turbo]\ninstances = 1\n{NO_NETWORK}");
    let place = configured(format!("state_dir = 'state'\n{PACKAGE}{more}\n{tables}"));
    place.directory("state");
    place
}

/// Returns a fresh machine whose service has its own user. Skips the test unless it runs as root.
fn machine_with_user() -> Option<Place> {
    let place = (!lacks_root("another user")).then(|| machine(""))?;
    place.shell(&format!(
        "chmod 755 .; chmod 640 {FILE}; chgrp {NOBODY} {FILE}; chown {NOBODY}:{NOBODY} state"
    ));
    Some(place)
}

/// Returns a file's owner, group and mode.
fn rights(place: &Place, name: &str) -> [u32; 3] {
    [place.metadata(name).uid(), place.metadata(name).gid(), place.mode(name)]
}

/// Runs a command that has to fail with these words, and to leave the configuration alone.
#[track_caller]
fn refuses(place: &Place, line: &str, words: &str) {
    let before = place.read(FILE);
    place.run(line.split(' ').collect::<Vec<_>>()).fails(1, &[words]);
    assert_eq!(place.read(FILE), before);
}

/// Starts the first node of a cluster, with `more` after its port.
fn founder(more: &str) -> Process {
    let cluster = format!("{more}\n[cluster]\nenabled = true\nlisten = '{}'", free_address());
    let process = Process::start(&machine(&cluster));
    process.place.run("cluster init").ok();
    assert_eq!(process.ask("cluster init"), "this node is in a cluster already");
    process
}

fn ticket(first: &Process, new: &Place) -> String {
    first.ask(format!("cluster ticket --grant master --for {}", new.run("cluster identity").ok()))
}

fn join_line(ticket: &str) -> String {
    format!("cluster join {ticket} --yes --listen {}", free_address())
}

#[test]
fn a_private_service_arrives_private_and_the_join_can_be_repeated() {
    let first = founder("[service.clients]\ndirectory = 'clients'");
    first.ask("client add alice");
    let new = machine("");
    let join = join_line(&ticket(&first, &new));
    let answer = new.run(&join);
    assert_has(&answer.out, &["main, port 80: the built-in page"]);
    answer.fails(1, &["start `rustbalance run"]);
    let written = new.read(FILE);
    assert_has(&written, &["# The onion service", NO_NETWORK]);

    let process = Process::start(&new);
    assert_has(&new.run(&join).ok(), &["the master key is stored"]);
    process.wait_until("the client arrives", 90, || process.ask("client list").contains("alice"));
    assert_has(&new.run(&join).ok(), &["this node is in the cluster"]);
    assert_eq!(new.read(FILE), written);
    refuses(&new, &format!("{join} --name other"), "is a node already");
}

#[test]
fn a_join_can_be_repeated_just_after_a_restart_and_not_with_a_foreign_ticket() {
    let (first, foreign, new) = (founder(""), founder(""), machine(""));
    let ticket = ticket(&first, &new);
    let join = join_line(&ticket);
    assert_eq!(new.run(&join).code, 1, "the node has to be started");
    let mut process = Process::start(&new);
    new.run(&join).ok();
    for line in [join, format!("cluster join {ticket}")] {
        process.stop(90);
        process = Process::start(&new);
        assert_has(&new.run(line).ok(), &["this node is in the cluster"]);
    }
    new.run(format!("cluster join {}", first.ask("cluster ticket --anyone"))).ok();
    let line = format!("cluster join {}", foreign.ask("cluster ticket --anyone"));
    refuses(&new, &line, "in a cluster already");
}

#[test]
fn a_ticket_names_its_machine_unless_it_is_asked_for_anyone() {
    let first = founder("");
    refuses(&first.place, "cluster ticket", "--anyone");
    assert_ne!(first.run("cluster ticket --anyone --grant master").code, 0);
    first.run(format!("cluster ticket --anyone --for {}", "ab".repeat(32))).fails(64, &[]);
    assert!(first.ask("cluster ticket --anyone").starts_with("rbt1."));
}

#[test]
fn the_only_node_should_not_stop() {
    let first = founder("");
    refuses(&first.place, "cluster ok-to-stop", "no other node serves");
    refuses(&first.place, "cluster ok-to-stop", "no other node can publish");
}

#[test]
fn a_member_makes_no_key_unasked() {
    let first = founder("");
    let place = &first.place;
    first.wait_until("the membership is stored", 90, || place.has("state/cluster.json"));
    place.configure(format!("{}\n{}", place.read(FILE), service("shop", "")));
    for line in ["check", "reload", "run --take-over"] {
        let answer = place.run(line);
        assert!(answer.code != 0 && !place.has("state/shop.key"), "{line}: {answer:?}");
        assert_has(&answer.err, &["makes none", "key new"]);
    }
    stop(&first);
    let restarted = Process::start(place);
    assert_has(&restarted.ask("status"), &["main: ", "\"shop\" is withheld", "makes none"]);
    assert!(!place.has("state/shop.key"));
    place.new_key("state/shop.key");
    restarted.ask("reload");
    assert_has(&restarted.ask("status"), &["shop: "]);
}

#[test]
fn a_join_writes_nothing_where_it_would_lose_or_expose_something() {
    let rules = "[arti.path_rules]\nreachable_addrs = ['127.0.0.1:1']";
    let first =
        founder(&format!("{rules}\n[single_onion]\nenabled = true\nlocation_is_public = true"));
    let new = machine(rules);
    let ticket = ticket(&first, &new);
    refuses(&new, &join_line(&ticket), "--location-is-public");
    refuses(&new, &join_line(&first.ask("cluster ticket --anyone")), "grants keys");
    refuses(&new, &join_line(&ticket[..ticket.len() - 2]), "altered");
    let join = join_line(&ticket) + " --location-is-public";
    refuses(&machine(""), &join, "reachable_addrs");
    refuses(&machine(rules), &join, "another machine");
    refuses(&machine(&format!("queue_max = 1\n{rules}")), &join, "a service of its own");
    refuses(&new, &format!("{join} --name a\"\n[ctor]"), "not a valid node name");

    // The ticket comes from standard input, and there is no terminal to confirm it on.
    let before = new.read(FILE);
    let line =
        format!("cluster join - --listen {} --config {FILE} --location-is-public", free_address());
    assert_has(&with_input(under(&new, "setsid --wait", line), ticket + "\n").err, &["with --yes"]);
    assert_eq!(new.read(FILE), before);

    let trial = Process::start(&new);
    refuses(&new, &join, "stop its service");
    drop(trial);
    refuses(&new, &join, "main.key to another directory");
}

#[test]
fn a_join_writes_nothing_if_the_control_port_would_not_open() {
    let first = founder("");
    let new = machine(&format!("[control]\nlisten = 'unix:control'\ncookie_file = '{FILE}'"));
    refuses(&new, &join_line(&ticket(&first, &new)), "would not start: [control] cookie_file");
}

#[test]
fn an_init_that_fails_leaves_the_file_the_state_and_the_process() {
    let Some(place) = machine_with_user() else { return };
    let init = format!("cluster init --listen {}", free_address());
    refuses(&place, &init, "is it running");
    for flag in ["--socket=state/admin.sock", "--config=rustbalance.toml"] {
        place.rustbalance(["cluster", "init", "--hydra=auto", flag]).fails(64, &[]);
    }
    place.run(format!("{init} --refound")).fails(64, &[]);
    // The successor of this process cannot start.
    let mut command = place.command(RUN);
    let process =
        Process::spawn(&place, command.arg0(place.path("removed")).uid(NOBODY).gid(NOBODY));
    let (_listener, taken) = listener();
    refuses(&place, &format!("cluster init --listen {taken}"), "cannot listen");
    refuses(&place, "cluster init --listen 0.0.0.0:7400", "--advertise");
    refuses(&place, &format!("{init} --standby 200"), "standby");

    place.link(place.path(FILE), "state/cluster.json.new");
    refuses(&place, &init, "is as it was before");
    assert_eq!(rights(&place, FILE), [0, NOBODY, 0o640]);
    assert!(!place.has("state/cluster.json"));
    assert_eq!(place.metadata("state/node.key").uid(), NOBODY);
    assert_eq!(process.serving(), Some(process.pid()));
}

#[test]
fn root_makes_the_identity_as_the_services_user_and_follows_none_of_its_links() {
    let Some(place) = machine_with_user() else { return };
    assert_eq!(place.run("cluster identity").ok(), place.run("cluster identity").ok());
    assert_eq!(rights(&place, "state/node.key"), [NOBODY, NOBODY, 0o600]);
    assert!(!place.has("state/main.key"));

    // Links to a key and to a socket that only root can open.
    let roots = founder("");
    let join = join_line(&ticket(&roots, &place));
    place.remove("state/node.key");
    place.link(roots.state("node.key"), "state/node.key");
    refuses(&place, &join, "node.key");
    place.link(roots.socket(), "state/admin.sock");
    refuses(&place, "cluster identity", "node.key");
    refuses(&place, &join, "no access");
    refuses(&place, &format!("cluster init --listen {}", free_address()), "no access");

    // The state directory itself is the user's link to a directory of root.
    let empty = Place::new();
    place.shell(&format!("rm -r state; ln -s {} state; chown -h {NOBODY} state", empty.name("")));
    refuses(&place, "cluster identity", "a user other than its owner");
    assert!(!empty.has("node.key"));
    place.shell(&format!("chown {NOBODY} ."));
    refuses(&place, &join, "another user controls");
}

#[test]
fn roots_commands_reach_the_state_directory_of_a_dynamic_user() {
    let Some(place) = machine_with_user() else { return };
    place.shell(
        "mkdir -m 700 private; mkdir private/other; mv state private; ln -s private/state .",
    );
    place.run("check").ok();
    place.run("cluster identity").ok();
    assert_eq!(place.metadata("state/node.key").uid(), NOBODY);
    assert!(place.has("private/other"), "no mount has left the namespace");

    // The service gets its directory as from systemd.
    let script = format!(
        "mkdir kept; mount --bind private/state kept; mount -t tmpfs -o mode=755 none private
         mkdir private/state; mount --bind kept private/state
         exec setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups \"$0\" \"$@\""
    );
    let _process = Process::spawn(&place, &mut unshared(&place, "--mount", &script, RUN));
    // `init` checks the address after it has reached the process.
    let (_listener, taken) = listener();
    refuses(&place, &format!("cluster init --listen {taken}"), "cannot listen");
}

#[test]
fn a_ticket_that_is_pasted_at_a_terminal_is_asked_for_and_ends_with_its_last_line() {
    let (first, new) = (founder(""), machine(""));
    let ticket = ticket(&first, &new);
    let terminal =
        at_a_terminal(&new, &format!("cluster join - --config {FILE} --listen {}", free_address()));
    terminal.wait_for_log("Paste the ticket", 90);
    // The ticket is wrapped, and its second line is longer than a terminal's lines.
    let (head, tail) = ticket.split_at(72);
    terminal.type_line(&format!("{head}\n{}{tail}", " ".repeat(5000)));
    terminal.wait_for_log("[y/N]", 90);
    terminal.type_line("y");
    terminal.wait(90);
    assert_has(&terminal.out(), &["wrote "]);
    assert_has(&new.read(FILE), &["[cluster]"]);
}
