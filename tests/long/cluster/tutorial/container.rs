//! A machine with the package's files and a real systemd, in namespaces that the script `boot`
//! fills. It has the network of the calling thread.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kit::{Found, Lab, Place, Program, Value, repository, wait_until};

/// The package's configuration file, on a container's disk.
pub(crate) const CONFIG: &str = "etc/rustbalance/rustbalance.toml";

/// Longest that a command may take.
const COMMAND_SECONDS_MAX: &str = "300";

/// The passphrase that the operator types.
const PASSPHRASE: &str = "correct horse battery staple";

/// A container; its processes and files end when it is dropped.
pub(crate) struct Container {
    pub name: &'static str,
    disk: Place,
    /// The root of systemd's cgroups.
    cgroup: PathBuf,
    /// The parent of systemd, while the container runs.
    unshare: Option<Program>,
}

impl Container {
    /// Gives the calling thread a network of its own, and makes containers. Returns `None`, and the
    /// test is skipped, where that is refused.
    pub(crate) fn in_own_network<const N: usize>(names: [&'static str; N]) -> Option<[Self; N]> {
        crate::common::own_network()?;
        let made: std::io::Result<Vec<_>> = names.into_iter().map(Container::new).collect();
        made.map_err(|refused| kit::skipped(format!("no cgroup: {refused}"))).ok()?.try_into().ok()
    }

    /// Makes a container that is switched off.
    ///
    /// # Errors
    /// If this process cannot make a cgroup of version 2 below its own.
    pub(crate) fn new(name: &'static str) -> std::io::Result<Container> {
        let mut mounts = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new).into_iter();
        let mount = mounts.find(|mount| mount.join("cgroup.controllers").exists());
        let cgroups = std::fs::read_to_string("/proc/self/cgroup")?;
        let own = cgroups.lines().find_map(|line| line.strip_prefix("0::/"));
        let (mount, own) = mount.zip(own).ok_or(std::io::ErrorKind::Unsupported)?;
        let cgroup = mount.join(own).join(format!("rustbalance-{}-{name}", std::process::id()));
        std::fs::create_dir(&cgroup)?;
        let disk = Place::new();
        disk.set_mode("", 0o755);
        Ok(Container { name, disk, cgroup, unshare: None })
    }

    pub(crate) fn boot(&mut self, lab: &Lab) {
        std::fs::create_dir_all(&self.cgroup).expect("the cgroup could be made before");
        let script = "echo $$ >\"$0\"/cgroup.procs
            exec unshare --mount --pid --uts --ipc --cgroup --kill-child \"$@\"";
        let mut command = Command::new("sh");
        command.args(["-ec", script]).arg(&self.cgroup);
        command.arg(repository().join("tests/long/cluster/tutorial/boot")).arg(self.name);
        command.arg(self.disk.path(".")).arg(kit::binary()).arg(repository().join("packaging"));
        self.unshare = Some(lab.spawn(&mut command));
        // Until the script has become systemd, its root may still be this machine's.
        let has_booted = || {
            let process = Path::new("/proc").join(self.init()?);
            let is_systemd = std::fs::read(process.join("comm")).ok()? == b"systemd\n";
            (is_systemd && process.join("root").join("run/systemd/private").exists()).then_some(())
        };
        self.wait_until("systemd runs", 60, has_booted);
    }

    /// Kills all processes at once.
    pub(crate) fn power_off(&mut self) {
        self.unshare = None;
        let mut remove = Command::new("find");
        remove.arg(&self.cgroup).args(["-depth", "-type", "d", "-delete"]);
        let _ = wait_until("the processes have ended", 60, || {
            remove.output().ok().filter(|_| !self.cgroup.exists())
        });
    }

    /// Returns the path, on this machine, of a file on the container's disk.
    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.disk.path(file)
    }

    pub(crate) fn append(&self, file: &str, text: &str) {
        let file = std::fs::File::options().create(true).append(true).open(self.path(file));
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("there is room");
    }

    /// Returns the status of the package's unit, or null while it does not answer.
    pub(crate) fn status(&self) -> Value {
        let socket = self.path("var/lib/rustbalance/admin.sock");
        kit::api(&socket, "GET /api/v1/status", "", 15).unwrap_or_default()
    }

    #[track_caller]
    pub(crate) fn wait_until<F: Found>(
        &self,
        what: &str,
        seconds: u64,
        mut is: impl FnMut() -> F,
    ) -> F::Value {
        match wait_until(what, seconds, || is().found()) {
            Ok(value) => value,
            Err(error) => panic!("{error}\n{}", self.status()),
        }
    }

    /// Runs a line of the shell as root on a terminal, and answers its questions. Returns its
    /// output, as an error if it fails.
    pub(crate) fn run(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin").env("SHELL", "/bin/bash");
        command.args(["--all", "--target", &self.init().expect("the container runs")]);
        command.args(["timeout", COMMAND_SECONDS_MAX, "script", "-qec", line, "/dev/null"]);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("util-linux is installed");
        let mut keyboard = child.stdin.take().expect("a pipe");
        let mut screen = child.stdout.take().expect("a pipe");
        let mut output = String::new();
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = screen.read(&mut buffer) {
            output += &String::from_utf8_lossy(&buffer[..length]).replace('\r', "");
            if output.ends_with("[y/N] ") {
                writeln!(keyboard, "y").expect("the command waits");
            } else if asks_for_passphrase(output.rsplit('\n').next().unwrap_or_default()) {
                writeln!(keyboard, "{PASSPHRASE}").expect("the command waits");
            }
        }
        if child.wait().expect("the process is our child").success() {
            Ok(output)
        } else {
            Err(output)
        }
    }

    /// Runs a line that has to succeed, and shows it with its output.
    pub(crate) fn does(&self, line: &str) -> String {
        let output = self.run(line).unwrap_or_else(|output| panic!("{line}\n{output}"));
        println!("{}# {line}\n{output}", self.name);
        output
    }

    /// Returns the process id of the container's PID 1.
    fn init(&self) -> Option<String> {
        let children = format!("/proc/{0}/task/{0}/children", self.unshare.as_ref()?.pid());
        std::fs::read_to_string(children).ok()?.split_whitespace().next().map(str::to_owned)
    }
}

fn asks_for_passphrase(line: &str) -> bool {
    let names_file = line.starts_with("Passphrase of ") && line.ends_with(": ");
    names_file || line.ends_with("assphrase: ") || line.ends_with("Once more: ")
}

impl Drop for Container {
    fn drop(&mut self) {
        let console = self.unshare.as_ref().map(Program::log).unwrap_or_default();
        self.power_off();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.path("var/log/rustbalance"));
            println!("{}:\n{console}{}", self.name, log.unwrap_or_default());
        }
    }
}
