//! An image of RustBalance as a container engine runs it: as user 65532 on a read-only root, as the
//! first process of its own, with a volume, with secrets of Docker and of Kubernetes, and under the
//! answers of Docker's seccomp profile that matter here.

use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use rustbalance_lab::{Lab, Log, wait_until};
use seccompiler::{BpfProgram, TargetArch};
use serde_json::{Value, json};

use super::run;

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

/// Seconds from SIGTERM to the end: a drain without clients.
const STOP_SECONDS_MAX: u64 = 45;

/// An unpacked image, with what is mounted into it.
pub(crate) struct Image {
    /// `root`, `volume`, `main.key`.
    dir: tempfile::TempDir,
}

/// A container that runs.
pub(crate) struct Running {
    /// `unshare`, which ends the container when it ends.
    pub child: Child,
    /// What the container says.
    pub log: Log,
}

/// Of Docker's profile: no io_uring, and a `clone3` that the C library does not find.
fn filters() -> Vec<BpfProgram> {
    let arch = TargetArch::try_from(std::env::consts::ARCH).expect("it has a table of calls");
    let refuse = |errno: i32, calls: &[&str]| {
        let rules: Vec<_> = calls.iter().map(|call| json!({ "syscall": call })).collect();
        let filter = json!({ "docker": {
            "match_action": { "errno": errno }, "mismatch_action": "allow", "filter": rules,
        }});
        let compiled = seccompiler::compile_from_json(filter.to_string().as_bytes(), arch);
        compiled.expect("the calls are known").into_values().next().expect("there is one")
    };
    vec![
        refuse(libc::EPERM, &["io_uring_setup", "io_uring_enter", "io_uring_register"]),
        refuse(libc::ENOSYS, &["clone3"]),
    ]
}

/// Do something on a thread whose children are under the filters.
fn confined<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    let thread = || {
        for filter in filters() {
            seccompiler::apply_filter(&filter).expect("the kernel takes it");
        }
        run()
    };
    std::thread::scope(|scope| scope.spawn(thread).join()).expect("it does not panic")
}

impl Image {
    /// Unpack the one layer of an archive.
    pub(crate) fn unpack(archive: &Path) -> Image {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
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
        let mut command = Command::new("bash");
        run(command.args(["-euc", unpack]).arg(archive).current_dir(dir.path()));
        Image { dir }
    }

    /// Write a file that the engine mounts.
    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.dir.path().join("root").join(path);
        std::fs::create_dir_all(path.parent().expect("it is in the root")).expect("it is writable");
        std::fs::write(path, text).expect("it is writable");
    }

    /// A new volume, whose root has this owner and mode and group 65532.
    pub(crate) fn volume(&self, owner: u32, mode: &str) {
        let make = format!(
            "rm --recursive volume && mkdir volume && chown {owner}:65532 volume && \
             chmod {mode} volume"
        );
        run(Command::new("bash").args(["-c", &make]).current_dir(self.dir.path()));
    }

    /// The command that runs the image's binary.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--pid", "--fork", "--kill-child", "--propagation", "private"])
            .args(["bash", "-c", ENTER])
            .arg(self.dir.path())
            .args(arguments);
        command
    }

    /// Run a command to its end; its exit code and both streams.
    pub(crate) fn run(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let output = confined(|| self.command(arguments).output()).expect("there is unshare");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code(), text)
    }

    /// Start the image's own command.
    pub(crate) fn start(&self, lab: &Lab) -> Running {
        let arguments = ["run", "--config", "/etc/rustbalance/rustbalance.toml"];
        let started = confined(|| lab.spawn_logged(&mut self.command(&arguments)));
        let (child, log) = started.expect("there is unshare");
        Running { child, log }
    }

    /// The status document.
    pub(crate) fn status(&self) -> Value {
        let (code, text) = self.run(&["status", "--json"]);
        assert_eq!(code, Some(0), "{text}");
        serde_json::from_str(&text).expect("it is JSON")
    }
}

impl Running {
    /// SIGTERM to the container's first process, and its exit.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        let children = format!("/proc/{0}/task/{0}/children", self.child.id());
        let children = std::fs::read_to_string(children).expect("it runs");
        run(Command::new("kill").arg(children.trim()));
        wait_until("the container ends", STOP_SECONDS_MAX, || self.child.try_wait().expect("ours"))
            .unwrap_or_else(|error| panic!("{error}\n{}", self.log.text()))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
