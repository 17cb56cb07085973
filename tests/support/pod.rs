//! The real binary as Kubernetes runs it under the restricted policy: as a user without a name or a
//! home, with group 0 and one more group, and with a volume that is a mount point. Needs root.

use std::process::{Command, Stdio};

use nix::sys::signal::Signal;

use crate::program::{Answer, Place};
use crate::running::Process;
use crate::service::onion_of;

/// The pod's `fsGroup`, as in the examples of `packaging/container/`.
pub const FS_GROUP: u32 = 65532;

/// Two users that `/etc/passwd` does not have, from a range of OpenShift.
pub const USERS: [u32; 2] = [1_000_680_000, 1_000_680_001];

/// `run` with the pod's configuration.
pub const RUN: [&str; 3] = ["run", "--config", "rustbalance.toml"];

/// `check` with the pod's configuration.
pub const CHECK: [&str; 3] = ["check", "--config", "rustbalance.toml"];

/// A place whose directory `volume` is mounted at `data`. The state is in `data/rustbalance`.
pub struct Pod {
    /// The working directory of the commands.
    pub place: Place,
    /// Shell commands with which root makes further mounts for each command.
    pub mounts: String,
    /// Whether the commands have this machine's network. If not, each has a loopback of its own.
    pub has_network: bool,
}

impl Pod {
    /// Returns a pod whose volume belongs to root and has this mode.
    pub fn new(mode: &str) -> Pod {
        assert!(nix::unistd::geteuid().is_root(), "only root can mount, and become other users");
        let pod = Pod { place: Place::new(), mounts: String::new(), has_network: false };
        pod.shell(&format!("chmod 755 .; mkdir data; mkdir -m {mode} volume; touch rustbalance"));
        pod
    }

    /// Write the configuration.
    pub fn configure(&self, text: &str) {
        self.place.configure(text);
        self.shell("chmod 644 rustbalance.toml");
    }

    /// Do what the kubelet does to a volume at each mount, if the pod has an `fsGroup`.
    pub fn apply_fs_group(&self) {
        self.shell(&format!(
            "chgrp -hR {FS_GROUP} volume; chmod -R ug+rw volume
             find volume -type d -exec chmod ug+x,g+s {{}} +"
        ));
    }

    /// Run a script as root, with the volume mounted and the binary as `$0`.
    pub fn shell(&self, script: &str) {
        let script =
            format!("umask 022; if [ -d data ]; then mount --bind volume data; fi\n{script}");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, crate::binary()]);
        let output = command.current_dir(self.place.path("")).output().expect("there is unshare");
        assert!(output.status.success(), "{script}\n{output:?}");
    }

    /// Run the binary as `user` to its end.
    pub fn exec(&self, user: u32, arguments: &[&str]) -> Answer {
        let output = self.command(user, arguments).output().expect("there is unshare");
        let text = |bytes| String::from_utf8(bytes).expect("it writes UTF-8");
        let (out, err) = (text(output.stdout), text(output.stderr));
        Answer { code: output.status.code().unwrap_or(-1), out, err }
    }

    /// Start `run` as `user`, and wait until the liveness probe of the examples passes.
    pub fn start(&self, user: u32) -> Process<'_> {
        let mut process = Process::begin(&self.place, &mut self.command(user, &RUN));
        process.wait_for("it answers", |_| (self.exec(user, &["status"]).code == 0).then_some(()));
        process
    }

    /// Returns the onion address of the process that runs as `user`.
    pub fn onion(&self, user: u32) -> String {
        let said = self.exec(user, &["status", "--json"]);
        onion_of(&said.out.parse().unwrap_or_else(|_| panic!("{said:?}")))
    }

    /// Stop the process of `user` as the kubelet does. Returns its onion address, which must not be
    /// in the pod's log.
    pub fn stop(&self, user: u32, mut process: Process<'_>) -> String {
        let onion = self.onion(user);
        process.signal(Signal::SIGTERM);
        assert_eq!(process.end().code(), Some(0), "{}", process.read("err"));
        let log = process.read("out") + &process.read("err");
        assert!(!log.contains(onion.trim_end_matches(".onion")), "{log}");
        onion
    }

    /// Start `run` as `user`, and stop it. Returns its onion address.
    pub fn start_and_stop(&self, user: u32) -> String {
        self.stop(user, self.start(user))
    }

    fn command(&self, user: u32, arguments: &[&str]) -> Command {
        let mut command = Command::new("unshare");
        let mut network = "";
        if !self.has_network {
            command.arg("--net");
            network = "ip link set lo up";
        }
        let script = format!(
            "umask 022; mount --bind volume data; mount --bind \"$0\" rustbalance\n{network}\n{}
             exec setpriv --reuid={user} --regid=0 --groups={FS_GROUP} ./rustbalance \"$@\"",
            self.mounts
        );
        command.args(["--mount", "sh", "-ec", &script, crate::binary()]).args(arguments);
        command.current_dir(self.place.path("")).stdin(Stdio::null());
        command.env("HOME", "/").env("XDG_STATE_HOME", self.place.path("data"));
        command.env_remove("USER").env_remove("RUSTBALANCE_LOG").env_remove("JOURNAL_STREAM");
        command
    }
}

/// Returns the text of an example in `packaging/container/`.
pub fn example(name: &str) -> String {
    let path = format!("{}/../../packaging/container/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the block of text below a key of a YAML file, without its indentation.
pub fn block(yaml: &str, key: &str) -> String {
    let (_, rest) = yaml.split_once(&format!("{key}: |\n")).expect("the key is there");
    let indented = rest.len() - rest.trim_start_matches(' ').len();
    let lines = rest.lines().take_while(|line| {
        line.trim().is_empty() || line.len() - line.trim_start().len() >= indented
    });
    lines.map(|line| format!("{}\n", line.get(indented..).unwrap_or_default())).collect()
}
