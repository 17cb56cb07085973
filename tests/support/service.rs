//! A RustBalance process beside a lab: its configuration, its start, its status, its end.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use command_fds::{CommandFdExt as _, FdMapping};
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::{Client, Lab, Log, backend, wait_until};
use rustbalance_types::clock;
use serde_json::Value;

/// What a service is started with.
#[derive(Clone, Debug)]
pub struct Spec {
    /// In-process instances.
    pub instances: u16,
    /// Backends of virtual port 80, as addresses or inline tables; none for the built-in page.
    pub backends: Vec<String>,
    /// arti's vanguard mode; `None` leaves RustBalance's default.
    pub vanguards: Option<&'static str>,
    /// Further lines in the `[[service]]` table.
    pub service_lines: String,
    /// Further lines in the `[[service.port]]` table.
    pub port_lines: String,
    /// Further lines in the `[turbo]` table.
    pub turbo_lines: String,
    /// Further lines at the top of the file.
    pub top_lines: String,
    /// The process's group, by which a packet filter knows it.
    pub group: Option<u32>,
    /// A planned fault (see `node::fault`), whenever it is started.
    pub fault: Option<String>,
    /// Another binary than the one that is tested, such as an earlier release.
    pub binary: Option<String>,
}

impl Default for Spec {
    fn default() -> Spec {
        Spec {
            instances: 2,
            backends: Vec::new(),
            vanguards: None,
            service_lines: String::new(),
            port_lines: String::new(),
            turbo_lines: String::new(),
            top_lines: String::new(),
            group: None,
            fault: None,
            binary: None,
        }
    }
}

/// A running RustBalance. Ended with SIGKILL when dropped.
pub struct Service {
    /// Its files; `None` once they were taken for another one.
    dir: Option<tempfile::TempDir>,
    /// Its process.
    child: Child,
    /// Its address, with `.onion`.
    pub onion: String,
    /// What it wrote to standard output and standard error so far.
    log: Log,
    /// When it was started.
    started: Instant,
    /// From the start of the process to `ready`.
    pub ready_after: Duration,
}

/// Longest wait for `ready`.
const READY_SECONDS_MAX: u64 = 90;

impl Service {
    /// Start one and wait until it is ready.
    pub fn start(lab: &Lab, spec: &Spec) -> Service {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        Service::start_in(lab, spec, dir)
    }

    /// Start one on the files of an earlier one.
    pub fn start_in(lab: &Lab, spec: &Spec, dir: tempfile::TempDir) -> Service {
        Service::start_in_with_environment(lab, spec, dir, &[])
    }

    /// Start one in a directory whose clock is off, in faketime(1)'s words (`+10m`); it may never
    /// be ready.
    pub fn start_with_clock(lab: &Lab, spec: &Spec, dir: tempfile::TempDir, off: &str) -> Service {
        // Not by the program faketime, which would stay between us and the process that we end. The
        // dynamic linker puts the architecture's directory in place of `$LIB`.
        let preload = "/usr/$LIB/faketime/libfaketime.so.1";
        let clock = [("LD_PRELOAD", preload), ("FAKETIME", off), ("FAKETIME_DISABLE_SHM", "1")];
        Service::launch(lab, spec, dir, &clock)
    }

    /// Start one whose keys are sealed and that nothing opens: it is not ready before the test
    /// does.
    pub fn start_closed(lab: &Lab, spec: &Spec, dir: tempfile::TempDir) -> Service {
        Service::launch(lab, spec, dir, &[])
    }

    /// Start one with more in its environment, and wait until it is ready.
    pub fn start_with_environment(lab: &Lab, spec: &Spec, environment: &[(&str, &str)]) -> Service {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        Service::start_in_with_environment(lab, spec, dir, environment)
    }

    /// Start one in a directory, with more in its environment, and wait until it is ready.
    pub fn start_in_with_environment(
        lab: &Lab,
        spec: &Spec,
        dir: tempfile::TempDir,
        environment: &[(&str, &str)],
    ) -> Service {
        let mut service = Service::launch(lab, spec, dir, environment);
        service.wait_until_ready();
        service
    }

    /// Start one with bound sockets, as systemd does, and wait until it is ready. systemd knows the
    /// process's number when it writes the environment; here a shell does.
    pub fn start_with_sockets(lab: &Lab, spec: &Spec, sockets: Vec<(OwnedFd, &str)>) -> Service {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let mut command = lab.command("sh");
        command
            .args(["-c", "export LISTEN_PID=$$; exec \"$@\"", "sh", crate::binary()])
            .env("LISTEN_FDS", sockets.len().to_string());
        let (fds, names): (Vec<_>, Vec<_>) = sockets.into_iter().unzip();
        command.env("LISTEN_FDNAMES", names.join(":"));
        let mapping = |(child_fd, parent_fd)| FdMapping { parent_fd, child_fd };
        command.fd_mappings((3..).zip(fds).map(mapping).collect()).expect("each has its number");
        let mut service = Service::launch_by(command, lab, spec, dir);
        service.wait_until_ready();
        service
    }

    /// Start the process, with more in its environment.
    pub fn launch(
        lab: &Lab,
        spec: &Spec,
        dir: tempfile::TempDir,
        environment: &[(&str, &str)],
    ) -> Service {
        let mut command = lab.command(spec.binary.as_deref().unwrap_or(crate::binary()));
        command.envs(spec.fault.iter().map(|fault| ("RUSTBALANCE_FAULT", fault)));
        command.envs(environment.iter().copied());
        Service::launch_by(command, lab, spec, dir)
    }

    /// Start the process of a command; the arguments are added to those of the command.
    fn launch_by(mut command: Command, lab: &Lab, spec: &Spec, dir: tempfile::TempDir) -> Service {
        let config = dir.path().join("rustbalance.toml");
        std::fs::write(&config, toml(lab, spec, dir.path())).expect("the directory is writable");
        // As the package has it, so that the file may hold a password.
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o640);
        std::fs::set_permissions(&config, mode).expect("the file is ours");
        // The same tests for each driver: `scripts/test --long` runs them with epoll as well.
        let io = std::env::var("RUSTBALANCE_TEST_IO").unwrap_or_else(|_| "auto".to_owned());
        let started = clock::now();
        command.args(["run", "--io", &io, "--config"]).arg(&config);
        if let Some(group) = spec.group {
            command.gid(group);
        }
        let (child, log) = lab.spawn_logged(&mut command).expect("the binary was built");
        let ready_after = Duration::ZERO;
        Service { dir: Some(dir), child, onion: String::new(), log, started, ready_after }
    }

    /// Wait until it is ready.
    pub fn wait_until_ready(&mut self) {
        wait_until("ready", READY_SECONDS_MAX, || {
            let ended = self.child.try_wait().expect("it is our child");
            assert!(ended.is_none(), "it ended: {ended:?}\n{}", self.log());
            self.log().lines().any(|line| line == "ready").then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
        self.ready_after = clock::since(self.started);
        self.onion = onion_of(&self.status());
    }

    /// What it wrote so far.
    pub fn log(&self) -> String {
        self.log.text()
    }

    /// Wait until its log has `text`, for `seconds` at most.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str, seconds: u64) {
        if let Err(error) = wait_until(text, seconds, || self.log().contains(text).then_some(())) {
            panic!("{error}\n{}", self.log());
        }
    }

    /// Write its configuration again.
    pub fn configure(&self, lab: &Lab, spec: &Spec) {
        let dir = self.dir.as_ref().expect("its files are there").path();
        let written = std::fs::write(dir.join("rustbalance.toml"), toml(lab, spec, dir));
        written.expect("the directory is writable");
    }

    /// Its process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its status document, once it answers.
    pub fn try_status(&self) -> Option<Value> {
        let socket = state_dir(self).join("admin.sock");
        serde_json::to_value(rustbalance_admin::client::status(&socket).ok()?).ok()
    }

    /// Its status document.
    pub fn status(&self) -> Value {
        let socket = state_dir(self).join("admin.sock");
        let status = rustbalance_admin::client::status(&socket).expect("it answers");
        serde_json::to_value(status).expect("a status is JSON")
    }

    /// The first (and only) service in the status.
    pub fn service_status(&self) -> Value {
        self.status()["services"][0].clone()
    }

    /// Its files, for another one.
    pub fn take_dir(&mut self) -> tempfile::TempDir {
        self.dir.take().expect("its files are there")
    }

    /// Send a signal.
    pub fn signal(&self, signal: nix::sys::signal::Signal) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.pid()).expect("pids are small"));
        nix::sys::signal::kill(pid, signal).expect("it runs");
    }

    /// Wait for its end.
    pub fn wait(&mut self, seconds: u64) -> ExitStatus {
        wait_until("the process ends", seconds, || self.child.try_wait().expect("our child"))
            .unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A `[ctor]` table of so many daemons on the lab's network, for the end of
/// [`Spec::port_lines`]. `root` has what lasts as long.
pub fn ctor_table(lab: &Lab, root: &Path, daemons: u16) -> String {
    let extra = root.join("extra");
    std::fs::write(&extra, lab.torrc_lines()).expect("the directory is writable");
    let extra = extra.display().to_string();
    format!("[ctor]\ninstances = {daemons}\nextra_torrc = {extra:?}\n")
}

/// The configuration file.
fn toml(lab: &Lab, spec: &Spec, dir: &Path) -> String {
    let target = if spec.backends.is_empty() {
        "hello = true".to_owned()
    } else {
        let entry =
            |text: &String| if text.starts_with('{') { text.clone() } else { format!("{text:?}") };
        format!("backends = [{}]", Vec::from_iter(spec.backends.iter().map(entry)).join(", "))
    };
    let vanguards = match spec.vanguards {
        Some(mode) => format!("[arti.vanguards]\nmode = \"{mode}\"\n"),
        None => String::new(),
    };
    // Single onion mode needs the default engine: arti builds no circuits of one hop.
    let is_single_onion = [&spec.service_lines, &spec.port_lines, &spec.turbo_lines]
        .iter()
        .any(|lines| lines.contains("[single_onion]"));
    let circuits = match std::env::var("RUSTBALANCE_TEST_CIRCUITS") {
        Ok(engine) if !is_single_onion && !spec.turbo_lines.contains("circuits =") => {
            format!("circuits = {engine:?}\n")
        }
        _ => String::new(),
    };
    format!(
        "state_dir = \"{}\"\n{}\n[[service]]\nname = \"main\"\n{}\n[[service.port]]\nvirtual = 80\n\
         {target}\n{}\n[turbo]\ninstances = {}\n{circuits}{}\n{vanguards}{}",
        dir.join("state").display(),
        spec.top_lines,
        spec.service_lines,
        spec.port_lines,
        spec.instances,
        spec.turbo_lines,
        lab.arti_toml()
    )
}

/// The directory that a service keeps its state in.
pub fn state_dir(service: &Service) -> PathBuf {
    service.dir.as_ref().expect("its files are there").path().join("state")
}

/// The address of the first service in a status document.
pub fn onion_of(status: &Value) -> String {
    let onion = status["services"][0]["onion"].as_str();
    onion.unwrap_or_else(|| panic!("there is no address in {status}")).to_owned()
}

/// The sum of a count over the instances of one service, given that service's part of the status.
pub fn sum_of_instances(service: &Value, count: &str) -> u64 {
    let instances = service["instances"].as_array().expect("a list");
    instances.iter().map(|one| one[count].as_u64().expect("a number")).sum()
}

/// The numbers of the instances whose points are in the descriptors that HSDirs hold. None where
/// another node publishes: it asks them.
pub fn held(service: &Service) -> BTreeSet<u64> {
    held_with_names(service).into_keys().collect()
}

/// The same, each with its name if it is another node.
pub fn held_with_names(service: &Service) -> BTreeMap<u64, Option<String>> {
    let socket = state_dir(service).join("admin.sock");
    let found = rustbalance_admin::client::verify(&socket, None).expect("it asks the HSDirs");
    let found = serde_json::to_value(found).expect("it is JSON");
    let hsdirs = found[0]["verification"]["hsdirs"].as_array().cloned().unwrap_or_default();
    let shares = hsdirs.iter().filter_map(|one| one["points"].as_array());
    let name = |instance: u64| found[0]["nodes"][instance.to_string()].as_str().map(str::to_owned);
    let instances = shares.flatten().filter_map(|share| share["instance"].as_u64());
    instances.map(|instance| (instance, name(instance))).collect()
}

/// Send back what comes, until it ends. Ends with the test's process.
pub fn echo() -> String {
    let serve = |stream: TcpStream| {
        let (mut from, mut to) = (&stream, &stream);
        let _ = std::io::copy(&mut from, &mut to);
        let _ = stream.shutdown(std::net::Shutdown::Write);
    };
    backend(serve).expect("loopback has ports")
}

/// Whether a client gets a stream that goes through.
pub fn reaches(client: &Client, onion: &str) -> bool {
    client.stream(onion, 80, &fresh_user()).is_ok_and(|mut stream| echoes(&mut stream, 5))
}

/// Whether so many bytes come back unchanged on a stream to [`echo`].
pub fn echoes(stream: &mut (impl Read + Write), bytes: usize) -> bool {
    let sent: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
    let mut answer = vec![0; bytes];
    stream.write_all(&sent).and_then(|()| stream.read_exact(&mut answer)).is_ok() && answer == sent
}
