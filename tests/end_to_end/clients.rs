//! Client authorization with C tor's client: keys that are added and removed while a service runs.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Command, Output};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::{Signal, kill};
use rustbalance_lab::client::{Stream, fresh_user};
use rustbalance_lab::measure::has_ended;
use rustbalance_lab::{Client, Lab, free_port, wait_until};
use rustbalance_types::clock;
use rustbalance_vault::MasterKey;
use rustbalance_vault::client_keys::{ClientKey, generate};
use support::controller::{Controller, LOGIN, hashed_password};
use support::nodes::{Node, agreed};

use crate::daemon::all_serve;
use crate::service::{Service, Spec, ctor_table, echo, echoes, reaches, state_dir};
use crate::upgrading::{process, serving};

/// The table that makes a service private.
pub(crate) const PRIVATE: &str = "[service.clients]\ndirectory = \"clients\"";

/// Run a command on a service.
pub(crate) fn try_run(service: &Service, arguments: &[&str]) -> Output {
    let socket = state_dir(service).join("admin.sock");
    let done = Command::new(support::binary()).args(arguments).arg("--socket").arg(socket).output();
    done.expect("the binary was built")
}

/// Run a command on a service, which has to succeed; what it prints.
pub(crate) fn run(service: &Service, arguments: &[&str]) -> String {
    let done = try_run(service, arguments);
    assert!(done.status.success(), "{arguments:?}: {done:?}\n{}", service.log());
    String::from_utf8(done.stdout).expect("it prints text")
}

/// A C tor client with this private line.
pub(crate) fn client(lab: &Lab, name: &str, line: &str) -> (Client, tempfile::TempDir) {
    let keys = tempfile::tempdir().expect("a temporary directory");
    std::fs::set_permissions(keys.path(), std::fs::Permissions::from_mode(0o700))
        .expect("it is ours");
    std::fs::write(keys.path().join("one.auth_private"), line).expect("there is room");
    let torrc = format!("ClientOnionAuthDir {}", keys.path().display());
    (lab.client_with(name, &torrc).expect("it starts").with_timeout(Duration::from_secs(15)), keys)
}

/// Wait until a stream of `client` to an echo has ended. A slow answer is no end.
///
/// When circuits close together, a C tor relay may hold a DESTROY until it has another cell for
/// that link, and the stream is only silent. After each silence, `client` therefore builds circuits
/// over all links between relays, and over its own link to its guard.
pub(crate) fn wait_until_cut(service: &Service, client: &Client, stream: &mut Stream) {
    stream.set_timeout(Duration::from_secs(10)).expect("the timeout is not zero");
    // The client builds circuits until this value is dropped.
    let mut _stirring = None;
    let mut last_echo = clock::now();
    let is_cut = || {
        match stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0])) {
            Ok(()) => last_echo = clock::now(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                _stirring = Some(client.stirring(crate::lab().0.relays()).expect("tor answers"));
            }
            Err(_) => return Some(()),
        }
        None
    };
    wait_until("the circuit closes", 60, is_cut).unwrap_or_else(|error| {
        panic!("{error}; no echo for {:?}\n{}", clock::since(last_echo), service.log())
    });
}

/// Play a new process that takes the state directory, removes a client from the book, and dies
/// before it has told the old process.
fn remove_in_a_failed_upgrade(service: &Service, name: &str) {
    let state = state_dir(service);
    let socket = UnixStream::connect(state.join("admin.sock")).expect("the service listens");
    for (line, answer) in
        [(r#"{"command":"handover"}"#, "offered"), (r#"{"handover":"take"}"#, "yours")]
    {
        writeln!(&socket, "{line}").expect("the connection is open");
        let mut line = String::new();
        BufReader::new(&socket).read_line(&mut line).expect("the service answers");
        assert!(line.contains(answer), "{line}");
    }
    let removals = || service.log().matches("1 were removed").count();
    let (path, before) = (state.join("clients-main.json"), removals());
    let text = std::fs::read(&path).expect("a private service has a book");
    let mut book: serde_json::Value = serde_json::from_slice(&text).expect("the book is JSON");
    book["entries"][name]["key"] = serde_json::Value::Null;
    std::fs::write(path, book.to_string()).expect("there is room");
    drop(socket);
    wait_until("the old process follows the book", 30, || (removals() > before).then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    service.wait_for_log("this process continues", 30);
}

/// The removal comes after a reload, so the client's circuit belongs to a generation that was
/// replaced.
#[test]
fn a_removed_client_is_shut_out_with_the_descriptor_that_it_holds() {
    let (lab, stranger) = crate::lab();
    let spec = Spec {
        backends: vec![echo()],
        service_lines: PRIVATE.to_owned(),
        top_lines: "drain_s = 2".to_owned(),
        ..Spec::default()
    };
    let service = Service::start(lab, &spec);
    let (onion, status) = (&service.onion, || service.service_status());
    assert_eq!(status()["clients"], serde_json::json!({"count": 0, "lines": 16}));
    let revision = || status()["descriptors"][0]["revision"].as_u64();
    let before = revision();
    let lines = ["alice", "bob"].map(|name| run(&service, &["client", "add", name]));
    let [(alice, _keys), (bob, _others)] =
        [0, 1].map(|at| client(lab, &format!("auth{at}"), &lines[at]));
    wait_until("a new descriptor", 60, || (revision() > before).then_some(())).expect("it comes");
    let is_served = |client: &Client| {
        wait_until("a client is served", 120, || reaches(client, onion).then_some(()))
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    };
    [&alice, &bob].into_iter().for_each(is_served);
    assert!(!reaches(&stranger.clone().with_timeout(Duration::from_secs(10)), onion));
    let verified = || {
        let socket = state_dir(&service).join("admin.sock");
        let all = rustbalance_admin::client::verify(&socket, None).ok()?;
        let held = all.first()?.verification.clone().filter(|it| it.is_good())?;
        Some(held.hsdirs.iter().all(|one| one.intro_points > 0))
    };
    assert!(
        wait_until("it verifies", 120, verified).expect("all HSDirs have it"),
        "it reads the points"
    );

    let mut open = bob.stream(onion, 80, &fresh_user()).expect("it is served");
    let service_lines = format!("intro_points_per_instance = 2\n{PRIVATE}");
    service.configure(lab, &Spec { service_lines, ..spec });
    service.signal(Signal::SIGHUP);
    let is_replaced = || {
        let now = status();
        (now["state"] == "ready" && now["instances"][0]["intro_points"] == 2).then_some(())
    };
    wait_until("the new generation has published", 90, is_replaced).expect("the reload is applied");
    open.write_all(b"x").and_then(|()| open.read_exact(&mut [0])).expect("a reload cuts nothing");
    run(&service, &["client", "remove", "bob"]);
    let removed = clock::now();
    wait_until_cut(&service, &bob, &mut open);
    println!("its circuit has closed after {:?}", clock::since(removed));
    assert!(!reaches(&bob, onion), "its descriptor still works");
    is_served(&alice);
    let listed = run(&service, &["client", "list", "--json"]);
    let listed: Vec<serde_json::Value> =
        serde_json::from_str(&listed).expect("the command prints a list");
    assert!(listed.len() == 1 && listed[0]["name"] == "alice", "{listed:?}");

    let wrong = state_dir(&service).with_file_name("clients").join("wrong.auth");
    std::fs::write(&wrong, "no key").expect("there is room");
    service.signal(Signal::SIGHUP);
    service.wait_for_log("wrong.auth", 30);
    assert_eq!(status()["clients"]["count"], 1);

    std::fs::remove_file(wrong).expect("the test has written it");
    remove_in_a_failed_upgrade(&service, "alice");
    assert_eq!(status()["clients"]["count"], 0);
}

/// Wait until a client of `front.sock` gets a circuit number that is 2^28 beyond `old`, the
/// address of one of the old process's first circuits.
fn wait_for_numbers_of_a_new_process(service: &Service, old: &str) {
    let number = |address: &str| Some(address.parse::<rustbalance::CircuitId>().ok()?.serial);
    let is_apart = || {
        let stream = UnixStream::connect(state_dir(service).with_file_name("front.sock")).ok()?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).ok()?;
        let ahead = number(line.split(' ').nth(2)?)?.wrapping_sub(number(old)?) % (1 << 31);
        (ahead >> 16 == 0x1000).then_some(())
    };
    wait_until("circuit numbers begin anew, 2^28 further", 60, is_apart)
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
}

/// Proves that commands to the new process act on the circuits of the old one, or are refused, and
/// that the two number their circuits apart.
#[test]
fn a_ban_and_a_removal_reach_the_old_process_of_an_upgrade() {
    let (lab, _) = crate::lab();
    let listen = "[[listen]]\naddress = \"unix:front.sock\"\nvirtual = 80";
    let spec = Spec {
        instances: 1,
        backends: vec![echo()],
        service_lines: PRIVATE.to_owned(),
        port_lines: format!("proxy_protocol = \"tor\"\n{listen}"),
        // Longer than the test: the end of the old process cuts no stream.
        top_lines: "drain_s = 600".to_owned(),
        ..Spec::default()
    };
    let mut service = Service::start(lab, &spec);
    let revision = || service.service_status()["descriptors"][0]["revision"].as_u64();
    let before = revision();
    let (bob, _keys) = client(lab, "auth-upgrade", &run(&service, &["client", "add", "bob"]));
    wait_until("a new descriptor", 60, || (revision() > before).then_some(())).expect("it comes");
    let [(mut banned, circuit), (mut other, _)] = [(); 2].map(|()| {
        let open = || bob.stream(&service.onion, 80, &fresh_user()).ok();
        let mut stream = wait_until("bob is served", 120, open).expect("bob is authorized");
        let mut header = String::new();
        BufReader::new(&mut stream).read_line(&mut header).expect("the backend echoes the header");
        (stream, header.split(' ').nth(2).expect("the header has a source").to_owned())
    });

    let old = u64::from(service.pid());
    service.signal(Signal::SIGUSR2);
    let new =
        wait_until("a new process serves", 90, || serving(&service).filter(|pid| *pid != old))
            .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    lab.keep(u32::try_from(new).expect("pids are small")).expect("the lab is writable");
    wait_for_numbers_of_a_new_process(&service, &circuit);
    run(&service, &["circuit", "ban", &circuit]);
    run(&service, &["circuit", "close", &circuit]);
    wait_until_cut(&service, &bob, &mut banned);
    other.write_all(b"x").and_then(|()| other.read_exact(&mut [0])).expect("one circuit closes");
    run(&service, &["client", "remove", "bob", "--disconnect"]);
    wait_until_cut(&service, &bob, &mut other);

    // A command fails while the old process is silent, and succeeds once it has ended.
    run(&service, &["client", "add", "carol"]);
    service.signal(Signal::SIGSTOP);
    let refused = try_run(&service, &["client", "remove", "carol"]);
    let says_so = String::from_utf8_lossy(&refused.stderr).contains("was not reached");
    assert!(refused.status.code() == Some(1) && says_so, "{refused:?}");
    service.signal(Signal::SIGKILL);
    service.wait(30);
    let lock = || String::from_utf8(try_run(&service, &["vault", "lock"]).stderr).expect("text");
    wait_until("a lock is allowed", 120, || lock().contains("no key is sealed").then_some(()))
        .unwrap_or_else(|error| panic!("{error}\n{}", service.log()));
    let _ = kill(process(new), Signal::SIGKILL);
    wait_until("the new process ends", 30, || has_ended(new).then_some(())).expect("it is killed");
}

#[test]
fn a_client_that_is_added_on_one_node_is_known_on_all() {
    let (lab, _) = crate::lab();
    let kept = tempfile::tempdir().expect("a temporary directory");
    let key = kept.path().join("main.key").display().to_string();
    let made = Command::new(support::binary()).args(["key", "new", &key]).output();
    assert!(made.expect("the binary was built").status.success());
    let more = |_| Spec { service_lines: PRIVATE.to_owned(), ..Spec::default() };
    let mut nodes = [0, 1].map(|number| Node::start(lab, number, &key, &[], &more));
    agreed(&nodes, "they answer", || nodes.iter().all(|one| one.cluster().is_some()).then_some(()));
    nodes[0].order(&["init"]);
    nodes[1].order(&["join", nodes[0].order(&["ticket", "--anyone"]).trim()]);
    nodes.iter_mut().for_each(|node| node.service.wait_until_ready());
    let follower = &nodes[usize::from(nodes[0].publishes())].service;
    let line = run(follower, &["client", "add", "alice"]);
    let all_have = |count: u64| {
        let has = |node: &Node| node.service.service_status()["clients"]["count"] == count;
        agreed(&nodes, "all have the same clients", || nodes.iter().all(has).then_some(()));
    };
    all_have(1);
    let (alice, _keys) = client(lab, "auth-nodes", &line);
    agreed(&nodes, "it is served", || alice.fetch_fresh(&follower.onion, 80, "/").ok());
    run(&nodes[0].service, &["client", "remove", "alice"]);
    all_have(0);
    let has_closed = |node: &Node| node.service.log().contains("closed the circuits");
    agreed(&nodes, "all close their circuits", || nodes.iter().all(has_closed).then_some(()));
}

/// The daemon is the only instance, so it has the client's circuit.
#[test]
fn a_deleted_file_shuts_a_client_out_of_a_managed_daemon() {
    let (lab, _) = crate::lab();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (key, private_key) = generate();
    let file = dir.path().join("clients/bob.auth");
    std::fs::create_dir(dir.path().join("clients")).expect("there is room");
    std::fs::write(&file, key.to_string()).expect("there is room");
    let spec = Spec {
        instances: 0,
        backends: vec![echo()],
        service_lines: PRIVATE.to_owned(),
        port_lines: ctor_table(lab, dir.path(), 1),
        ..Spec::default()
    };
    let service = Service::start_in(lab, &spec, dir);
    let line = format!("{}:{}", service.onion.trim_end_matches(".onion"), *private_key);
    let (bob, _keys) = client(lab, "auth-daemon", &line);
    let open = || bob.stream(&service.onion, 80, &fresh_user()).ok();
    let mut stream = wait_until("bob is served", 120, open).expect("bob is authorized");
    std::fs::remove_file(file).expect("the test has written it");
    run(&service, &["reload"]);
    wait_until_cut(&service, &bob, &mut stream);
    all_serve(&service, 1);
    assert!(!reaches(&bob, &service.onion), "its descriptor still works");
}

/// The control port has no command for clients, and `DEL_ONION` lets open streams go on.
#[test]
fn a_controller_shuts_a_client_out_by_adding_its_service_again_without_it() {
    let (lab, _) = crate::lab();
    let address = format!("127.0.0.1:{}", free_port().expect("loopback has room"));
    let port_lines =
        format!("[control]\nlisten = {address:?}\nhashed_password = {:?}", hashed_password());
    let service = Service::start(lab, &Spec { instances: 1, port_lines, ..Spec::default() });
    let mut controller = Controller::logged_in(&address, LOGIN);
    let master = STANDARD.encode(&MasterKey::generate().to_tor_file_bytes()[32..]);
    let backend = echo();
    let for_client = |key: ClientKey| {
        let key = key.to_string().replace("descriptor:x25519:", "");
        format!("ED25519-V3:{master} Port=80,{backend} Flags=V3Auth ClientAuthV3={key}")
    };
    let (key, private_key) = generate();
    let id = controller.add(&for_client(key));
    let (bob, _keys) = client(lab, "auth-controller", &format!("{id}:{}", *private_key));
    let open = || {
        bob.control().ok()?.new_identity().ok()?;
        bob.stream(&format!("{id}.onion"), 80, &fresh_user()).ok()
    };
    let mut stream = wait_until("bob is served", 120, open).expect("bob is authorized");
    controller.ask(&format!("DEL_ONION {id}"));
    assert!(echoes(&mut stream, 5), "the stream outlives its service");
    controller.add(&for_client(generate().0));
    wait_until_cut(&service, &bob, &mut stream);
}
