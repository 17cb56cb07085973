//! A running RustBalance, watched from outside: its status, its commands and its log.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{Read as _, Write as _};
use std::ops::Deref;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};

use crate::{
    Answer, Client, Config, Json as _, Place, Program, Signal, Value, Words, clock, or_panic,
    wait_until,
};

/// Only catches a start that hangs: no test depends on the machine's speed.
const READY_SECONDS_MAX: u64 = 240;
/// Only catches a request for the status that hangs.
const STATUS_SECONDS_MAX: u64 = 15;
/// How long a wait outlasts the process. Its files close a moment before `/proc` shows its end.
const EXIT_GRACE: Duration = Duration::from_secs(2);

/// `rustbalance run`, with the state directory `state` in its place. It has the methods of
/// [`Program`], and is killed when dropped.
pub struct Process {
    program: Program,
    /// Its files, which another process can take over.
    pub place: Place,
    /// Its configuration at the start. Bare, where the caller has written the file.
    pub config: Config,
    /// The address of its first service, with `.onion`, once it has been ready.
    pub onion: String,
    /// From the start of the process to `ready`.
    pub ready_after: Duration,
    started: Instant,
    /// The `[arti]` tables of its network.
    network: String,
}

/// The result of a condition: `true`, or `Some` value.
pub trait Found {
    /// What a wait returns.
    type Value;
    /// Returns the value, if the condition holds.
    fn found(self) -> Option<Self::Value>;
}

impl Process {
    /// Starts it on the configuration that `place` has, and waits until it answers.
    #[track_caller]
    pub fn start(place: &Place) -> Process {
        Process::spawn(place, &mut place.command("run --config rustbalance.toml"))
    }

    /// As [`Process::start`], by this command.
    #[track_caller]
    pub fn spawn(place: &Place, command: &mut Command) -> Process {
        Process::of(Program::start(command), place).answering()
    }

    /// Watches a program that runs in `place`.
    pub fn of(program: Program, place: &Place) -> Process {
        Process::configured(program, place, &Config::bare(), crate::NO_NETWORK.to_owned())
    }

    pub(crate) fn configured(
        program: Program,
        place: &Place,
        config: &Config,
        network: String,
    ) -> Process {
        Process {
            program,
            place: place.clone(),
            config: config.clone(),
            onion: String::new(),
            ready_after: Duration::ZERO,
            started: clock::now(),
            network,
        }
    }

    /// Waits until it answers on its socket.
    #[must_use]
    #[track_caller]
    pub fn answering(self) -> Process {
        or_panic(self.while_running("it answers", || self.try_status().is_some()));
        self
    }

    /// Waits until it has printed `ready`.
    #[track_caller]
    pub fn wait_until_ready(&mut self) {
        or_panic(self.try_wait_until_ready());
    }

    /// As [`Process::wait_until_ready`].
    pub fn try_wait_until_ready(&mut self) -> Result<()> {
        self.while_running("ready", || self.out().lines().any(|line| line == "ready"))?;
        self.ready_after = clock::since(self.started);
        let status = self.try_status().with_context(|| format!("no status\n{}", self.log()))?;
        self.onion = status["services"][0]["onion"].as_str().unwrap_or_default().to_owned();
        Ok(())
    }

    /// Returns a path in its state directory.
    pub fn state(&self, name: &str) -> PathBuf {
        self.place.path("state").join(name)
    }

    /// Returns the path of its admin socket.
    pub fn socket(&self) -> PathBuf {
        self.state("admin.sock")
    }

    /// Returns its status, if it answers.
    pub fn try_status(&self) -> Option<Value> {
        api(&self.socket(), "GET /api/v1/status", "", STATUS_SECONDS_MAX).ok()
    }

    /// Returns its status.
    #[track_caller]
    pub fn status(&self) -> Value {
        let status = api(&self.socket(), "GET /api/v1/status", "", STATUS_SECONDS_MAX);
        or_panic(status.with_context(|| self.log()))
    }

    /// Returns the status of its first service.
    #[track_caller]
    pub fn main(&self) -> Value {
        self.status()["services"][0].take()
    }

    /// Has it ask the HSDirs for its descriptors, and returns what they hold for each service.
    #[track_caller]
    pub fn verify(&self) -> Value {
        let found = api(&self.socket(), "POST /api/v1/descriptors/verify", "{}", READY_SECONDS_MAX);
        or_panic(found.with_context(|| self.log()))
    }

    /// Returns a command of the tested binary that is addressed to it.
    pub fn command(&self, arguments: impl Words) -> Command {
        let mut command = self.place.command(arguments);
        command.arg("--socket").arg(self.socket());
        command
    }

    /// Runs such a command.
    #[track_caller]
    pub fn run(&self, arguments: impl Words) -> Answer {
        Answer::of(&mut self.command(arguments))
    }

    /// Runs such a command, which has to succeed. Returns its output without the last line feed.
    #[track_caller]
    pub fn ask(&self, arguments: impl Words) -> String {
        let answer = self.run(&arguments).result();
        let out = self.expect(answer.with_context(|| arguments.words().join(" ")));
        out.trim_end().to_owned()
    }

    /// Writes its configuration file again.
    pub fn configure(&self, config: &Config) {
        self.place.configure(config.text(&self.network));
    }

    /// Writes the file, and sends SIGHUP.
    pub fn reload(&self, config: &Config) {
        self.configure(config);
        self.signal(Signal::SIGHUP);
    }

    /// Sends SIGTERM, and waits for its end.
    #[track_caller]
    pub fn stop(&self, seconds: u64) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.wait(seconds)
    }

    /// Fetches `/` of port 80 as a new client, which has to succeed.
    #[track_caller]
    pub fn serves(&self, client: &Client) -> rustbalance_lab::Response {
        self.expect(client.fetch_fresh(&self.onion, 80, "/"))
    }

    /// Returns the value, or panics with the error, the status and the log.
    #[track_caller]
    pub fn expect<T>(&self, result: Result<T, impl Display>) -> T {
        or_panic(result.map_err(|error| anyhow!("{error:#}\n{}", self.report())))
    }

    /// Returns its status and its log, for the message of a failure.
    pub fn report(&self) -> String {
        format!("{:#}\n{}", self.try_status().unwrap_or_default(), self.log())
    }

    /// Waits for any condition, but no longer than the process or a successor runs. This holds for
    /// all its waits; [`eventually`] is for a condition that comes true later.
    #[track_caller]
    pub fn wait_until<F: Found>(
        &self,
        what: &str,
        seconds: u64,
        mut condition: impl FnMut() -> F,
    ) -> F::Value {
        let mut gone_at = None;
        let found = wait_until(what, seconds, || {
            gone_at = gone_at.or_else(|| self.is_gone().then(clock::now));
            let is_over = gone_at.is_some_and(|at| clock::since(at) > EXIT_GRACE);
            let status = self.ended().filter(|_| is_over);
            condition().found().map(Ok).or_else(|| Some(Err(ended(what, status?))))
        });
        self.expect(found.flatten())
    }

    /// Waits until its status meets a condition, and returns that status.
    #[track_caller]
    pub fn wait_for(&self, what: &str, seconds: u64, mut is: impl FnMut(&Value) -> bool) -> Value {
        self.wait_until(what, seconds, || self.try_status().filter(&mut is))
    }

    /// As [`Process::wait_for`], for the status of its first service.
    #[track_caller]
    pub fn wait_for_main(&self, what: &str, seconds: u64, is: impl Fn(&Value) -> bool) -> Value {
        let is = |status: &Value| status["services"].get(0).is_some_and(&is);
        self.wait_for(what, seconds, is)["services"][0].take()
    }

    /// Waits until its first service is in this state, and returns that service's status.
    #[track_caller]
    pub fn wait_for_state(&self, state: &str, seconds: u64) -> Value {
        self.wait_for_main(state, seconds, |main| main["state"] == state)
    }

    /// Returns how often its log has `text`.
    pub fn logged(&self, text: &str) -> usize {
        self.log().matches(text).count()
    }

    /// Waits until its log has `text`.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str, seconds: u64) {
        self.wait_for_logs(text, 1, seconds);
    }

    /// Waits until its log has `text` at least so often.
    #[track_caller]
    pub fn wait_for_logs(&self, text: &str, count: usize, seconds: u64) {
        self.wait_until(text, seconds, || self.logged(text) >= count);
    }

    /// Returns a count of each instance of its first service.
    #[track_caller]
    pub fn counts(&self, field: &str) -> Vec<u64> {
        self.main()["instances"].each(field)
    }

    /// Returns a file of its directory in `/proc`.
    #[track_caller]
    pub fn proc(&self, name: &str) -> String {
        crate::read(format!("/proc/{}/{name}", self.pid()))
    }

    /// Returns the names of its threads, each with the CPUs that the thread may use.
    pub fn threads(&self) -> BTreeMap<String, String> {
        let tasks =
            std::fs::read_dir(format!("/proc/{}/task", self.pid())).expect("the process runs");
        let thread = |task: std::fs::DirEntry| {
            // A thread may end meanwhile.
            let status = std::fs::read_to_string(task.path().join("status")).ok()?;
            let field = |key| status.lines().find_map(|line| line.strip_prefix(key));
            Some((field("Name:")?.trim().into(), field("Cpus_allowed_list:")?.trim().into()))
        };
        tasks.flatten().filter_map(thread).collect()
    }

    /// A successor inherits the output. One that was started beside it takes over the admin socket.
    fn is_gone(&self) -> bool {
        self.ended().is_some() && !self.has_writer() && UnixStream::connect(self.socket()).is_err()
    }

    fn while_running(&self, what: &str, mut condition: impl FnMut() -> bool) -> Result<()> {
        let result = wait_until(what, READY_SECONDS_MAX, || match self.ended() {
            Some(status) => Some(Err(ended(what, status))),
            None => condition().then_some(Ok(())),
        });
        result.flatten().map_err(|error| anyhow!("{error}\n{}", self.report()))
    }
}

impl Deref for Process {
    type Target = Program;

    fn deref(&self) -> &Program {
        &self.program
    }
}

impl Found for bool {
    type Value = ();

    fn found(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Found for Option<T> {
    type Value = T;

    fn found(self) -> Option<T> {
        self
    }
}

/// Waits for a condition that concerns no single process.
#[track_caller]
pub fn eventually<F: Found>(what: &str, seconds: u64, mut is: impl FnMut() -> F) -> F::Value {
    or_panic(wait_until(what, seconds, || is().found()))
}

/// Calls the API on an admin socket with a `route` such as `GET /api/v1/status`.
pub fn api(socket: &Path, route: &str, body: &str, seconds: u64) -> Result<Value> {
    let mut stream = UnixStream::connect(socket).with_context(|| socket.display().to_string())?;
    stream.set_read_timeout(Some(Duration::from_secs(seconds)))?;
    let request = format!("{route} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer has no head")?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{route}: {answer}");
    Ok(serde_json::from_str(body)?)
}

fn ended(what: &str, status: ExitStatus) -> anyhow::Error {
    anyhow!("{what}: the process has ended, {status}")
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use crate::{Place, Process, Program, eventually};

    fn shell(script: &str) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped());
        Process::of(Program::start(&mut command), &Place::new())
    }

    #[test]
    #[should_panic(expected = "the process has ended, exit status: 3")]
    fn a_wait_ends_with_the_process() {
        shell("exit 3").wait_for_log("never", 300);
    }

    #[test]
    fn a_successor_counts_as_the_process() {
        let process = shell("exec 3<&0; { read -r line <&3; echo $line; } &");
        process.wait(90);
        assert!(!process.is_gone());
        process.type_line("took over");
        process.wait_for_log("took over", 90);
        eventually("the successor ends", 90, || process.is_gone());
    }
}
