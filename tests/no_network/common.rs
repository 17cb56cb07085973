//! What the tests of this tier share. A wait has 90 s, which suffices on a slow and busy machine.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use kit::{Answer, Config, Place, Process, Program, Words};
use nix::sched::{CloneFlags, unshare};

pub(crate) const RUN: &str = "run --config rustbalance.toml";
pub(crate) const CHECK: &str = "check --config rustbalance.toml";
pub(crate) const DOCTOR: &str = "doctor --config rustbalance.toml";

/// The configuration that the package installs.
pub(crate) const PACKAGE: &str = include_str!("../../packaging/debian/rustbalance.toml");

/// The seed of RFC 8032, section 7.1, test 1.
pub(crate) const SEED: [u8; 32] = [
    0x9d, 0x61, 0xb1, 0x9d, 0xef, 0xfd, 0x5a, 0x60, 0xba, 0x84, 0x4a, 0xf4, 0x92, 0xec, 0x2c, 0xc4,
    0x44, 0x49, 0xc5, 0x69, 0x7b, 0x32, 0x69, 0x19, 0x70, 0x3b, 0xac, 0x03, 0x1c, 0xae, 0x7f, 0x60,
];

/// The address of the first key of RFC 8032.
pub(crate) const ONION: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
pub(crate) const OTHER_ONION: &str =
    "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

/// The file of an authorized client.
pub(crate) const CLIENT: &str =
    "descriptor:x25519:QUQPACMJGCTVI5ELPXOLIPXXLIG36OQNEY4BV5HLUSUY5KU3JZVA\n";

/// Sealing to a recipient takes no scrypt, and so no time.
pub(crate) const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// Returns one instance that serves the built-in page.
pub(crate) fn hello() -> Config {
    Config::new().instances(1)
}

/// Returns the tables of a further service with the built-in page, and with `lines`.
pub(crate) fn service(name: &str, lines: &str) -> String {
    format!("[[service]]\nname = '{name}'\n{lines}\n[[service.port]]\nvirtual = 80\nhello = true\n")
}

/// Returns the text of a configuration that leaves the state directory to its default.
pub(crate) fn without_state_dir(config: &Config) -> String {
    config.to_string().replace("state_dir = \"state\"\n", "")
}

/// Returns a new place with this configuration.
pub(crate) fn configured(config: impl std::fmt::Display) -> Place {
    let place = Place::new();
    place.configure(config);
    place
}

/// Sends SIGTERM, and asserts the exit code 0.
#[track_caller]
pub(crate) fn stop(process: &Process) {
    assert_eq!(process.stop(30).code(), Some(0), "{}", process.log());
}

/// Asserts that one line of `text` has all of `words`.
#[track_caller]
pub(crate) fn assert_line(text: &str, words: &[&str]) {
    assert!(has_line(text, words), "no line has all of {words:?} in:\n{text}");
}

/// Returns whether one line of `text` has all of `words`.
pub(crate) fn has_line(text: &str, words: &[&str]) -> bool {
    text.lines().any(|line| words.iter().all(|word| line.contains(word)))
}

/// Asserts the exit code, an empty standard output, and a line of errors with all of `words`.
#[track_caller]
pub(crate) fn assert_only_says(answer: Answer, code: i32, words: &[&str]) {
    assert_eq!(answer.out, "", "{answer:?}");
    assert_line(&answer.fails(code, &[]), words);
}

/// Asserts that `check` and `run` end with 78, and say these words. Returns what they say.
#[track_caller]
pub(crate) fn assert_no_start(place: &Place, words: &[&str]) -> String {
    place.run("check").fails(78, words) + &place.run("run").fails(78, words)
}

/// Returns a command of the binary behind a `wrapper`, such as `prlimit --nofile=256`.
pub(crate) fn under(place: &Place, wrapper: impl Words, arguments: impl Words) -> Command {
    let wrapper = wrapper.words();
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(kit::binary()).args(arguments.words());
    place.enter(&mut command).env_remove("JOURNAL_STREAM");
    command
}

/// Returns a command of the binary in new namespaces, such as `--mount --net`, which `script` sets
/// up. Needs root.
pub(crate) fn unshared(place: &Place, kinds: &str, script: &str, arguments: impl Words) -> Command {
    let script = format!("{script}\nexec \"$0\" \"$@\"");
    under(place, [&["unshare"], &*kinds.words(), &["sh", "-ec", &script]].concat(), arguments)
}

/// Returns a command of the binary as `user`, to whom it gives the place. Needs root.
pub(crate) fn as_user(place: &Place, user: u32, arguments: impl Words) -> Command {
    // The user may not be able to reach the build's directory.
    place.shell(&format!(
        "[ -e rustbalance ] || ln -L \"$0\" rustbalance || cp \"$0\" rustbalance
         chown {user} . rustbalance.toml"
    ));
    let mut command = Command::new(place.path("rustbalance"));
    place.enter(&mut command).args(arguments.words()).uid(user);
    command
}

/// Starts the binary at a terminal, which is copied to the standard output.
pub(crate) fn at_a_terminal(place: &Place, arguments: &str) -> Process {
    let line = format!("exec setpriv --pdeathsig KILL '{}' {arguments}", kit::binary());
    let mut script = Command::new("script");
    place.enter(&mut script).args(["--quiet", "--flush", "--command", &line, "/dev/null"]);
    Process::of(Program::start(script.stdin(Stdio::piped())), place)
}

/// Moves the test's thread and its later children into new namespaces, with a loopback of their own
/// and mounts that no other process sees. Returns `false`, and skips the test, where it may not.
pub(crate) fn isolate(kinds: CloneFlags) -> bool {
    if let Err(error) = unshare(kinds) {
        kit::skipped(format!("no namespaces: {error}"));
        return false;
    }
    if kinds.contains(CloneFlags::CLONE_NEWNS) {
        Place::new().shell("mount --make-rprivate /");
    }
    if kinds.contains(CloneFlags::CLONE_NEWNET) {
        Place::new().shell("ip link set lo up");
    }
    true
}

/// Runs a command with `input` as its standard input.
#[track_caller]
pub(crate) fn with_input(mut command: Command, input: impl AsRef<[u8]>) -> Answer {
    let (reader, mut writer) = std::io::pipe().expect("descriptors are left");
    writer.write_all(input.as_ref()).expect("the input fits into a pipe");
    drop(writer);
    Answer::of(command.stdin(reader))
}

/// Returns a listener on loopback whose `accept` does not block, and its address.
pub(crate) fn listener() -> (TcpListener, String) {
    listener_at("127.0.0.1:0")
}

/// As [`listener`], at this address.
pub(crate) fn listener_at(address: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind(address).expect("the port is free");
    listener.set_nonblocking(true).expect("the socket is open");
    let address = listener.local_addr().expect("the socket is bound").to_string();
    (listener, address)
}

/// Returns a connection on which no read lasts for ever, if something listens at `address`.
pub(crate) fn connect(address: impl std::net::ToSocketAddrs) -> Option<TcpStream> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(90))).expect("the socket is open");
    Some(stream)
}

/// Sends a request, or its rest. Returns the answer's status and body, such as `200 alive`.
pub(crate) fn http(mut stream: TcpStream, request: &str) -> Option<String> {
    let mut answer = String::new();
    stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer)).ok()?;
    let (head, body) = answer.strip_prefix("HTTP/1.")?.split_once("\r\n\r\n")?;
    Some(format!("{} {body}", head.split(' ').nth(1)?))
}

/// Requests `/`, and returns the answer as [`http`] does.
pub(crate) fn get(address: impl std::net::ToSocketAddrs) -> Option<String> {
    http(connect(address)?, "GET / HTTP/1.0\r\n\r\n")
}
