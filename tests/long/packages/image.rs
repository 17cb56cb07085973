//! An image of RustBalance as a container engine runs it: as user 65532 on a read-only root, as the
//! first process of its own, with a volume, with secrets of Docker and of Kubernetes, and under the
//! answers of Docker's seccomp profile that matter here.

use std::path::Path;
use std::process::Command;

use kit::{Answer, Lab, Place, Process, Words};
use nix::libc::{ENOSYS, EPERM};
use support::seccomp::with_failing_call;

/// Enters the container. `$0` is the directory with `root` and `volume`, the rest are arguments.
const ENTER: &str = r#"
set -euo pipefail
root=$0/root
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount --bind "$0/volume" "$root/data"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
mkdir "$root"/run/{secrets,onion}
mount -t tmpfs -o mode=755 tmpfs "$root/run/secrets"
install --mode=444 "$0/main.key" "$root/run/secrets"
mount -t tmpfs -o mode=1777 tmpfs "$root/run/onion"
install -D --mode=440 --group=65532 "$0/main.key" "$root/run/onion/..2026_01_01/main.key"
ln --symbolic ..2026_01_01 "$root/run/onion/..data"
ln --symbolic ..data/main.key "$root/run/onion/main.key"
mount -o remount,bind,ro "$root"
exec env --ignore-environment PATH=/usr/bin XDG_STATE_HOME=/data \
    /usr/sbin/chroot --userspec=65532:65532 --groups= "$root" /usr/bin/rustbalance "$@"
"#;

/// An unpacked image, with what is mounted into it: `root`, `volume` and `main.key`.
pub(crate) struct Image(Place);

/// Runs `work` on a thread whose children have these answers of Docker's profile: no io_uring, and
/// a `clone3` that the C library does not find.
fn confined<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    with_failing_call("io_uring_setup", EPERM, || {
        with_failing_call("io_uring_enter", EPERM, || {
            with_failing_call("io_uring_register", EPERM, || {
                with_failing_call("clone3", ENOSYS, work)
            })
        })
    })
}

impl Image {
    /// Unpacks the one layer of an archive.
    pub(crate) fn unpack(archive: &Path) -> Image {
        let place = Place::new();
        let unpack = r#"
            mkdir root volume layout
            tar --extract --file="$0" --directory=layout
            layer=$(jq --raw-output '.[0].Layers[0]' layout/manifest.json)
            tar --extract --gzip --same-owner --same-permissions \
                --file="layout/$layer" --directory=root
            rm --recursive layout
            mkdir root/proc root/dev root/run root/etc/rustbalance
            chmod 755 .
            root/usr/bin/rustbalance key new main.key"#;
        Answer::of(place.enter(Command::new("bash").args(["-euc", unpack]).arg(archive))).ok();
        Image(place)
    }

    /// Writes a file that the engine mounts.
    pub(crate) fn write(&self, path: &str, text: &str) {
        self.0.write(&format!("root/{path}"), text);
    }

    /// Makes a new volume, whose root has this owner and mode and group 65532.
    pub(crate) fn volume(&self, owner: u32, mode: &str) {
        self.0.shell(&format!(
            "rm -r volume; mkdir volume; chown {owner}:65532 volume; chmod {mode} volume"
        ));
    }

    /// Returns the command that runs the image's binary.
    pub(crate) fn command(&self, arguments: impl Words) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--pid", "--fork", "--kill-child", "--propagation", "private"])
            .args(["bash", "-c", ENTER])
            .arg(self.0.path("."))
            .args(arguments.words());
        command
    }

    /// Runs a command to its end.
    pub(crate) fn run(&self, arguments: &str) -> Answer {
        confined(|| Answer::of(&mut self.command(arguments)))
    }

    /// Starts the image's own command. The result is `unshare`, with which the container ends.
    pub(crate) fn start(&self, lab: &Lab) -> Process {
        let mut run = self.command("run --config /etc/rustbalance/rustbalance.toml");
        Process::of(confined(|| lab.spawn(&mut run)), &self.0)
    }
}
