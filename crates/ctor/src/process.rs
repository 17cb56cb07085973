//! Runs one C tor process for `daemon`: finds the program, starts it, reads its log, and stops it.
//!
//! tor gets its torrc, an empty defaults torrc, and a clean environment. If it inherited our
//! environment, it would send its own readiness notification to systemd. systemd would then assume
//! that RustBalance is ready.
//!
//! tor exits when RustBalance does, for two reasons: it polls for our PID
//! (`__OwningControllerProcess`), and it exits when the control connection that owns it closes.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{AccessFlags, Pid, access};
use rustbalance_runtime::{memory, pinning};
use rustbalance_types::redact::REDACTED;
use tokio::io::BufReader;
use tokio::process::{Child, ChildStdout, Command};

use crate::limits;
use crate::lines::LineReader;

/// The directories that [`find_program`] searches after those in `PATH`.
const SYSTEM_PATHS: [&str; 4] = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin"];

/// A running daemon.
#[derive(Debug)]
pub(crate) struct Process {
    /// The daemon's number, which identifies it in our log.
    number: u16,
    /// The process; killed when this is dropped.
    child: Child,
    /// tor's standard output, to which it logs; `None` once tor has closed it.
    output: Option<LineReader<BufReader<ChildStdout>>>,
    /// Whether tor has answered on its control port; `daemon` sets this while [`Process::run`] is
    /// reading the log. Until then, tor's warnings are about its configuration, and are repeated as
    /// warnings in our log.
    pub(crate) is_up: Arc<AtomicBool>,
    /// The last warning that tor logged before `is_up` was set. It explains a failed start.
    pub(crate) last_startup_warning: Option<String>,
}

impl Process {
    /// Starts `binary` with the configuration file `torrc`, and pins it to `cpu` if one is given.
    pub(crate) fn start(
        number: u16,
        binary: &Path,
        torrc: &Path,
        cpu: Option<usize>,
    ) -> std::io::Result<Process> {
        let mut command = Command::new(binary);
        command
            .arg("--defaults-torrc")
            .arg("/dev/null")
            .arg("-f")
            .arg(torrc)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("HOME", "/nonexistent")
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // Ctrl-C at our terminal must not reach tor, which has to keep running while we let
            // open streams finish.
            .process_group(0)
            .kill_on_drop(true);
        // RustBalance disables transparent huge pages for itself; tor must not inherit that.
        let mut child = memory::with_huge_pages(|| command.spawn())?;
        // Pin tor now, before it starts threads: they inherit the main thread's CPU affinity.
        if let (Some(cpu), Some(pid)) = (cpu, child.id())
            && let Err(error) = pinning::pin_process(pid, cpu)
        {
            tracing::warn!(daemon = number, "{error}; the daemon runs unpinned");
        }
        let output = child.stdout.take();
        let output =
            output.map(|out| LineReader::new(BufReader::new(out), limits::CTOR_LINE_BYTES_MAX));
        Ok(Process { number, child, output, is_up: Arc::default(), last_startup_warning: None })
    }

    /// Copies tor's log to ours until tor exits, and returns its exit status.
    pub(crate) async fn run(&mut self) -> std::io::Result<ExitStatus> {
        loop {
            let Some(output) = &mut self.output else { return self.child.wait().await };
            // Read the log to its end before waiting for the exit, so that no line is lost.
            match output.next().await {
                Ok(Some(line)) => self.log_line(&line),
                _ => self.output = None,
            }
        }
    }

    /// Writes a line of tor's log to ours at debug level. A warning during startup is also logged
    /// as a warning, with addresses and relay fingerprints redacted.
    fn log_line(&mut self, line: &str) {
        tracing::debug!(daemon = self.number, "tor: {line}");
        let is_warning = line.contains("[warn]") || line.contains("[err]");
        if is_warning && !self.is_up.load(Ordering::Relaxed) {
            let text = scrubbed(line);
            tracing::warn!(daemon = self.number, "tor: {text}");
            // After a failed start, tor's last line only says to see the earlier warnings.
            if !text.contains("see warnings above") {
                self.last_startup_warning = Some(text);
            }
        }
    }

    /// Stops tor with SIGTERM, and with SIGKILL if that takes too long.
    pub(crate) async fn end(mut self) {
        if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // tor may have exited already. That is harmless: its PID is not reused until we reap
            // it.
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        let grace_period = Duration::from_millis(limits::CTOR_END_MS_MAX);
        let ended = tokio::time::timeout(grace_period, self.run()).await;
        if ended.is_err() {
            tracing::warn!(daemon = self.number, "the daemon ignores SIGTERM; killing it");
            let _ = self.child.kill().await;
        }
    }
}

/// Finds an executable file. A bare `name` is searched for in `PATH` and in the usual system
/// directories; a path is only checked.
pub fn find_program(name: &Path) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    if name.components().count() > 1 || name.is_absolute() {
        return Some(name.to_owned()).filter(is_program);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path_dirs = std::env::split_paths(&path).filter(|dir| dir.is_absolute());
    let dirs = path_dirs.chain(SYSTEM_PATHS.iter().map(PathBuf::from));
    dirs.map(|dir| dir.join(name)).find(is_program)
}

/// Returns a line of tor's log with onion addresses, IP addresses and relay fingerprints redacted,
/// and cut to a bounded length.
fn scrubbed(line: &str) -> String {
    // Drop tor's timestamp, which precedes the `[severity]`: our log adds its own.
    let line = line.find('[').map_or(line, |at| &line[at..]);
    let line: String = line.chars().take(limits::CTOR_LOG_CHARS_MAX).collect();
    let words = line.split(' ').map(|word| if is_sensitive(word) { REDACTED } else { word });
    words.collect::<Vec<_>>().join(" ")
}

/// Whether a word identifies a service, a client or a relay.
fn is_sensitive(word: &str) -> bool {
    let bare = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    let parts = || bare.split(|c: char| !c.is_ascii_alphanumeric());
    let is_fingerprint =
        |part: &str| part.len() >= 40 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_onion_id = |part: &str| {
        part.len() == 56 && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7'))
    };
    let is_ip = |text: &str| {
        text.parse::<std::net::IpAddr>().is_ok() || text.parse::<std::net::SocketAddr>().is_ok()
    };
    // An IPv6 address may begin or end with brackets or colons, which `bare` has lost.
    let bracketed = word.trim_matches(|c: char| !c.is_ascii_alphanumeric() && !"[]:".contains(c));
    word.contains(".onion")
        || word.starts_with('$')
        || parts().any(|part| is_fingerprint(part) || is_onion_id(part))
        || is_ip(bare)
        || is_ip(bracketed)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{find_program, scrubbed};

    #[test]
    fn a_log_line_loses_addresses_and_fingerprints() {
        let onion = "a".repeat(56);
        let line = format!(
            "Nov 28 03:11:22.000 [warn] Failed $0123456789ABCDEF0123456789ABCDEF01234567~nick at \
             127.0.0.1:9001, [2001:db8::1]:443 for {onion} and {onion}.onion (10.0.0.1) in /var"
        );
        assert_eq!(
            scrubbed(&line),
            "[warn] Failed [redacted] at [redacted] [redacted] for [redacted] and [redacted] \
             [redacted] in /var"
        );
        assert_eq!(scrubbed("[warn] Unknown option 'x'."), "[warn] Unknown option 'x'.");
        assert!(scrubbed(&"long ".repeat(1000)).len() < 1000);
    }

    #[test]
    fn a_program_is_found_by_name_or_path_and_a_text_is_none() {
        assert!(find_program(Path::new("sh")).is_some());
        assert_eq!(find_program(Path::new("/bin/sh")), Some("/bin/sh".into()));
        assert_eq!(find_program(Path::new("no-such-program")), None);
        assert_eq!(find_program(Path::new("/etc/passwd")), None);
        assert_eq!(find_program(Path::new("/")), None);
    }
}
