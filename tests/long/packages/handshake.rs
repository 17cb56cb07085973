//! The beginning of a link, as each published form opens it and as Debian's tor does. Each test
//! makes a new Debian, so it fails when an update of tor or OpenSSL brings a difference.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::client_hello::{self, ClientHello};
use support::observer::Observer;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

use super::image::Image;
use super::{made, run, unpacked_archive};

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
struct Debian(tempfile::TempDir);

/// What an observer sees of a new link.
#[derive(Debug, PartialEq)]
struct Beginning {
    hello: ClientHello,
    /// The lengths of the next records: ChangeCipherSpec, Finished and the VERSIONS cell.
    records: Vec<usize>,
}

impl Debian {
    fn new(codename: &str) -> Debian {
        let root = tempfile::tempdir().expect("a temporary directory can be made");
        run(Command::new("mmdebstrap")
            .args(["--variant=essential", "--dpkgopt=force-unsafe-io"])
            .args(["--include=tor,openssl,systemd", codename])
            .arg(root.path()));
        let (debian, place) = (Debian(root), Place::new());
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
        command.args(["--mount", "sh", "-ec", ENTER]).arg(self.0.path()).arg(program);
        command.current_dir(place.path(""));
        command
    }

    fn settings(&self) -> PathBuf {
        self.0.path().join("etc/ssl/openssl.cnf")
    }

    /// Returns the lengths of the records after the ClientHello, on the first link to a relay that
    /// is this system's tor. `start` gets the relay's address.
    fn records<T>(&self, start: impl FnOnce(&str, &Observer) -> T) -> Vec<usize> {
        // The relay's only authority never answers.
        let authority = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let authority = authority.local_addr().expect("the socket is bound");
        let place = Place::new();
        let mut relay = self.tor_with(
            &place,
            &format!(
                "TestingTorNetwork 1\nDirAuthority none {authority} {}\nAddress 127.0.0.1\n\
                 ORPort 127.0.0.1:auto\nPublishServerDescriptor 0\nExitRelay 0\n",
                "A".repeat(40)
            ),
        );
        let port = relay.wait_for("the relay listens", |relay| {
            let log = relay.read("out");
            Some(log.split_once("OR listener listening on port ")?.1.split_once('.')?.0.to_owned())
        });
        let observer = Observer::start();
        let _client = start(&format!("127.0.0.1:{port}"), &observer);
        relay.wait_for("the client sends its VERSIONS cell", |_| {
            Some(observer.links().first()?.records.get(1..4)?.to_vec())
        })
    }

    fn tor_with<'a>(&self, place: &'a Place, torrc: &str) -> Process<'a> {
        let torrc = format!("DataDirectory state\nSocksPort 127.0.0.1:auto\n{torrc}");
        std::fs::write(place.path("torrc"), torrc).expect("there is room");
        let arguments = ["-f", "torrc", "--defaults-torrc", "/dev/null"];
        Process::begin(place, self.command(place, "tor").args(arguments))
    }

    fn beginning_of_tor(&self) -> Beginning {
        let (first, second) = (Place::new(), Place::new());
        let hello = client_hello::of_tor(&mut self.command(&first, "tor"), Path::new("state"));
        let records = self.records(|relay, observer| {
            let proxy = observer.torrc_line();
            self.tor_with(&second, &format!("UseBridges 1\nBridge {relay}\n{proxy}"))
        });
        Beginning { hello, records }
    }

    /// `ours` returns a command that runs the `rustbalance.toml` of a place.
    fn beginning_of(&self, ours: impl Fn(&Place) -> Command) -> Beginning {
        let (first, second) = (Place::new(), Place::new());
        let start = |place, arti: &str| {
            Place::configure(place, &format!("{SERVICE}\n{arti}"));
            Process::begin(place, &mut ours(place))
        };
        let hello = client_hello::record(|arti| start(&first, arti));
        let records = self.records(|relay, observer| {
            start(&second, &(NO_NETWORK.replace("127.0.0.1:1", relay) + &observer.table()))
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

        std::fs::write(self.settings(), OTHER_SETTINGS).expect("there is room");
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
        let mut command = Command::new(archive.path().join("rustbalance"));
        command.args(RUN).current_dir(place.path("")).env("OPENSSL_CONF", debian.settings());
        command
    });
    assert_eq!(of_the_archive, tors);

    // With other settings where Debian's OpenSSL looks for them.
    let image = Image::unpack(&made(".oci.tar"));
    image.write("usr/lib/ssl/openssl.cnf", OTHER_SETTINGS);
    image.volume(65532, "0700");
    let of_the_image = debian.beginning_of(|place| {
        let config = std::fs::read_to_string(place.path("rustbalance.toml"));
        image.write("etc/rustbalance/rustbalance.toml", &config.expect("it was written"));
        // The container before may still hold its state.
        let state = format!("/data{}", place.path("state").display());
        let config = "/etc/rustbalance/rustbalance.toml";
        image.command(&["run", "--config", config, "--state-dir", &state])
    });
    assert_eq!(of_the_image, tors);
}
