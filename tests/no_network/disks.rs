//! Commands about keys, members and clients, also on disks that are full or read-only. A command
//! that exits with 0 is on the disk. Any other holds in memory, and is stored when the disk allows.

mod alone;
mod cluster;
mod seal;

use std::fs::File;

use kit::{Answer, Config, Place, Process, SmallDisk, Value};

use crate::common::{RUN, configured, under, with_input};

const PASSPHRASE: &str = "correct horse";

const PRIVATE: &str = "clients.directory = 'state/clients'";

/// Why a disk takes no write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DiskFault {
    Full,
    ReadOnly,
}

/// A process whose state directory is a file system of its own. It has the methods of [`Process`].
struct Server {
    process: Process,
    disk: SmallDisk,
}

impl Server {
    fn start(config: Config) -> Server {
        Server::start_after(config, "")
    }

    /// As [`Server::start`], once `script` has run in its place.
    fn start_after(config: Config, script: &str) -> Server {
        let (place, disk) = (configured(config), SmallDisk::mount(8));
        place.link(disk.path(), "state");
        place.shell(script);
        Server { process: without_terminal(&place), disk }
    }

    /// Kills the process, and starts another.
    fn restart(&mut self) {
        self.kill();
        self.process = without_terminal(&self.place);
    }

    /// Runs `vault seal` or `vault unlock`.
    fn vault(&self, subcommand: &str, passphrase: &str) -> Answer {
        with_input(self.command(["vault", subcommand, "--passphrase-fd", "0"]), passphrase)
    }

    /// Returns the service's entry in `vault status`.
    fn keys(&self) -> Value {
        self.run("vault status --json").json()["main"].take()
    }

    fn has_alice(&self) -> bool {
        self.ask("client list").contains("alice")
    }

    /// Reads a file of the state directory.
    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        std::fs::read(self.state(name)).ok()
    }

    /// Runs `work` while the disk has a fault.
    fn with_fault(&self, fault: DiskFault, work: impl FnOnce()) {
        let disk = self.disk.path().display();
        match fault {
            DiskFault::Full => {
                // The removal of a file that is open frees no block, so the disk stays full.
                let _open =
                    ["main.key", "cluster.json", "clients/alice.auth", "clients/alice.auth.owner"]
                        .map(|name| File::open(self.state(name)));
                self.disk.fill();
                work();
                self.place.remove("state/filling");
            }
            // A file system with open files cannot be remounted, so a read-only mount covers it.
            DiskFault::ReadOnly => {
                self.place.shell(&format!("mount --bind -o ro {disk} {disk}"));
                let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
                self.place.shell(&format!("umount --lazy {disk}"));
                result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            }
        }
    }
}

impl std::ops::Deref for Server {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

/// Starts a process as systemd does.
fn without_terminal(place: &Place) -> Process {
    Process::spawn(place, &mut under(place, "setsid", RUN))
}

/// Asserts the exit code 1, and that the command has printed `text`, on any lines of any output.
#[track_caller]
fn fails(answer: Answer, text: &str) {
    let printed = format!("{}{}", answer.out, answer.err).replace('\n', " ");
    assert!(answer.code == 1 && printed.contains(text), "{text:?} in {answer:?}");
}
