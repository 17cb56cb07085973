//! One C tor process: finds the program, starts it, reads its log, ends it.
//!
//! The process gets its torrc, an empty defaults torrc, and an environment of its own: with ours,
//! tor would tell our systemd that *tor* is ready. The process ends with ours: tor polls for our
//! process (`__OwningControllerProcess`), and when we die, the control connection that owns tor
//! closes.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustbalance_runtime::{memory, pinning};
use rustbalance_types::redact::REDACTED;
use tokio::io::BufReader;
use tokio::process::{Child, ChildStdout, Command};

use crate::limits;
use crate::lines::LineReader;

/// Directories of programs, besides those in `PATH`.
const SYSTEM_PATHS: [&str; 4] = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin"];

/// A running daemon.
#[derive(Debug)]
pub(crate) struct Process {
    /// Its number, for the log.
    number: u16,
    /// The process; killed when this is dropped.
    child: Child,
    /// Its standard output; `None` once the process has closed it.
    output: Option<LineReader<BufReader<ChildStdout>>>,
    /// Whether it has answered at its control port. Warnings before that are about its
    /// configuration, and go into our log.
    pub(crate) is_up: bool,
    /// The last such warning.
    pub(crate) complaint: Option<String>,
}

impl Process {
    /// Start `binary` with this torrc, on this CPU alone.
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
            // Ctrl-C at our terminal must reach only us: we drain first.
            .process_group(0)
            .kill_on_drop(true);
        let mut child = memory::with_huge_pages(|| command.spawn())?;
        // Set before the process has threads, which inherit the first thread's CPU.
        if let (Some(cpu), Some(pid)) = (cpu, child.id())
            && let Err(error) = pinning::pin_process(pid, cpu)
        {
            tracing::warn!(daemon = number, "{error}; the daemon runs unpinned");
        }
        let output = child.stdout.take();
        let output =
            output.map(|out| LineReader::new(BufReader::new(out), limits::CTOR_LINE_BYTES_MAX));
        Ok(Process { number, child, output, is_up: false, complaint: None })
    }

    /// Pass on its log until it has ended.
    pub(crate) async fn run(&mut self) -> std::io::Result<ExitStatus> {
        loop {
            let Some(output) = &mut self.output else { return self.child.wait().await };
            // The output closes when the process ends; the rest of it is read first.
            match output.next().await {
                Ok(Some(line)) => self.pass_on(&line),
                _ => self.output = None,
            }
        }
    }

    /// Write a line of its log to ours. Addresses and relays appear only in debug lines.
    fn pass_on(&mut self, line: &str) {
        tracing::debug!(daemon = self.number, "tor: {line}");
        let is_warning = line.contains("[warn]") || line.contains("[err]");
        if is_warning && !self.is_up {
            let text = scrubbed(line);
            tracing::warn!(daemon = self.number, "tor: {text}");
            // tor's last line only refers to earlier warnings.
            if !text.contains("see warnings above") {
                self.complaint = Some(text);
            }
        }
    }

    /// End the process: by SIGTERM, and by SIGKILL if that takes too long.
    pub(crate) async fn end(mut self) {
        if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // The process may have ended already; its id is not reused before it was waited for.
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
        let patience = Duration::from_millis(limits::CTOR_END_MS_MAX);
        let ended = tokio::time::timeout(patience, self.run()).await;
        if ended.is_err() {
            tracing::warn!(daemon = self.number, "the daemon ignores SIGTERM; killing it");
            let _ = self.child.kill().await;
        }
    }
}

/// Find a program by its path, or by its name in the directories of programs.
pub fn find_program(name: &Path) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        use nix::unistd::{AccessFlags, access};
        path.is_file() && access(path, AccessFlags::X_OK).is_ok()
    };
    if name.components().count() > 1 || name.is_absolute() {
        return Some(name.to_owned()).filter(is_program);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let places = std::env::split_paths(&path).filter(|place| place.is_absolute());
    let all = places.chain(SYSTEM_PATHS.iter().map(PathBuf::from));
    all.map(|place| place.join(name)).find(is_program)
}

/// A line of tor's log without onion addresses, IP addresses and fingerprints of relays, and of
/// bounded length.
fn scrubbed(line: &str) -> String {
    // Before the severity is a time, which our own log has as well.
    let line = line.find('[').map_or(line, |at| &line[at..]);
    let line: String = line.chars().take(limits::CTOR_LOG_CHARS_MAX).collect();
    let words = line.split(' ').map(|word| if is_telling(word) { REDACTED } else { word });
    words.collect::<Vec<_>>().join(" ")
}

/// Whether a word identifies a service, a client or a relay.
fn is_telling(word: &str) -> bool {
    let bare = word.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    let parts = || bare.split(|c: char| !c.is_ascii_alphanumeric());
    let hex = |part: &str| part.len() >= 40 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let base32 = |part: &str| {
        part.len() == 56 && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7'))
    };
    let ip = |text: &str| {
        text.parse::<std::net::IpAddr>().is_ok() || text.parse::<std::net::SocketAddr>().is_ok()
    };
    word.contains(".onion")
        || word.starts_with('$')
        || parts().any(|part| hex(part) || base32(part))
        || ip(bare)
        || ip(word.trim_matches(|c: char| !c.is_ascii_alphanumeric() && !"[]:".contains(c)))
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
