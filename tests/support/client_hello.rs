//! Records the ClientHello that a process sends to a relay, for a comparison with another's.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};

use kit::{Config, NO_NETWORK, Place, Process, Program, eventually};

use crate::observer::read_record;

const SERVER_NAME: &[u8] = &[0, 0];
const PADDING: &[u8] = &[0, 21];
const KEY_SHARE: &[u8] = &[0, 51];

/// The fields of a ClientHello in their order, without their random bytes.
pub type ClientHello = Vec<String>;

/// Calls `start` with `[arti]` tables whose only relay is a socket of this function. Returns the
/// first ClientHello.
pub fn record<T>(start: impl FnOnce(&str) -> T) -> ClientHello {
    first_at(|relay| start(&NO_NETWORK.replace("127.0.0.1:1", &relay.to_string())))
}

/// Returns the binary's ClientHello, as [`record`] does.
pub fn of_the_binary() -> ClientHello {
    of_the_binary_with(&[])
}

/// As [`of_the_binary`], with more in the binary's environment.
pub fn of_the_binary_with(environment: &[(&str, &Path)]) -> ClientHello {
    let place = Place::new();
    record(|arti| {
        place.configure(Config::new().text(arti));
        let mut command = place.command("run --config rustbalance.toml");
        Process::spawn(&place, command.envs(environment.iter().copied()))
    })
}

/// Returns the ClientHello of the C tor that `tor` starts, with further arguments. It dials only a
/// socket of this function, as its bridge. `data_dir` is a new directory, as that tor sees it.
pub fn of_tor(tor: &mut Command, data_dir: &Path) -> ClientHello {
    first_at(|relay| {
        tor.args("-f - --defaults-torrc /nonexistent --SocksPort auto --UseBridges 1".split(' '));
        tor.args(["--Bridge", &relay.to_string(), "--DataDirectory"]).arg(data_dir);
        Program::start(tor.stdin(Stdio::null()))
    })
}

fn first_at<T>(start: impl FnOnce(SocketAddr) -> T) -> ClientHello {
    let relay = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    relay.set_nonblocking(true).expect("the socket is open");
    let _process = start(relay.local_addr().expect("the socket is bound"));
    let (mut link, _) = eventually("the process dials", 60, || relay.accept().ok());
    fields(&read_record(&mut link).expect("a record comes"))
}

/// Returns the fields of a TLS record that holds a ClientHello.
fn fields(record: &[u8]) -> ClientHello {
    let rest = &mut &record[..];
    // The lengths depend on the server name, which is random.
    let head = take(rest, 5 + 4 + 2 + 32 + 1);
    let _session_id = take(rest, head[43].into());
    let mut fields = vec![
        format!("versions {:02x?} {:02x?}, session ID of {}", &head[..3], &head[9..11], head[43]),
        format!("suites {:02x?}", take_list(rest)),
        format!("compression {:02x?}", take(rest, 2)),
    ];
    let extensions = &mut take_list(rest);
    while !extensions.is_empty() {
        let kind = take(extensions, 2);
        let mut data = take_list(extensions);
        fields.push(match kind {
            SERVER_NAME => format!("server name {}", name_form(&data[5..])),
            PADDING => format!("padding up to {} bytes", record.len()),
            KEY_SHARE => format!("key shares {:02x?}", key_shares(take_list(&mut data))),
            _ => format!("extension {kind:02x?}: {data:02x?}"),
        });
    }
    assert!(fields.len() > 8, "{fields:?}");
    fields
}

/// Returns the name, with `*` in place of a label as C tor makes them up.
fn name_form(name: &[u8]) -> String {
    let is_random = |label: &str| {
        let is_base32 = label.chars().all(|letter| matches!(letter, 'a'..='z' | '2'..='7'));
        is_base32 && (4..=25).contains(&label.len())
    };
    let name = String::from_utf8_lossy(name);
    Vec::from_iter(name.split('.').map(|label| if is_random(label) { "*" } else { label }))
        .join(".")
}

/// Returns the group and the length of each share.
fn key_shares(mut shares: &[u8]) -> Vec<(&[u8], usize)> {
    let next =
        || (!shares.is_empty()).then(|| (take(&mut shares, 2), take_list(&mut shares).len()));
    std::iter::from_fn(next).collect()
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> &'a [u8] {
    rest.split_off(..bytes).expect("the ClientHello is well formed")
}

/// Takes a length of two bytes, and returns as many bytes.
fn take_list<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let length = take(rest, 2);
    take(rest, u16::from_be_bytes([length[0], length[1]]).into())
}
