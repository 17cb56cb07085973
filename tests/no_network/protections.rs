//! An address keeps its protections until the configuration gives them up.

use std::net::TcpListener;

use kit::{Config, Process, assert_has, assert_lacks};
use support::seccomp::without_connections;

use crate::common::{RECIPIENT, assert_no_start, configured, hello, listener};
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
    let other = hello().service("name = 'other'").start_offline_in(&place);
    other.run("service add --port 80=unix:app.sock --key state/main.key").fails(1, &[DIRECT]);
    drop(other);
    hello().with(DIRECT).start_offline_in(&place);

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
fn neither_a_reload_nor_an_upgrade_replaces_an_address_with_a_new_key() {
    let place = configured(hello());
    assert_has(&place.run("check").out, &["\"main\" would get a new key"]);
    let process = Process::start(&place);
    assert_lacks(&place.run("check").out, &["new key"]);
    let onion = process.main()["onion"].take();

    place.configure(hello().service("name = 'shop'"));
    assert_has(&place.run("check").out, &["\"shop\" would get a new key"]);
    process.run("reload").fails(78, &["name its key file with `key`"]);
    place.run("run --take-over").fails(78, &["the running process may serve it"]);
    assert!(!place.has("state/shop.key") && process.main()["onion"] == onion);

    reload(&process, hello().service("name = 'shop'\nkey = 'state/main.key'")).ok();
    reload(&process, hello().service("name = 'wiki'")).fails(78, &["state/wiki.key` first"]);
    place.new_key("state/wiki.key");
    assert_has(&process.ask("reload"), &["\"wiki\" is added"]);
}
