//! Client authorization with C tor's client: keys that are added and removed while a service runs.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::BASE32_NOPAD;
use kit::cluster::{agreed, all};
use kit::{
    Client, Config, Json as _, Place, Process, Signal, Value, echo, echoes, fresh_user, json,
    reaches,
};
use rustbalance_lab::client::Stream;
use support::controller::{Controller, LOGIN};
use support::daemon::all_serve;
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};

use crate::nodes;
use crate::scene::{
    PRIVATE, Steps as _, circuit_of, client_within, control_table, echoing, lab, proxy_line,
    read_json, side_by_side, source, start, timed,
};

/// The text before a key in the files of client authorization.
pub(crate) const X25519: &str = "descriptor:x25519:";

/// Returns the public and the secret key of a client, in Base32.
pub(crate) fn client_keys(secret: [u8; 32]) -> [String; 2] {
    let public = PublicKey::from(&StaticSecret::from(secret));
    [public.as_bytes(), &secret].map(|key| BASE32_NOPAD.encode(key))
}

/// Returns a new master key as a control port takes it.
pub(crate) fn master_key() -> String {
    let place = Place::new();
    place.new_key("key");
    format!("ED25519-V3:{}", STANDARD.encode(&place.bytes("key")[32..]))
}

/// Starts a C tor client with this line of an `.auth_private` file.
pub(crate) fn authorized(line: &str) -> Client {
    let keys = Place::new();
    keys.write("one.auth_private", format!("{line}\n"));
    // tor reads the directory at its start.
    let client = lab().client_with("authorized", &format!("ClientOnionAuthDir {}", keys.name("")));
    client.expect("a client starts").with_timeout(Duration::from_secs(15))
}

/// Waits until an authorized client gets a stream, which may hold a descriptor without its key.
pub(crate) fn open_with_newest(service: &Process, client: &Client, onion: &str) -> Stream {
    service.wait_until("the client is served", 120, || {
        client.control().ok()?.new_identity().ok()?;
        client.stream(onion, 80, &fresh_user()).ok()
    })
}

/// Adds clients, and starts a C tor for each. Returns when the service has a new descriptor.
fn add<const N: usize>(service: &Process, names: [&str; N]) -> [Client; N] {
    let before = service.revisions();
    let lines = names.map(|name| service.ask(["client", "add", name]));
    let clients = side_by_side(lines, |line| authorized(&line));
    service.wait_until("a new descriptor", 60, || service.revisions() > before);
    clients
}

/// Plays a new process that takes the state directory, removes a client from the book, and dies
/// before it has told the old process.
fn remove_in_a_failed_upgrade(service: &Process, name: &str) {
    let socket = UnixStream::connect(service.socket()).expect("the service listens");
    for (line, answer) in
        [(r#"{"command":"handover"}"#, "offered"), (r#"{"handover":"take"}"#, "yours")]
    {
        writeln!(&socket, "{line}").expect("the connection is open");
        let mut line = String::new();
        BufReader::new(&socket).read_line(&mut line).expect("the service answers");
        assert!(line.contains(answer), "{line}");
    }
    let (path, before) = (service.state("clients-main.json"), service.logged("1 were removed"));
    let mut book = read_json(&path);
    book["entries"][name]["key"] = Value::Null;
    kit::write(path, book.to_string());
    drop(socket);
    service.wait_for_logs("1 were removed", before + 1, 30);
    service.wait_for_log("this process continues", 30);
}

/// The removal comes after a reload, so the client's circuit belongs to a generation that was
/// replaced.
#[test]
fn a_removed_client_is_shut_out_with_the_descriptor_that_it_holds() {
    let config = echoing().with(PRIVATE).with("drain_s = 2");
    let service = start(&config);
    let onion = &service.onion;
    assert_eq!(service.main()["clients"], json!({"count": 0, "lines": 16}));
    let [alice, bob] = add(&service, ["alice", "bob"]);
    service.wait_until_reached(&alice, onion);
    service.wait_until_reached(&bob, onion);
    assert!(!reaches(&client_within(10), onion));
    let hsdirs = service.wait_until("all HSDirs have the newest descriptor", 120, || {
        let hsdirs = service.verify()[0]["verification"]["hsdirs"].take();
        let is_newest = |one: &Value| one["state"] == "newest";
        hsdirs.as_array().filter(|all| !all.is_empty() && all.iter().all(is_newest))?;
        Some(hsdirs)
    });
    assert!(!hsdirs.each("intro_points").contains(&0), "the service reads the points");

    let mut open = service.expect(bob.stream(onion, 80, &fresh_user()));
    service.reload(&config.service("intro_points_per_instance = 2"));
    service.wait_for_main("the new generation has published", 90, |main| {
        main["state"] == "ready" && main["instances"][0]["intro_points"] == 2
    });
    assert!(echoes(&mut open, 1), "a reload cuts nothing");
    service.ask("client remove bob");
    timed("until its circuit has closed", || service.wait_until_cut(&bob, &mut open));
    assert!(!reaches(&bob, onion), "its descriptor still works");
    service.wait_until_reached(&alice, onion);
    let listed = service.run("client list --json").json();
    assert!(listed.list().len() == 1 && listed[0]["name"] == "alice", "{listed}");

    service.place.write("clients/wrong.auth", "no key");
    service.signal(Signal::SIGHUP);
    service.wait_for_log("wrong.auth", 30);
    assert_eq!(service.main()["clients"]["count"], 1);

    service.place.remove("clients/wrong.auth");
    remove_in_a_failed_upgrade(&service, "alice");
    assert_eq!(service.main()["clients"]["count"], 0);
}

/// Waits until a client of `front.sock` gets a circuit number that is 2^28 beyond `old`, the
/// address of one of the old process's first circuits.
fn wait_for_numbers_of_a_new_process(service: &Process, old: &str) {
    service.wait_until("circuit numbers begin anew, 2^28 further", 60, || {
        let stream = UnixStream::connect(service.place.path("front.sock")).ok()?;
        let line = BufReader::new(stream).lines().next()?.ok()?;
        let ahead = circuit_of(source(&line)).1.wrapping_sub(circuit_of(old).1) % (1 << 31);
        (ahead >> 16 == 0x1000).then_some(())
    });
}

/// Proves that commands to the new process act on the circuits of the old one, or are refused, and
/// that the two number their circuits apart.
#[test]
fn a_ban_and_a_removal_reach_the_old_process_of_an_upgrade() {
    let config = echoing().instances(1).port("proxy_protocol = 'tor'").listen("unix:front.sock");
    // Longer than the test: the end of the old process cuts no stream.
    let service = config.with(PRIVATE).with("drain_s = 600").start(lab());
    let [bob] = add(&service, ["bob"]);
    let [(line, mut banned), (_, mut other)] = [(); 2].map(|()| {
        let mut stream = service.wait_for_stream(&bob, &service.onion, &fresh_user());
        (proxy_line(&mut stream), stream)
    });
    let circuit = source(&line);

    service.signal(Signal::SIGUSR2);
    let successor = || service.serving().filter(|pid| *pid != service.pid());
    service.adopt(service.wait_until("a new process serves", 90, successor));
    wait_for_numbers_of_a_new_process(&service, circuit);
    service.ask(["circuit", "ban", circuit]);
    service.ask(["circuit", "close", circuit]);
    service.wait_until_cut(&bob, &mut banned);
    assert!(echoes(&mut other, 1), "only one circuit closes");
    service.ask("client remove bob --disconnect");
    service.wait_until_cut(&bob, &mut other);

    // A command fails while the old process is silent, and succeeds once it has ended.
    service.ask("client add carol");
    service.signal(Signal::SIGSTOP);
    service.run("client remove carol").fails(1, &["was not reached"]);
    service.kill();
    let is_allowed = || service.run("vault lock").err.contains("no key is sealed");
    service.wait_until("a lock is allowed", 120, is_allowed);
}

#[test]
fn a_client_that_is_added_on_one_node_is_known_on_all() {
    let operator = Place::new();
    operator.new_key("main.key");
    let key = operator.name("main.key");
    let mut nodes = nodes::launch([&key, &key], &Config::new().with(PRIVATE));
    nodes[0].ask("cluster init");
    nodes[1].ask(["cluster", "join", &nodes[0].ask("cluster ticket --anyone")]);
    nodes.iter_mut().for_each(Process::wait_until_ready);
    let follower = &nodes[usize::from(nodes[0].publishes())];
    let line = follower.ask("client add alice");
    all(&nodes, "all have the client", |node| node.main()["clients"]["count"] == 1);
    let alice = authorized(&line);
    agreed(&nodes, "the client is served", || alice.fetch_fresh(&follower.onion, 80, "/").ok());
    nodes[0].ask("client remove alice");
    all(&nodes, "none has the client", |node| node.main()["clients"]["count"] == 0);
    all(&nodes, "all close their circuits", |node| node.logged("closed the circuits") > 0);
}

/// The daemon is the only instance, so it has the client's circuit.
#[test]
fn a_deleted_file_shuts_a_client_out_of_a_managed_daemon() {
    let (place, [public, secret]) = (Place::new(), client_keys(rand::random()));
    place.write("clients/bob.auth", format!("{X25519}{public}"));
    let service = echoing().instances(0).with(PRIVATE).daemons(lab(), 1).start_in(lab(), &place);
    let bob = authorized(&format!("{}:{X25519}{secret}", &service.onion[..56]));
    let mut stream = service.wait_for_stream(&bob, &service.onion, &fresh_user());
    place.remove("clients/bob.auth");
    service.ask("reload");
    service.wait_until_cut(&bob, &mut stream);
    all_serve(&service, 1);
    assert!(!reaches(&bob, &service.onion), "its descriptor still works");
}

/// The control port has no command for clients, and `DEL_ONION` lets open streams go on.
#[test]
fn a_controller_shuts_a_client_out_by_adding_its_service_again_without_it() {
    let address = kit::free_address().to_string();
    let service = Config::new().instances(1).with(control_table(&address)).start(lab());
    let mut controller = Controller::logged_in(&address, LOGIN);
    let arguments = format!("{} Port=80,{} Flags=V3Auth ClientAuthV3=", master_key(), echo());
    let [[public, secret], [another, _]] = [(); 2].map(|()| client_keys(rand::random()));
    let id = controller.add(&format!("{arguments}{public}"));
    let bob = authorized(&format!("{id}:{X25519}{secret}"));
    let mut stream = open_with_newest(&service, &bob, &format!("{id}.onion"));
    controller.ask(&format!("DEL_ONION {id}"));
    assert!(echoes(&mut stream, 5), "the stream outlives its service");
    controller.add(&format!("{arguments}{another}"));
    service.wait_until_cut(&bob, &mut stream);
}
