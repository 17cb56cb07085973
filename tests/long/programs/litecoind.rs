//! Litecoin Core takes peers on an onion service. It runs a chain of its own, and seeks no peer.

use std::io::{Read as _, Write as _};

use anyhow::ensure;
use digest::Digest as _;
use kit::fresh_user;
use tor_llcrypto::d::Sha256;

use super::publisher::{Publisher, word_after};
use super::{Application, Setting, prove};
use crate::common::new_client;

/// How a `version` message of the chain `regtest` begins: the chain's four bytes, and the name.
const VERSION: &[u8; 16] = b"\xfa\xbf\xb5\xdaversion\0\0\0\0\0";

#[test]
fn litecoind_takes_peers_through_a_reload_and_an_upgrade() {
    prove(start);
}

fn start(setting: &Setting<'_>) -> impl Application + use<> {
    let bind = || format!("-bind={}", kit::free_address());
    let mut command = setting.command("litecoind");
    command.args(["-regtest", "-connect=0", "-dnsseed=0", "-dns=0", "-discover=0", "-upnp=0"]);
    command.args(["-server=0", "-disablewallet", "-listen", "-listenonion"]);
    command.args([bind(), bind() + "=onion", format!("-torcontrol={}", setting.address())]);
    let process = setting.lab.spawn(&mut command);
    let address = word_after(&process, "advertising service ");
    let (onion, port) = address.split_once(':').expect("the address has a port");
    let onion = onion.to_owned();
    let port = port.parse().expect("the port is a number");
    let client = new_client(setting.lab, "visitor");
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
    // The protocol's version. Services, time, addresses, nonce, name and height stay zero.
    let mut payload = [0; 85];
    payload[..4].copy_from_slice(&70_015_u32.to_le_bytes());
    let length = u32::try_from(payload.len()).expect("the payload is short").to_le_bytes();
    [&VERSION[..], &length, &Sha256::digest(Sha256::digest(payload))[..4], &payload].concat()
}
