//! The steps that concern a whole machine: its cluster, its package, its backup and its loss.

use kit::{Json as _, free_address};

use super::configuration::{Configuration, Service};
use super::operator::{Backup, Model, Served, Walk, shows};

const POSTRM: &str = include_str!("../../../packaging/debian/postrm");

impl Walk {
    /// Founds a cluster, after a restart with the table `[cluster]` if the process lacks it.
    pub(super) fn init(&mut self) -> Option<bool> {
        if self.status()["cluster"].is_null() {
            self.edit(self.configuration().edited(&["cluster-table", "on"], 0)?);
            self.perform("restart");
        }
        // A running node stays in its cluster even if the operator has deleted `cluster.json`.
        if self.status()["cluster"]["id"].is_string() {
            return None;
        }
        let is_done = self.ask("cluster init")?.code == 0;
        self.model.is_member |= is_done;
        Some(is_done)
    }

    /// Lets a second machine join, which gets the keys of all services.
    pub(super) fn join(&mut self) -> Option<bool> {
        let served = self.served();
        let mut configuration = self.editions[self.started_with].clone();
        let is_node = self.model.is_member && configuration.has_cluster;
        let are_plain = served.iter().all(|one| one.is_open() && !one.is_sealed());
        if !is_node || !are_plain || self.other_node.is_some() {
            return None;
        }
        let process = self.process.as_ref()?;
        let table = |one: &Served| Service { key: Some("cluster".into()), ..one.table.clone() };
        configuration.services = served.iter().map(table).collect();
        let settings = configuration.settings(self.edition, &self.sockets);
        let settings = settings.set("cluster.name", "second").set("cluster.listen", free_address());
        let other = settings.start_offline();
        process.try_admit(&other, "--grant master").ok()?;
        let serves_all = || {
            let status = other.status();
            let theirs = status["services"].list();
            served.iter().all(|one| theirs.iter().any(|their| their["onion"].text() == one.onion))
        };
        if !shows(serves_all) {
            self.report(3, "`cluster join` leaves an address out", other.log());
        }
        self.other_node = Some(other);
        Some(true)
    }

    pub(super) fn leave(&mut self) -> Option<bool> {
        let was_node = !self.status()["cluster"].is_null() && self.model.is_member;
        let answer = self.ask("cluster leave").filter(|_| was_node)?;
        // One that fails may still have gone far enough.
        self.end_membership();
        Some(self.judge(&answer, "`cluster leave` leaves a sealed key open", |_, one| {
            one.is_sealed() && one.is_open()
        }))
    }

    pub(super) fn end_membership(&mut self) {
        self.other_node = None;
        self.model.is_member = false;
        for address in self.model.addresses.values_mut() {
            address.is_of_cluster = false;
        }
    }

    /// Purges the package by its own script, and installs it again.
    pub(super) fn purge(&mut self) -> bool {
        self.stop();
        let script = POSTRM.replace("/var/lib/rustbalance", "./state");
        let script = script.replace("/etc/rustbalance", ".");
        assert!(!script.contains("/var/") && !script.contains("/etc/"), "it leaves the place");
        self.place.shell(&format!("set -- purge\n{script}"));
        self.write(Configuration::of_package(self.editions.len()));
        true
    }

    pub(super) fn back_up(&mut self) -> bool {
        let file = self.outside.name(&format!("{}.tar", self.steps));
        let answer = self.place.run(["backup", file.as_str()]);
        let is_done = self.judge(&answer, "`backup` misses a key", |walk, one| {
            one.edition == walk.edition && !walk.key_path(&one.table).exists()
        });
        if is_done {
            let services = &self.configuration().services;
            let mut model = self.model.clone();
            model.keys.retain(|path, _| {
                path.starts_with(self.place.path("state"))
                    || services.iter().any(|service| self.key_path(service) == *path)
            });
            self.backup = Some(Backup { file, model, edition: self.edition });
        }
        is_done
    }

    /// Loses all machines, and installs the package on a new one.
    pub(super) fn lose(&mut self) -> bool {
        self.process = None;
        self.other_node = None;
        self.place.shell("rm -rf state keys");
        self.model = Model::default();
        self.write(Configuration::of_package(self.editions.len()));
        true
    }

    pub(super) fn restore(&mut self) -> Option<bool> {
        let backup = self.backup.clone()?;
        self.stop();
        let is_empty = !self.place.has("state") && !self.place.has("keys");
        if is_empty {
            // A restore would replace the package's file, but ours differs from that.
            self.place.remove("rustbalance.toml");
        }
        let file = self.place.name("rustbalance.toml");
        let answer =
            self.place.rustbalance(["restore", backup.file.as_str(), "--config", file.as_str()]);
        if answer.code != 0 {
            if is_empty {
                self.report(1, "a backup does not restore on a new machine", answer.err);
            }
            return Some(false);
        }
        let expected = self.editions[backup.edition].settings(backup.edition, &self.sockets);
        if self.place.read("rustbalance.toml") != expected.to_string() {
            self.report(3, "`restore` leaves another configuration", answer.out);
        } else if !is_empty && backup.edition != self.edition {
            self.report(1, "`restore` replaces an edited configuration", answer.out);
        }
        self.edition = backup.edition;
        if is_empty {
            self.model = backup.model;
        } else {
            self.add_missing_files(backup.model);
        }
        Some(true)
    }

    /// Follows a restore on a machine in use, which can only have added the files that it lacked.
    fn add_missing_files(&mut self, earlier: Model) {
        for (path, key) in earlier.keys {
            self.model.keys.entry(path).or_insert(key);
        }
        for (onion, address) in earlier.addresses {
            self.model.addresses.entry(onion).or_default().allowed.extend(address.allowed);
        }
    }
}
