//! Root's commands on a machine with the package. The test's thread has a mount namespace of its
//! own, in which `/etc` and `/var/lib` have the package's files.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown, symlink};
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

const PACKAGE: &str = include_str!("../../packaging/debian/rustbalance.toml");
const FILE: &str = "/etc/rustbalance/rustbalance.toml";
const KEY: &str = "/var/lib/rustbalance/main.key";
const SERVICE_USER: u32 = 65534;

/// Returns root's home; `None` if the test cannot make a namespace.
fn install(tables: &str) -> Option<Place> {
    if unshare(CloneFlags::CLONE_NEWNS).is_err() {
        rustbalance_lab::skipped("only root can make a mount namespace");
        return None;
    }
    let script = format!(
        "mount --make-rprivate /; mount -t tmpfs -o mode=755 tmpfs /var/lib
         mkdir -m 755 /var/lib/etc; cp -a /etc/passwd /etc/group /var/lib/etc
         mount --bind /var/lib/etc /etc; install -D -m 644 /dev/null {FILE}
         install -d -m 700 -o {SERVICE_USER} -g {SERVICE_USER} /var/lib/rustbalance"
    );
    assert!(Command::new("sh").args(["-ec", &script]).status().is_ok_and(|end| end.success()));
    fs::write(FILE, format!("{PACKAGE}{tables}\n{NO_NETWORK}")).expect("there is room");
    Some(Place::new())
}

fn run(home: &Place, line: &str) -> Answer {
    home.rustbalance(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn does(home: &Place, line: &str) -> String {
    let answer = run(home, line);
    assert_eq!(answer.code, 0, "{line}: {answer:?}");
    answer.out + &answer.err
}

#[test]
fn roots_commands_find_the_configuration_and_leave_all_files_to_the_service() {
    let admin = format!(
        "[admin]\nlisten = '{}'\nonion = true\nsocket = 'moved.sock'\nmetrics_token_file = 'gone'",
        support::free_address()
    );
    let Some(home) = install(&admin) else { return };
    let onion = does(&home, "key new own.key");
    does(&home, &format!("key import own.key {KEY}"));
    assert!(does(&home, "check").contains("cannot use metrics_token_file"));
    assert!(run(&home, "doctor").out.contains("/var/lib/rustbalance/moved.sock can be made"));
    fs::copy(FILE, home.path("draft.toml")).expect("there is room");
    assert!(does(&home, "check --config draft.toml").contains("the service's user cannot read"));
    assert_eq!(run(&home, "run --config draft.toml").code, 78, "a trial gets no real key");

    let mut process = Process::begin(&home, &mut home.command(&["run", "--config", FILE]));
    let succeeds = |line| (run(&home, line).code == 0).then_some(());
    process.wait_for("an answer", |_| succeeds("status").and(succeeds("admin token --url")));
    assert!(does(&home, "admin token --onion").contains(".onion/#token="));
    does(&home, "reload");
    assert!(does(&home, &format!("key show {KEY}")).starts_with(&onion));
    does(&home, &format!("key csr {KEY} --nonce 5f0c1e9ab7d24c66"));
    does(&home, &format!("key derive {KEY} main.periods --periods 3"));
    assert_eq!(home.path("main.periods").metadata().map(|file| file.uid()).ok(), Some(0));
    let probe = run(&home, &format!("probe {} --timeout 1", onion.trim()));
    assert_eq!(probe.code, 1, "the service has no network: {probe:?}");
    drop(process);

    let with_backend = PACKAGE.replace("\nhello = true", "\nbackends = ['127.0.0.1:8080']");
    fs::write(FILE, format!("{with_backend}{NO_NETWORK}")).expect("there is room");
    assert!(does(&home, &format!("ctor generate stack --config {FILE}")).starts_with(&onion));
    let roots = Command::new("find").args(["/var/lib/rustbalance", "-uid", "0"]).output();
    assert_eq!(String::from_utf8_lossy(&roots.expect("find runs").stdout), "");
}

#[test]
fn root_imports_derives_and_seals_into_the_services_directory() {
    let Some(home) = install("") else { return };
    let client = "descriptor:x25519:LYMZFEKJXPJOHOI4V5BRMSC5S3YP5BVL6WVU7WIAWYGKOMJ3AR2A\n";
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let mut tors_directory = fs::DirBuilder::new();
    tors_directory.recursive(true).mode(0o700);
    tors_directory.create(home.path("site/authorized_clients")).expect("there is room");
    let onion = does(&home, "key new site/hs_ed25519_secret_key");
    let owner = |path: &str| fs::metadata(path).map(|file| file.uid()).ok();
    let makes = |command: &str, name: &str, flags: &str| {
        let file = format!("/var/lib/rustbalance/{name}");
        does(&home, format!("key {command} {file} {flags}").trim_end());
        assert_eq!(owner(&file), Some(SERVICE_USER), "{command}");
        file
    };
    let public = makes("import site", "main.key", "");
    fs::write(home.path("site/authorized_clients/alice.auth"), client).expect("there is room");
    let private = makes("import site", "private/main.key", "");
    let copy = fs::read_to_string("/var/lib/rustbalance/private/authorized_clients/alice.auth");
    assert_eq!(copy.expect("the client is copied"), client);
    let credentials = makes(&format!("derive {KEY}"), "main.periods", "--periods 3");
    for file in [public, private, credentials] {
        assert!(does(&home, &format!("key show {file}")).starts_with(&onion), "{file}");
    }
    let to = format!("--recipient {recipient}");
    makes(&format!("derive {KEY}"), "sealed.periods", &format!("--periods 3 {to}"));
    makes(&format!("seal {KEY}"), "sealed.key", &to);
}

#[test]
fn the_services_user_cannot_lead_root_to_other_files() {
    let Some(home) = install("") else { return };
    let onion = does(&home, "key new own.key");
    for (target, link) in [("own.key", KEY), ("", "/var/lib/rustbalance/home")] {
        symlink(home.path(target), link).expect("the name is free");
        lchown(link, Some(SERVICE_USER), None).expect("root may");
    }
    for line in ["check", &format!("key show {KEY}"), "key new /var/lib/rustbalance/home/new.key"] {
        let answer = run(&home, line);
        assert!(answer.code != 0 && !answer.out.contains(&onion), "{line}: {answer:?}");
    }
    assert!(!home.path("new.key").exists());

    fs::remove_file(FILE).expect("the package has it");
    let answer = run(&home, "check");
    assert!(answer.code == 64 && answer.err.contains("--config <FILE>"), "{answer:?}");
}
