//! An address keeps its protections until the configuration gives them up.

use std::net::TcpListener;

use kit::{Config, Json as _, Process, Program, assert_has, assert_lacks};
use support::seccomp::without_connections;

use crate::common::{
    RECIPIENT, assert_no_start, configured, hello, listener, service, stop, with_input,
};
use crate::reload::reload;

/// Gives the service another name, and the key that it has made under its first.
const RENAMED: &str = "name = 'renamed'\nkey = 'state/main.key'";

fn private() -> Config {
    hello().service("clients.directory = 'clients'")
}

/// Returns a proxy that never answers, and the line that names it.
fn proxy() -> (TcpListener, String) {
    let (listener, address) = listener();
    (listener, format!("arti.channel.outbound_proxy = 'socks5://{address}'"))
}

#[test]
fn an_address_that_went_through_a_proxy_is_served_directly_only_with_direct_links() {
    const DIRECT: &str = "direct_links = true";
    let (_listener, proxy) = proxy();
    let place = configured(hello().with(&proxy));
    Process::start(&place);
    without_connections(|| place.rustbalance("run --hello --state-dir state")).fails(78, &[DIRECT]);
    for line in ["", "arti.channel.outbound_proxy = ''"] {
        place.configure(hello().service(RENAMED).with(line));
        assert_no_start(&place, &[DIRECT]);
    }
    place.run("ctor generate generated").fails(78, &[DIRECT]);
    place.configure(hello().with(DIRECT).with(&proxy));
    assert_no_start(&place, &["remove `direct_links`"]);

    // Another address needs no line, and the first one does not come back as an added service.
    place.new_key("state/other.key");
    let other = hello().service("name = 'other'").start_offline_in(&place);
    other.run("service add --port 80=unix:app.sock --key state/main.key").fails(1, &[DIRECT]);
    drop(other);
    hello().service("key = 'state/main.key'").with(DIRECT).start_offline_in(&place);

    place.write("state/served.json", "{");
    assert_no_start(&place, &["served.json"]);
}

#[test]
fn a_private_address_stays_private_under_another_name_also_while_its_key_is_sealed() {
    let process = private().start_offline();
    let place = &process.place;
    reload(&process, hello().service(RENAMED)).fails(78, &["public = true"]);
    process.kill();
    assert_no_start(place, &["public = true"]);

    place.rustbalance(format!("key seal state/main.key sealed.key --recipient {RECIPIENT}")).ok();
    place.configure(
        hello().service(RENAMED).service("key = 'sealed.key'").set("vault.unlock", "wait"),
    );
    assert_no_start(place, &["public = true"]);

    let public = hello().service(RENAMED).service("clients.public = true").start_offline_in(place);
    assert!(public.main()["clients"].is_null());
}

#[test]
fn a_renamed_service_keeps_its_removals() {
    let process = private().start_offline();
    process.ask("client add bob");
    // A directory in place of the file cannot be unlinked, like a file on a read-only mount.
    process.place.shell("mv clients/bob.auth .; mkdir clients/bob.auth");
    process.ask("client remove bob");
    process.kill();
    process.place.shell("rmdir clients/bob.auth; mv bob.auth clients");
    let renamed = private().service(RENAMED).start_offline_in(&process.place);
    assert_eq!(renamed.ask("client list --json"), "[]");
}

#[test]
fn an_added_service_is_not_recorded() {
    let (_listener, proxy) = proxy();
    let process = hello().with(proxy).start_offline();
    let before = process.place.read("state/served.json");
    process.ask("service add --port 80=unix:app.sock");
    assert_eq!(process.place.read("state/served.json"), before);
}

#[test]
fn a_reload_fails_for_a_protection_that_it_cannot_apply() {
    let (_listener, proxy) = proxy();
    let base = || hello().with("[control]\nlisten = 'unix:control'\ncookie_file = 'cookie'");
    let process = base().start_offline();
    for (line, key) in [
        (proxy.as_str(), "[arti.channel]"),
        ("arti.path_rules.reachable_addrs = ['127.0.0.0/8:443']", "[arti.path_rules]"),
        ("arti.vanguards.mode = 'lite'", "[arti.vanguards]"),
        ("turbo.source_addresses = ['127.0.0.2']", "source_addresses"),
        ("vault.memory = 'require'", "[vault] memory"),
        ("control.default_pow = true", "[control]"),
    ] {
        reload(&process, base().with(line)).fails(78, &[key, "`rustbalance upgrade` or restart"]);
    }
    let answer = reload(&process, base().set("arti.system.memory.max", "1 GB"));
    assert_has(&answer.ok(), &["after a restart"]);
}

const CLIENTS: [&str; 5] = ["alice", "bob", "carol", "dave", "erin"];

/// Asserts that a reload of `config` fails, and shuts out all clients but these.
#[track_caller]
fn assert_leaves(process: &Process, config: Config, left: &[&str]) {
    let answer = reload(process, config);
    assert!(answer.code == 78 && answer.out.contains("shut out"), "{answer:?}");
    let list = process.ask("client list");
    assert_eq!(Vec::from_iter(CLIENTS.into_iter().filter(|name| list.contains(name))), left);
}

#[test]
fn a_reload_that_fails_still_shuts_removed_clients_out() {
    let (_listener, proxy) = proxy();
    let process = private().start_offline();
    let place = &process.place;
    for name in CLIENTS {
        process.ask(["client", "add", name]);
    }
    place.remove("clients/alice.auth");
    assert_leaves(&process, private().with(&proxy), &CLIENTS[1..]);
    place.remove("clients/bob.auth");
    assert_leaves(&process, private().with("misspelt = 1"), &CLIENTS[2..]);
    place.write("clients/carol.auth", "# has left");
    assert_leaves(&process, private(), &["dave", "erin"]);

    place.shell("rm clients/carol.auth; mkdir moved; cp clients/erin.auth moved");
    assert_leaves(&process, hello().with(&proxy).service("clients.directory = 'moved'"), &["erin"]);
    process.wait_for_log("closed the circ", 90);
    // Dave's file was left alone, so he is back with the first directory.
    reload(&process, private()).ok();
    assert_has(&process.ask("client list"), &["dave"]);
}

#[test]
fn no_start_reload_or_upgrade_replaces_an_address_with_a_new_key() {
    let place = configured(hello());
    assert_has(&place.run("check").out, &["\"main\" would get a new key"]);
    let process = Process::start(&place);
    assert_lacks(&place.run("check").out, &["new key"]);
    let onion = process.main()["onion"].take();

    place.configure(hello().service("name = 'shop'"));
    let advice = format!("`key = {:?}`", place.name("state/main.key"));
    for line in ["check", "reload", "run --take-over"] {
        place.run(line).fails(78, &[&advice]);
    }
    assert_eq!(process.main()["onion"], onion);
    process.kill();
    assert_no_start(&place, &[&advice]);
    assert!(!place.has("state/shop.key"));

    let renamed = hello().service("name = 'shop'").service(advice.trim_matches('`'));
    let process = renamed.start_offline_in(&place);
    assert_eq!(process.main()["onion"], onion);
    reload(&process, hello().service("name = 'wiki'")).fails(78, &["state/wiki.key` first"]);
    place.new_key("state/wiki.key");
    assert_has(&process.ask("reload"), &["\"wiki\" is added"]);

    // The address that has ended is no reason to refuse a further service.
    process.kill();
    let further = hello().service("name = 'wiki'").with(service("blog", ""));
    assert_eq!(further.start_offline_in(&place).status()["services"].list().len(), 2);
}

#[test]
fn a_start_withholds_only_the_service_concerned_and_traps_no_reload_or_upgrade() {
    let process = hello().with(service("shop", "")).start_offline();
    let place = &process.place;
    let onion = process.status()["services"][1]["onion"].take();
    stop(&process);

    // The second start must not take the rename for granted.
    let renamed = || hello().with(service("store", ""));
    stop(&renamed().start_offline_in(place));
    let process = renamed().start_offline_in(place);
    let assert_withheld = || {
        let status = process.status();
        assert_eq!(status["services"].list().len(), 1);
        assert_eq!(status["withheld"][0]["name"], "store");
        assert_has(status["serving"]["cause"].text(), &["store: it is withheld"]);
        assert_has(&process.ask("status"), &["\"store\" is withheld", "shop.key"]);
    };
    assert_withheld();
    let answer = reload(&process, renamed().set("log.level", "debug"));
    assert_has(&answer.out, &["applied: [log] level"]);
    answer.fails(1, &["\"store\" is withheld"]);
    // Without a Tor network, an upgrade gets no further than this.
    let upgrade = Program::start(&mut place.command("run --take-over --config rustbalance.toml"));
    process.wait_for_log("a new process starts, to take over", 90);
    drop(upgrade);
    process
        .wait_until("the upgrade is given up", 90, || process.run("reload").out.contains("read"));
    assert_withheld();

    reload(&process, hello().with(service("store", "key = 'state/shop.key'"))).ok();
    let status = process.status();
    assert!(status["withheld"].list().is_empty() && status["services"][1]["onion"] == onion);
}

#[test]
fn a_key_that_was_left_behind_does_not_replace_an_address() {
    let place = configured(hello());
    stop(&Process::start(&place));
    let onion = place.new_key("imported.key");
    stop(&hello().service("key = 'imported.key'").start_offline_in(&place));
    // The package's configuration is back, as after a purge.
    place.configure(hello());
    let said = assert_no_start(&place, &["an address that had ended"]);
    let line = said.split('`').nth(1).expect("the refusal advises a line");
    assert_eq!(hello().service(line).start_offline_in(&place).main()["onion"], onion);
}

#[test]
fn a_list_of_clients_has_its_services_name_at_once_after_a_change_of_key() {
    let process = private().start_offline();
    process.ask("client add bob");
    process.place.new_key("other.key");
    reload(&process, private().service("key = 'other.key'")).ok();
    process.ask("client add alice");
    assert_has(&process.place.read("state/clients-main.json"), &["alice"]);
    reload(&process, private().service("key = 'state/main.key'")).ok();
    assert_lacks(&process.ask("client list"), &["alice"]);
    assert_has(&process.ask("client list"), &["bob"]);
}

#[test]
fn a_command_means_the_service_that_has_the_name_now() {
    let process = private().start_offline();
    process.place.new_key("new.key");
    // Without a Tor network, the renamed service's first generation stays.
    let further = service("main", "key = 'new.key'\nclients.directory = 'others'");
    reload(&process, private().service(RENAMED).with(further)).ok();
    process.ask("client add alice --service main");
    assert_eq!(process.ask("client list --json --service renamed"), "[]");
    assert_has(&process.ask("client list --service main"), &["alice"]);
}

#[test]
fn source_addresses_may_change_but_are_dropped_only_with_direct_links() {
    let from = |address: &str| hello().with(format!("turbo.source_addresses = ['{address}']"));
    let place = configured(from("127.0.0.2"));
    stop(&Process::start(&place));
    stop(&from("127.0.0.3").start_offline_in(&place));
    place.configure(hello());
    assert_no_start(&place, &["source_addresses", "`direct_links = true`"]);
    hello().with("direct_links = true").start_offline_in(&place);
}

#[test]
fn a_node_whose_configuration_is_lost_does_not_publish_against_its_cluster() {
    let node = hello().with(format!("cluster.listen = '{}'", kit::free_address()));
    let process = node.with("cluster.enabled = true").start_offline();
    let place = &process.place;
    process.ask("cluster init");
    process.wait_until("the membership is stored", 90, || place.has("state/cluster.json"));
    place.configure(hello());
    place.run("run --take-over").fails(78, &["[cluster]"]);
    stop(&process);
    let said = assert_no_start(place, &["[cluster]"]);
    place.shell(said.split('`').nth(1).expect("the refusal advises a command"));
    assert!(Process::start(place).status()["cluster"].is_null());
}

#[test]
fn a_backend_stays_out_over_a_kill_and_a_rename_until_it_is_ready() {
    let (_listener, backend) = listener();
    let config = || hello().backends([&backend]);
    let process = config().start_offline();
    process.ask(["backend", "maintenance", &backend]);
    process.kill();
    let process = config().service(RENAMED).start_offline_in(&process.place);
    assert_eq!(process.main()["backends"][0]["state"], "maintenance");
    process.wait_for_log("a backend of port 80 gets no new stream", 90);
    process.ask(["backend", "ready", &backend]);
    process.kill();
    let process = config().start_offline_in(&process.place);
    assert_eq!(process.main()["backends"][0]["state"], "up");
}

#[test]
fn a_sealed_key_does_not_become_plain_in_silence() {
    let process = hello().start_offline();
    process.place.shell("cp -p state/main.key plain.key");
    with_input(process.command("vault seal --passphrase-fd 0"), "correct horse\n").ok();
    process.kill();
    let process = hello().service("key = 'plain.key'").start_offline_in(&process.place);
    assert_has(process.main()["reason"].text(), &["was sealed", "`rustbalance vault seal`"]);
    process.wait_for_log("was sealed, and is now plain", 90);
}
