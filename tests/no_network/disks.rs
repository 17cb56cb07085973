//! Commands about keys, members and clients, also on disks that are full or read-only. A command
//! that exits with 0 is on the disk. Any other holds in memory, and is stored when the disk allows.

mod seal;

use std::fs::File;
use std::process::Command;

use serde_json::Value;
use support::disk::SmallDisk;
use support::program::{Answer, NO_NETWORK, Place};
use support::running::Process;

const PASSPHRASE: &str = "correct horse";

/// Why a disk takes no write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DiskFault {
    Full,
    ReadOnly,
}

/// A configuration, and a state directory on a file system of its own.
struct Server {
    place: Place,
    disk: SmallDisk,
}

impl Server {
    /// `lines` end the `[[service]]`, and may begin further tables.
    fn new(lines: &str) -> Server {
        let server = Server { place: Place::new(), disk: SmallDisk::mount(8) };
        std::os::unix::fs::symlink(server.disk.path(), server.place.path("state")).expect("room");
        server.place.configure(&format!(
            "state_dir = \"state\"\n[[service]]\nname = \"main\"\n{lines}\n[[service.port]]\n\
             virtual = 80\nhello = true\n[turbo]\ninstances = 1\n{NO_NETWORK}"
        ));
        server
    }

    /// Starts the process without a terminal, as systemd does.
    fn start(&self) -> Process<'_> {
        let mut command = Command::new("setsid");
        command.arg(support::binary()).args(["run", "--config", "rustbalance.toml"]);
        command.current_dir(self.place.path("")).env_remove("RUSTBALANCE_LOG");
        Process::spawn(&self.place, command)
    }

    fn run(&self, line: &str) -> Answer {
        let line = format!("{line} --socket state/admin.sock");
        self.place.rustbalance(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs `vault seal` or `vault unlock`.
    fn vault(&self, subcommand: &str, passphrase: &str) -> Answer {
        std::fs::write(self.place.path("typed"), passphrase).expect("there is room");
        let typed = File::open(self.place.path("typed")).expect("it was written");
        let line = ["vault", subcommand, "--passphrase-fd", "0", "--socket", "state/admin.sock"];
        let output = self.place.command(&line).stdin(typed).output().expect("it was built");
        let text = |bytes| String::from_utf8(bytes).expect("it writes UTF-8");
        let code = output.status.code().expect("it ends by itself");
        Answer { code, out: text(output.stdout), err: text(output.stderr) }
    }

    /// Returns the service's entry in `vault status`.
    fn keys(&self) -> Value {
        let status = serde_json::from_str::<Value>(&succeeds(self.run("vault status --json")));
        status.expect("it is JSON")["main"].clone()
    }

    /// Reads a file of the state directory.
    fn read(&self, name: &str) -> Option<Vec<u8>> {
        std::fs::read(self.disk.path().join(name)).ok()
    }

    /// Runs `work` while the disk has a fault.
    fn with_fault(&self, fault: DiskFault, work: impl FnOnce()) {
        let shell = |script: &str| {
            let status = Command::new("sh").args(["-c", script]).arg(self.disk.path()).status();
            assert!(status.expect("there is a shell").success(), "{script}");
        };
        match fault {
            DiskFault::Full => {
                let filling = self.disk.fill();
                work();
                std::fs::remove_file(filling).expect("it is there");
            }
            // A file system with open files cannot be remounted, so a read-only mount covers it.
            DiskFault::ReadOnly => {
                shell(r#"mount --bind -o ro "$0" "$0""#);
                let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
                shell(r#"umount --lazy "$0""#);
                result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            }
        }
    }
}

/// Asserts the exit code 0, and returns the standard output.
#[track_caller]
fn succeeds(answer: Answer) -> String {
    assert_eq!(answer.code, 0, "{answer:?}");
    answer.out
}

/// Asserts the exit code 1, and that the command has printed `text`.
#[track_caller]
fn fails(answer: Answer, text: &str) {
    let printed = support::unfolded(&format!("{}{}", answer.out, answer.err));
    assert!(answer.code == 1 && printed.contains(text), "{text:?} in {answer:?}");
}
