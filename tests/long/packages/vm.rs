//! A virtual machine with Debian 12, systemd and Podman, under qemu's software emulation.
//!
//! The guest reaches only the lab's relays and the given backends, at their loopback addresses. It
//! reads a directory of the host as `/share`. Its changes to the disk end with it.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use kit::{Answer, Lab, Place, Process, clock, repository};
use rustbalance_lab::client::sha256;

use super::made;
use crate::common::{run, secs};

/// An address of qemu's own network, at which the forwarded ports appear.
const GATEWAY: &str = "10.0.2.100";
/// Longest wait for a boot, a script or a condition.
const SECONDS_MAX: u64 = 600;
/// QEMU 7.2 emulates VAES wrongly, and RustBalance refuses to start on such a processor.
const QEMU: &str = "qemu-system-x86_64 -accel tcg -cpu max,vaes=off -smp 2 -m 3072 -nodefaults \
    -display none -serial file:console.log -kernel disk/vmlinuz -initrd disk/initrd.img \
    -drive file=disk/disk.img,format=raw,if=virtio,snapshot=on \
    -virtfs local,path=share,mount_tag=share,security_model=none,readonly=on \
    -device virtio-net-pci,netdev=net,romfile= -device virtio-rng-pci -device virtio-serial \
    -chardev socket,id=agent,path=agent.sock,server=on \
    -device virtserialport,chardev=agent,name=agent";

/// A running guest; ended when dropped.
pub(crate) struct VirtualMachine {
    qemu: Process,
    agent: BufReader<UnixStream>,
}

impl VirtualMachine {
    /// Boots a guest with the package, `scripts/` and the lab's tables (`lab.toml`) in `/share`.
    pub(crate) fn boot(lab: &Lab, backends: &[String]) -> VirtualMachine {
        let place = Place::new();
        place.link(disk(), "disk");
        let (package, scripts) = (made(".deb"), repository().join("scripts"));
        place.shell(&format!("mkdir share; cp --recursive {package:?} {scripts:?} share"));

        let mut network = "user,id=net,restrict=on,ipv6=off".to_owned();
        let mut forwards = String::new();
        let relays = lab.relays().iter().map(|relay| relay.or_address());
        for (port, address) in (20_000..).zip(relays.chain(backends.iter().cloned())) {
            network +=
                &format!(",guestfwd=tcp:{GATEWAY}:{port}-cmd:socat - TCP:{address},,nodelay");
            forwards += &format!("{} {GATEWAY}:{port}\n", address.replace(':', " "));
        }
        place.write("share/forwards", forwards);
        place.write("share/lab.toml", lab.arti_toml());

        let mut command = lab.command("nice");
        place
            .enter(&mut command)
            .args(["-n", "5"])
            .args(QEMU.split(' '))
            .args(["-netdev", &network]);
        command.args(["-append", "root=/dev/vda rw console=ttyS0 quiet mitigations=off"]);
        let qemu = Process::of(lab.spawn(&mut command), &place);
        let connect = || UnixStream::connect(place.path("agent.sock")).ok();
        let agent = qemu.wait_until("qemu listens", 60, connect);
        agent.set_read_timeout(Some(secs(SECONDS_MAX))).expect("the time is not 0");
        let mut guest = VirtualMachine { qemu, agent: BufReader::new(agent) };
        assert_eq!(guest.read(), "booted");
        guest
    }

    /// The directory that the guest reads as `/share`.
    pub(crate) fn share(&self) -> PathBuf {
        self.qemu.place.path("share")
    }

    /// Runs a script of `bash -e` as root, in `/share`. All its output is in `out`.
    pub(crate) fn run(&mut self, script: &str) -> Answer {
        self.send(script);
        let out = self.read();
        Answer { out, code: self.read().parse().expect("an exit code follows"), err: String::new() }
    }

    /// Runs a script that has to succeed; returns its output.
    pub(crate) fn does(&mut self, script: &str) -> String {
        let started = clock::now();
        let answer = self.run(script);
        println!("# {script} ({} s)\n{}", clock::since(started).as_secs(), answer.out);
        answer.ok()
    }

    /// Waits until a command succeeds.
    pub(crate) fn wait_for(&mut self, command: &str) {
        let seconds = SECONDS_MAX / 2;
        self.does(&format!(
            "until {command}; do ((SECONDS < {seconds})); sleep 1; done >/dev/null"
        ));
    }

    pub(crate) fn reboot(&mut self) {
        self.send("systemctl reboot");
        // The agent may or may not answer before it ends.
        while !self.read().ends_with("booted") {}
    }

    fn send(&mut self, script: &str) {
        write!(self.agent.get_mut(), "{script}\0").expect("qemu runs");
    }

    fn read(&mut self) -> String {
        self.try_read().unwrap_or_else(|| panic!("the guest does not answer\n{}", self.qemu.log()))
    }

    fn try_read(&mut self) -> Option<String> {
        let mut bytes = Vec::new();
        self.agent.read_until(0, &mut bytes).ok()?;
        Some(String::from_utf8_lossy(bytes.strip_suffix(&[0])?).into_owned())
    }
}

impl Drop for VirtualMachine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let agent = self.agent.get_mut();
            let _ = agent.set_read_timeout(Some(secs(30)));
            let _ = agent.write_all(b"journalctl --lines=100 --unit='rustbalance*'\0");
            let console = std::fs::read_to_string(self.qemu.place.path("console.log"));
            println!("{}", self.try_read().or(console.ok()).unwrap_or_default());
        }
    }
}

/// Returns the directory with the guest's disk and kernel, which are made once for each version of
/// `vm-disk`.
fn disk() -> PathBuf {
    let version = &sha256(include_bytes!("vm-disk"))[..12];
    let directory = kit::scratch().join(format!("vm-{version}"));
    if !directory.join("disk.img").exists() {
        run(Command::new("rm").args(["-rf", "--one-file-system"]).arg(&directory));
        std::fs::create_dir_all(&directory).expect("cargo's directory is writable");
        let script = repository().join("tests/long/packages/vm-disk");
        run(Command::new("nice").arg(script).current_dir(&directory));
    }
    directory
}
