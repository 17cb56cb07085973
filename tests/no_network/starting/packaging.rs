//! The commands of the systemd units and the package's purge, in mounts of their own. The long tier
//! installs the package.

use std::process::Command;

use kit::{Answer, Place, Process, repository};

use crate::common::{hello, unshared, without_state_dir};

/// The units, and the name of each one's configuration.
const UNITS: [(&str, &str); 2] =
    [("rustbalance.service", "rustbalance.toml"), ("rustbalance@.service", "shop.toml")];

/// Returns the values of a setting in a unit, for the instance `shop` and with its directories in
/// the place.
fn setting(place: &Place, unit: &str, key: &str) -> Vec<String> {
    let (text, here) =
        (kit::read(repository().join("packaging/systemd").join(unit)), place.name(""));
    let text = text.replace("%i", "shop").replace("%S/", &here).replace("/etc/rustbalance/", &here);
    let values = text.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    values.map(str::to_owned).collect()
}

/// Returns a command line of a unit. As under `ProtectSystem=strict`, the default state directory
/// cannot be written.
fn command(place: &Place, line: &str) -> Command {
    let Some(arguments) = line.strip_prefix("/usr/local/bin/rustbalance ") else {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        return command;
    };
    unshared(place, "--mount", "mount -t tmpfs -o ro none /var/lib", arguments)
}

/// Returns whether all command lines of a setting succeed, with `pid` as the unit's process.
fn succeed(place: &Place, unit: &str, key: &str, pid: u32) -> bool {
    let run = |line: &String| Answer::of(command(place, line).env("MAINPID", pid.to_string()));
    setting(place, unit, key).iter().all(|line| run(line).code == 0)
}

fn configure(place: &Place, name: &str, port: u16) {
    place.write(name, without_state_dir(&hello().port(format!("virtual = {port}"))));
}

#[test]
fn each_unit_starts_and_reloads_and_a_reload_of_a_wrong_configuration_fails() {
    for (unit, config) in UNITS {
        let place = Place::new();
        configure(&place, config, 80);
        assert!(succeed(&place, unit, "ExecStartPre", std::process::id()), "{unit}");
        place.link(&setting(&place, unit, "StateDirectory")[0], "state");
        let mut start = command(&place, &setting(&place, unit, "ExecStart")[0]);
        let process = Process::spawn(&place, &mut start);
        configure(&place, config, 0);
        assert!(!succeed(&place, unit, "ExecReload", process.pid()), "{unit}");
        configure(&place, config, 81);
        assert!(succeed(&place, unit, "ExecReload", process.pid()), "{unit}");
        process.wait_for_log("configuration says now", 90);
    }
}

/// systemd applies `RestartPreventExitStatus=` to `ExecStart=` alone (systemd.service(5)).
#[test]
fn no_unit_is_restarted_for_a_wrong_configuration() {
    for (unit, config) in UNITS {
        let place = Place::new();
        configure(&place, config, 0);
        assert!(succeed(&place, unit, "ExecStartPre", std::process::id()), "{unit}");
        let code = Answer::of(&mut command(&place, &setting(&place, unit, "ExecStart")[0])).code;
        let final_codes = &setting(&place, unit, "RestartPreventExitStatus")[0];
        assert!(final_codes.split(' ').any(|one| one == code.to_string()), "{unit}: {code}");
    }
}

#[test]
fn a_purge_of_the_package_removes_all_guards_but_no_key_and_no_backup() {
    let script = r#"mount -t tmpfs none /var/lib; mount -t tmpfs none /etc; cd /var/lib
        mkdir -p rustbalance/arti rustbalance-shop/arti rustbalance-backup/arti
        mkdir -p /etc/rustbalance rustbalance-shop/ctor/1/data; touch /etc/rustbalance/shop.toml
        touch rustbalance-shop/arti/guards rustbalance-shop/ctor/1/data/state
        touch rustbalance/main.key rustbalance/sealed rustbalance/arti/guards
        touch rustbalance-shop/main.key rustbalance-backup/arti/guards
        sh "$0" purge >&2; find . -type f | LC_ALL=C sort"#;
    let postrm = repository().join("packaging/debian/postrm");
    let said =
        Answer::of(Command::new("unshare").args(["--mount", "sh", "-ec", script]).arg(postrm));
    let kept = [
        "./rustbalance-backup/arti/guards",
        "./rustbalance-shop/main.key",
        "./rustbalance/main.key",
        "./rustbalance/sealed",
    ];
    assert_eq!(said.out.lines().collect::<Vec<_>>(), kept, "{said:?}");
    said.warns(&["/var/lib/rustbalance stays"]);
}
