//! `cluster identity`, and `cluster init` and `cluster join` with `--listen`, without systemd:
//! what they write, what they refuse, and the rule for root.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, lchown, symlink};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

const FILE: &str = "rustbalance.toml";
const PACKAGE: &str = include_str!("../../packaging/debian/rustbalance.toml");
const NOBODY: u32 = 65534;

/// A machine with the package's configuration, and `more` after its port.
fn machine(more: &str) -> Place {
    let place = Place::new();
    let tables = format!("[turbo]\ninstances = 1\n{NO_NETWORK}");
    place.configure(&format!("state_dir = 'state'\n{PACKAGE}{more}\n{tables}"));
    fs::create_dir(place.path("state")).expect("the name is free");
    set_mode(&place, "state", 0o700);
    place
}

/// A fresh machine whose service has its own user; `None` unless the test runs as root.
fn machine_with_user() -> Option<Place> {
    if !nix::unistd::geteuid().is_root() {
        rustbalance_lab::skipped("only root can change its user");
        return None;
    }
    let place = machine("");
    set_mode(&place, "", 0o755);
    set_mode(&place, FILE, 0o640);
    chown(place.path(FILE), None, Some(NOBODY)).expect("root may");
    chown(place.path("state"), Some(NOBODY), Some(NOBODY)).expect("root may");
    Some(place)
}

fn set_mode(place: &Place, name: &str, mode: u32) {
    fs::set_permissions(place.path(name), Permissions::from_mode(mode)).expect("it is ours");
}

fn free_address() -> String {
    support::free_address().to_string()
}

fn config(place: &Place) -> String {
    fs::read_to_string(place.path(FILE)).expect("it was written")
}

fn run(place: &Place, line: &str) -> Answer {
    place.rustbalance(&line.split(' ').chain(["--config", FILE]).collect::<Vec<_>>())
}

fn does(place: &Place, line: &str) -> String {
    let answer = run(place, line);
    assert_eq!(answer.code, 0, "{line}: {answer:?}");
    answer.out.trim().to_owned()
}

/// Runs a command that has to fail with these words, and to leave the configuration alone.
fn refuses(place: &Place, line: &str, words: &str) {
    let before = config(place);
    let answer = run(place, line);
    assert!(answer.code == 1 && answer.err.contains(words), "{words}: {answer:?}");
    assert_eq!(config(place), before);
}

fn first_machine(more: &str) -> Place {
    machine(&format!("{more}\n[cluster]\nenabled = true\nlisten = '{}'", free_address()))
}

fn found(place: &Place) -> Process<'_> {
    let process = Process::start(place);
    does(place, "cluster init");
    assert_eq!(does(place, "cluster init"), "this node is in a cluster already");
    process
}

fn ticket(first: &Place, new: &Place) -> String {
    does(first, &format!("cluster ticket --grant master --for {}", does(new, "cluster identity")))
}

fn join_line(ticket: &str) -> String {
    format!("cluster join {ticket} --yes --listen {}", free_address())
}

#[test]
fn a_private_service_arrives_private_and_the_join_can_be_repeated() {
    let first = first_machine("[service.clients]\ndirectory = 'clients'");
    let _first = found(&first);
    does(&first, "client add alice");
    let new = machine("");
    let join = join_line(&ticket(&first, &new));
    let answer = run(&new, &join);
    assert!(answer.code == 1 && answer.err.contains("start `rustbalance run"), "{answer:?}");
    assert!(answer.out.contains("main, port 80: the built-in page"), "{answer:?}");
    let written = config(&new);
    assert!(written.contains("# The onion service") && written.contains(NO_NETWORK), "{written}");

    let mut process = Process::start(&new);
    assert!(does(&new, &join).contains("the master key is stored"));
    process.wait_for("the client arrives", |_| does(&new, "client list").find("alice"));
    assert!(does(&new, &join).contains("this node is in the cluster"));
    assert_eq!(config(&new), written);
    refuses(&new, &format!("{join} --name other"), "is a node already");
}

#[test]
fn a_join_can_be_repeated_just_after_a_restart_and_not_with_a_foreign_ticket() {
    let [first, foreign] = [(); 2].map(|()| first_machine(""));
    let _processes = [found(&first), found(&foreign)];
    let new = machine("");
    let ticket = ticket(&first, &new);
    let join = join_line(&ticket);
    assert_eq!(run(&new, &join).code, 1, "the node has to be started");
    let mut process = Process::start(&new);
    does(&new, &join);
    for line in [join, format!("cluster join {ticket}")] {
        process.signal(nix::sys::signal::Signal::SIGTERM);
        process.end();
        process = Process::start(&new);
        assert!(does(&new, &line).contains("this node is in the cluster"));
    }
    does(&new, &format!("cluster join {}", does(&first, "cluster ticket --anyone")));
    let line = format!("cluster join {}", does(&foreign, "cluster ticket --anyone"));
    refuses(&new, &line, "in a cluster already");
}

#[test]
fn a_ticket_names_its_machine_unless_it_is_asked_for_anyone() {
    let first = first_machine("");
    let _first = found(&first);
    refuses(&first, "cluster ticket", "--anyone");
    assert_ne!(run(&first, "cluster ticket --anyone --grant master").code, 0);
    let both = format!("cluster ticket --anyone --for {}", "ab".repeat(32));
    assert_eq!(run(&first, &both).code, 64);
    assert!(does(&first, "cluster ticket --anyone").starts_with("rbt1."));
}

#[test]
fn the_only_node_should_not_stop() {
    let first = first_machine("");
    let _first = found(&first);
    refuses(&first, "cluster ok-to-stop", "no other node serves");
    refuses(&first, "cluster ok-to-stop", "no other node can publish");
}

#[test]
fn a_member_makes_no_key_unasked() {
    let first = first_machine("");
    let mut process = found(&first);
    process
        .wait_for("the membership is stored", |_| fs::read(first.path("state/cluster.json")).ok());
    let shop = "[[service]]\nname = 'shop'\n[[service.port]]\nvirtual = 80\nhello = true\n";
    first.configure(&format!("{}\n{shop}", config(&first)));
    let is_refused = |line: &str| {
        let answer = run(&first, line);
        let names_remedy = answer.err.contains("makes none") && answer.err.contains("key new");
        assert!(answer.code != 0 && names_remedy, "{line}: {answer:?}");
        assert!(!first.path("state/shop.key").exists(), "{line}");
    };
    ["check", "reload", "run --take-over"].into_iter().for_each(is_refused);
    process.signal(nix::sys::signal::Signal::SIGTERM);
    process.end();
    is_refused("run");

    assert_eq!(first.rustbalance(&["key", "new", "state/shop.key"]).code, 0);
    let _process = Process::start(&first);
    assert!(does(&first, "status").contains("shop: "));
}

#[test]
fn a_join_writes_nothing_where_it_would_lose_or_expose_something() {
    let rules = "[arti.path_rules]\nreachable_addrs = ['127.0.0.1:1']";
    let mode = "[single_onion]\nenabled = true\nlocation_is_public = true";
    let first = first_machine(&format!("{rules}\n{mode}"));
    let _first = found(&first);
    let new = machine(rules);
    let ticket = ticket(&first, &new);
    refuses(&new, &join_line(&ticket), "--location-is-public");
    refuses(&new, &join_line(&does(&first, "cluster ticket --anyone")), "grants keys");
    refuses(&new, &join_line(&ticket[..ticket.len() - 2]), "altered");
    let join = join_line(&ticket) + " --location-is-public";
    refuses(&machine(""), &join, "reachable_addrs");
    refuses(&machine(rules), &join, "another machine");
    refuses(&machine(&format!("queue_max = 1\n{rules}")), &join, "a service of its own");
    refuses(&new, &format!("{join} --name a\"\n[ctor]"), "not a valid node name");

    // The ticket comes from standard input, and there is no terminal to confirm it on.
    let before = config(&new);
    let script = "echo $1 | setsid --wait \"$0\" cluster join - --listen $2 --config $3 $4";
    let mut command = Command::new("sh");
    command.args(["-c", script, support::binary(), &ticket, &free_address(), FILE]);
    let output = command.arg("--location-is-public").current_dir(new.path("")).output();
    let output = output.expect("sh runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("with --yes"), "{output:?}");
    assert_eq!(config(&new), before);

    let trial = Process::start(&new);
    refuses(&new, &join, "stop its service");
    drop(trial);
    refuses(&new, &join, "main.key to another directory");
}

#[test]
fn a_join_writes_nothing_if_the_control_port_would_not_open() {
    let first = first_machine("");
    let _first = found(&first);
    let new = machine(&format!("[control]\nlisten = 'unix:control'\ncookie_file = '{FILE}'"));
    refuses(&new, &join_line(&ticket(&first, &new)), "would not start: [control] cookie_file");
}

#[test]
fn an_init_that_fails_leaves_the_file_the_state_and_the_process() {
    let Some(place) = machine_with_user() else { return };
    let init = format!("cluster init --listen {}", free_address());
    refuses(&place, &init, "is it running");
    for flag in ["--socket=state/admin.sock", "--config=rustbalance.toml"] {
        assert_eq!(place.rustbalance(&["cluster", "init", "--hydra=auto", flag]).code, 64);
    }
    assert_eq!(run(&place, &format!("{init} --refound")).code, 64);
    // The successor of this process cannot start.
    let mut command = place.command(&["run", "--config", FILE]);
    command.arg0(place.path("removed")).uid(NOBODY).gid(NOBODY);
    let process = Process::spawn(&place, command);
    let taken = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let taken = taken.local_addr().expect("it is bound");
    refuses(&place, &format!("cluster init --listen {taken}"), "cannot listen");
    refuses(&place, "cluster init --listen 0.0.0.0:7400", "--advertise");
    refuses(&place, &format!("{init} --standby 200"), "standby");

    symlink(place.path(FILE), place.path("state/cluster.json.new")).expect("the name is free");
    refuses(&place, &init, "is as it was before");
    let file = place.path(FILE).metadata().expect("it was restored");
    assert_eq!([file.uid(), file.gid(), file.mode() & 0o777], [0, NOBODY, 0o640]);
    assert!(!place.path("state/cluster.json").exists());
    assert_eq!(place.path("state/node.key").metadata().expect("it was made").uid(), NOBODY);
    assert_eq!(process.status().expect("the old process answers")["pid"], process.child.id());
}

#[test]
fn root_makes_the_identity_as_the_services_user_and_follows_none_of_its_links() {
    let Some(place) = machine_with_user() else { return };
    let key = place.path("state/node.key");
    assert_eq!(does(&place, "cluster identity"), does(&place, "cluster identity"));
    let made = key.metadata().expect("it was made");
    assert_eq!([made.uid(), made.gid(), made.mode() & 0o777], [NOBODY, NOBODY, 0o600]);
    assert!(!place.path("state/main.key").exists());

    // Links to a key and to a socket that only root can open.
    let roots = first_machine("");
    let _process = found(&roots);
    let join = join_line(&ticket(&roots, &place));
    fs::remove_file(&key).expect("it was made");
    symlink(roots.path("state/node.key"), &key).expect("the name is free");
    refuses(&place, &join, "node.key");
    symlink(roots.path("state/admin.sock"), place.path("state/admin.sock")).expect("it is free");
    refuses(&place, "cluster identity", "node.key");
    refuses(&place, &join, "no access");
    refuses(&place, &format!("cluster init --listen {}", free_address()), "no access");

    // The state directory itself is the user's link to a directory of root.
    let empty = Place::new();
    fs::remove_dir_all(place.path("state")).expect("root may");
    symlink(empty.path(""), place.path("state")).expect("the name is free");
    lchown(place.path("state"), Some(NOBODY), None).expect("root may");
    refuses(&place, "cluster identity", "a user other than its owner");
    assert!(!empty.path("node.key").exists());
    chown(place.path(""), Some(NOBODY), None).expect("root may");
    refuses(&place, &join, "another user controls");
}

#[test]
fn roots_commands_reach_the_state_directory_of_a_dynamic_user() {
    let Some(place) = machine_with_user() else { return };
    fs::create_dir_all(place.path("private/other")).expect("the name is free");
    set_mode(&place, "private", 0o700);
    fs::rename(place.path("state"), place.path("private/state")).expect("root may");
    symlink("private/state", place.path("state")).expect("the name is free");
    does(&place, "check");
    does(&place, "cluster identity");
    assert_eq!(place.path("state/node.key").metadata().expect("it was made").uid(), NOBODY);
    assert!(place.path("private/other").exists(), "no mount has left the namespace");

    // The service gets its directory as from systemd.
    let script = format!(
        "mkdir kept; mount --bind private/state kept; mount -t tmpfs -o mode=755 none private
         mkdir private/state; mount --bind kept private/state
         exec setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups \"$0\" run --config {FILE}"
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", &script, support::binary()]).current_dir(place.path(""));
    let _process = Process::spawn(&place, command);
    // `init` checks the address after it has reached the process.
    let taken = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let taken = taken.local_addr().expect("it is bound");
    refuses(&place, &format!("cluster init --listen {taken}"), "cannot listen");
}

#[test]
fn a_ticket_that_is_pasted_at_a_terminal_is_asked_for_and_ends_with_its_last_line() {
    let first = first_machine("");
    let _first = found(&first);
    let new = machine("");
    let ticket = ticket(&first, &new);
    let line = format!("'{}' cluster join - --config {FILE} --listen ", support::binary());
    let mut command = Command::new("script");
    command.args(["--quiet", "--command", &(line + &free_address()), "/dev/null"]);
    let mut terminal =
        Process::begin(&new, command.current_dir(new.path("")).stdin(Stdio::piped()));
    let mut keyboard = terminal.child.stdin.take().expect("it is piped");
    terminal.wait_for("a prompt", |terminal| terminal.read("out").find("Paste the ticket"));
    // The ticket is wrapped, and its second line is longer than a terminal's lines.
    let (head, tail) = ticket.split_at(72);
    writeln!(keyboard, "{head}\n{}{tail}", " ".repeat(5000)).expect("it reads");
    terminal.wait_for("a question", |terminal| terminal.read("out").find("[y/N]"));
    writeln!(keyboard, "y").expect("it reads");
    terminal.end();
    assert!(config(&new).contains("[cluster]") && terminal.read("out").contains("wrote "));
}
