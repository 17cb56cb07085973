//! The beginning of a link, as each published form opens it and as Debian's tor does. Each test
//! makes a new Debian, so it fails when an update of tor or OpenSSL brings a difference.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use kit::{NO_NETWORK, Place, Process, Program};
use support::client_hello::{self, ClientHello};
use support::observer::Observer;

use super::image::Image;
use super::{made, unpacked_archive};
use crate::common::run;

const SERVICE: &str = "service = [{ name = 'main', port = [{ virtual = 80, hello = true }] }]";
const RUN: [&str; 5] = ["run", "--config", "rustbalance.toml", "--state-dir", "state"];
/// An `openssl.cnf` that changes the ClientHello of every program that reads it.
const OTHER_SETTINGS: &str = "openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\n\
    system_default = all\n[all]\nSignatureAlgorithms = rsa_pss_rsae_sha256:RSA+SHA256\n";
/// The group X25519MLKEM768 among the key shares, as `client_hello` prints them.
const POST_QUANTUM_SHARE: &str = "key shares [([11, ec], ";

/// Runs a command in the root `$0`, in the current directory.
const ENTER: &str = r#"
mount --rbind /dev "$0/dev"
mount --rbind /proc "$0/proc"
mount --bind . "$0/mnt"
exec chroot "$0" env --chdir=/mnt "$@"
"#;

/// A new Debian with its tor and our package.
struct Debian(Place);

/// What an observer sees of a new link.
#[derive(Debug, PartialEq)]
struct Beginning {
    hello: ClientHello,
    /// The lengths of the next records: ChangeCipherSpec, Finished and the VERSIONS cell.
    records: Vec<usize>,
}

impl Debian {
    fn new(codename: &str) -> Debian {
        let (debian, place) = (Debian(Place::new()), Place::new());
        run(Command::new("mmdebstrap")
            .args(["--variant=essential", "--dpkgopt=force-unsafe-io"])
            .args(["--include=tor,openssl,systemd", codename])
            .arg(debian.0.path("root")));
        let version = run(debian.command(&place, "tor").arg("--version"));
        println!("{version}");
        assert!(version.starts_with("Tor version 0.4.9."), "our model is 0.4.9: {version}");
        // dpkg refuses a package whose dependencies this system does not meet.
        std::fs::copy(made(".deb"), place.path("ours.deb")).expect("there is room");
        run(debian.command(&place, "dpkg").args(["--install", "ours.deb"]));
        debian
    }

    fn command(&self, place: &Place, program: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", ENTER]).arg(self.0.path("root")).arg(program);
        command.current_dir(place.path(""));
        command
    }

    fn settings(&self) -> PathBuf {
        self.0.path("root/etc/ssl/openssl.cnf")
    }

    /// Returns the lengths of the records after the ClientHello, on the first link to a relay that
    /// is this system's tor. `start` gets the relay's address.
    fn records<T>(&self, start: impl FnOnce(&str, &Observer) -> T) -> Vec<usize> {
        // The relay's only authority never answers.
        let authority = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let authority = authority.local_addr().expect("the socket is bound");
        let relay = self.tor_with(&format!(
            "TestingTorNetwork 1\nDirAuthority none {authority} {}\nAddress 127.0.0.1\n\
             ORPort 127.0.0.1:auto\nPublishServerDescriptor 0\nExitRelay 0\n",
            "A".repeat(40)
        ));
        let port = relay.wait_until("the relay listens", 30, || {
            let log = relay.out();
            Some(log.split_once("OR listener listening on port ")?.1.split_once('.')?.0.to_owned())
        });
        let observer = Observer::start();
        let _client = start(&format!("127.0.0.1:{port}"), &observer);
        relay.wait_until("the client sends its VERSIONS cell", 30, || {
            Some(observer.links().first()?.records.get(1..4)?.to_vec())
        })
    }

    fn tor_with(&self, torrc: &str) -> Process {
        let place = Place::new();
        place.write("torrc", format!("DataDirectory state\nSocksPort 127.0.0.1:auto\n{torrc}"));
        let arguments = ["-f", "torrc", "--defaults-torrc", "/dev/null"];
        Process::of(Program::start(self.command(&place, "tor").args(arguments)), &place)
    }

    fn beginning_of_tor(&self) -> Beginning {
        let place = Place::new();
        let hello = client_hello::of_tor(&mut self.command(&place, "tor"), Path::new("state"));
        let records = self.records(|relay, observer| {
            self.tor_with(&format!("UseBridges 1\nBridge {relay}\n{}", observer.torrc_line()))
        });
        Beginning { hello, records }
    }

    /// `ours` returns a command that runs the `rustbalance.toml` of a place.
    fn beginning_of(&self, ours: impl Fn(&Place) -> Command) -> Beginning {
        let start = |arti: &str| {
            let place = Place::new();
            place.configure(format!("{SERVICE}\n{arti}"));
            Process::of(Program::start(&mut ours(&place)), &place)
        };
        let hello = client_hello::record(start);
        let records = self.records(|relay, observer| {
            start(&(NO_NETWORK.replace("127.0.0.1:1", relay) + &observer.table()))
        });
        Beginning { hello, records }
    }

    /// Compares the package with tor, before and after a change of `openssl.cnf`, which stays.
    /// Returns tor's beginning before that change.
    fn compare_the_package(&self) -> Beginning {
        let package = |place: &Place| {
            let mut command = self.command(place, "rustbalance");
            command.args(RUN);
            command
        };
        let default = self.beginning_of_tor();
        println!("{default:#?}");
        assert_eq!(self.beginning_of(package), default);

        kit::write(self.settings(), OTHER_SETTINGS);
        let changed = self.beginning_of_tor();
        assert_ne!(changed.hello, default.hello);
        assert_eq!(self.beginning_of(package), changed);
        default
    }
}

#[test]
fn on_debian_12_the_package_begins_a_link_as_tor_does() {
    Debian::new("bookworm").compare_the_package();
}

#[test]
fn the_package_on_debian_13_and_the_archive_and_the_image_anywhere_begin_a_link_as_its_tor_does() {
    let debian = Debian::new("trixie");
    let tors = debian.compare_the_package();
    assert!(tors.hello.iter().any(|field| field.starts_with(POST_QUANTUM_SHARE)), "{tors:?}");

    // On this machine, with a variable that names other settings.
    let archive = unpacked_archive();
    let of_the_archive = debian.beginning_of(|place| {
        let mut command = Command::new(archive.path("rustbalance"));
        command.args(RUN).current_dir(place.path("")).env("OPENSSL_CONF", debian.settings());
        command
    });
    assert_eq!(of_the_archive, tors);

    // With other settings where Debian's OpenSSL looks for them.
    let image = Image::unpack(&made(".oci.tar"));
    image.write("usr/lib/ssl/openssl.cnf", OTHER_SETTINGS);
    image.volume(65532, "0700");
    let of_the_image = debian.beginning_of(|place| {
        image.write("etc/rustbalance/rustbalance.toml", &place.read("rustbalance.toml"));
        // The container before may still hold its state.
        let state = format!("/data{}", place.path("state").display());
        let config = "/etc/rustbalance/rustbalance.toml";
        image.command(["run", "--config", config, "--state-dir", &state])
    });
    assert_eq!(of_the_image, tors);
}
