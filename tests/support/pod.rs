//! The real binary as Kubernetes runs it under the restricted policy: as a user without a name or a
//! home, with group 0 and one more group, and with a volume that is a mount point. Needs root.

use std::fmt::Display;
use std::process::Command;

use kit::{Answer, Json as _, Place, Process, Program, Words, assert_lacks};

/// The pod's `fsGroup`, as in the examples of `packaging/container/`.
pub const FS_GROUP: u32 = 65532;

/// Two users that `/etc/passwd` does not have, from a range of OpenShift.
pub const USERS: [u32; 2] = [1_000_680_000, 1_000_680_001];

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

    /// Writes the configuration.
    pub fn configure(&self, config: impl Display) {
        self.place.configure(config);
        self.place.set_mode("rustbalance.toml", 0o644);
    }

    /// Does what the kubelet does to a volume at each mount, if the pod has an `fsGroup`.
    pub fn apply_fs_group(&self) {
        self.shell(&format!(
            "chgrp -hR {FS_GROUP} volume; chmod -R ug+rw volume
             find volume -type d -exec chmod ug+x,g+s {{}} +"
        ));
    }

    /// Runs a script as root, with the volume mounted and the binary as `$0`.
    pub fn shell(&self, script: &str) {
        let script =
            format!("umask 022; if [ -d data ]; then mount --bind volume data; fi\n{script}");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, kit::binary()]);
        Answer::of(self.place.enter(&mut command)).ok();
    }

    /// Runs the binary as `user` to its end.
    pub fn exec(&self, user: u32, arguments: impl Words) -> Answer {
        Answer::of(&mut self.command(user, arguments))
    }

    /// Starts `run` as `user`, and waits until the liveness probe of the examples passes.
    pub fn start(&self, user: u32) -> Process {
        let run = Program::start(&mut self.command(user, "run --config rustbalance.toml"));
        let process = Process::of(run, &self.place);
        process.wait_until("the process answers", 180, || {
            assert_eq!(process.ended(), None, "{}", process.log());
            self.exec(user, "status").code == 0
        });
        process
    }

    /// Returns the onion address of the process that runs as `user`.
    pub fn onion(&self, user: u32) -> String {
        self.exec(user, "status --json").json()["services"][0]["onion"].text().to_owned()
    }

    /// Stops the process of `user` as the kubelet does. Returns its onion address, which must not
    /// be in the pod's log.
    #[expect(clippy::needless_pass_by_value, reason = "the process ends here")]
    pub fn stop(&self, user: u32, process: Process) -> String {
        let onion = self.onion(user);
        assert_eq!(process.stop(30).code(), Some(0), "{}", process.log());
        assert_lacks(&process.log(), &[onion.trim_end_matches(".onion")]);
        onion
    }

    /// Starts `run` as `user`, and stops it. Returns its onion address.
    pub fn start_and_stop(&self, user: u32) -> String {
        self.stop(user, self.start(user))
    }

    fn command(&self, user: u32, arguments: impl Words) -> Command {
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
        command.args(["--mount", "sh", "-ec", &script, kit::binary()]).args(arguments.words());
        self.place.enter(&mut command).env_remove("USER").env_remove("JOURNAL_STREAM");
        command.env("HOME", "/").env("XDG_STATE_HOME", self.place.path("data"));
        command
    }
}

/// Returns the text of an example in `packaging/container/`.
pub fn example(name: &str) -> String {
    kit::read(kit::repository().join("packaging/container").join(name))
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
