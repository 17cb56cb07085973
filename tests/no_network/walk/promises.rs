//! Compares the disk, the status and the log with the model after each step, and then has the model
//! remember how each address is served. A step checks the meaning of its own exit status itself.

use std::collections::BTreeSet;

use kit::Json as _;

use super::configuration::{Access, Service};
use super::operator::{CLIENT_BY_FILE, Key, Served, Walk, shows};

/// The length of an onion address without `.onion`.
const ADDRESS_CHARS: usize = 56;

impl Walk {
    pub(super) fn check_promises(&mut self) {
        self.check_key_files();
        let logs =
            String::from_iter(self.process.iter().chain(&self.other_node).map(|one| one.log()));
        self.check_log("the log", &logs);
        if self.process.take_if(|process| process.ended().is_some()).is_some() {
            self.report(1, "the process ends unasked", logs);
        }
        if self.process.is_none() {
            return;
        }
        let served = self.served();
        for one in &served {
            self.check_address(one);
            self.check_privacy(one);
            self.check_clients(one);
            self.check_route(one);
            self.check_sealing(one);
            self.check_membership(one);
            self.check_maintenance(one);
        }
        for (onion, address) in &mut self.model.addresses {
            if served.iter().all(|one| one.onion != *onion) {
                address.is_in_maintenance = false;
                address.required.clear();
            }
        }
    }

    pub(super) fn check_log(&mut self, name: &str, text: &str) {
        let has_address = |line: &&str| {
            let mut runs = line.split(|letter: char| !matches!(letter, 'a'..='z' | '2'..='7'));
            runs.any(|run| run.len() >= ADDRESS_CHARS)
        };
        if let Some(line) = text.lines().find(has_address) {
            self.report(4, &format!("an onion address is in {name}"), line);
        }
    }

    /// Applies the configuration by `apply`, which must not make a key for a service that has had
    /// an address, unless another service keeps that address.
    pub(super) fn keeping_addresses<T>(
        &mut self,
        name: &str,
        apply: impl FnOnce(&mut Walk) -> T,
    ) -> T {
        let services = self.configuration().services.clone();
        let onion_on_disk = |service: &Service| {
            self.model.keys.get(&self.key_path(service)).map(|key| key.onion.clone())
        };
        let kept = Vec::from_iter(services.iter().map(onion_on_disk));
        let mut at_risk = Vec::new();
        for (service, on_disk) in services.iter().zip(&kept) {
            let had = self.model.onions.get(&service.id).cloned();
            if self.key_path(service).exists() {
                // The operator has given it this key.
                if had != *on_disk {
                    self.model.onions.remove(&service.id);
                }
            } else if had.is_some() && !kept.contains(&had) {
                at_risk.push(service);
            }
        }
        let result = apply(self);
        if let Some(service) = at_risk.iter().find(|service| self.key_path(service).exists()) {
            self.report(1, &format!("{name} gives a service a new address"), &service.name);
        }
        result
    }

    fn check_key_files(&mut self) {
        for (path, key) in self.model.keys.clone() {
            match std::fs::read(&path) {
                Ok(bytes) if bytes == key.bytes => {}
                Ok(_) => self.report(1, "a key file is overwritten", path.display()),
                Err(_) => self.report(1, "a key file is gone", path.display()),
            }
        }
    }

    fn check_address(&mut self, served: &Served) {
        self.model.onions.retain(|_, onion| *onion != served.onion);
        self.model.onions.insert(served.table.id, served.onion.clone());
        // The file of a wiped service may already hold the next key.
        if !served.is_open() {
            return;
        }
        let path = self.key_path(&served.table);
        let Ok(bytes) = std::fs::read(&path) else {
            return self.report(1, "an address is served without its key file", path.display());
        };
        let new = Key { onion: served.onion.clone(), bytes, passphrase: None };
        if self.model.keys.entry(path).or_insert(new).onion != served.onion {
            self.report(1, "a service has another address than its key", &served.table.name);
        }
    }

    // A locked service is not published. So it can give a protection up, but not gain or lose one.

    fn check_privacy(&mut self, served: &Served) {
        let address = self.address(served);
        if served.table.access == Access::Public {
            address.is_private = false;
        } else if served.is_open() {
            address.is_private |= served.table.directory().is_some();
            let is_private = address.is_private;
            let name = &served.table.name;
            let has_clients =
                || self.served_as(name).is_some_and(|now| !now.status["clients"].is_null());
            if is_private && !shows(has_clients) {
                self.report(2, "a private address is served to everybody", name);
            }
        }
    }

    fn check_clients(&mut self, served: &Served) {
        let directory = served.table.directory();
        let has_file =
            directory.is_some_and(|name| self.model.directories_with_file.contains(name));
        let address = self.address(served);
        if address.directory.as_deref() != directory {
            address.directory = directory.map(str::to_owned);
            address.required.clear();
        }
        let Some(directory) = directory.filter(|_| served.is_open()) else { return };
        let mut allowed = address.allowed.clone();
        if has_file && !address.overruled.contains(directory) {
            allowed.insert(CLIENT_BY_FILE.to_owned());
        }
        let required = address.required.clone();
        let name = &served.table.name;
        let mut admitted = BTreeSet::new();
        shows(|| {
            admitted = self.clients_of(name);
            admitted.is_subset(&allowed) && admitted.is_superset(&required)
        });
        if let Some(client) = admitted.difference(&allowed).next() {
            let detail = format!("{name} admits {client}");
            self.report(2, "a service admits a client that is removed, or another's", detail);
        }
        if let Some(client) = required.difference(&admitted).next() {
            self.report(3, "a client loses its access unasked", format!("{name} lacks {client}"));
        }
        let address = self.address(served);
        address.allowed.extend(admitted.iter().cloned());
        address.required = admitted;
    }

    fn clients_of(&self, name: &str) -> BTreeSet<String> {
        // Most services have none, and the status is cheaper than a command.
        if self.served_as(name).is_none_or(|now| now.status["clients"]["count"] == 0) {
            return BTreeSet::new();
        }
        let answer = self.ask(["client", "list", "--json", "--service", name]);
        let clients = answer.expect("a process serves the service").json();
        clients.list().iter().map(|client| client["name"].text().to_owned()).collect()
    }

    fn check_route(&mut self, served: &Served) {
        let route = self.editions[self.started_with].route();
        let is_allowed = self.editions[served.edition].has_direct_links;
        let address = self.address(served);
        let before = address.route;
        let is_weaker = route < before;
        if served.is_open() || (is_weaker && is_allowed) {
            address.route = route;
        }
        if served.is_open() && is_weaker && !is_allowed {
            let detail = format!("{} has the route {route:?}", served.table.name);
            self.report(2, &format!("an address loses the route {before:?}"), detail);
        }
    }

    fn check_sealing(&mut self, served: &Served) {
        if !served.is_open() {
            return;
        }
        let was_sealed = std::mem::replace(&mut self.address(served).is_sealed, served.is_sealed());
        let is_warning = |line: &str| line.contains("\"WARN\"") && line.contains("seal");
        let warns = || self.process.iter().any(|process| process.err().lines().any(is_warning));
        if was_sealed && !served.is_sealed() && !shows(warns) {
            self.report(2, "a sealed key gives way to a plain one in silence", &served.table.name);
        }
    }

    fn check_membership(&mut self, served: &Served) {
        if !self.model.is_member || !served.is_open() {
            return;
        }
        let has_cluster = self.editions[self.started_with].has_cluster;
        let address = self.address(served);
        address.is_of_cluster |= has_cluster;
        let is_of_cluster = address.is_of_cluster;
        // A node that waits for the others publishes nothing, and need not be in the cluster yet.
        let is_node =
            || !self.status()["cluster"].is_null() && self.place.has("state/cluster.json");
        if is_of_cluster && !(has_cluster && shows(is_node)) {
            self.report(2, "a node serves its cluster's address alone", &served.table.name);
        }
    }

    fn check_maintenance(&mut self, served: &Served) {
        let address = self.address(served);
        address.is_in_maintenance &= served.table.has_backend;
        let is_expected = address.is_in_maintenance;
        let name = &served.table.name;
        let is_shown = || {
            self.served_as(name).is_some_and(|now| {
                now.status["backends"].list().iter().any(|one| one["state"] == "maintenance")
            })
        };
        if is_expected && !shows(is_shown) {
            self.report(2, "a backend's maintenance ends unasked", name);
        }
    }
}
