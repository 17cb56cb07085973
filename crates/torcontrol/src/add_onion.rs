//! Parses the arguments of `ADD_ONION` and formats its reply (control-spec, section 3.27), for
//! `session`. The checks run in tor's order, so that a command with two mistakes gets the same
//! error as from tor.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use rustbalance_vault::control_port::{self, ControlKeyError};
use rustbalance_vault::{KeyFormatError, MasterKey};

use crate::arguments::{UNPARSABLE, at_least_one, bad_arguments};
use crate::controlled::{AddedOnion, Controlled, OnionRequest, OnionTarget};
use crate::event::service_id;
use crate::reply::ControlReply;

const COMMAND: &str = "ADD_ONION";

const KEY_TYPE: &str = "ED25519-V3";

/// Bytes reserved for each line of the reply, so that a reallocation leaves no copy of the key.
const REPLY_LINE_BYTES: usize = 128;

/// The `NAME` of a `NAME=VALUE` argument.
#[derive(Clone, Copy)]
enum OnionKeyword {
    Port,
    Flags,
    MaxStreams,
    Client,
    Pow,
    PowRate,
    PowBurst,
}

const KEYWORDS: [(&str, OnionKeyword); 7] = [
    ("Port", OnionKeyword::Port),
    ("Flags", OnionKeyword::Flags),
    ("MaxStreams", OnionKeyword::MaxStreams),
    ("ClientAuthV3", OnionKeyword::Client),
    ("PoWDefensesEnabled", OnionKeyword::Pow),
    ("PoWQueueRate", OnionKeyword::PowRate),
    ("PoWQueueBurst", OnionKeyword::PowBurst),
];

/// A parsed `ADD_ONION` command.
#[derive(Default)]
pub(crate) struct AddOnion<'line> {
    pub(crate) request: OnionRequest,
    pub(crate) echo: AddOnionEcho<'line>,
    /// Whether the flag `NonAnonymous` is given.
    is_non_anonymous: bool,
    has_v3auth_flag: bool,
}

/// The arguments of `ADD_ONION` that its reply depends on.
#[derive(Default)]
pub(crate) struct AddOnionEcho<'line> {
    /// Whether the flag `DiscardPK` is given: the reply then omits a newly generated key.
    discards_key: bool,
    /// The authorized clients' keys as the controller wrote them; the reply repeats them.
    clients: Vec<&'line str>,
}

impl<'line> AddOnion<'line> {
    pub(crate) fn parse(
        words: &[&'line str],
        process: &impl Controlled,
    ) -> Result<Self, ControlReply> {
        let (key, others) = at_least_one(COMMAND, words)?;
        let arguments = others.iter().copied().map(parse_keyword).collect::<Result<Vec<_>, _>>()?;
        let mut command = AddOnion::default();
        for (name, keyword, value) in arguments {
            command.set_argument(name, keyword, value, process.host_names())?;
        }
        if let Some(problem) = command.problem(process.is_single_onion()) {
            return Err(ControlReply::line(512, problem));
        }
        command.request.key = parse_secret_key(key)?;
        Ok(command)
    }

    /// Returns tor's error text if an argument is missing, or if the flag `NonAnonymous` does not
    /// match the mode of the process.
    fn problem(&self, is_single_onion: bool) -> Option<&'static str> {
        let has_clients = !self.request.clients.is_empty();
        if self.request.ports.is_empty() {
            Some("Missing 'Port' argument")
        } else if has_clients && !self.has_v3auth_flag {
            Some("No auth type specified")
        } else if !has_clients && self.has_v3auth_flag {
            Some("No auth clients specified")
        } else if is_single_onion && !self.is_non_anonymous {
            Some("Tor is in non-anonymous hidden service mode")
        } else if !is_single_onion && self.is_non_anonymous {
            Some("Tor is in anonymous hidden service mode")
        } else {
            None
        }
    }

    fn set_argument(
        &mut self,
        name: &str,
        keyword: OnionKeyword,
        value: &'line str,
        host_names: &[String],
    ) -> Result<(), ControlReply> {
        let invalid = |what: &str| ControlReply::line(512, format_args!("Invalid {what}"));
        let request = &mut self.request;
        match keyword {
            OnionKeyword::Port => {
                let (port, target) = parse_port(value).ok_or_else(|| invalid("VIRTPORT/TARGET"))?;
                if matches!(&target, OnionTarget::Name(host, _) if !host_names.contains(host)) {
                    let reason = "VIRTPORT/TARGET: [control] allow_hostnames lacks this host name";
                    return Err(invalid(reason));
                }
                request.ports.push((port, target));
            }
            OnionKeyword::Flags => {
                let mut flags = value.split(',').filter(|flag| !flag.is_empty()).peekable();
                flags.peek().ok_or_else(|| invalid("'Flags' argument"))?;
                flags.try_for_each(|flag| self.set_flag(flag))?;
            }
            OnionKeyword::MaxStreams => {
                request.streams_max = value.parse().map_err(|_| invalid(name))?;
            }
            OnionKeyword::Client => {
                // `ClientKey` also parses the form in a `.auth` file, which has colons; reject that
                // here.
                let client = value.parse().ok().filter(|_| !value.contains(':'));
                let undecodable = || ControlReply::line(512, "Cannot decode v3 client auth key");
                request.clients.push(client.ok_or_else(undecodable)?);
                self.echo.clients.push(value);
            }
            OnionKeyword::Pow => {
                let number = value.parse::<u8>().ok().filter(|number| *number <= 1);
                request.has_pow = Some(number.ok_or_else(|| invalid(name))? == 1);
            }
            OnionKeyword::PowRate => {
                request.pow_queue_rate = Some(value.parse().map_err(|_| invalid(name))?);
            }
            OnionKeyword::PowBurst => {
                request.pow_queue_burst = Some(value.parse().map_err(|_| invalid(name))?);
            }
        }
        Ok(())
    }

    fn set_flag(&mut self, flag: &str) -> Result<(), ControlReply> {
        let switch = match flag.to_ascii_lowercase().as_str() {
            "detach" => &mut self.request.is_detached,
            "discardpk" => &mut self.echo.discards_key,
            "maxstreamsclosecircuit" => &mut self.request.closes_circuit,
            "nonanonymous" => &mut self.is_non_anonymous,
            "v3auth" => &mut self.has_v3auth_flag,
            // tor has no such flag, but Fortify, a third-party controller, sends it. If we refused
            // the flag, Fortify would run its service without proof of work.
            "powdefensesenabled" => self.request.has_pow.insert(true),
            _ => {
                return Err(ControlReply::line(
                    512,
                    format_args!("Invalid 'Flags' argument: \"{flag}\""),
                ));
            }
        };
        *switch = true;
        Ok(())
    }
}

impl AddOnionEcho<'_> {
    pub(crate) fn reply(&self, added: &AddedOnion) -> ControlReply {
        let mut reply = ControlReply::with_capacity((3 + self.clients.len()) * REPLY_LINE_BYTES);
        reply.add(format_args!("ServiceID={}", service_id(added.address)));
        if let Some(key) = added.new_key.as_ref().filter(|_| !self.discards_key) {
            reply.add(format_args!("PrivateKey={}", control_port::print(key).expose()));
        }
        self.clients.iter().for_each(|client| reply.add(format_args!("ClientAuthV3={client}")));
        reply.end(250, "OK")
    }
}

/// Parse `NAME=VALUE` into the name as tor spells it, the keyword, and the value.
fn parse_keyword(word: &str) -> Result<(&'static str, OnionKeyword, &str), ControlReply> {
    let pair = word.split_once('=').filter(|(name, _)| !name.is_empty() && !word.contains('"'));
    let (name, value) = pair.ok_or_else(|| bad_arguments(COMMAND, UNPARSABLE))?;
    match KEYWORDS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((known, keyword)) => Ok((known, keyword, value)),
        None => Err(bad_arguments(COMMAND, format!("Unrecognized keyword argument \"{name}\""))),
    }
}

/// Parse `VIRTPORT[,TARGET]`. The target's address defaults to 127.0.0.1, and its port to the
/// virtual port. No host name is looked up.
fn parse_port(value: &str) -> Option<(u16, OnionTarget)> {
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    let (virtual_port, target) = value.split_once(',').unwrap_or((value, ""));
    let virtual_port = number(virtual_port)?;
    if let Some(path) = target.strip_prefix("unix:") {
        return (!path.is_empty()).then(|| (virtual_port, OnionTarget::Unix(path.into())));
    }
    let address = match (parse_host(target), number(target)) {
        _ if target.is_empty() => (Ipv4Addr::LOCALHOST, virtual_port).into(),
        (_, Some(port)) => (Ipv4Addr::LOCALHOST, port).into(),
        (Some(ip), None) => SocketAddr::new(ip, virtual_port),
        (None, None) => {
            let (host, port) = match target.rsplit_once(':') {
                Some((host, port)) => (host, number(port)?),
                // As in tor, a target with neither a colon nor a dot has to be a port.
                None => (target.contains('.').then_some(target)?, virtual_port),
            };
            let Some(ip) = parse_host(host) else {
                let name = OnionTarget::Name(host.to_ascii_lowercase(), port);
                return is_host_name(host).then_some((virtual_port, name));
            };
            SocketAddr::new(ip, port)
        }
    };
    Some((virtual_port, OnionTarget::Tcp(address)))
}

/// Whether the text can be a host name, rather than a mistyped IP address.
fn is_host_name(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// Parse an IP address, with or without brackets, or `localhost`.
fn parse_host(text: &str) -> Option<IpAddr> {
    if text.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    let inside = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    IpAddr::from_str(inside.unwrap_or(text)).ok()
}

/// Parse `TYPE:KEY`; returns `None` if the word asks for a new key.
fn parse_secret_key(word: &str) -> Result<Option<MasterKey>, ControlReply> {
    let parts: Vec<&str> = word.split(':').filter(|part| !part.is_empty()).collect();
    let [kind, blob] = parts[..] else {
        return Err(ControlReply::line(512, "Invalid key type/blob"));
    };
    let is_our_type = |name: &str| name.eq_ignore_ascii_case(KEY_TYPE);
    if kind.eq_ignore_ascii_case("NEW") && (is_our_type(blob) || blob.eq_ignore_ascii_case("BEST"))
    {
        return Ok(None);
    }
    if !is_our_type(kind) {
        return Err(ControlReply::line(513, "Invalid key type"));
    }
    const FAILED: &str = "Failed to decode ED25519-V3 key";
    control_port::parse(word.as_bytes()).map(Some).map_err(|error| match error {
        // tor accepts these keys, so the reply explains why they are refused here.
        ControlKeyError::Key(KeyFormatError::Scalar) => ControlReply::line(
            512,
            format_args!("{FAILED}: with a scalar of zero, anyone can sign"),
        ),
        ControlKeyError::Key(reason) => ControlReply::line(512, format_args!("{FAILED}: {reason}")),
        _ => ControlReply::line(512, FAILED),
    })
}
