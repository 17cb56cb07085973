//! Services that are added at run time: what is refused, and what becomes of keys and files.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;

use nix::sys::signal::Signal;
use rustbalance::{
    ConfigBuilder, ErrorKind, Launch, MasterKey, NewService, PortBuilder, Running, ServiceBuilder,
};
use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

const PORT: [&str; 2] = ["--port", "80=127.0.0.1:9"];

fn configure(place: &Place, lines: &str) {
    place.configure(&format!(
        "state_dir = \"state\"\n{lines}\n[turbo]\ninstances = 1\n{NO_NETWORK}"
    ));
}

fn configured(name: &str) -> String {
    format!("[[service]]\nname = \"{name}\"\n[[service.port]]\nvirtual = 80\nhello = true\n")
}

fn service(place: &Place, words: &[&[&str]]) -> Answer {
    place.rustbalance(
        &[&["service"], &words.concat()[..], &["--config", "rustbalance.toml"]].concat(),
    )
}

fn assert_refused(answer: &Answer, reason: &str) {
    assert!(answer.code == 1 && answer.err.contains(reason), "{reason}: {answer:?}");
}

#[test]
fn the_list_has_only_added_services_and_names_the_others_apart() {
    let place = Place::new();
    configure(&place, &(configured("shop") + &configured("wiki")));
    let _process = Process::start(&place);
    let listed = service(&place, &[&["list", "--json"]]);
    assert_eq!((listed.code, listed.out.trim()), (0, "[]"));
    assert!(
        listed.err.contains("only added") && listed.err.ends_with(": shop, wiki\n"),
        "{listed:?}"
    );
}

#[test]
fn a_file_that_gets_a_private_key_becomes_private() {
    let place = Place::new();
    configure(&place, &(configured("main") + "[service.clients]\ndirectory = \"clients\""));
    let _process = Process::start(&place);
    for (words, key) in [
        (&["service", "add", PORT[0], PORT[1]][..], "ED25519-V3:"),
        (&["client", "add", "a", "--service", "main"], "x25519:"),
    ] {
        let file = std::fs::File::create(place.path("saved")).expect("the place is writable");
        file.set_permissions(std::fs::Permissions::from_mode(0o644)).expect("the file is ours");
        let mut command = place.command(&[words, &["--config", "rustbalance.toml"]].concat());
        let output = command.stdout(file).output().expect("the binary was built");
        let saved = std::fs::read_to_string(place.path("saved")).expect("it is text");
        assert!(saved.contains(key), "{output:?}");
        let mode = place.path("saved").metadata().expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{words:?}");
    }
}

#[test]
fn a_process_without_a_service_takes_some_up_to_its_limit_and_forgets_them_at_a_restart() {
    let place = Place::new();
    configure(&place, "added_services_max = 2");
    let mut process = Process::start(&place);
    let first = service(&place, &[&["add", "first"], &PORT]);
    let onion = first.out.lines().next().expect("the address comes first");
    let key = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(place.path("key"));
    key.and_then(|mut file| file.write_all(first.out.as_bytes())).expect("the place is writable");

    assert_refused(&service(&place, &[&["add", "first"], &PORT]), "choose another name");
    assert_refused(&service(&place, &[&["add", "--key", "key"], &PORT]), "address already");
    assert_refused(&service(&place, &[&["add", "--client", "x"], &PORT]), "clients: ");
    assert_refused(&service(&place, &[&["add", "a b"], &PORT]), "not a valid service name");
    let own_socket = ["add", "--port", "80=unix:state/admin.sock"];
    assert_refused(&service(&place, &[&own_socket]), "a socket of RustBalance itself");
    assert_eq!(service(&place, &[&["add", "--port", "0=127.0.0.1:9"]]).code, 64);
    assert_eq!(service(&place, &[&["add"], &PORT]).code, 0);
    assert_refused(&service(&place, &[&["add"], &PORT]), "the limit of 2");
    let directories = || std::fs::read_dir(place.path("state/added")).into_iter().flatten().count();
    assert_eq!(directories(), 2, "a refused service leaves no directory");

    let listed = service(&place, &[&["list", "--json"]]).out;
    assert!(listed.contains(onion) && !listed.contains("ED25519"), "{listed}");
    let mut socket = UnixStream::connect(place.path("state/admin.sock")).expect("it listens");
    socket.write_all(b"{\"command\":\"inherit_services\"}\n").expect("the process reads");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("the process answers");
    assert!(answer.contains("only the new process of an upgrade"), "{answer}");

    assert_eq!(service(&place, &[&["remove", "first"]]).code, 0);
    assert_refused(&service(&place, &[&["remove", "first"]]), "no added service");
    let again = service(&place, &[&["add", "--key", "key"], &PORT]);
    assert_eq!(again.out, format!("{onion}\n"), "a given key is not printed");

    process.signal(Signal::SIGKILL);
    process.end();
    let _process = Process::start(&place);
    assert_eq!((service(&place, &[&["list", "--json"]]).out.trim(), directories()), ("[]", 0));
}

#[test]
fn a_reload_keeps_added_services_and_cannot_take_their_names() {
    let place = Place::new();
    configure(&place, &configured("main"));
    let mut process = Process::start(&place);
    assert_eq!(service(&place, &[&["add", "mirror"], &PORT]).code, 0);
    assert_refused(&service(&place, &[&["remove", "main"]]), "this service is configured");
    assert_refused(&service(&place, &[&["add", "--key", "state/main.key"], &PORT]), "already");
    for (name, logged) in [("mirror", "service remove mirror"), ("other", "as the configuration")] {
        configure(&place, &(configured("main") + &configured(name)));
        process.signal(Signal::SIGHUP);
        process.wait_for(logged, |process| process.read("err").contains(logged).then_some(()));
        assert!(service(&place, &[&["list"]]).out.contains("mirror"));
    }
    process.signal(Signal::SIGTERM);
    assert!(process.end().success() && !place.path("state/added").exists());
}

#[test]
fn an_upgrade_cannot_put_an_added_service_into_single_onion_mode() {
    let place = Place::new();
    configure(&place, "added_services_max = 1");
    let _process = Process::start(&place);
    assert_eq!(service(&place, &[&["add", "mirror"], &PORT]).code, 0);
    let mode = "[single_onion]\nenabled = true\nlocation_is_public = true";
    configure(&place, &format!("added_services_max = 1\n{mode}"));
    let new = place.rustbalance(&["run", "--take-over", "--config", "rustbalance.toml"]);
    assert!(new.code == 78 && new.err.contains("remove the added services first"), "{new:?}");
    assert!(service(&place, &[&["list"]]).out.contains("mirror"));
}

#[test]
fn a_node_of_a_cluster_refuses_with_the_reason() {
    let place = Place::new();
    let port = rustbalance_lab::free_port().expect("loopback has room");
    let cluster = format!("[cluster]\nenabled = true\nlisten = \"127.0.0.1:{port}\"");
    configure(&place, &(configured("main") + &cluster));
    let _process = Process::start(&place);
    assert_refused(&service(&place, &[&["add"], &PORT]), "the other nodes would not serve it");
}

/// Starts the library with one instance, and without a service.
fn launch(place: &Place) -> Running {
    let mut tables: toml::Table = NO_NETWORK.parse().expect("the text is TOML");
    let arti = tables.remove("arti").expect("the text has this table");
    let config = ConfigBuilder::new(place.path("state")).instances(1).set("arti", arti);
    let launch = Launch::new_full(config.build_full().expect("no service is needed"));
    launch.spawn(drop).expect("no network is needed")
}

#[test]
fn the_client_key_of_an_onion_backend_is_checked_when_its_service_is_added() {
    let place = Place::new();
    let running = launch(&place);
    let onion = MasterKey::generate().onion_address().to_string();
    let file = place.path("backend.auth_private");
    let backend = toml::Table::from_iter([
        ("address".to_owned(), format!("{onion}:80").into()),
        ("client_key".to_owned(), file.display().to_string().into()),
    ]);
    let add = || {
        let port = PortBuilder::new(80).set("backends", vec![backend.clone()]);
        running.add_service(NewService::new(ServiceBuilder::new("mirror").port(port)))
    };
    let line = format!("{}:descriptor:x25519:{}\n", &onion[..56], "A".repeat(52));
    for (reason, next_text) in [("correct `client_key`", "nonsense"), ("no private key", &line)] {
        let error = add().expect_err("the key cannot be read");
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(reason), "{error}");
        std::fs::write(&file, next_text).expect("the place is writable");
        let private = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(&file, private).expect("the file is ours");
    }
    add().expect("the key is right");
}

#[tokio::test]
async fn the_library_starts_without_a_service_and_returns_a_new_key_once() {
    let place = Place::new();
    let running = launch(&place);
    let new = |port: PortBuilder| NewService::new(ServiceBuilder::new("mirror").port(port));
    let hello = || new(PortBuilder::new(80).set("hello", true));

    let unknown = running.add_service(new(PortBuilder::new(80).handler("app")));
    let error = unknown.expect_err("the program has no handler");
    assert!(
        error.kind() == ErrorKind::Config && error.to_string().contains("no handler"),
        "{error}"
    );
    let mut added = running.add_service(hello().client([7; 32])).expect("the service is right");
    let key = added.take_key().expect("a new key is returned");
    assert_eq!(key.onion_address().to_string(), added.onion());
    assert!(added.take_key().is_none() && running.added_services()[0].take_key().is_none());
    let status = running.full_status();
    assert_eq!(status.services[0].clients.as_ref().map(|clients| clients.count), Some(1));
    assert!(status.services[0].added && running.services().is_empty());

    running.remove_service(added.onion()).expect("the service was added");
    assert!(!added.reachable().await);
    let mut again = running.add_service(hello().key(key)).expect("the address is free");
    assert!(again.onion() == added.onion() && again.take_key().is_none());
    let status = running.full_status();
    assert!(status.services[0].clients.is_none(), "it shares nothing with the removed service");
    running.drain();
    let error = running.add_service(hello()).expect_err("it drains");
    assert_eq!((error.kind(), &*error.to_string()), (ErrorKind::Busy, "the process is ending"));
}
