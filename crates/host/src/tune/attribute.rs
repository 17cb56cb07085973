//! Finds, reads and writes the attributes of a tuning setting. A *setting* is an entry of the
//! tuning profile. An *attribute* is one place on the machine that holds the setting's value: a
//! file in `/proc` or `/sys`, an ethtool parameter, and so on. A setting may have many attributes,
//! for example one file for each interrupt of a network card.
//!
//! Some wanted values are computed from two sets of CPUs. `Machine::own_cpus` are the CPUs that
//! RustBalance uses. `Card::cpus` are the CPUs that should handle a network card's interrupts.
//!
//! The module `plan` reads attributes, and the module `change` writes them.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use nix::sys::statvfs::{FsFlags, statvfs};
use rustbalance_types::no_follow;

use super::machine::{Card, Machine};
use super::profile::{Setting, SettingKind};
use super::value::{Notation, Value, list_text};

/// The systemd drop-in that keeps irqbalance off RustBalance's CPUs. It is below `/run`, so it
/// lasts until the next reboot (systemd.unit(5)).
const IRQBALANCE_DROP_IN: &str = "/run/systemd/system/irqbalance.service.d/60-rustbalance.conf";
/// The text of that drop-in, up to the list of CPUs.
const DROP_IN_PREFIX: &str = "[Service]\nEnvironment=IRQBALANCE_BANNED_CPULIST=";

const IRQBALANCE_PROCESS: &str = "irqbalance";

/// A place on the machine that holds one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Attribute {
    /// A file in `/proc` or `/sys`, by its path.
    File(String),
    /// The list of CPUs to which irqbalance must not assign interrupts.
    Irqbalance,
    /// The numeric parameter `name` of a network card. `show` and `set` are the options of
    /// ethtool(8) that show and set it, such as `g` and `G`.
    Card { card: String, show: char, set: char, name: String },
    /// A parameter of the kernel's command line.
    Boot(String),
    /// A resource limit of this process, by its name in /proc/PID/limits.
    Limit(&'static str),
}

/// An attribute, and the value that the profile wants there.
#[derive(Clone, Debug)]
pub(super) struct WantedValue {
    pub(super) attribute: Attribute,
    pub(super) value: Value,
}

/// Returns all attributes that `setting` can have on `machine`, including those for which no value
/// is wanted.
pub(super) fn all_attributes(setting: &Setting, machine: &Machine) -> Vec<Attribute> {
    let files = |card: &Card| files_of(card, setting.kind).into_iter().map(Attribute::File);
    let parameter = |show: char, set: char| {
        let cards = machine.cards().into_iter();
        let name = &setting.name;
        cards
            .map(|card| Attribute::Card { card: card.name, show, set, name: name.clone() })
            .collect()
    };
    match setting.kind {
        SettingKind::Sysctl | SettingKind::Listeners => {
            vec![Attribute::File(format!("/proc/sys/{}", setting.name.replace('.', "/")))]
        }
        SettingKind::File => expand_wildcard(&setting.file, machine),
        SettingKind::Limit if setting.name == "LimitMEMLOCK" => {
            vec![Attribute::Limit("Max locked memory")]
        }
        SettingKind::Limit => vec![Attribute::Limit("Max open files")],
        SettingKind::Boot => vec![Attribute::Boot(setting.name.clone())],
        SettingKind::Irqbalance => vec![Attribute::Irqbalance],
        SettingKind::Ring => parameter('g', 'G'),
        SettingKind::Channels => parameter('l', 'L'),
        SettingKind::Interrupts
        | SettingKind::Receive
        | SettingKind::Transmit
        | SettingKind::Node => machine.cards().iter().flat_map(files).collect(),
    }
}

/// Returns the attributes of `setting` for which a value is wanted on `machine`, each with that
/// value.
pub(super) fn wanted_values(setting: &Setting, machine: &Machine) -> Vec<WantedValue> {
    let value = match setting.kind {
        SettingKind::Interrupts
        | SettingKind::Receive
        | SettingKind::Transmit
        | SettingKind::Node => {
            return wanted_card_values(setting.kind, machine);
        }
        SettingKind::Listeners => {
            (!machine.listener_ports.is_empty()).then(|| Value::Set(machine.listener_ports.clone()))
        }
        SettingKind::Irqbalance => {
            let interrupt_cpus: BTreeSet<u16> =
                machine.cards().into_iter().flat_map(|card| card.cpus).collect();
            let banned = &machine.own_cpus - &interrupt_cpus;
            let is_wanted = machine.has_spare_cpus() && !banned.is_empty();
            (is_wanted && machine.is_running(IRQBALANCE_PROCESS)).then_some(Value::Set(banned))
        }
        // Boot parameters name RustBalance's CPUs, provided that the machine also has other CPUs.
        SettingKind::Boot => machine.has_spare_cpus().then(|| Value::Set(machine.own_cpus.clone())),
        // A card should have one queue for each CPU that handles its interrupts.
        SettingKind::Channels => {
            let queues = |card: Card| Value::Numbers(vec![card.cpus.len() as u64]);
            let all = all_attributes(setting, machine).into_iter().zip(machine.cards());
            return all
                .map(|(attribute, card)| WantedValue { attribute, value: queues(card) })
                .collect();
        }
        SettingKind::Sysctl | SettingKind::File | SettingKind::Limit | SettingKind::Ring => {
            setting.value.clone()
        }
    };
    let Some(value) = value else { return Vec::new() };
    let wanted = |attribute| WantedValue { attribute, value: value.clone() };
    all_attributes(setting, machine).into_iter().map(wanted).collect()
}

/// Does the work of [`wanted_values`] for the settings that have files for each network card.
fn wanted_card_values(kind: SettingKind, machine: &Machine) -> Vec<WantedValue> {
    // A running irqbalance assigns the interrupts to CPUs itself.
    if kind == SettingKind::Interrupts && machine.is_running(IRQBALANCE_PROCESS) {
        return Vec::new();
    }
    let nodes = machine.own_numa_nodes();
    // The wanted CPUs or NUMA nodes for file number `file_index` of a card's `count` files. `None`
    // leaves the file as it is.
    let value = |card: &Card, file_index: usize, count: usize| match kind {
        // There is a file for each interrupt. The interrupts get the card's CPUs in turn.
        SettingKind::Interrupts => {
            Some([card.cpus[file_index.checked_rem(card.cpus.len())?]].into())
        }
        // There is a file for each receive queue. Packet steering is needed only if the card has
        // fewer queues than CPUs to handle them.
        SettingKind::Receive => {
            (count < card.cpus.len()).then(|| card.cpus.iter().copied().collect())
        }
        // There is a file for each transmit queue. All online CPUs are divided among the queues.
        SettingKind::Transmit => (count > 1).then(|| {
            let cpus = machine.cpus.iter().enumerate();
            cpus.filter(|(index, _)| index % count == file_index).map(|(_, cpu)| *cpu).collect()
        }),
        // `SettingKind::Node`: the card should be on a NUMA node that has CPUs of RustBalance.
        _ => nodes.clone(),
    };
    let mut wanted = Vec::new();
    for card in machine.cards() {
        let files = files_of(&card, kind);
        let count = files.len();
        wanted.extend(files.into_iter().enumerate().filter_map(|(file_index, path)| {
            let value = Value::Set(value(&card, file_index, count)?);
            Some(WantedValue { attribute: Attribute::File(path), value })
        }));
    }
    wanted
}

/// Returns the paths of the files that hold a setting of this `kind` for `card`.
fn files_of(card: &Card, kind: SettingKind) -> Vec<String> {
    let card_dir = format!("/sys/class/net/{}", card.name);
    let queues = |queues: &[String], file: &str| {
        queues.iter().map(|queue| format!("{card_dir}/queues/{queue}/{file}")).collect()
    };
    match kind {
        SettingKind::Interrupts => {
            let file = |number| format!("/proc/irq/{number}/smp_affinity_list");
            card.interrupts.iter().map(file).collect()
        }
        SettingKind::Receive => queues(&card.receive_queues, "rps_cpus"),
        SettingKind::Transmit => queues(&card.transmit_queues, "xps_cpus"),
        _ => vec![format!("{card_dir}/device/numa_node")],
    }
}

/// Expands the `*` in `path`, if any, to the existing files. If none matches, returns `path`
/// itself, so that the setting is reported as not available.
fn expand_wildcard(path: &str, machine: &Machine) -> Vec<Attribute> {
    let Some((before, after)) = path.split_once('*') else {
        return vec![Attribute::File(path.to_owned())];
    };
    let (directory, prefix) = before.rsplit_once('/').unwrap_or(("", before));
    let names =
        machine.list_directory(directory).into_iter().filter(|name| name.starts_with(prefix));
    let paths = names.map(|name| format!("{directory}/{name}{after}"));
    let found: Vec<Attribute> =
        paths.filter(|path| machine.path(path).exists()).map(Attribute::File).collect();
    if found.is_empty() { vec![Attribute::File(path.to_owned())] } else { found }
}

impl Attribute {
    /// Returns the name that identifies the attribute in reports, and in the file of saved original
    /// values.
    pub(super) fn name(&self) -> String {
        match self {
            Attribute::File(path) => path.clone(),
            Attribute::Irqbalance => IRQBALANCE_DROP_IN.to_owned(),
            Attribute::Card { card, set, name, .. } => {
                format!("ethtool -{set} {card} {name}")
            }
            Attribute::Boot(name) => format!("/proc/cmdline {name}"),
            Attribute::Limit(name) => format!("/proc/self/limits {name}"),
        }
    }

    /// Whether each network namespace has its own value of this attribute.
    pub(super) fn is_namespaced(&self) -> bool {
        matches!(self, Attribute::File(path) if path.starts_with("/proc/sys/net/"))
    }

    /// Whether a write may briefly take the network card's link down.
    pub(super) fn may_drop_link(&self) -> bool {
        matches!(self, Attribute::Card { .. })
    }

    /// Whether the attribute is a file without write permission for anyone, or on a read-only
    /// mount.
    pub(super) fn is_read_only(&self, machine: &Machine) -> bool {
        let Attribute::File(path) = self else { return false };
        let path = machine.path(path);
        let mode = std::fs::metadata(&path).map_or(0, |metadata| metadata.mode());
        let mount = statvfs(&path).map_or(FsFlags::empty(), |mount| mount.flags());
        mode & 0o222 == 0 || mount.contains(FsFlags::ST_RDONLY)
    }

    /// Returns the current value as text. For a network card's parameter, also returns the maximum
    /// that the card supports.
    ///
    /// # Errors
    /// If the attribute does not exist or cannot be read, or if ethtool fails.
    pub(super) fn read(&self, machine: &Machine) -> io::Result<(String, Option<u64>)> {
        let found = match self {
            Attribute::File(path) => machine.read(path)?,
            Attribute::Irqbalance => {
                let text = machine.try_read(IRQBALANCE_DROP_IN).unwrap_or_default();
                text.strip_prefix(DROP_IN_PREFIX).unwrap_or_default().to_owned()
            }
            Attribute::Card { card, show, name, .. } => {
                return card_parameter(machine, card, *show, name);
            }
            Attribute::Boot(name) => {
                let line = machine.read("/proc/cmdline")?;
                let mut words = line.split_whitespace().filter_map(|word| word.split_once('='));
                words.find(|(key, _)| key == name).map_or("", |(_, value)| value).to_owned()
            }
            Attribute::Limit(name) => {
                let text = machine.read("/proc/self/limits")?;
                let line = text.lines().find_map(|line| line.strip_prefix(name));
                let hard = line.and_then(|line| line.split_whitespace().nth(1));
                let hard = hard.ok_or(io::ErrorKind::NotFound)?;
                hard.replace("unlimited", &u64::MAX.to_string())
            }
        };
        Ok((found, None))
    }

    /// Writes `text` as the attribute's new value.
    ///
    /// # Errors
    /// If the write, ethtool or systemctl fails. Boot parameters and limits cannot be written.
    pub(super) fn write(&self, machine: &Machine, text: &str) -> io::Result<()> {
        match self {
            Attribute::File(path) => {
                // Never create the file: a setting that this kernel lacks is skipped.
                let mut file =
                    no_follow::options().write(true).truncate(true).open(machine.path(path))?;
                // Use a single write, because the kernel takes each write as a whole value. The
                // newline keeps the write from being empty.
                file.write_all(format!("{text}\n").as_bytes())
            }
            Attribute::Irqbalance => ban_irqbalance_cpus(machine, text),
            Attribute::Card { card, set, name, .. } => {
                let arguments = [&format!("-{set}"), card, name, text];
                let programs = machine.programs.as_ref().ok_or(io::ErrorKind::Unsupported)?;
                run(&programs.ethtool, &arguments).map(drop)
            }
            Attribute::Boot(_) | Attribute::Limit(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Keeps irqbalance from assigning interrupts to `cpus`: writes our drop-in, and restarts
/// irqbalance. An empty list removes the drop-in.
fn ban_irqbalance_cpus(machine: &Machine, cpus: &str) -> io::Result<()> {
    let file = machine.path(IRQBALANCE_DROP_IN);
    if cpus.is_empty() {
        std::fs::remove_file(&file)?;
    } else {
        std::fs::create_dir_all(file.parent().unwrap_or(Path::new("/")))?;
        let text = format!("{DROP_IN_PREFIX}{cpus}\n");
        no_follow::create(&file, 0o644)?.write_all(text.as_bytes())?;
    }
    let Some(programs) = &machine.programs else { return Ok(()) };
    run(&programs.systemctl, &["daemon-reload"])?;
    run(&programs.systemctl, &["try-restart", "irqbalance.service"]).map(drop)
}

/// Returns the current value and the maximum of a network card's parameter. `show` is the ethtool
/// option that prints it. ethtool prints each parameter twice: first its maximum, then its current
/// value.
fn card_parameter(
    machine: &Machine,
    card: &str,
    show: char,
    name: &str,
) -> io::Result<(String, Option<u64>)> {
    let missing = || io::Error::from(io::ErrorKind::NotFound);
    let programs = machine.programs.as_ref().ok_or_else(missing)?;
    let text = run(&programs.ethtool, &[format!("-{show}").as_str(), card])?;
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    let mut found = lines.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name));
    let mut next = || found.next().map(|(_, value)| value.trim().to_owned()).ok_or_else(missing);
    let maximum = next()?;
    let current = next()?;
    Ok((current, Some(maximum.parse().map_err(|_| missing())?)))
}

/// Runs a program, waits for it to exit, and returns its standard output.
fn run(program: &Path, arguments: &[impl AsRef<std::ffi::OsStr>]) -> io::Result<String> {
    let output = Command::new(program).args(arguments).env("LC_ALL", "C").output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let first = stderr.lines().next().unwrap_or("it failed without a word");
    Err(io::Error::other(format!("{}: {first}", program.display())))
}

/// Formats a value for reports to the operator.
pub(super) fn display_text(notation: Notation, value: &Value) -> String {
    match value {
        Value::Numbers(numbers) if numbers[..] == [u64::MAX] => "unlimited".to_owned(),
        Value::Set(set) if set.is_empty() => "none".to_owned(),
        Value::Set(set) => list_text(set),
        _ => notation.format(value),
    }
}
