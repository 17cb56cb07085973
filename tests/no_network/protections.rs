//! An address keeps its protections until the configuration gives them up.

use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

const PRIVATE: &str = "clients.directory = 'clients'";

/// The key that a service with the default name gets.
const KEY: &str = "key = 'state/main.key'";

/// Writes a configuration with these lines at its top, and these in its service.
fn configure(place: &Place, top: &str, service: &str) {
    place.configure(&format!(
        "state_dir = 'state'\nturbo.instances = 1\n{top}\n[[service]]\n{service}\n\
         [[service.port]]\nvirtual = 80\nhello = true\n{NO_NETWORK}"
    ));
}

/// Returns a proxy that never answers, and the line that names it.
fn proxy() -> (std::net::TcpListener, String) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
    let address = listener.local_addr().expect("it is bound");
    (listener, format!("arti.channel.outbound_proxy = 'socks5://{address}'"))
}

fn run(place: &Place, words: &str) -> Answer {
    place.rustbalance(&words.split(' ').collect::<Vec<_>>())
}

/// Runs a command on the running process.
fn command(place: &Place, words: &str) -> Answer {
    run(place, &format!("{words} --socket state/admin.sock"))
}

fn assert_refused(answer: &Answer, words: &str) {
    assert!(answer.code == 78 && answer.err.contains(words), "{words}: {answer:?}");
}

fn assert_no_start(place: &Place, words: &str) {
    for subcommand in ["check", "run"] {
        assert_refused(&run(place, &format!("{subcommand} --config rustbalance.toml")), words);
    }
}

#[test]
fn an_address_that_went_through_a_proxy_is_served_directly_only_with_direct_links() {
    let place = Place::new();
    let (_listener, proxy) = proxy();
    configure(&place, &proxy, "");
    drop(Process::start(&place));
    assert_refused(&run(&place, "run --hello --state-dir state"), "direct_links = true");
    for top in ["", "arti.channel.outbound_proxy = ''"] {
        configure(&place, top, &format!("name = 'renamed'\n{KEY}"));
        assert_no_start(&place, "direct_links = true");
    }
    let generated = run(&place, "ctor generate --config rustbalance.toml generated");
    assert_refused(&generated, "direct_links = true");
    configure(&place, &format!("direct_links = true\n{proxy}"), "");
    assert_no_start(&place, "remove `direct_links`");

    // Another address needs no line, and the first one does not come back as an added service.
    configure(&place, "", "name = 'other'");
    let process = Process::start(&place);
    let added = command(&place, "service add --port 80=unix:app.sock --key state/main.key");
    assert!(added.code != 0 && added.err.contains("direct_links = true"), "{added:?}");
    drop(process);
    configure(&place, "direct_links = true", "");
    drop(Process::start(&place));

    std::fs::write(place.path("state/served.json"), "{").expect("there is room");
    assert_no_start(&place, "served.json");
}

#[test]
fn a_private_address_stays_private_under_another_name_also_while_its_key_is_sealed() {
    let place = Place::new();
    configure(&place, "", PRIVATE);
    let process = Process::start(&place);
    let renamed = format!("name = 'renamed'\n{KEY}");
    configure(&place, "", &renamed);
    assert_refused(&command(&place, "reload"), "public = true");
    drop(process);
    assert_no_start(&place, "public = true");

    std::fs::write(place.path("passphrase"), "correct horse battery").expect("there is room");
    let mut seal = place.command(&["key", "seal", "state/main.key", "sealed.key"]);
    let passphrase = std::fs::File::open(place.path("passphrase")).expect("it was written");
    let sealed = seal.args(["--passphrase-fd", "0"]).stdin(passphrase).output();
    let sealed = sealed.expect("the binary was built");
    assert!(sealed.status.success(), "{sealed:?}");
    configure(&place, "vault.unlock = 'wait'", "name = 'renamed'\nkey = 'sealed.key'");
    assert_no_start(&place, "public = true");

    configure(&place, "", &format!("{renamed}\nclients.public = true"));
    let process = Process::start(&place);
    assert!(process.status().is_some_and(|status| status["services"][0]["clients"].is_null()));
}

#[test]
fn a_renamed_service_keeps_its_removals() {
    let place = Place::new();
    configure(&place, "", PRIVATE);
    let process = Process::start(&place);
    assert_eq!(command(&place, "client add bob").code, 0);
    // A directory in place of the file cannot be unlinked, like a file on a read-only mount.
    let file = place.path("clients/bob.auth");
    let key = std::fs::read(&file).expect("it was written");
    std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).expect("it is ours");
    assert_eq!(command(&place, "client remove bob").code, 0);
    drop(process);
    std::fs::remove_dir(&file).and_then(|()| std::fs::write(&file, key)).expect("it is ours");
    configure(&place, "", &format!("name = 'renamed'\n{KEY}\n{PRIVATE}"));
    let _process = Process::start(&place);
    assert_eq!(command(&place, "client list --json").out.trim(), "[]");
}

#[test]
fn an_added_service_is_not_recorded() {
    let place = Place::new();
    let (_listener, proxy) = proxy();
    configure(&place, &proxy, "");
    let _process = Process::start(&place);
    let record = || std::fs::read(place.path("state/served.json")).expect("it was written");
    let before = record();
    let added = command(&place, "service add --port 80=unix:app.sock");
    assert_eq!(added.code, 0, "{added:?}");
    assert_eq!(record(), before);
}

#[test]
fn a_reload_fails_for_a_protection_that_it_cannot_apply() {
    let place = Place::new();
    let (_listener, proxy) = proxy();
    let control = format!("control.listen = 'unix:{}'", place.path("control").display());
    let base = format!("{control}\ncontrol.cookie_file = 'cookie'");
    configure(&place, &base, "");
    let _process = Process::start(&place);
    for (line, key) in [
        (proxy.as_str(), "[arti.channel]"),
        ("arti.path_rules.reachable_addrs = ['127.0.0.0/8:443']", "[arti.path_rules]"),
        ("arti.vanguards.mode = 'lite'", "[arti.vanguards]"),
        ("turbo.source_addresses = ['127.0.0.2']", "source_addresses"),
        ("vault.memory = 'require'", "[vault] memory"),
        ("control.default_pow = true", "[control]"),
    ] {
        configure(&place, &format!("{base}\n{line}"), "");
        let answer = command(&place, "reload");
        assert_refused(&answer, key);
        assert_refused(&answer, "`rustbalance upgrade` or restart");
    }
    configure(&place, &format!("{base}\narti.system.memory.max = '1 GB'"), "");
    let answer = command(&place, "reload");
    assert!(answer.code == 0 && answer.out.contains("after a restart"), "{answer:?}");
}

#[test]
fn a_reload_that_fails_still_shuts_removed_clients_out() {
    let place = Place::new();
    let (_listener, proxy) = proxy();
    configure(&place, "", PRIVATE);
    let mut process = Process::start(&place);
    let names = ["alice", "bob", "carol", "dave", "erin"];
    for name in names {
        assert_eq!(command(&place, &format!("client add {name}")).code, 0);
    }
    let file = |name: &str| place.path(&format!("clients/{name}.auth"));
    let assert_left = |left: &[&str]| {
        let answer = command(&place, "reload");
        assert!(answer.code == 78 && answer.out.contains("shut out"), "{answer:?}");
        let list = command(&place, "client list").out;
        assert_eq!(Vec::from_iter(names.into_iter().filter(|name| list.contains(name))), left);
    };
    for (index, top) in [proxy.as_str(), "misspelt = 1"].into_iter().enumerate() {
        configure(&place, top, PRIVATE);
        std::fs::remove_file(file(names[index])).expect("it was written");
        assert_left(&names[index + 1..]);
    }
    configure(&place, "", PRIVATE);
    std::fs::write(file("carol"), "# has left").expect("it is ours");
    assert_left(&["dave", "erin"]);
    std::fs::remove_file(file("carol")).expect("it is still there");

    std::fs::create_dir(place.path("moved")).expect("there is room");
    std::fs::copy(file("erin"), place.path("moved/erin.auth")).expect("there is room");
    configure(&place, &proxy, "clients.directory = 'moved'");
    assert_left(&["erin"]);
    process.wait_for("the circuits close", |process| process.read("err").find("closed the circ"));
    // Dave's file was left alone, so he is back with the first directory.
    configure(&place, "", PRIVATE);
    assert_eq!(command(&place, "reload").code, 0);
    assert!(command(&place, "client list").out.contains("dave"));
}

#[test]
fn neither_a_reload_nor_an_upgrade_replaces_an_address_with_a_new_key() {
    let place = Place::new();
    let check = || run(&place, "check --config rustbalance.toml");
    configure(&place, "", "");
    assert!(check().out.contains("\"main\" would get a new key"), "{:?}", check());
    let process = Process::start(&place);
    assert!(!check().out.contains("new key"), "{:?}", check());
    let onion = || process.status().map(|status| status["services"][0]["onion"].to_string());
    let before = onion();

    configure(&place, "", "name = 'shop'");
    assert!(check().out.contains("\"shop\" would get a new key"), "{:?}", check());
    assert_refused(&command(&place, "reload"), "name its key file with `key`");
    let upgrade = run(&place, "run --take-over --config rustbalance.toml");
    assert_refused(&upgrade, "the running process may serve it");
    assert!(!place.path("state/shop.key").exists() && onion() == before);

    configure(&place, "", &format!("name = 'shop'\n{KEY}"));
    assert_eq!(command(&place, "reload").code, 0);
    configure(&place, "", "name = 'wiki'");
    assert_refused(&command(&place, "reload"), "state/wiki.key` first");
    assert_eq!(run(&place, "key new state/wiki.key").code, 0);
    assert!(command(&place, "reload").out.contains("\"wiki\" is added"));
}
