//! The commands of the systemd units and the package's purge, in mounts of their own. The long tier
//! installs the package.

use std::process::Command;

use super::{NO_NETWORK, Place, Process, answer, with_mounts};

/// The units, and the name of each one's configuration.
const UNITS: [(&str, &str); 2] =
    [("rustbalance.service", "rustbalance.toml"), ("rustbalance@.service", "shop.toml")];

/// The values of a setting in a unit, for the instance `shop` and with its directories in the
/// place.
fn setting(place: &Place, unit: &str, key: &str) -> Vec<String> {
    let path = format!("{}/packaging/systemd/{unit}", env!("CARGO_MANIFEST_DIR"));
    let here = place.path("").display().to_string();
    let text = std::fs::read_to_string(path).expect("it is in the repository");
    let text = text.replace("%i", "shop").replace("%S/", &here).replace("/etc/rustbalance/", &here);
    let values = text.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    values.map(str::to_owned).collect()
}

/// A command line of a unit. As under `ProtectSystem=strict`, the default state directory cannot be
/// written.
fn command(place: &Place, line: &str) -> Command {
    let Some(arguments) = line.strip_prefix("/usr/local/bin/rustbalance ") else {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        return command;
    };
    let arguments: Vec<&str> = arguments.split(' ').collect();
    with_mounts(place, "mount -t tmpfs -o ro none /var/lib", &arguments)
}

/// Write a configuration whose service has this port.
fn configure(place: &Place, name: &str, port: &str) {
    let text = format!(
        "[turbo]\ninstances = 1\n[[service]]\n[[service.port]]\nvirtual = {port}\nhello = true\n\
         {NO_NETWORK}"
    );
    std::fs::write(place.path(name), text).expect("the place is ours");
}

#[test]
fn each_unit_starts_and_reloads_and_a_reload_of_a_wrong_configuration_fails() {
    for (unit, config) in UNITS {
        let place = Place::new();
        configure(&place, config, "80");
        let succeed = |key: &str, pid: u32| {
            setting(&place, unit, key)
                .iter()
                .all(|line| answer(command(&place, line).env("MAINPID", pid.to_string())).code == 0)
        };
        assert!(succeed("ExecStartPre", std::process::id()), "{unit}");
        let start = &setting(&place, unit, "ExecStart")[0];
        let mut process = Process::begin(&place, &mut command(&place, start));
        let socket = place.path(&setting(&place, unit, "StateDirectory")[0]).join("admin.sock");
        process.wait_for("it answers", |_| rustbalance_admin::client::status(&socket).ok());
        configure(&place, config, "0");
        assert!(!succeed("ExecReload", process.child.id()), "{unit}");
        configure(&place, config, "81");
        assert!(succeed("ExecReload", process.child.id()), "{unit}");
        process
            .wait_for("it reloads", |process| process.read("err").find("configuration says now"));
    }
}

/// systemd applies `RestartPreventExitStatus=` to `ExecStart=` alone (systemd.service(5)).
#[test]
fn no_unit_is_restarted_for_a_wrong_configuration() {
    for (unit, config) in UNITS {
        let place = Place::new();
        configure(&place, config, "0");
        let code = |line: &String| answer(&mut command(&place, line)).code;
        assert!(setting(&place, unit, "ExecStartPre").iter().all(|line| code(line) == 0), "{unit}");
        let code = code(&setting(&place, unit, "ExecStart")[0]).to_string();
        let final_codes = &setting(&place, unit, "RestartPreventExitStatus")[0];
        assert!(final_codes.split(' ').any(|one| one == code), "{unit}: {code}");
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
    let postrm = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/debian/postrm");
    let said = answer(Command::new("unshare").args(["--mount", "sh", "-ec", script, postrm]));
    let kept = [
        "./rustbalance-backup/arti/guards",
        "./rustbalance-shop/main.key",
        "./rustbalance/main.key",
        "./rustbalance/sealed",
    ];
    assert_eq!(said.out.lines().collect::<Vec<_>>(), kept, "{said:?}");
    assert!(said.code == 0 && said.err.contains("/var/lib/rustbalance stays"), "{said:?}");
}
