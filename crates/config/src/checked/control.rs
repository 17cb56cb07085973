//! Checks the table `[control]` of the configuration file: the address and the authentication of
//! the Tor control port that RustBalance offers, and the defaults of the services that are added
//! through that port. Called by `check`.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::path::Path;

use nix::unistd::{Group, getegid};
use rustbalance_proxy::config::BackendAddress;

use super::admin::admin_sockets;
use super::checker::Checker;
use super::port::{check_allowed_hosts, check_choice};
use super::pow::check_queue_rate;
use crate::keys::{OVER_LIMIT, RawControl};
use crate::kinds::Scalar;
use crate::limits::{CIRCUIT_RATE_MAX, STREAMS_PER_CIRCUIT_MAX};
use crate::reader::At;
use crate::settings::{AddOnionDefaults, AdminConfig, ControlAddress, ControlConfig};

/// Checks `[control]`. A control port needs a cookie file or a password, and must not have an
/// address that `[admin]` uses.
pub(super) fn check_control(
    raw: &RawControl,
    admin: &AdminConfig,
    state_dir: &Path,
    checker: &mut Checker<'_>,
) -> ControlConfig {
    let cookie_file = raw.cookie_file.as_ref().map(|entry| checker.path(entry));
    let password = raw.hashed_password.as_ref().and_then(|entry| {
        // "That command" is `tor --hash-password`, which the parse error names.
        let fix = "write what that command prints, and not the password";
        let report = |error| checker.problems.push(entry.problem(format!("{error}"), fix));
        entry.value.parse().map_err(report).ok()
    });
    let entry = raw.listen().at;
    let may_listen_beyond_loopback = raw.listen_beyond_loopback().value();
    let listen = check_address(&entry, may_listen_beyond_loopback, checker);
    if listen.is_some() && raw.cookie_file.is_none() && raw.hashed_password.is_none() {
        let fix = "write cookie_file or hashed_password as well";
        checker.problems.push(entry.problem("the control port has no login", fix));
    }
    let is_used_by_admin = match &listen {
        Some(ControlAddress::Tcp(address)) => admin.listen.is_some_and(|used| {
            let takes_every_address = address.ip().is_unspecified();
            used == *address || takes_every_address && used.port() == address.port()
        }),
        Some(ControlAddress::Unix(path)) => {
            admin_sockets(admin).any(|used| state_dir.join(used) == *path)
        }
        None => false,
    };
    if is_used_by_admin {
        let fix = "give the control port an address of its own";
        checker.problems.push(entry.problem("[admin] has this address", fix));
    }
    let socks_address = raw.socks_address.as_ref().and_then(|entry| {
        let problem = || entry.problem("this is no IP:PORT", "write \"127.0.0.1:9050\"");
        entry.value.parse().map_err(|_| checker.problems.push(problem())).ok()
    });
    let host_names = check_allowed_hosts(raw.allow_hostnames.as_ref(), checker);
    if !host_names.is_empty() {
        let warning = "control.allow_hostnames: these names are looked up by this machine's \
                       resolver, past Tor: an observer of its queries learns what services talk to";
        checker.warnings.push(warning.to_owned());
    }
    ControlConfig {
        listen,
        cookie_file,
        password,
        socks_address,
        may_listen_beyond_loopback,
        group: raw.group.as_ref().and_then(|entry| check_group(entry, checker)),
        host_names,
        defaults: check_defaults(raw, checker),
    }
}

/// Checks `listen`. Returns `None` if the address is invalid, or is empty (no control port).
fn check_address(
    entry: &At<String>,
    may_be_beyond_loopback: bool,
    checker: &mut Checker<'_>,
) -> Option<ControlAddress> {
    if entry.value.is_empty() {
        return None;
    }
    match checker.address(entry, &[])? {
        BackendAddress::Tcp(address) if address.ip().is_loopback() => {
            Some(ControlAddress::Tcp(address))
        }
        BackendAddress::Tcp(address) if may_be_beyond_loopback => {
            checker.warnings.push(format!(
                "control.listen: {address} is not a loopback address, and the protocol carries \
                 logins and services' keys unencrypted: whoever reads that network can take their \
                 addresses; keep the port on a private network, or share a socket file"
            ));
            Some(ControlAddress::Tcp(address))
        }
        BackendAddress::Unix(path) => Some(ControlAddress::Unix(path)),
        _ => {
            let reason = "the protocol carries passwords and keys in the clear, so the port needs \
                          a loopback IP address or a socket file";
            let fix = "write \"127.0.0.1:9051\" or \"unix:/run/rustbalance/control\"; another \
                       IP address needs listen_beyond_loopback = true";
            checker.problems.push(entry.problem(reason, fix));
            None
        }
    }
}

/// Checks `group`, and returns the group's ID.
fn check_group(entry: &At<Scalar>, checker: &mut Checker<'_>) -> Option<u32> {
    let name = match &entry.value {
        // To chown(2), the highest number means "do not change the group".
        Scalar::Integer(id) => {
            return Some(checker.number(Some(&entry.with(*id)), 0..=u32::MAX - 1, 0));
        }
        Scalar::Text(name) if name == "auto" => return Some(getegid().as_raw()),
        Scalar::Text(name) => name,
    };
    let group = Group::from_name(name).ok().flatten();
    if group.is_none() {
        let fix = "write the name of a group, its number without quotes, or \"auto\"";
        checker.problems.push(entry.problem(format!("there is no group {name:?}"), fix));
    }
    group.map(|group| group.gid.as_raw())
}

/// Checks the keys that begin with `default_`. Each has the same range as the key of `[[service]]`
/// whose default it sets.
fn check_defaults(raw: &RawControl, checker: &mut Checker<'_>) -> AddOnionDefaults {
    let pow = raw.default_pow().at;
    if pow.value && !cfg!(feature = "pow") {
        let fix = "build with the feature `pow`, or remove the key";
        checker.problems.push(pow.problem("this program was built without proof of work", fix));
    }
    let mut defaults = AddOnionDefaults { has_pow: pow.value, ..AddOnionDefaults::default() };
    defaults.pow_queue_rate = check_queue_rate(&raw.default_pow_queue_rate().at, checker);
    let streams_max = raw.default_streams_per_circuit_max.as_ref();
    defaults.streams_max =
        streams_max.map(|entry| checker.number(Some(entry), 1..=STREAMS_PER_CIRCUIT_MAX, 1));
    let mut rate = |entry: &At<i64>| checker.number(Some(entry), 1..=CIRCUIT_RATE_MAX, 1);
    defaults.streams_per_second =
        raw.default_streams_per_circuit_per_second.as_ref().map(&mut rate);
    defaults.bytes_per_second = raw.default_bytes_per_circuit_per_second.as_ref().map(&mut rate);
    defaults.over_limit =
        check_choice(&raw.default_over_limit().at, &OVER_LIMIT, checker).unwrap_or_default();
    defaults
}
