//! A program that a test or a benchmark starts: its output, its signals and its end.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, OnceLock, mpsc};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

use crate::exit_handler::ExitHandler;
use crate::far::lock;
use crate::{Lab, or_panic};

/// Only catches a command that hangs. One that waits for the network gives up earlier.
const COMMAND_SECONDS_MAX: u64 = 300;

/// A running program. It is killed when this is dropped.
pub struct Program {
    child: Mutex<Child>,
    /// Standard output and standard error.
    output: [File; 2],
    /// Ends the processes that have taken its place.
    successors: OnceLock<ExitHandler>,
}

/// The exit code and the output of a command that has ended.
#[derive(Debug)]
pub struct Answer {
    /// Its exit code.
    pub code: i32,
    /// Its standard output.
    pub out: String,
    /// Its standard error.
    pub err: String,
}

impl Lab {
    /// Starts a program that ends with this handle at the latest, also if the caller is killed.
    pub fn spawn(&self, command: &mut Command) -> Program {
        self.kept(Program::start(command.stdin(Stdio::null())))
    }

    /// Has a program end with this handle at the latest.
    pub fn kept(&self, program: Program) -> Program {
        // It may have ended already.
        let _ = self.keep(program.pid());
        program
    }
}

impl Program {
    /// Starts a command, and keeps its output.
    pub fn start(command: &mut Command) -> Program {
        Program::start_with(command, |_| {})
    }

    /// As [`Program::start`], but `redirect` may lead an output elsewhere.
    pub fn start_with(command: &mut Command, redirect: impl FnOnce(&mut Command)) -> Program {
        Program::writing([nameless(), nameless()], command, redirect)
    }

    /// As [`Program::start`], but the standard error is appended to the file `log`.
    pub fn start_logging(command: &mut Command, log: &Path) -> Program {
        let log = File::options().create(true).read(true).append(true).open(log);
        Program::writing([nameless(), log.expect("the log is writable")], command, |_| {})
    }

    fn writing(
        output: [File; 2],
        command: &mut Command,
        redirect: impl FnOnce(&mut Command),
    ) -> Program {
        let [out, err] = output.each_ref().map(locked_writer);
        redirect(command.stdout(out).stderr(err));
        let child = or_panic(command.spawn().with_context(|| format!("{command:?}")));
        // The command would hold the write ends of the caller's pipes open.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Program { child: Mutex::new(child), output, successors: OnceLock::new() }
    }

    /// Returns its process id.
    pub fn pid(&self) -> u32 {
        lock(&self.child).id()
    }

    /// Returns its standard output so far.
    pub fn out(&self) -> String {
        read(&self.output[0])
    }

    /// Returns its standard error so far.
    pub fn err(&self) -> String {
        read(&self.output[1])
    }

    /// Returns both outputs, one after the other.
    pub fn log(&self) -> String {
        self.out() + &self.err()
    }

    /// Writes a line to its standard input, which has to be a pipe.
    pub fn type_line(&self, line: &str) {
        let mut child = lock(&self.child);
        let input = child.stdin.as_mut().expect("the program's input is a pipe");
        writeln!(input, "{line}").expect("the program reads");
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.pid(), signal);
    }

    /// Has a process that is no child of ours end with this one.
    pub fn adopt(&self, pid: u32) {
        let exit_handler = self.successors.get_or_init(|| {
            let dir = tempfile::tempdir().expect("a temporary directory can be made").keep();
            ExitHandler::start(&dir).expect("there is a shell")
        });
        // It may have ended already.
        let _ = exit_handler.note(pid);
    }

    /// Returns its exit status, if it has ended.
    pub fn ended(&self) -> Option<ExitStatus> {
        lock(&self.child).try_wait().expect("the process is our child")
    }

    /// Returns whether it, or a process that has inherited its output, can still write to that.
    pub fn has_writer(&self) -> bool {
        self.output.iter().any(|file| file.try_lock().is_err() || file.unlock().is_err())
    }

    /// Waits for its end. This does not poll, so a benchmark can time it.
    #[track_caller]
    pub fn wait(&self, seconds: u64) -> ExitStatus {
        if self.ended().is_none() {
            let child = Pid::from_raw(self.pid().cast_signed());
            let (sender, end) = mpsc::sync_channel(1);
            std::thread::spawn(move || {
                // `WNOWAIT` leaves the exit status to `Child`.
                let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
                while waitid(Id::Pid(child), flags) == Err(Errno::EINTR) {}
                let _ = sender.send(());
            });
            let _ = end.recv_timeout(Duration::from_secs(seconds));
        }
        or_panic(self.ended().with_context(|| {
            format!(
                "no end within {seconds} s
{}",
                self.log()
            )
        }))
    }

    /// Closes its input, and waits for its end, which no signal may cause.
    #[track_caller]
    pub fn finish(&self, seconds: u64) -> Answer {
        drop(lock(&self.child).stdin.take());
        let status = self.wait(seconds);
        let Some(code) = status.code() else { panic!("{status}\n{}", self.log()) };
        Answer { code, out: self.out(), err: self.err() }
    }

    /// Sends SIGKILL, and waits for its end.
    pub fn kill(&self) {
        let mut child = lock(&self.child);
        let _ = child.kill();
        let _ = child.wait();
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Answer {
    /// Runs a command to its end.
    #[track_caller]
    pub fn of(command: &mut Command) -> Answer {
        Program::start(command).finish(COMMAND_SECONDS_MAX)
    }

    /// Returns the standard output.
    ///
    /// # Errors
    /// When the command has failed.
    pub fn result(self) -> Result<String> {
        ensure!(self.code == 0, "exit code {}\n{}{}", self.code, self.out, self.err);
        Ok(self.out)
    }

    /// Asserts success, and returns the standard output.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(self.code == 0, "exit code {}\n{}{}", self.code, self.out, self.err);
        self.out
    }

    /// Asserts success, and returns the standard output as JSON.
    #[track_caller]
    pub fn json(self) -> serde_json::Value {
        serde_json::from_str(&self.ok()).expect("the output is JSON")
    }

    /// Asserts success, and that the standard error has all these words. Returns it.
    #[track_caller]
    pub fn warns(self, words: &[&str]) -> String {
        self.fails(0, words)
    }

    /// Asserts the exit code, and that the standard error has all these words. Returns it.
    #[track_caller]
    pub fn fails(self, code: i32, words: &[&str]) -> String {
        let has_all = words.iter().all(|word| self.err.contains(word));
        assert!(self.code == code && has_all, "not {code} with {words:?}: {self:#?}");
        self.err
    }
}

/// Sends a signal to a process that runs.
#[track_caller]
pub fn send_signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.cast_signed()), signal).expect("the process runs");
}

fn nameless() -> File {
    tempfile::tempfile().expect("a temporary file can be made")
}

/// Opens an output again, for the program. The lock lasts until the last process that has inherited
/// this descriptor closes it (flock(2)).
fn locked_writer(output: &File) -> File {
    let path = format!("/proc/self/fd/{}", output.as_raw_fd());
    let writer = File::options().append(true).open(path).expect("the output is writable");
    writer.lock_shared().expect("the output can be locked");
    writer
}

fn read(file: &File) -> String {
    let mut bytes = vec![0; file.metadata().expect("the file is open").len() as usize];
    file.read_exact_at(&mut bytes, 0).expect("the file only grows");
    String::from_utf8_lossy(&bytes).into_owned()
}
