//! Records the ClientHello that a process sends to a relay.

use std::io::Read as _;
use std::net::TcpListener;

use rustbalance_lab::wait_until;

use crate::program::NO_NETWORK;

const SERVER_NAME: &[u8] = &[0, 0];
const KEY_SHARE: &[u8] = &[0, 51];

/// Calls `start` with `[arti]` tables whose only relay is a socket of this function. Returns the
/// fields of the first ClientHello without their random bytes. rustls shuffles the extensions, so
/// the fields are sorted.
pub fn record<T>(start: impl FnOnce(&str) -> T) -> Vec<Vec<u8>> {
    let relay = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    relay.set_nonblocking(true).expect("the socket is open");
    let address = relay.local_addr().expect("the socket is bound").to_string();
    let _process = start(&NO_NETWORK.replace("127.0.0.1:1", &address));
    let (mut link, _) =
        wait_until("a link", 60, || relay.accept().ok()).expect("the process dials");
    let mut header = [0; 5];
    link.read_exact(&mut header).expect("a record comes");
    let mut hello = vec![0; u16::from_be_bytes([header[3], header[4]]).into()];
    link.read_exact(&mut hello).expect("the record is whole");

    let rest = &mut &hello[..];
    // The lengths depend on the server name, which is random.
    let mut fields = vec![[&header[..3], &take(rest, 4 + 2)[4..]].concat()];
    let _random_and_session = take(rest, 32 + 1 + 32);
    fields.push(take_list(rest).to_vec());
    let _compression = take(rest, 2);
    let extensions = &mut take_list(rest);
    while !extensions.is_empty() {
        let kind = take(extensions, 2);
        let data = take_list(extensions);
        let constant = match kind {
            SERVER_NAME => &[],
            KEY_SHARE => &data[..6],
            _ => data,
        };
        fields.push([kind, constant].concat());
    }
    assert!(fields.len() > 8, "{fields:?}");
    fields.sort();
    fields
}

/// Returns the binary's ClientHello, as [`record`] does.
pub fn of_the_binary() -> Vec<Vec<u8>> {
    let place = crate::program::Place::new();
    record(|arti| {
        let service = "service = [{ name = 'main', port = [{ virtual = 80, hello = true }] }]";
        place.configure(&format!("state_dir = 'state'\n{service}\n{arti}"));
        crate::running::Process::start(&place)
    })
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> &'a [u8] {
    rest.split_off(..bytes).expect("the ClientHello is well formed")
}

/// Takes a length of two bytes, and returns as many bytes.
fn take_list<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let length = take(rest, 2);
    take(rest, u16::from_be_bytes([length[0], length[1]]).into())
}
