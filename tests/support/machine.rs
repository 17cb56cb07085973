//! A copy of this machine to install packages on: its files below an overlay that goes away with
//! it, and processes of its own. It has no network, and systemd does not run.
//!
//! ```text
//!   unshare (mount, net, pid) --> chroot ROOT bash     ends when our pipe closes; the kernel then
//!                                                      kills every process in there
//!   nsenter --------------------> bash -c COMMAND      one for each command
//! ```

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use kit::Answer;

/// Makes the copy and holds it. `$0` and `$1` are directories that are seen there as well, which
/// may be other file systems.
const HOLD: &str = r#"
set -euo pipefail
base=$(mktemp --directory --tmpdir rustbalance-machine.XXXXXX)
mount -t tmpfs -o mode=755 tmpfs "$base"
# Nothing of it is left on the disk; the mount stays until this namespace goes.
root=$base/root
mkdir "$base"/{upper,work,root}
mount -t overlay -o "lowerdir=/,upperdir=$base/upper,workdir=$base/work" overlay "$root"
mount --rbind /dev "$root/dev"
mount --rbind /sys "$root/sys"
mount -t proc proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
mount -t tmpfs -o mode=1777 tmpfs "$root/tmp"
mkdir --parents "$root/run/lock"
for shared in "$0" "$1"; do
    mkdir --parents "$root$shared"
    mount --bind "$shared" "$root$shared"
done
ip link set lo up
echo "$base"
# A shell, which takes in the ends of processes that have lost their parent.
exec chroot "$root" bash -c "cat; true"
"#;

/// The copy. Everything in it ends when this is dropped.
pub struct Machine {
    /// Holds the namespaces.
    holder: Child,
    /// The first process in there, as this side numbers it.
    first: u32,
    /// A directory of this side that it was mounted on.
    base: String,
}

impl Machine {
    /// Make one in which `shared` is seen as well.
    ///
    /// # Errors
    /// Why this machine cannot: no right to, or no overlay file system.
    pub fn new(shared: &Path) -> Result<Machine, String> {
        let mut holder = Command::new("unshare")
            .args(["--mount", "--net", "--pid", "--fork", "--kill-child"])
            .args(["--propagation", "private", "bash", "-c", HOLD])
            .arg(kit::repository())
            .arg(shared)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("no unshare: {error}"))?;
        let mut base = String::new();
        let out = holder.stdout.take().expect("the output is piped");
        let _ = BufReader::new(out).read_line(&mut base);
        if base.is_empty() {
            let output = holder.wait_with_output().map_err(|error| error.to_string())?;
            return Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; "));
        }
        let children = format!("/proc/{0}/task/{0}/children", holder.id());
        let children = std::fs::read_to_string(children).map_err(|error| error.to_string())?;
        let first = children.split_whitespace().next().and_then(|pid| pid.parse().ok());
        let first = first.expect("unshare has one child, which has just said something");
        Ok(Machine { holder, first, base: base.trim().to_owned() })
    }

    /// Runs a command of bash there, as root, with nothing to read. All its output is in `out`.
    pub fn run(&self, command: &str) -> Answer {
        Answer::of(
            Command::new("nsenter")
                .args(["--target", &self.first.to_string()])
                .args("--mount --net --pid --root --wd env --ignore-environment".split(' '))
                .args(["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/tmp", "LANG=C.UTF-8"])
                .args(["CARGO_TARGET_DIR=/tmp/target", "DEBIAN_FRONTEND=noninteractive"])
                .args(["bash", "-c", &format!("exec 2>&1\n{command}")])
                .stdin(Stdio::null()),
        )
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
        let _ = std::fs::remove_dir(&self.base);
    }
}
