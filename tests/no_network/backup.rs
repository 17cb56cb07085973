//! `backup` and `restore` of one process. `package_root` has those of the package's units.

use kit::{Answer, NO_NETWORK, Place, assert_has, assert_lacks};

use crate::common::{CLIENT, RECIPIENT, assert_line, hello, service, stop};

/// A directory whose name a shell would split and expand.
const MACHINE: &str = "my $HOME";
const CONFIG: &str = "my $HOME/etc/rustbalance.toml";

fn inside(name: &str) -> String {
    format!("{MACHINE}/{name}")
}

fn run(place: &Place, subcommand: &str) -> Answer {
    place.rustbalance([subcommand, "backup.tar", "--config", CONFIG])
}

/// Runs the first command in backticks of `message`.
fn follow(place: &Place, message: &str) -> String {
    let advice = message.split('`').nth(1).expect("the message has advice");
    place.shell(&format!("rustbalance() {{ \"$0\" \"$@\"; }}; {advice}"))
}

/// Returns a machine with a private service, a sealed key elsewhere and a retired key, and their
/// addresses.
fn machine() -> (Place, [String; 3]) {
    let place = Place::new();
    let services = service("main", "[service.clients]\ndirectory = 'clients'")
        + &service("shop", "key = '../keys/shop'");
    let vault = "[vault]\nunlock = 'file:../state/passphrase'";
    place.write_private(CONFIG, format!("state_dir = '../state'\n{services}{vault}\n{NO_NETWORK}"));
    place.write_private(&inside("etc/clients/alice.auth"), CLIENT);
    for name in ["passphrase", "points/a/b", "arti/cache/c", "arti/state/guards.json", "new.json"] {
        place.write_private(&inside(&format!("state/{name}")), "{}");
    }
    place.directory(&inside("keys"));
    let keys = [inside("state/main.key"), "shop.key".to_owned(), inside("state/retired")];
    let onions = keys.map(|key| place.new_key(&key));
    let sealed = inside("keys/shop");
    place.rustbalance(["key", "seal", "shop.key", &sealed, "--recipient", RECIPIENT]).ok();
    (place, onions)
}

#[test]
fn a_restore_and_tar_bring_back_all_but_the_passphrase_the_points_and_the_caches() {
    let (place, onions) = machine();
    let saved = run(&place, "backup").ok();
    assert_line(&saved, &["main", &onions[0], "plain"]);
    assert_line(&saved, &["shop", &onions[1], "sealed"]);
    assert_line(&saved, &[&onions[2], "retired"]);
    assert_line(&saved, &["left out", "passphrase"]);
    assert_line(&saved, &["left out", "points/"]);
    assert_eq!(place.mode("backup.tar"), 0o600);
    place.shell("mv my* old; rm -r old/state/passphrase old/state/points old/state/arti/cache");

    let restored = run(&place, "restore");
    assert_has(&restored.out, &[&onions[0], &onions[1], "left out", "vault unlock"]);
    restored.warns(&["removed since", "alice.auth"]);
    place.shell("diff -r -x lock old my*");
    assert_eq!(place.mode(&inside("state/main.key")), 0o600);

    // An interruption in the middle of a file, and points from a snapshot.
    place.shell("cd my*/state; mv main.key main.key.restore-partial; mkdir -p points/a");
    run(&place, "restore").ok();
    place.shell("diff -r -x lock old my*");

    place.shell("mkdir root; tar -x -f backup.tar -C root; diff -r old \"root$PWD\"/my*");
    assert_eq!(place.shell("ls root").lines().count(), 1, "the manifest is not extracted");
}

#[test]
fn a_file_that_differs_stops_a_restore_and_is_never_lost() {
    let (place, _) = machine();
    run(&place, "backup").ok();
    let key = inside("state/main.key");
    let client = inside("etc/clients/alice.auth");
    let saved_key = place.bytes(&key);
    place.remove(&key);
    place.remove(&client);
    place.new_key(&key);
    let later_key = place.bytes(&key);
    let refusal = run(&place, "restore").fails(1, &["main.key", "differ"]);
    assert!(!place.has(&client) && place.has(&inside("state/points")));
    follow(&place, &refusal);
    assert_eq!(place.bytes(&key), saved_key);
    assert_eq!(place.bytes(&inside("state/main.before-restore-1.key")), later_key);
}

#[test]
fn a_backup_without_a_key_fails_and_replaces_no_copy_of_that_key() {
    let (place, _) = machine();
    place.write("backup.tar", "a letter");
    follow(&place, &run(&place, "backup").fails(1, &["exists"]));
    assert_eq!(place.read("backup.tar.earlier"), "a letter");
    run(&place, "backup").ok();
    assert_lacks(&run(&place, "backup").ok(), &["kept as"]);
    let whole = place.bytes("backup.tar");
    place.remove(&inside("state/main.key"));
    follow(&place, &run(&place, "backup").fails(1, &["missing for main"]));
    assert_eq!(place.bytes("backup.tar.earlier-1"), whole);
    assert_lacks(&place.shell("tar -t -f backup.tar"), &["main.key"]);
}

#[test]
fn a_damaged_archive_restores_nothing() {
    let (place, _) = machine();
    run(&place, "backup").ok();
    place.shell("mv backup.tar whole.tar; rm -r my*; touch stray; ln -s stray link");
    for (damage, words) in [
        ("truncate -s 8192 backup.tar", "no usable backup"),
        ("sed -i s/ed25519v1-secret/ed25519v1-secreT/ backup.tar", "or changed"),
        ("tar -r -f backup.tar stray", "outside the paths"),
        ("tar -r -f backup.tar link", "neither a regular file"),
        ("tar -c -f backup.tar stray", "tar --extract"),
    ] {
        place.shell(&format!("cp whole.tar backup.tar; {damage}"));
        run(&place, "restore").fails(1, &[words]);
        assert!(!place.has(MACHINE), "{damage}");
    }
}

#[test]
fn a_running_service_is_backed_up_but_not_restored() {
    let place = Place::new();
    let process = hello().start_offline_in(&place);
    place.shell("\"$0\" backup - --config rustbalance.toml >backup.tar");
    assert_eq!(place.mode("backup.tar"), 0o600);
    place.run("restore backup.tar").fails(1, &["stop it first"]);
    stop(&process);
    place.remove("state");
    place.shell("\"$0\" restore - <backup.tar");
    place.run("check").ok();
}

#[test]
fn a_damaged_sealed_key_replaces_no_good_copy() {
    let (place, _) = machine();
    run(&place, "backup").ok();
    let whole = place.bytes("backup.tar");
    place.shell("truncate -s -1 my*/keys/shop");
    assert_has(&run(&place, "backup").ok(), &["kept as"]);
    assert_eq!(place.bytes("backup.tar.earlier-1"), whole);
    place.shell("truncate -s 60 my*/keys/shop");
    run(&place, "backup").fails(1, &["missing for shop"]);
}

#[test]
fn an_interrupted_restore_leaves_no_configuration_without_its_keys() {
    let (place, onions) = machine();
    place.write_private(&inside("state/address-shop"), &onions[1]);
    run(&place, "backup").ok();
    place.remove(MACHINE);
    place.directory(&inside("keys/shop.restore-partial"));
    run(&place, "restore").fails(1, &["cannot write"]);
    assert!(place.has(&inside("state/address-shop")) && !place.has(CONFIG));
}

#[test]
fn a_key_that_is_kept_elsewhere_is_named_by_its_file() {
    let (place, _) = machine();
    place.shell("cd my*; rm keys/shop; ln -s unmounted keys/shop");
    let by_name = ["backup", "backup.tar", "--config", CONFIG, "--without-key", "shop"];
    follow(&place, &place.rustbalance(by_name).fails(1, &["missing for shop", "keys/shop"]));
}

#[test]
fn a_restore_warns_of_a_plain_key_in_place_of_a_sealed_one_or_beside_it() {
    let (place, _) = machine();
    run(&place, "backup").ok();
    place.shell(
        "cd my*; mv keys/shop sealed; mv state/main.key keys/shop; mv sealed state/main.key",
    );
    let restored = place.rustbalance(["restore", "backup.tar", "--replace"]);
    restored.warns(&["main.key was sealed", "shop is sealed now", "shop.before-restore-1"]);
}

#[test]
fn a_missing_path_keeps_the_complete_backup_and_is_told_at_a_restore() {
    let (place, _) = machine();
    place.remove(&inside("etc/clients"));
    assert_line(&run(&place, "backup").ok(), &["left out", "clients"]);
    let whole = place.bytes("backup.tar");
    let list = format!(r#"{{"entries":{{}},"files":{{"alice":"{}"}}}}"#, CLIENT.trim());
    place.write_private(&inside("state/clients-main.json"), list);
    place.shell("cd my*; ln -s unmounted state/served.json");
    let problems = ["clients is missing", "served.json is missing"];
    run(&place, "backup").fails(1, &problems);
    assert_eq!(place.bytes("backup.tar.earlier-1"), whole);
    run(&place, "restore").warns(&problems);
}

#[test]
fn a_backup_takes_no_other_backup() {
    let (place, _) = machine();
    run(&place, "backup").ok();
    place.shell("cd my*/state; cp ../../backup.tar a.tar; cp a.tar b.tar; truncate -s 17M b.tar");
    assert_line(&run(&place, "backup").ok(), &["left out", "b.tar"]);
    assert_lacks(&place.shell("tar -t -f backup.tar"), &["a.tar", "b.tar"]);
}

#[test]
fn a_restore_from_a_pipe_advises_no_command_without_its_input() {
    let (place, _) = machine();
    run(&place, "backup").ok();
    place.write_private(&inside("state/new.json"), "[]");
    let refusal = place.shell("! \"$0\" restore - <backup.tar 2>&1");
    assert_has(&refusal, &["repeat your whole command", "--replace"]);
    assert_lacks(&refusal, &["`"]);
}
