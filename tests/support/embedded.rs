//! Runs `examples/embed_cluster.rs` as its user does, and searches disks for its key.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use base64::Engine as _;
use rustbalance_lab::wait_until;
use rustbalance_vault::{Credentials, MasterKey};

use crate::program::Place;
use crate::spellings::spellings;

/// A master key that exists only in the test's memory.
pub struct KeptKey {
    /// The key as OpenSSL prints it, without the last line feed.
    pub pem: String,
}

impl KeptKey {
    /// Makes a key with the command that the example names.
    pub fn generate() -> KeptKey {
        let made = Command::new("openssl").args(["genpkey", "-algorithm", "ed25519"]).output();
        let pem = String::from_utf8(made.expect("openssl is installed").stdout);
        KeptKey { pem: pem.expect("PEM is text").trim_end().to_owned() }
    }

    /// Returns a copy for the library.
    pub fn master(&self) -> MasterKey {
        MasterKey::from_pem(&self.pem).expect("OpenSSL has made a key")
    }

    /// Returns the files at or below `path` that have this key in any spelling, or any credentials.
    pub fn copies_in(&self, path: &Path) -> Vec<PathBuf> {
        if let Ok(entries) = std::fs::read_dir(path) {
            return entries.flatten().flat_map(|entry| self.copies_in(&entry.path())).collect();
        }
        // A socket cannot be read, and a temporary file may be gone.
        let Ok(contents) = std::fs::read(path) else { return Vec::new() };
        let body = self.pem.lines().nth(1).expect("PEM has three lines");
        let der = base64::engine::general_purpose::STANDARD.decode(body).expect("PEM has Base64");
        let expanded = self.master().to_tor_file_bytes();
        let parts = [&der[16..], &expanded[32..64], &expanded[64..]];
        let mut spelled = parts.into_iter().flat_map(spellings);
        let is_copy = spelled.any(|part| memchr::memmem::find(&contents, &part).is_some())
            || Credentials::from_bytes(contents.into()).is_ok();
        if is_copy { vec![path.to_owned()] } else { Vec::new() }
    }
}

/// One machine with the example. Its process is killed when this is dropped.
pub struct EmbeddedNode {
    /// The node's name.
    pub name: &'static str,
    /// Has the state directory, and the process's output.
    pub place: Place,
    program: PathBuf,
    address: SocketAddr,
    child: Option<Child>,
}

impl EmbeddedNode {
    /// Returns the example of this build.
    pub fn example() -> PathBuf {
        crate::profile_dir().join("examples/embed_cluster")
    }

    /// Starts `program` with these `[arti]` tables, and with the key if there is one.
    pub fn start(program: &Path, name: &'static str, arti: &str, key: Option<&KeptKey>) -> Self {
        let place = Place::new();
        let tables: toml::Table = arti.parse().expect("the tables are TOML");
        let tables = toml::to_string(&tables["arti"]).expect("they were TOML");
        std::fs::write(place.path("arti.toml"), tables).expect("there is room");
        let address = crate::free_address();
        let mut node = EmbeddedNode { name, place, program: program.into(), address, child: None };
        node.restart(key);
        node
    }

    /// Kills the process, and starts a new one.
    pub fn restart(&mut self, key: Option<&KeptKey>) {
        self.kill();
        let file = |name| File::create(self.place.path(name)).expect("there is room");
        let mut command = Command::new(&self.program);
        command.args([self.name, &self.address.to_string(), "state", "arti.toml"]);
        command.current_dir(self.place.path("")).stdin(Stdio::piped());
        let child = command.stdout(file("out")).stderr(file("err")).spawn();
        self.child = Some(child.expect("`cargo build --workspace --examples` has built it"));
        self.type_line(key.map_or("", |key| &key.pem));
    }

    /// Sends SIGKILL, and waits for the process's end.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Gives the command `stop`, and asserts an orderly end.
    pub fn stop(&mut self) {
        self.type_line("stop");
        let child = self.child.as_mut().expect("the process runs");
        let status = wait_until("the end", 60, || child.try_wait().expect("it is our child"));
        assert!(status.is_ok_and(|status| status.success()), "{}", self.read("err"));
    }

    /// Gives a command, and asserts that it succeeds.
    #[track_caller]
    pub fn command(&mut self, line: &str) {
        let seen = self.read("out").lines().count();
        self.type_line(line);
        let is_answer = |line: &&str| *line == "ok" || line.starts_with("error ");
        let answer = self.wait_for(|out| Some(out.lines().skip(seen).find(is_answer)?.into()));
        assert_eq!(answer, "ok", "{}", self.read("err"));
    }

    /// Lets `joiner` in, with a grant of the master key.
    pub fn admit(&mut self, joiner: &mut EmbeddedNode) {
        self.command(&format!("invite {}", joiner.last("identity ")));
        joiner.command(&format!("join {}", self.last("ticket ")));
    }

    /// Waits for a line with this beginning, and returns the rest of the last such line.
    #[track_caller]
    pub fn last(&self, prefix: &str) -> String {
        self.wait_for(|out| last_line(out, prefix))
    }

    /// Waits until the last event that begins with `subject` goes on with `state`.
    #[track_caller]
    pub fn wait_for_state(&self, subject: &str, state: &str) {
        let prefix = format!("event {subject} ");
        self.wait_for(|out| last_line(out, &prefix).filter(|rest| rest == state));
    }

    /// Waits until `find` finds something in the process's output.
    #[track_caller]
    pub fn wait_for(&self, find: impl Fn(&str) -> Option<String>) -> String {
        let Ok(found) = wait_until("a line", 120, || find(&self.read("out"))) else {
            panic!("{}:\n{}\n{}", self.name, self.read("out"), self.read("err"));
        };
        found
    }

    /// Returns the whole lines of `out` or `err`.
    pub fn read(&self, name: &str) -> String {
        let mut text = std::fs::read_to_string(self.place.path(name)).expect("the start made it");
        text.truncate(text.rfind('\n').unwrap_or(0));
        text
    }

    fn type_line(&mut self, line: &str) {
        let input = self.child.as_mut().and_then(|child| child.stdin.as_mut());
        writeln!(input.expect("the process runs"), "{line}").expect("the process reads");
    }
}

impl Drop for EmbeddedNode {
    fn drop(&mut self) {
        self.kill();
    }
}

fn last_line(text: &str, prefix: &str) -> Option<String> {
    text.lines().rev().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned)
}
