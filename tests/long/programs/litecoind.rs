//! Litecoin Core takes peers on an onion service. It runs a chain of its own, and seeks no peer.

use std::io::{Read as _, Write as _};

use anyhow::ensure;
use rustbalance_lab::client::{fresh_user, sha256};
use rustbalance_lab::free_port;

use super::publisher::{Process, Publisher, visitor};
use super::{Program, Setting, prove};

/// How a `version` message of the chain `regtest` begins: the chain's four bytes, and the name.
const VERSION: &[u8; 16] = b"\xfa\xbf\xb5\xdaversion\0\0\0\0\0";

#[test]
fn litecoind_takes_peers_through_a_reload_and_an_upgrade() {
    prove(start);
}

fn start(setting: &Setting<'_>) -> impl Program + use<> {
    let bind = || format!("-bind=127.0.0.1:{}", free_port().expect("loopback has room"));
    let mut command = setting.command("litecoind");
    command.args(["-regtest", "-connect=0", "-dnsseed=0", "-dns=0", "-discover=0", "-upnp=0"]);
    command.args(["-server=0", "-disablewallet", "-listen", "-listenonion"]);
    command.args([bind(), bind() + "=onion", format!("-torcontrol={}", setting.address())]);
    let mut process = Process::start(setting, &mut command);
    let address = process.word_after("advertising service ");
    let (onion, port) = address.split_once(':').expect("the address has a port");
    let onion = onion.to_owned();
    let port = port.parse().expect("the port is a number");
    let client = visitor(setting, "");
    let visit = move || {
        let mut stream = client.stream(&onion, port, &fresh_user())?;
        stream.write_all(&greeting())?;
        let mut answer = [0; VERSION.len()];
        stream.read_exact(&mut answer)?;
        ensure!(&answer == VERSION, "{answer:?}");
        Ok(())
    };
    Publisher { process, visit }
}

/// Returns the `version` message of a peer that offers nothing. A node answers it with its own.
fn greeting() -> Vec<u8> {
    let hash = |bytes: &[u8]| {
        let hex = sha256(bytes);
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hexadecimal");
        Vec::from_iter((0..hex.len()).step_by(2).map(byte))
    };
    // The protocol's version. Services, time, addresses, nonce, name and height stay zero.
    let mut payload = [0; 85];
    payload[..4].copy_from_slice(&70_015_u32.to_le_bytes());
    let length = u32::try_from(payload.len()).expect("it is short").to_le_bytes();
    [&VERSION[..], &length, &hash(&hash(&payload))[..4], &payload].concat()
}
