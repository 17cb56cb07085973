//! Runs `examples/embed_cluster.rs` as its user does, and searches disks for its key.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine as _;
use data_encoding::BASE32;
use digest::Digest as _;
use kit::{Answer, Place, Program, wait_until};
use tor_llcrypto::d::{Sha3_256, Sha512};
use tor_llcrypto::pk::ed25519::Keypair;

use crate::spellings::spellings;

/// A master key that exists only in the test's memory.
pub struct KeptKey {
    /// The key as OpenSSL prints it, without the last line feed.
    pub pem: String,
}

impl KeptKey {
    /// Makes a key with the command that the example names.
    pub fn generate() -> KeptKey {
        let made = Answer::of(Command::new("openssl").args(["genpkey", "-algorithm", "ed25519"]));
        KeptKey { pem: made.ok().trim_end().to_owned() }
    }

    /// Returns the key's address, with `.onion` (rend-spec-v3, section 6).
    pub fn onion(&self) -> String {
        let public = Keypair::from_bytes(&self.seed()).verifying_key().to_bytes();
        let checksum = Sha3_256::digest([&b".onion checksum"[..], &public, &[3]].concat());
        BASE32.encode(&[&public[..], &checksum[..2], &[3]].concat()).to_lowercase() + ".onion"
    }

    /// Returns the files at or below `path` that have this key in any spelling, or any credentials.
    pub fn copies_in(&self, path: &Path) -> Vec<PathBuf> {
        if let Ok(entries) = std::fs::read_dir(path) {
            return entries.flatten().flat_map(|entry| self.copies_in(&entry.path())).collect();
        }
        // A socket cannot be read, and a temporary file may be gone.
        let Ok(contents) = std::fs::read(path) else { return Vec::new() };
        let is_copy = self.is_in(&contents) || contents.starts_with(b"rustbalance credentials\n");
        if is_copy { vec![path.to_owned()] } else { Vec::new() }
    }

    /// Asserts that neither the files of `place` nor a process's output have a copy.
    #[track_caller]
    pub fn assert_absent(&self, place: &Place, process: &Program) {
        assert_eq!(self.copies_in(&place.path("")), [] as [PathBuf; 0]);
        assert!(!self.is_in(process.log().as_bytes()), "the output has the key");
    }

    fn is_in(&self, contents: &[u8]) -> bool {
        let seed = self.seed();
        // The scalar and the nonce's prefix (RFC 8032, section 5.1.5).
        let mut expanded = Sha512::digest(seed);
        (expanded[0], expanded[31]) = (expanded[0] & 0xf8, expanded[31] & 0x7f | 0x40);
        let parts = [&seed[..], &expanded[..32], &expanded[32..]];
        let mut spelled = parts.into_iter().flat_map(spellings);
        spelled.any(|part| memchr::memmem::find(contents, &part).is_some())
    }

    fn seed(&self) -> [u8; 32] {
        let body = self.pem.lines().nth(1).expect("PEM has three lines");
        let der = base64::engine::general_purpose::STANDARD.decode(body).expect("PEM has Base64");
        der[16..].try_into().expect("the seed ends the key")
    }
}

/// One machine with the example. Its process is killed when this is dropped.
pub struct EmbeddedNode {
    /// The node's name.
    pub name: &'static str,
    /// Has the state directory.
    pub place: Place,
    /// The process.
    pub process: Program,
    example: PathBuf,
    address: SocketAddr,
}

impl EmbeddedNode {
    /// Returns the example of this build.
    pub fn example() -> PathBuf {
        kit::built("examples/embed_cluster")
    }

    /// Starts `program` with these `[arti]` tables, and with the key if there is one.
    pub fn start(program: &Path, name: &'static str, arti: &str, key: Option<&KeptKey>) -> Self {
        let place = Place::new();
        let tables: toml::Table = arti.parse().expect("the tables are TOML");
        let tables = toml::to_string(&tables["arti"]).expect("the tables were TOML");
        place.write("arti.toml", tables);
        let address = kit::free_address();
        let process = spawn(program, name, address, &place, key);
        EmbeddedNode { name, place, process, example: program.into(), address }
    }

    /// Kills the process, and starts a new one.
    pub fn restart(&mut self, key: Option<&KeptKey>) {
        self.process.kill();
        self.process = spawn(&self.example, self.name, self.address, &self.place, key);
    }

    /// Gives the command `stop`, and asserts an orderly end.
    pub fn stop(&self) {
        self.process.type_line("stop");
        assert!(self.process.wait(60).success(), "{}", self.process.err());
    }

    /// Gives a command, and asserts that it succeeds.
    #[track_caller]
    pub fn command(&self, line: &str) {
        let seen = self.out().lines().count();
        self.process.type_line(line);
        let is_answer = |line: &&str| *line == "ok" || line.starts_with("error ");
        let answer = self.wait_for(|out| Some(out.lines().skip(seen).find(is_answer)?.into()));
        assert_eq!(answer, "ok", "{}", self.process.err());
    }

    /// Lets `joiner` in, with a grant of the master key.
    pub fn admit(&self, joiner: &EmbeddedNode) {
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
        let Ok(found) = wait_until("a line", 120, || find(&self.out())) else {
            panic!("{}:\n{}", self.name, self.process.log());
        };
        found
    }

    /// Returns the whole lines of its standard output.
    pub fn out(&self) -> String {
        let mut text = self.process.out();
        text.truncate(text.rfind('\n').unwrap_or(0));
        text
    }
}

fn spawn(
    example: &Path,
    name: &str,
    address: SocketAddr,
    place: &Place,
    key: Option<&KeptKey>,
) -> Program {
    let mut command = Command::new(example);
    command.args([name, &address.to_string(), "state", "arti.toml"]);
    let process = Program::start(place.enter(&mut command).stdin(Stdio::piped()));
    process.type_line(key.map_or("", |key| &key.pem));
    process
}

fn last_line(text: &str, prefix: &str) -> Option<String> {
    text.lines().rev().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned)
}
