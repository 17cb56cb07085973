//! What systemd grants the service of the machine's CPUs: `CPUAffinity=`, `AllowedCPUs=` and
//! `CPUQuota=` of its unit. `tune` runs outside of that unit, often before it, so it reads the
//! unit's files (systemd.unit(5)).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::drop_ins::DropIns;
use super::value;

/// Where units and their drop-ins are, the strongest first.
const UNITS: [&str; 7] = [
    "/etc/systemd/system.control",
    "/run/systemd/system.control",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// Where the manager's `system.conf` and its drop-ins are, the strongest first.
const MANAGER: [&str; 4] =
    ["/etc/systemd", "/run/systemd", "/usr/local/lib/systemd", "/usr/lib/systemd"];

/// The CPUs of a unit. An empty set restricts nothing.
#[derive(Debug, Default)]
pub(super) struct UnitCpus {
    affinity: BTreeSet<u16>,
    cpuset: BTreeSet<u16>,
    /// `CPUQuota=`, in CPUs.
    pub(super) quota: Option<f64>,
}

impl UnitCpus {
    /// Those of the unit that runs a configuration file: `rustbalance@NAME.service` for
    /// `/etc/rustbalance/NAME.toml`, and else `rustbalance.service`.
    pub(super) fn read(files: &mut DropIns<'_>, configuration: Option<&Path>) -> UnitCpus {
        let is_installed =
            |file: &&Path| file.parent().is_some_and(|it| it.ends_with("etc/rustbalance"));
        let instance =
            configuration.filter(is_installed).and_then(|file| file.file_stem()?.to_str());
        let names = match instance {
            None | Some("rustbalance") => vec!["rustbalance.service".to_owned()],
            Some(name) => {
                vec![format!("rustbalance@{name}.service"), "rustbalance@.service".into()]
            }
        };
        let mut unit = UnitCpus::of(files, &UNITS, &names, "[Service]");
        if unit.affinity.is_empty() {
            let manager = UnitCpus::of(files, &MANAGER, &["system.conf".to_owned()], "[Manager]");
            unit.affinity = manager.affinity;
        }
        unit
    }

    /// Those of `online` that the service may use. A restriction that leaves none has no effect.
    pub(super) fn allowed(&self, online: &BTreeSet<u16>) -> BTreeSet<u16> {
        [&self.cpuset, &self.affinity].into_iter().fold(online.clone(), |allowed, restriction| {
            if allowed.is_disjoint(restriction) { allowed } else { &allowed & restriction }
        })
    }

    /// What a section says in the first file with one of `names`, and in the drop-ins of all.
    fn of(
        files: &mut DropIns<'_>,
        directories: &[&str],
        names: &[String],
        section: &str,
    ) -> UnitCpus {
        let paths = |ending: &str| {
            let named = |name| directories.iter().map(move |it| format!("{it}/{name}{ending}"));
            names.iter().flat_map(named).map(PathBuf::from).collect::<Vec<_>>()
        };
        let mut texts = Vec::from_iter(paths("").iter().find_map(|path| files.text(path)));
        let drop_ins = files.files(&paths(".d"));
        texts.extend(drop_ins.iter().filter_map(|path| files.text(path)));
        let mut cpus = UnitCpus::default();
        for text in texts {
            let mut is_inside = false;
            for line in text.replace("\\\n", " ").lines().map(str::trim) {
                match line.split_once('=') {
                    Some((key, value)) if is_inside => cpus.assign(key.trim(), value.trim()),
                    None if line.starts_with('[') => is_inside = line == section,
                    _ => {}
                }
            }
        }
        cpus
    }

    /// Take a line. Lists add up, and an empty value resets.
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
        set.extend(value::list(&text.replace([' ', '\t'], ",")).unwrap_or_default());
    }
}
