//! The fuzz entry point [`control_command`], which treats its input as commands to the control
//! port. Also a mock process, which the unit tests share.
//!
//! The entry point is called by `fuzz/` and by the test that replays the corpus. It panics when an
//! invariant is broken, and returns whether a login has succeeded. It opens no socket and no file.

use std::io;
use std::net::SocketAddr;
use std::sync::MutexGuard;
use std::task::{Context, Poll, Waker};

use rustbalance_types::secret::SecretBytes;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::{MasterKey, OnionAddress, control_port};
use tokio::sync::broadcast;

use crate::controlled::{AddOnionError, AddedOnion, Controlled, ListedOnion, OnionRequest};
use crate::event::ControlEvent;
use crate::limits::CONTROL_EVENTS_MAX;
use crate::lines::LineBuffer;
use crate::login::{COOKIE_BYTES, ControlCookie, ControlSecrets};
use crate::network::NetworkState;
use crate::session::{ControlSession, OnionOwners};

/// The output of `tor --hash-password pw`.
const PASSWORD_HASH: &str = "16:D0804BF81D1EDF8760F39503556721D23C5AA9887793EA98B19476ADA1";

/// The key that the mock process returns for every new service.
const KEY: &str = "ED25519-V3:GED8ktokFpR1CXnubPWC8tXX0o4YM13gWrxU0FYOD1MChgxlK/CNVgJSql50IQVG82n7\
                   u86MEs/HlXsmUv6adQ==";

/// The addresses that the mock process assigns, in order.
pub(crate) const SERVICE_IDS: [&str; 2] = [
    "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid",
    "sltib6sxkuxh2scmtuvd5w2g7pahnzkovefxpo4e4ptnkzl5kkq5h2ad",
];

/// At most this many lines of an input are answered, because each password login hashes 64 KiB.
const LINES_MAX: usize = 64;

/// A mock process with room for two services, and one open circuit, number 7.
pub(crate) struct MockProcess {
    pub(crate) events: broadcast::Sender<ControlEvent>,
    host_names: [String; 1],
    state: Mutex<MockProcessState>,
}

#[derive(Default)]
pub(crate) struct MockProcessState {
    pub(crate) is_single_onion: bool,
    pub(crate) is_frozen: bool,
    pub(crate) network: NetworkState,
    /// How many further calls of `remove` fail.
    pub(crate) removals_to_refuse: usize,
    pub(crate) services: Vec<ListedOnion>,
    /// A log of every call that changes state.
    pub(crate) calls: Vec<String>,
}

impl MockProcess {
    pub(crate) fn new() -> MockProcess {
        MockProcess {
            events: broadcast::Sender::new(CONTROL_EVENTS_MAX),
            host_names: ["app.internal".to_owned()],
            state: Mutex::default(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, MockProcessState> {
        self.state.lock()
    }
}

impl Controlled for &MockProcess {
    type Error = io::Error;

    fn is_single_onion(&self) -> bool {
        self.state().is_single_onion
    }

    fn is_frozen(&self) -> bool {
        self.state().is_frozen
    }

    fn host_names(&self) -> &[String] {
        &self.host_names
    }

    async fn add(&self, request: OnionRequest) -> Result<AddedOnion, AddOnionError> {
        assert!(!request.ports.is_empty() && request.ports.iter().all(|(port, _)| *port > 0));
        let mut state = self.state();
        state.calls.push(format!("{request:?}"));
        let is_free =
            |address: &_| state.services.iter().all(|service| service.address != *address);
        let free = SERVICE_IDS.into_iter().map(address).find(is_free);
        let address = free.ok_or_else(|| AddOnionError::Refused("no\r\nroom".to_owned()))?;
        state.services.push(ListedOnion { address, is_detached: request.is_detached });
        Ok(AddedOnion { address, new_key: request.key.is_none().then(fixed_key) })
    }

    fn added(&self) -> Vec<ListedOnion> {
        self.state().services.clone()
    }

    async fn remove(&self, address: OnionAddress) -> Result<(), io::Error> {
        let mut state = self.state();
        state.calls.push(format!("remove {address}"));
        if state.removals_to_refuse > 0 {
            state.removals_to_refuse -= 1;
            return Err(io::Error::other("not now"));
        }
        let index = state.services.iter().position(|service| service.address == address);
        state.services.remove(index.expect("only a listed service is removed"));
        Ok(())
    }

    async fn close_circuit(&self, number: u32) -> Result<bool, io::Error> {
        self.state().calls.push(format!("close {number}"));
        Ok(number == 7)
    }

    fn can_reload(&self) -> bool {
        true
    }

    async fn reload(&self) -> Result<(), io::Error> {
        self.state().calls.push("reload".to_owned());
        Ok(())
    }

    fn network(&self) -> NetworkState {
        self.state().network
    }

    fn socks_address(&self) -> Option<SocketAddr> {
        None
    }

    fn events(&self) -> broadcast::Receiver<ControlEvent> {
        self.events.subscribe()
    }
}

fn fixed_key() -> MasterKey {
    control_port::parse(KEY.as_bytes()).expect("the scalar is clamped")
}

pub(crate) fn address(service_id: &str) -> OnionAddress {
    format!("{service_id}.onion").parse().expect("the address has its checksum")
}

/// Returns the login secrets: the password `pw`, and a cookie in which every byte is `c`.
pub(crate) fn secrets() -> ControlSecrets {
    let bytes = SecretBytes::copied_from(&[b'c'; COOKIE_BYTES]);
    let cookie = ControlCookie { file: "/run/a \"é\"".into(), bytes, is_shared: false };
    ControlSecrets { cookie: Some(cookie), password: PASSWORD_HASH.parse().ok() }
}

/// Fuzz entry: runs `data` as a controller's commands, once whole and once in small pieces.
pub fn control_command(data: &[u8]) -> bool {
    let [whole, in_pieces] =
        [data.len().max(1), 1 + data.len() % 7].map(|size| run_session(data, size));
    assert_eq!(whole, in_pieces, "the split changes the replies");
    whole.0
}

/// Feed `data` to a session in pieces of `piece_bytes`. Returns whether the login has succeeded,
/// and the replies.
fn run_session(mut data: &[u8], piece_bytes: usize) -> (bool, Vec<String>) {
    let process = &MockProcess::new();
    let secrets = secrets();
    let owners = OnionOwners::default();
    let mut session = ControlSession::new(&process, &secrets, &owners, 0);
    let mut lines = LineBuffer::new();
    let mut replies = Vec::new();
    while replies.len() < LINES_MAX {
        let Some(line) = lines.first_line() else {
            let count = piece_bytes.min(data.len()).min(lines.free_space().len());
            let Some(piece) = data.split_off(..count).filter(|_| count > 0) else { break };
            lines.free_space()[..count].copy_from_slice(piece);
            lines.mark_filled(count);
            continue;
        };
        let reply = expect_ready(session.answer(line)).expect("the services are not frozen");
        lines.remove_first_line();
        assert_single_reply(&reply.text);
        assert!(
            session.is_logged_in() || process.state().calls.is_empty() && session.events.is_none()
        );
        // Cut off the random part of the reply to `AUTHCHALLENGE`, so that two runs can be
        // compared.
        replies.extend(reply.text.split("SERVERHASH=").next().map(str::to_owned));
        if reply.closes_connection {
            break;
        }
    }
    assert!(expect_ready(session.remove_owned_services()));
    assert!(process.state().services.iter().all(|service| service.is_detached));
    (session.is_logged_in(), replies)
}

/// Assert that all lines of `reply` have the same status code, and that only the last is an end
/// line. Otherwise an input could make a controller see two replies.
fn assert_single_reply(reply: &str) {
    let mut lines = reply.split_terminator("\r\n").peekable();
    while let Some(line) = lines.next() {
        assert!(reply.ends_with("\r\n") && !line.contains(char::is_control), "{reply:?}");
        assert_eq!(line[..3], reply[..3]);
        if &line[3..4] == "+" {
            lines.find(|line| *line == ".").expect("a list of values has an end");
        }
        assert_eq!(&line[3..4] == " ", lines.peek().is_none(), "{reply:?}");
    }
}

/// Poll `future` once, and return its output.
fn expect_ready<T>(future: impl Future<Output = T>) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the process in memory never waits"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_corpus_of_control_commands_breaks_no_invariant() {
        rustbalance_types::testing::replay_corpus("control_command", super::control_command);
    }
}
