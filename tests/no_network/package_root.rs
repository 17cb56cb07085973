//! Root's commands on a machine with the package. The test's thread has a mount namespace of its
//! own, in which `/etc` and `/var/lib` have the package's files.

use std::os::unix::fs::MetadataExt as _;

use kit::{NO_NETWORK, Place, Process, Program, assert_has, free_address};
use nix::sched::CloneFlags;

use crate::common::{CLIENT, PACKAGE, RECIPIENT, isolate};

const FILE: &str = "/etc/rustbalance/rustbalance.toml";
const STATE: &str = "/var/lib/rustbalance";
const KEY: &str = "/var/lib/rustbalance/main.key";
const SERVICE_USER: u32 = 65534;

/// Returns root's home; `None` if the test cannot make a namespace.
fn install(tables: &str) -> Option<Place> {
    let home = isolate(CloneFlags::CLONE_NEWNS).then(Place::new)?;
    home.shell(&format!(
        "mount -t tmpfs -o mode=755 tmpfs /var/lib
         mkdir -m 755 /var/lib/etc; cp -a /etc/passwd /etc/group /var/lib/etc
         mount --bind /var/lib/etc /etc; install -D -m 644 /dev/null {FILE}
         install -d -m 700 -o {SERVICE_USER} -g {SERVICE_USER} {STATE}"
    ));
    kit::write(FILE, format!("{PACKAGE}{tables}\n{NO_NETWORK}"));
    Some(home)
}

#[test]
fn roots_commands_find_the_configuration_and_leave_all_files_to_the_service() {
    let admin = format!(
        "[admin]\nlisten = '{}'\nonion = true\nsocket = 'moved.sock'\nmetrics_token_file = 'gone'",
        free_address()
    );
    let Some(home) = install(&admin) else { return };
    let run = |line: &str| home.rustbalance(line);
    let onion = home.new_key("own.key");
    run(&format!("key import own.key {KEY}")).ok();
    run("check").warns(&["cannot use metrics_token_file"]);
    assert_has(&run("doctor").out, &["/var/lib/rustbalance/moved.sock can be made"]);
    home.write("draft.toml", kit::read(FILE));
    run("check --config draft.toml").warns(&["the service's user cannot read"]);
    assert_eq!(run("run --config draft.toml").code, 78, "a trial gets no real key");

    let process = Process::of(Program::start(&mut home.command(["run", "--config", FILE])), &home);
    process.wait_until("an answer", 90, || {
        run("status").code == 0 && run("admin token --url").code == 0
    });
    assert_has(&run("admin token --onion").ok(), &[".onion/#token="]);
    run("reload").ok();
    assert!(run(&format!("key show {KEY}")).ok().starts_with(&onion));
    run(&format!("key csr {KEY} --nonce 5f0c1e9ab7d24c66")).ok();
    run(&format!("key derive {KEY} main.periods --periods 3")).ok();
    assert_eq!(home.metadata("main.periods").uid(), 0);
    // The service has no network.
    run(&format!("probe {onion} --timeout 1")).fails(1, &[]);
    drop(process);

    let with_backend = PACKAGE.replace("\nhello = true", "\nbackends = ['127.0.0.1:8080']");
    kit::write(FILE, format!("{with_backend}{NO_NETWORK}"));
    assert!(run(&format!("ctor generate stack --config {FILE}")).ok().starts_with(&onion));
    assert_eq!(home.shell(&format!("find {STATE} -uid 0")), "");
}

/// Runs a subcommand of `key` that makes the file `name` in the service's directory, and asserts
/// that the file is the service's.
#[track_caller]
fn makes(home: &Place, subcommand: &str, name: &str, flags: &str) {
    home.rustbalance(format!("key {subcommand} {STATE}/{name} {flags}")).ok();
    assert_eq!(home.metadata(&format!("{STATE}/{name}")).uid(), SERVICE_USER, "{subcommand}");
}

#[test]
fn root_imports_derives_and_seals_into_the_services_directory() {
    let Some(home) = install("") else { return };
    home.directory("site/authorized_clients");
    let onion = home.new_key("site/hs_ed25519_secret_key");
    makes(&home, "import site", "main.key", "");
    home.write("site/authorized_clients/alice.auth", CLIENT);
    makes(&home, "import site", "private/main.key", "");
    assert_eq!(kit::read(format!("{STATE}/private/authorized_clients/alice.auth")), CLIENT);
    makes(&home, &format!("derive {KEY}"), "main.periods", "--periods 3");
    for name in ["main.key", "private/main.key", "main.periods"] {
        let shown = home.rustbalance(format!("key show {STATE}/{name}")).ok();
        assert!(shown.starts_with(&onion), "{name}");
    }
    let to = format!("--recipient {RECIPIENT}");
    makes(&home, &format!("derive {KEY}"), "sealed.periods", &format!("--periods 3 {to}"));
    makes(&home, &format!("seal {KEY}"), "sealed.key", &to);
}

#[test]
fn the_services_user_cannot_lead_root_to_other_files() {
    let Some(home) = install("") else { return };
    let onion = home.new_key("own.key");
    home.shell(&format!(
        "ln -s $HOME/own.key {KEY}; ln -s $HOME {STATE}/home; chown -h {SERVICE_USER} {STATE}/*"
    ));
    for line in ["check", &format!("key show {KEY}"), &format!("key new {STATE}/home/new.key")] {
        let answer = home.rustbalance(line);
        assert!(answer.code != 0 && !answer.out.contains(&onion), "{line}: {answer:?}");
    }
    assert!(!home.has("new.key"));

    home.remove(FILE);
    home.rustbalance("check").fails(64, &["--config <FILE>"]);
}

#[test]
fn a_backup_takes_every_unit_and_a_restore_gives_the_files_to_the_service() {
    let Some(home) = install("") else { return };
    let shop = format!("{STATE}-shop");
    kit::write("/etc/rustbalance/shop.toml", kit::read(FILE));
    let onions = [home.new_key("a.key"), home.new_key("b.key")];
    home.write_private("secret", "only for root");
    home.shell(&format!(
        "install -d -m 700 -o {SERVICE_USER} {shop}; install -m 600 -o {SERVICE_USER} a.key {KEY}
         install -m 600 -o {SERVICE_USER} b.key {shop}/main.key; ln -s $HOME/secret {STATE}/link"
    ));
    let saved = home.rustbalance("backup backup.tar");
    assert_has(&saved.out, &[&onions[0], &onions[1]]);
    saved.fails(1, &["link is missing"]);
    assert!(!String::from_utf8_lossy(&home.bytes("backup.tar")).contains("only for root"));

    let config = kit::read(FILE);
    kit::write(FILE, PACKAGE);
    home.shell(&format!(
        "rm -r {shop} {STATE}/* /etc/rustbalance/shop.toml; ln -s $HOME/secret {KEY}
         ln -s $HOME {STATE}/points; ln -s $HOME/secret {KEY}.restore-partial"
    ));
    home.rustbalance("restore backup.tar").fails(1, &[KEY]);
    assert_has(&home.rustbalance("restore backup.tar --replace").ok(), &["rustbalance@shop"]);
    assert_eq!(home.read("secret"), "only for root");
    assert_eq!(kit::read(FILE), config);
    home.shell(&format!("cmp a.key {KEY}; cmp b.key {shop}/main.key"));
    assert_eq!(home.shell(&format!("find {STATE} {shop} ! -type l ! -uid {SERVICE_USER}")), "");
}
