//! Carries out the commands of one control-port connection. `server` passes in each line and gets
//! back the reply. A session reads no socket and no clock.

use std::collections::HashMap;

use rustbalance_types::sync::Mutex;
use rustbalance_vault::OnionAddress;
use rustbalance_vault::stack::wiped;
use tokio::sync::broadcast;

use crate::add_onion::AddOnion;
use crate::arguments::{at_least_one, bad_arguments, exactly_one, first_word};
use crate::controlled::{AddOnionError, Controlled, ListedOnion, OnionTarget};
use crate::event::{ControlEvent, event_names};
use crate::info::{self, RELOAD_SIGNALS};
use crate::login::{ControlSecrets, LoginMethod, LoginState};
use crate::paused::PausedSession;
use crate::reply::ControlReply;

/// Only this many bytes of a line's first word are copied, and quoted in an error. Every command's
/// name is shorter.
const NAME_BYTES_MAX: usize = 32;

/// The commands that change services. While the services are frozen ([`Controlled::is_frozen`]),
/// these commands wait instead of failing, because few controllers retry a refused command.
const CHANGING_COMMANDS: [&str; 3] = ["ADD_ONION", "DEL_ONION", "SIGNAL"];

/// Maps each service to the ID of the connection that owns it; the service ends with that
/// connection. All sessions share one map, because an address can change owner: the operator may
/// remove a service, and another connection add it again.
pub(crate) type OnionOwners = Mutex<HashMap<OnionAddress, u64>>;

/// The state of one connection.
pub(crate) struct ControlSession<'a, P> {
    process: &'a P,
    secrets: &'a ControlSecrets,
    owners: &'a OnionOwners,
    /// Identifies this connection in `owners`.
    id: u64,
    login: LoginState,
    /// `Some` while the controller wants any event.
    pub(crate) events: Option<Subscription>,
    /// No multi-line command (`+NAME`) is supported. While the body of one is being skipped, this
    /// holds the refusal to send at the end of the body.
    held_reply: Option<ControlReply>,
}

/// The events that a controller wants.
pub(crate) struct Subscription {
    pub(crate) names: Vec<&'static str>,
    /// Gets all events of the process, also those with other names.
    pub(crate) receiver: broadcast::Receiver<ControlEvent>,
}

impl<'a, P: Controlled> ControlSession<'a, P> {
    pub(crate) fn new(
        process: &'a P,
        secrets: &'a ControlSecrets,
        owners: &'a OnionOwners,
        id: u64,
    ) -> Self {
        let login = LoginState::default();
        ControlSession { process, secrets, owners, id, login, events: None, held_reply: None }
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.login.method.is_some()
    }

    /// Whether another process could continue the session from here.
    pub(crate) fn can_pause(&self) -> bool {
        self.is_logged_in() && self.held_reply.is_none()
    }

    /// Returns the state for another process; `None` before the login.
    pub(crate) fn to_paused(&self) -> Option<PausedSession> {
        let events = self.events.iter().flat_map(|events| &events.names);
        Some(PausedSession {
            method: self.login.method?,
            events: events.map(|name| (*name).to_owned()).collect(),
            services: self.owned_services().iter().map(ToString::to_string).collect(),
        })
    }

    /// Continue a session that another process has paused.
    pub(crate) fn resume(&mut self, method: LoginMethod, events: Option<Subscription>) {
        self.login.method = Some(method);
        self.events = events;
    }

    /// Carry out the command in `line`. A line of a multi-line command gets an empty reply, unless
    /// it is the last. Returns `None` if the command has to wait because the services are frozen.
    /// The caller then repeats the line later, or leaves it to another process.
    pub(crate) async fn answer(&mut self, line: &[u8]) -> Option<ControlReply> {
        if self.held_reply.is_some() {
            // A line with only a dot ends the body of a multi-line command.
            let refusal = self.held_reply.take_if(|_| line == b".");
            return Some(refusal.unwrap_or_else(ControlReply::empty));
        }
        let (name, text) = first_word(line);
        let name = String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]);
        let command = name.to_ascii_uppercase();
        if !self.login.allows(&command) {
            return Some(ControlReply::line(514, "Authentication required.").and_close());
        }
        let process = self.process;
        let must_wait = || CHANGING_COMMANDS.contains(&&*command) && process.is_frozen();
        if must_wait() {
            return None;
        }
        let reply = self.carry_out(&name, text).await.unwrap_or_else(|refusal| refusal);
        // The services may have been frozen after the check above, so that the command was refused.
        if reply.code == Some(551) && must_wait() {
            return None;
        }
        if name.starts_with('+') {
            self.held_reply = Some(reply);
            return Some(ControlReply::empty());
        }
        Some(reply)
    }

    /// Remove the services that end with the connection; returns whether all are gone.
    pub(crate) async fn remove_owned_services(&self) -> bool {
        for address in self.owned_services() {
            // A failed removal leaves the service listed, which the check below notices.
            let _ = self.process.remove(address).await;
        }
        let is_done = self.owned_services().is_empty();
        if is_done {
            self.owners.lock().retain(|_, owner| *owner != self.id);
        }
        is_done
    }

    async fn carry_out(&mut self, name: &str, text: &[u8]) -> Result<ControlReply, ControlReply> {
        let command = name.to_ascii_uppercase();
        let words = || match str::from_utf8(text) {
            Ok(text) => Ok(Vec::from_iter(text.split_ascii_whitespace())),
            Err(_) => Err(bad_arguments(&command, "Not UTF-8")),
        };
        match command.as_str() {
            "PROTOCOLINFO" => Ok(self.login.protocol_info(self.secrets, &words()?)),
            // `wiped` erases the copies of secrets that the call leaves on the stack.
            "AUTHCHALLENGE" => wiped(|| self.login.challenge(self.secrets, text)),
            "AUTHENTICATE" => wiped(|| self.login.authenticate(self.secrets, text)),
            "QUIT" => Ok(ControlReply::line(250, "closing connection").and_close()),
            "GETINFO" => Ok(info::get_info(self.process, &self.owned_services(), &words()?)),
            "GETCONF" => Ok(info::get_conf(self.process, &words()?)),
            "USEFEATURE" => Ok(info::use_feature(&words()?)),
            "SETEVENTS" => Ok(self.set_events(&words()?)),
            "SIGNAL" => Ok(self.signal(exactly_one(&command, &words()?)?).await),
            "ADD_ONION" => self.add_onion(&words()?).await,
            "DEL_ONION" => Ok(self.delete_onion(exactly_one(&command, &words()?)?).await),
            "CLOSECIRCUIT" => self.close_circuit(&words()?).await,
            _ => Err(ControlReply::line(510, format_args!("Unrecognized command \"{name}\""))),
        }
    }

    /// The services that end with this connection.
    pub(crate) fn owned_services(&self) -> Vec<OnionAddress> {
        // Listing all services is skipped for a connection that owns none. That is the usual case:
        // most controllers connect only to send `CLOSECIRCUIT`.
        if !self.owners.lock().values().any(|owner| *owner == self.id) {
            return Vec::new();
        }
        let added = self.process.added().into_iter();
        added.filter(|service| self.owns(service)).map(|service| service.address).collect()
    }

    fn owns(&self, service: &ListedOnion) -> bool {
        !service.is_detached && self.owners.lock().get(&service.address) == Some(&self.id)
    }

    fn set_events(&mut self, words: &[&str]) -> ControlReply {
        let mut names = Vec::new();
        for word in words.iter().filter(|word| !word.eq_ignore_ascii_case("EXTENDED")) {
            match event_names().find(|name| name.eq_ignore_ascii_case(word)) {
                Some(name) => names.push(name),
                None => {
                    return ControlReply::line(552, format_args!("Unrecognized event \"{word}\""));
                }
            }
        }
        // A new receiver would lose the events that wait in the old one.
        let receiver = self.events.take().map(|events| events.receiver);
        self.events = (!names.is_empty()).then(|| Subscription {
            names,
            receiver: receiver.unwrap_or_else(|| self.process.events()),
        });
        ControlReply::ok()
    }

    /// Answer `SIGNAL`. Unlike tor, this replies after the reload, with its outcome.
    async fn signal(&self, signal: &str) -> ControlReply {
        let is_reload = RELOAD_SIGNALS.iter().any(|name| name.eq_ignore_ascii_case(signal));
        if !is_reload || !self.process.can_reload() {
            return ControlReply::line(552, format_args!("Unrecognized signal code \"{signal}\""));
        }
        reply_for(self.process.reload().await)
    }

    async fn add_onion(&self, words: &[&str]) -> Result<ControlReply, ControlReply> {
        let AddOnion { request, echo, .. } = AddOnion::parse(words, self.process)?;
        // The process connects to backends with the rights of its own user. A unix path, or a
        // symbolic link put there later, could therefore expose the admin socket as a backend. So
        // only a controller that has logged in with the cookie may give a path: a controller that
        // can read a private cookie file has the rights of the process's user already.
        let has_path = request.ports.iter().any(|(_, to)| matches!(to, OnionTarget::Unix(_)));
        if has_path && self.login.method != Some(LoginMethod::Cookie) {
            let text = match self.login.method {
                Some(LoginMethod::SharedCookie) => {
                    "Invalid VIRTPORT/TARGET: a unix socket needs a controller of RustBalance's \
                     own user, on the control port's socket file"
                }
                _ => "Invalid VIRTPORT/TARGET: a unix socket needs a login with the cookie",
            };
            return Err(ControlReply::line(512, text));
        }
        let is_detached = request.is_detached;
        let added = self.process.add(request).await.map_err(|error| match error {
            AddOnionError::Collision => ControlReply::line(550, "Onion address collision"),
            AddOnionError::Invalid(reason) => bad_arguments("ADD_ONION", reason),
            AddOnionError::Refused(reason) => {
                ControlReply::line(551, format_args!("Failed to add Onion Service: {reason}"))
            }
        })?;
        if !is_detached {
            self.owners.lock().insert(added.address, self.id);
        }
        Ok(echo.reply(&added))
    }

    /// Answer `DEL_ONION`. As in tor, configured services and other connections' services are
    /// reported as unknown.
    async fn delete_onion(&self, service_id: &str) -> ControlReply {
        let address = format!("{service_id}.onion").parse::<OnionAddress>().ok();
        let Some(address) = address.filter(|_| !service_id.contains('.')) else {
            return ControlReply::line(512, "Malformed Onion Service id");
        };
        let listed = self.process.added().into_iter().find(|service| service.address == address);
        if !listed.is_some_and(|service| service.is_detached || self.owns(&service)) {
            return ControlReply::line(552, "Unknown Onion Service id");
        }
        let removed = self.process.remove(address).await;
        if removed.is_ok() {
            self.owners.lock().retain(|owned, owner| (*owned, *owner) != (address, self.id));
        }
        reply_for(removed)
    }

    /// Answer `CLOSECIRCUIT`. Unknown flags are ignored, as in tor. `IfUnused` is refused rather
    /// than ignored: it asks to spare a circuit that has streams, and we would close that circuit.
    async fn close_circuit(&self, words: &[&str]) -> Result<ControlReply, ControlReply> {
        let (circuit, flags) = at_least_one("CLOSECIRCUIT", words)?;
        if flags.iter().any(|flag| flag.eq_ignore_ascii_case("IfUnused")) {
            return Err(ControlReply::line(552, "Unrecognized flag \"IfUnused\""));
        }
        let unknown = || ControlReply::line(552, format_args!("Unknown circuit \"{circuit}\""));
        match self.process.close_circuit(circuit.parse().map_err(|_| unknown())?).await {
            Ok(false) => Err(unknown()),
            closed => Ok(reply_for(closed.map(drop))),
        }
    }
}

fn reply_for(result: Result<(), impl std::error::Error>) -> ControlReply {
    result.map_or_else(|reason| ControlReply::line(551, reason), |()| ControlReply::ok())
}
