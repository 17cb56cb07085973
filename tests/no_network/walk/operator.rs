//! One machine with its operator, who performs the steps of a script and remembers what has been
//! asked for. A step that does not fit the state does nothing, so any part of a script is a script.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use kit::{Answer, Json as _, Place, Process, Value, Words, wait_until};

use super::configuration::{Configuration, FIRST_EDITION_PORT, Route, Service, Sockets};
use crate::common::CLIENT;

/// As the first step, it puts the machine into a directory with a space and a `$` in its name.
pub(super) const ODD_PATH: &str = "odd-path";
/// The client whose file the operator puts into a directory.
pub(super) const CLIENT_BY_FILE: &str = "carol";
/// Longest time for the status or the log to show what a command has already done.
const SHOWN_SECONDS_MAX: u64 = 10;

pub(super) struct Walk {
    pub(super) process: Option<Process>,
    /// A second machine, which has joined this one's cluster.
    pub(super) other_node: Option<Process>,
    pub(super) place: Place,
    /// Has the machine's directory, and all that outlasts the machine.
    pub(super) outside: Place,
    pub(super) sockets: Sockets,
    pub(super) editions: Vec<Configuration>,
    /// The edition on the disk.
    pub(super) edition: usize,
    /// The edition with which the process has started.
    pub(super) started_with: usize,
    /// Whether the file was edited after the last start or reload.
    pub(super) is_edited: bool,
    /// Whether the last step was a `check` that has passed.
    pub(super) is_checked: bool,
    /// The refusal of the last step.
    pub(super) refusal: Option<Refusal>,
    pub(super) model: Model,
    pub(super) backup: Option<Backup>,
    /// The number of steps so far, with the current one.
    pub(super) steps: usize,
    pub(super) findings: Vec<Finding>,
    /// Whether a finding has parted the machine from the model, so that more would only follow.
    pub(super) has_ended: bool,
}

/// All that the operator may rely on.
#[derive(Clone, Default)]
pub(super) struct Model {
    pub(super) keys: BTreeMap<PathBuf, Key>,
    pub(super) addresses: BTreeMap<String, Address>,
    /// The address of each service that has been served, by [`Service::id`].
    pub(super) onions: BTreeMap<usize, String>,
    /// The directories that have got the file of [`CLIENT_BY_FILE`].
    pub(super) directories_with_file: BTreeSet<String>,
    pub(super) is_member: bool,
}

/// A key file from which an address has been served.
#[derive(Clone)]
pub(super) struct Key {
    pub(super) onion: String,
    pub(super) bytes: Vec<u8>,
    /// The word for the passphrase that has sealed it.
    pub(super) passphrase: Option<String>,
}

/// The protections with which an address was last served.
#[derive(Clone, Default)]
pub(super) struct Address {
    pub(super) is_private: bool,
    pub(super) route: Route,
    pub(super) is_sealed: bool,
    pub(super) is_of_cluster: bool,
    pub(super) is_in_maintenance: bool,
    /// The clients that it may admit.
    pub(super) allowed: BTreeSet<String>,
    /// The directories whose file of [`CLIENT_BY_FILE`] a removal has overruled.
    pub(super) overruled: BTreeSet<String>,
    /// The clients that it has to admit while it keeps `directory`.
    pub(super) required: BTreeSet<String>,
    pub(super) directory: Option<String>,
}

#[derive(Clone)]
pub(super) struct Backup {
    pub(super) file: String,
    pub(super) model: Model,
    pub(super) edition: usize,
}

pub(super) struct Refusal {
    /// The step that was refused, wholly or for some service.
    pub(super) step: &'static str,
    pub(super) reasons: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Finding {
    /// The promise and the way in which it is broken, without anything that varies.
    pub(super) kind: String,
    pub(super) detail: String,
    /// The number of steps that have led to it.
    pub(super) steps: usize,
}

/// A service of the running process.
pub(super) struct Served {
    pub(super) table: Service,
    pub(super) edition: usize,
    pub(super) onion: String,
    pub(super) status: Value,
}

impl Served {
    pub(super) fn is_open(&self) -> bool {
        self.status["vault"]["state"] == "open"
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.status["key_on_disk"] == "sealed"
    }
}

impl Walk {
    /// Returns a machine with one service, which has not been started yet.
    pub(super) fn new(has_odd_path: bool) -> Walk {
        let outside = Place::new();
        // A shell that splits this name gets no path outside of the test's directories.
        let directory = if has_odd_path { "a b$c" } else { "plain" };
        outside.directory(directory);
        outside.directory("bin");
        outside.link(kit::binary(), "bin/rustbalance");
        let mut walk = Walk {
            process: None,
            other_node: None,
            place: Place::below(&outside.path(directory)),
            outside,
            sockets: Sockets::new(),
            editions: Vec::new(),
            edition: 0,
            started_with: 0,
            is_edited: false,
            is_checked: false,
            refusal: None,
            model: Model::default(),
            backup: None,
            steps: 0,
            findings: Vec::new(),
            has_ended: false,
        };
        walk.write(Configuration::first());
        walk
    }

    /// Performs a step and checks the promises. Returns whether the step has taken effect.
    pub(super) fn step(&mut self, step: &str) -> bool {
        self.steps += 1;
        let result = catch_unwind(AssertUnwindSafe(|| self.perform_and_check(step)));
        result.unwrap_or_else(|panic| {
            let kind = "a step cannot be completed".to_owned();
            let detail = panic.downcast_ref::<String>().cloned().unwrap_or_default();
            self.findings.push(Finding { kind, detail, steps: self.steps });
            self.has_ended = true;
            false
        })
    }

    fn perform_and_check(&mut self, step: &str) -> bool {
        let refusal = self.refusal.take();
        let was_checked = std::mem::take(&mut self.is_checked);
        if let Some(new) = self.configuration().edited(&step.words(), self.editions.len()) {
            return self.edit(new);
        }
        let is_effective = match step {
            "follow" => refusal.is_some_and(|refusal| self.follow(&refusal)),
            _ => self.perform(step),
        };
        if was_checked
            && step == "restart"
            && let Some(refusal) = &self.refusal
        {
            let reasons = refusal.reasons.join("\n");
            self.report(3, "`check` passes what a start refuses", reasons);
        }
        self.check_promises();
        is_effective
    }

    /// Performs a step that is no edit.
    pub(super) fn perform(&mut self, step: &str) -> bool {
        let outcome = match *step.words() {
            ["check"] => Some(self.check()),
            ["restart"] => Some(self.keeping_addresses("a start", Walk::restart)),
            ["reload"] => self.keeping_addresses("a reload", |walk| walk.reload(false)),
            ["journal-reload"] => self.keeping_addresses("a reload", |walk| walk.reload(true)),
            ["upgrade"] => self.keeping_addresses("an upgrade", Walk::upgrade),
            ["kill"] => self.kill(),
            ["client-add", client, name] => self.add_client(client, name),
            ["client-remove", client, name] => self.remove_client(client, name),
            ["client-file", directory] => Some(self.put_client_file(directory)),
            [state @ ("maintenance" | "ready"), name] => self.set_backend(state, name),
            ["seal", passphrase] => self.seal(passphrase),
            ["unlock", passphrase] => self.unlock(passphrase),
            ["lock"] => self.lock(),
            ["wipe"] => self.wipe(),
            ["import", form, name] => self.import(form, name),
            ["init"] => self.init(),
            ["join"] => self.join(),
            ["leave"] => self.leave(),
            ["purge"] => Some(self.purge()),
            ["backup"] => Some(self.back_up()),
            ["lose"] => Some(self.lose()),
            ["restore"] => self.restore(),
            _ => None,
        };
        outcome == Some(true)
    }

    /// Notes a broken promise, once for each kind.
    pub(super) fn report(&mut self, promise: u8, kind: &str, detail: impl Display) {
        let kind = format!("promise {promise}: {kind}");
        if self.findings.iter().all(|finding| finding.kind != kind) {
            self.findings.push(Finding { kind, detail: detail.to_string(), steps: self.steps });
        }
        self.has_ended |= promise <= 2;
    }

    /// Returns the configuration on the disk.
    pub(super) fn configuration(&self) -> &Configuration {
        &self.editions[self.edition]
    }

    /// Writes a configuration if it differs, and returns whether it does.
    pub(super) fn edit(&mut self, new: Configuration) -> bool {
        let differs = new != *self.configuration();
        if differs {
            self.write(new);
        }
        differs
    }

    pub(super) fn write(&mut self, new: Configuration) {
        self.edition = self.editions.len();
        self.place.configure(new.settings(self.edition, &self.sockets));
        self.editions.push(new);
        self.is_edited = true;
    }

    pub(super) fn key_path(&self, service: &Service) -> PathBuf {
        self.place.path(&service.key_file())
    }

    /// Returns the status, or null if no process answers.
    pub(super) fn status(&self) -> Value {
        self.process.as_ref().and_then(Process::try_status).unwrap_or_default()
    }

    /// Returns the services of the process, without those that a reload has removed.
    pub(super) fn served(&self) -> Vec<Served> {
        let read = |status: &Value| {
            let port = status["backends"].each("virtual").into_iter().max()?;
            let edition = usize::try_from(port).ok()?.checked_sub(FIRST_EDITION_PORT)?;
            let table = self.editions[edition].service(status["name"].text())?.clone();
            let onion = status["onion"].text().to_owned();
            Some(Served { table, edition, onion, status: status.clone() })
        };
        let status = self.status();
        let all = status["services"].as_array().into_iter().flatten();
        let mut served = Vec::from_iter(all.filter_map(read));
        let newest = served.iter().map(|one| one.edition).max();
        served.retain(|one| Some(one.edition) == newest);
        served
    }

    pub(super) fn served_as(&self, name: &str) -> Option<Served> {
        self.served().into_iter().find(|one| one.table.name == name)
    }

    /// Runs a command for the process, if there is one.
    pub(super) fn ask(&self, arguments: impl Words) -> Option<Answer> {
        Some(self.process.as_ref()?.run(arguments))
    }

    pub(super) fn address(&mut self, served: &Served) -> &mut Address {
        self.model.addresses.entry(served.onion.clone()).or_default()
    }

    fn add_client(&mut self, client: &str, name: &str) -> Option<bool> {
        let served = self.served_as(name)?;
        let is_done = self.ask(["client", "add", client, "--service", name])?.code == 0;
        let address = self.address(&served);
        address.allowed.insert(client.to_owned());
        if is_done {
            address.required.insert(client.to_owned());
        }
        Some(is_done)
    }

    fn remove_client(&mut self, client: &str, name: &str) -> Option<bool> {
        let served = self.served_as(name)?;
        let directory = served.table.directory()?;
        let is_done = self.ask(["client", "remove", client, "--service", name])?.code == 0;
        let address = self.address(&served);
        let was_admitted = address.required.remove(client);
        if is_done {
            address.allowed.remove(client);
        }
        if is_done && was_admitted && client == CLIENT_BY_FILE {
            address.overruled.insert(directory.to_owned());
        }
        Some(is_done)
    }

    fn put_client_file(&mut self, directory: &str) -> bool {
        let file = format!("state/{directory}/{CLIENT_BY_FILE}.auth");
        if self.place.has(&file) {
            return false;
        }
        self.place.write_private(&file, CLIENT);
        self.model.directories_with_file.insert(directory.to_owned());
        for address in self.model.addresses.values_mut() {
            address.overruled.remove(directory);
        }
        self.is_edited = true;
        true
    }

    fn set_backend(&mut self, state: &str, name: &str) -> Option<bool> {
        let served = self.served_as(name)?;
        let backend = self.sockets.backend.as_str();
        let is_done = self.ask(["backend", state, backend, "--service", name])?.code == 0;
        if is_done {
            self.address(&served).is_in_maintenance = state == "maintenance";
        }
        Some(is_done)
    }
}

/// Returns whether a condition holds, now or soon. Only a broken promise makes this wait long.
pub(super) fn shows(mut condition: impl FnMut() -> bool) -> bool {
    wait_until("it shows", SHOWN_SECONDS_MAX, || condition().then_some(())).is_ok()
}
