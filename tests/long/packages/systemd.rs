//! The package's units under a real systemd, in a virtual machine: upgrades, stops, instances, a
//! boot and a purge.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use kit::{Client, Json as _, Lab, Value, Visitors, assert_has, clock, echo, fresh_user, reaches};
use rustbalance_lab::client::Stream;

use super::vm::VirtualMachine;
use crate::common::{new_client, run, secs, small_lab};

const INSTALL: &str = "dpkg --install rustbalance_*.deb";
const INSTALL_NEXT: &str = "dpkg --install next.deb";
/// Makes a package of a later version, whose binary and first configuration have other contents.
const MAKE_NEXT: &str = "dpkg-deb --raw-extract rustbalance_*.deb next
    echo >>next/usr/bin/rustbalance
    echo '# changed' >>next/usr/share/rustbalance/rustbalance.toml
    sed -i 's/^Version: .*/Version: 99-1/' next/DEBIAN/control
    dpkg-deb -Znone --build next next.deb";

/// Boots a guest and installs the package, with a configuration of an echo service for each name.
/// An `earlier` package is installed in its place.
fn installed(lab: &Lab, names: &[&str], earlier: Option<&Path>) -> VirtualMachine {
    let backend = echo();
    let mut guest = VirtualMachine::boot(lab, std::slice::from_ref(&backend));
    if let Some(earlier) = earlier {
        std::fs::copy(earlier, guest.share().join("earlier.deb")).expect("the package exists");
        guest.does("dpkg --install earlier.deb");
    } else {
        run(Command::new("sh").args(["-ec", MAKE_NEXT]).current_dir(guest.share()));
        guest.does(INSTALL);
    }
    let config = format!(
        "drain_s = 120\n[turbo]\ninstances = 2\n[[service]]\nname = \"main\"\n[[service.port]]\n\
         virtual = 80\nbackends = [\"{backend}\"]"
    );
    for name in names {
        guest.does(&format!("echo '{config}' | cat - lab.toml >/etc/rustbalance/{name}.toml"));
    }
    guest
}

fn property(guest: &mut VirtualMachine, unit: &str, name: &str) -> String {
    guest.does(&format!("systemctl show --property={name} --value {unit}"))
}

fn status(guest: &mut VirtualMachine, state_dir: &str) -> Value {
    let command = format!("rustbalance status --json --socket /var/lib/{state_dir}/admin.sock");
    let text = guest.run(&command).out;
    text.parse().unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn open(client: &Client, onion: &str) -> Stream {
    client.stream(onion, 80, &fresh_user()).expect("the unit serves")
}

/// Runs a script that upgrades the unit, while a client comes on one fresh circuit after another.
/// No visit may fail.
fn upgrade_under_requests(guest: &mut VirtualMachine, client: &Client, onion: &str, script: &str) {
    let (client, onion) = (client.clone(), onion.to_owned());
    let visitors = Visitors::paced(secs(1), move || {
        ensure!(reaches(&client, &onion), "no echo");
        Ok(())
    });
    assert_has(&guest.does(script), &["rustbalance.service: upgraded"]);
    let visits = visitors.finish();
    println!("{visits}");
    assert_eq!(visits.lost(), 0);
}

/// Stops the unit. Each stream in turn has to work for longer than an idle process takes to end,
/// and is then closed.
fn stop_drains(guest: &mut VirtualMachine, streams: Vec<Stream>) {
    guest.does("systemctl stop --no-block rustbalance");
    for mut stream in streams {
        let started = clock::now();
        while clock::since(started) < secs(10) {
            guest.run("sleep 1");
            stream.write_all(b"?").expect("the stream is open");
            stream.read_exact(&mut [0]).expect("the stream is served during the stop");
        }
        assert_eq!(property(guest, "rustbalance", "ActiveState"), "deactivating");
    }
    guest.does("systemctl stop rustbalance; ! pgrep --uid rustbalance");
    assert_eq!(property(guest, "rustbalance", "Result"), "success");
}

/// With a misspelt key, a reload and the upgrade by `install` fail, and the process goes on.
fn wrong_file_keeps_the_process(guest: &mut VirtualMachine, install: &str) {
    let old = property(guest, "rustbalance", "MainPID");
    guest.does("sed -i '1i misspelt = 1' /etc/rustbalance/rustbalance.toml");
    assert_eq!(guest.run("systemctl reload rustbalance").code, 1);
    let output = guest.does(install);
    assert_has(&output, &["rustbalance.service: failed", "misspelt"]);
    assert_eq!(property(guest, "rustbalance", "MainPID"), old);
    guest.does("sed -i 1d /etc/rustbalance/rustbalance.toml");
}

#[test]
fn a_package_upgrades_the_running_package_of_an_earlier_release_under_clients() {
    let Some(earlier) = kit::path_in("RUSTBALANCE_TEST_OLD_PACKAGE") else {
        return kit::skipped("RUSTBALANCE_TEST_OLD_PACKAGE names no package");
    };
    let lab = small_lab();
    let client = new_client(&lab, "before");
    let guest = &mut installed(&lab, &["rustbalance"], Some(earlier.as_ref()));
    guest.does("systemctl start rustbalance");
    let before = status(guest, "rustbalance");
    let onion = before["services"][0]["onion"].text();

    wrong_file_keeps_the_process(guest, INSTALL);
    // That has unpacked the new files. The clients are to see the whole upgrade.
    let output = guest.does("dpkg --install earlier.deb");
    assert!(output.contains("rustbalance.service: skipped: it runs this version"), "{output}");

    let of_old_process = open(&client, onion);
    upgrade_under_requests(guest, &client, onion, &format!("{INSTALL} && sleep 20"));
    assert_eq!(status(guest, "rustbalance")["version"], env!("CARGO_PKG_VERSION"));
    let new = property(guest, "rustbalance", "MainPID");
    assert_ne!(before["pid"].to_string(), new);
    guest.does(&format!("cmp /proc/{new}/exe /usr/bin/rustbalance; grep libssl /proc/{new}/maps"));
    guest.does("rustbalance check && rustbalance reload");
    stop_drains(guest, vec![of_old_process, open(&new_client(&lab, "after"), onion)]);

    // Only now does the new unit file start a process, on the state of the earlier release.
    guest.does("systemctl start rustbalance");
    assert!(reaches(&new_client(&lab, "restarted"), onion));
}

#[test]
fn a_package_upgrades_its_unit_or_says_why_not_and_a_stop_drains_both_processes() {
    let lab = small_lab();
    let client = new_client(&lab, "upgrades");
    let guest = &mut installed(&lab, &["rustbalance"], None);
    guest.does("systemctl start rustbalance");
    let onion = status(guest, "rustbalance")["services"][0]["onion"].take();
    let onion = onion.text();
    let output = guest.does("/var/lib/dpkg/info/rustbalance.postinst configure");
    assert!(output.contains("rustbalance.service: skipped: it runs this version"));

    // The new process dies while the old one, its parent, has a stream.
    let _held = open(&new_client(&lab, "first"), onion);
    guest.does("runuser -u rustbalance -- rustbalance upgrade");
    guest.does("systemctl kill --signal=KILL --kill-whom=main rustbalance");
    guest.wait_for("systemctl show rustbalance --property=NRestarts | grep =1");
    guest.does("systemctl start rustbalance; ! journalctl -u rustbalance | grep -i 'watchdog t'");

    // A process that systemd has started itself.
    stop_drains(guest, vec![open(&new_client(&lab, "after-crash"), onion)]);

    guest.does("systemctl start rustbalance");
    let old = property(guest, "rustbalance", "MainPID");

    wrong_file_keeps_the_process(guest, INSTALL_NEXT);

    let of_old_process = open(&client, onion);
    upgrade_under_requests(guest, &client, onion, INSTALL_NEXT);
    let new = property(guest, "rustbalance", "MainPID");
    guest.does(&format!("cmp /proc/{new}/exe /usr/bin/rustbalance; kill -0 {old}"));
    stop_drains(guest, vec![open(&new_client(&lab, "later"), onion), of_old_process]);
}

#[test]
fn instances_hold_up_no_boot_are_told_apart_and_are_purged() {
    let lab = small_lab();
    let guest = &mut installed(&lab, &["rustbalance", "shop"], None);
    let seal = r#""$0" key new plain.key; echo correct horse | "$0" key seal plain.key shop.key \
        --passphrase-fd 0"#;
    run(Command::new("sh").args(["-ec", seal, kit::binary()]).current_dir(guest.share()));
    kit::write(guest.share().join("offline.toml"), [super::HELLO, kit::NO_NETWORK].concat());
    let settings = "grep -r . /proc/sys/net/core/{somaxconn,*mem_max,netdev_max_backlog}";
    let untuned = guest.does(settings);
    guest.does(
        r#"install -m 600 -o rustbalance shop.key* offline.toml /etc/rustbalance
        sed -i -e '/^name/a key = "shop.key"' -e '$a [vault]\nunlock = "wait"' \
            /etc/rustbalance/shop.toml
        systemctl enable rustbalance rustbalance@{shop,offline} rustbalance-tune"#,
    );

    guest.reboot();
    for unit in ["multi-user.target", "rustbalance-tune", "rustbalance@shop", "rustbalance"] {
        guest.wait_for(&format!("systemctl is-active {unit}"));
    }
    assert_ne!(guest.does(settings), untuned);
    assert_eq!(status(guest, "rustbalance-shop")["services"][0]["vault"]["state"], "locked");

    let turbo_off = "rustbalance turbo off --no-wait --config /etc/rustbalance/shop.toml";
    guest.does(turbo_off);
    assert_eq!(status(guest, "rustbalance-shop")["turbo"], false);
    let lines = ["e.service: upgraded", "@shop.service: failed", "@offline.service: skipped"];
    assert_has(&guest.does(INSTALL_NEXT), &lines);
    guest.does("systemctl stop rustbalance@shop");
    assert_eq!(guest.run(turbo_off).code, 78);
    assert_eq!(status(guest, "rustbalance")["turbo"], true);

    let guards = "find /var/lib/rustbalance* -name '*guards*'";
    assert!(guest.does(guards).contains("rustbalance-shop"));
    assert!(guest.does("dpkg --purge rustbalance").contains("/var/lib/rustbalance stays"));
    assert_eq!(guest.does(guards), "");
    assert_eq!(guest.does(settings), untuned);
    assert_eq!(guest.does("find /etc/systemd /usr -name '*rustbalance*'"), "");
    guest.does("ls /var/lib/rustbalance{,-offline}/*.key; ! pgrep --uid rustbalance");
}
