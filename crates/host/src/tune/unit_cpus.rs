//! Finds out which CPUs, and how much CPU time, systemd allows RustBalance's service:
//! `CPUAffinity=`, `AllowedCPUs=` and `CPUQuota=` of its unit. `rustbalance tune` does not run
//! inside that unit, and often runs before the unit starts, so it reads the unit's files
//! (systemd.unit(5)).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::drop_ins::DropIns;
use crate::topology::parse_list;

/// The directories of units and their drop-ins, by priority, highest first.
const UNIT_DIRECTORIES: [&str; 7] = [
    "/etc/systemd/system.control",
    "/run/systemd/system.control",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The directories of systemd's own `system.conf` and its drop-ins, by priority, highest first.
const SYSTEM_CONF_DIRECTORIES: [&str; 4] =
    ["/etc/systemd", "/run/systemd", "/usr/local/lib/systemd", "/usr/lib/systemd"];

/// The CPU restrictions of a unit. An empty set restricts nothing.
#[derive(Debug, Default)]
pub(super) struct UnitCpus {
    /// `CPUAffinity=`.
    affinity: BTreeSet<u16>,
    /// `AllowedCPUs=`.
    cpuset: BTreeSet<u16>,
    /// `CPUQuota=`, in CPUs.
    pub(super) quota: Option<f64>,
}

impl UnitCpus {
    /// Reads the restrictions of the unit that runs the file `configuration`. That unit is
    /// `rustbalance@NAME.service` for `/etc/rustbalance/NAME.toml`, and otherwise
    /// `rustbalance.service`. A unit without `CPUAffinity=` gets the default from `system.conf`.
    pub(super) fn read(files: &mut DropIns<'_>, configuration: Option<&Path>) -> UnitCpus {
        let is_installed =
            |file: &&Path| file.parent().is_some_and(|dir| dir.ends_with("etc/rustbalance"));
        let instance =
            configuration.filter(is_installed).and_then(|file| file.file_stem()?.to_str());
        let names = match instance {
            None | Some("rustbalance") => vec!["rustbalance.service".to_owned()],
            Some(name) => {
                vec![format!("rustbalance@{name}.service"), "rustbalance@.service".into()]
            }
        };
        let mut unit = UnitCpus::read_section(files, &UNIT_DIRECTORIES, &names, "[Service]");
        if unit.affinity.is_empty() {
            let names = ["system.conf".to_owned()];
            let defaults =
                UnitCpus::read_section(files, &SYSTEM_CONF_DIRECTORIES, &names, "[Manager]");
            unit.affinity = defaults.affinity;
        }
        unit
    }

    /// Returns the `online` CPUs that the service may use. A restriction that would leave no CPU is
    /// ignored.
    pub(super) fn allowed(&self, online: &BTreeSet<u16>) -> BTreeSet<u16> {
        [&self.cpuset, &self.affinity].into_iter().fold(online.clone(), |allowed, restriction| {
            if allowed.is_disjoint(restriction) { allowed } else { &allowed & restriction }
        })
    }

    /// Reads the restrictions in `section`. `names` are file names to look for in `directories`.
    /// Reads the first such file that exists, and then the drop-ins of all `names`.
    fn read_section(
        files: &mut DropIns<'_>,
        directories: &[&str],
        names: &[String],
        section: &str,
    ) -> UnitCpus {
        let paths = |suffix: &str| {
            let paths_of =
                |name| directories.iter().map(move |dir| format!("{dir}/{name}{suffix}"));
            names.iter().flat_map(paths_of).map(PathBuf::from).collect::<Vec<_>>()
        };
        let mut texts = Vec::from_iter(paths("").iter().find_map(|path| files.read_text(path)));
        let drop_ins = files.conf_files(&paths(".d"));
        texts.extend(drop_ins.iter().filter_map(|path| files.read_text(path)));
        let mut cpus = UnitCpus::default();
        for text in texts {
            let mut is_in_section = false;
            for line in text.replace("\\\n", " ").lines().map(str::trim) {
                match line.split_once('=') {
                    Some((key, value)) if is_in_section => cpus.assign(key.trim(), value.trim()),
                    None if line.starts_with('[') => is_in_section = line == section,
                    _ => {}
                }
            }
        }
        cpus
    }

    /// Applies the line `key=text`. As in systemd, a CPU list is added to the earlier lists, and an
    /// empty value resets the setting.
    fn assign(&mut self, key: &str, text: &str) {
        let set = match key {
            "CPUAffinity" => &mut self.affinity,
            "AllowedCPUs" => &mut self.cpuset,
            "CPUQuota" => {
                let percent = text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
                self.quota = percent.map(|percent| percent / 100.0);
                return;
            }
            _ => return,
        };
        if text.is_empty() {
            set.clear();
        }
        set.extend(parse_list(&text.replace([' ', '\t'], ",")).unwrap_or_default());
    }
}
