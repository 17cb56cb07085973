//! Attributes: the files and parameters that a setting is written to. One setting may have many, as
//! an interrupt each.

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

/// The file that tells irqbalance, until the next reboot (systemd.unit(5)).
const IRQBALANCE: &str = "/run/systemd/system/irqbalance.service.d/60-rustbalance.conf";
/// What stands in it, before the list of CPUs.
const IRQBALANCE_HEAD: &str = "[Service]\nEnvironment=IRQBALANCE_BANNED_CPULIST=";

const IRQBALANCE_NAME: &str = "irqbalance";

/// Where one value is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// A file of the kernel's.
    File(String),
    /// What irqbalance is told.
    Irqbalance,
    /// A number that ethtool(8) shows with the first letter, and sets with the second; its name.
    Card { card: String, letters: (char, char), name: String },
    /// A parameter of the kernel's command line.
    Boot(String),
    /// A limit of this process, as /proc/PID/limits calls it.
    Limit(&'static str),
}

/// An attribute, and the value that the profile wants there.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) attribute: Attribute,
    pub(super) value: Value,
}

/// The attributes that a setting may have on a machine, whatever is wanted of them.
pub(super) fn every(setting: &Setting, machine: &Machine) -> Vec<Attribute> {
    let files = |card: &Card| files_of(card, setting.kind).into_iter().map(Attribute::File);
    let parameter = |letters: (char, char)| {
        let cards = machine.cards().into_iter();
        let name = &setting.name;
        cards.map(|card| Attribute::Card { card: card.name, letters, name: name.clone() }).collect()
    };
    match setting.kind {
        SettingKind::Sysctl | SettingKind::Listeners => {
            vec![Attribute::File(format!("/proc/sys/{}", setting.name.replace('.', "/")))]
        }
        SettingKind::File => matching(&setting.file, machine),
        SettingKind::Limit if setting.name == "LimitMEMLOCK" => {
            vec![Attribute::Limit("Max locked memory")]
        }
        SettingKind::Limit => vec![Attribute::Limit("Max open files")],
        SettingKind::Boot => vec![Attribute::Boot(setting.name.clone())],
        SettingKind::Irqbalance => vec![Attribute::Irqbalance],
        SettingKind::Ring => parameter(('g', 'G')),
        SettingKind::Channels => parameter(('l', 'L')),
        SettingKind::Interrupts
        | SettingKind::Receive
        | SettingKind::Transmit
        | SettingKind::Node => machine.cards().iter().flat_map(files).collect(),
    }
}

/// The attributes in which a setting is wanted on a machine, and the values.
pub(super) fn of(setting: &Setting, machine: &Machine) -> Vec<Wanted> {
    let value = match setting.kind {
        SettingKind::Interrupts
        | SettingKind::Receive
        | SettingKind::Transmit
        | SettingKind::Node => {
            return of_cards(setting.kind, machine);
        }
        SettingKind::Listeners => {
            (!machine.listeners.is_empty()).then(|| Value::Set(machine.listeners.clone()))
        }
        SettingKind::Irqbalance => {
            let serving: BTreeSet<u16> =
                machine.cards().into_iter().flat_map(|card| card.cpus).collect();
            let banned = &machine.own_cpus - &serving;
            let is_wanted = machine.has_spare_cpus() && !banned.is_empty();
            (is_wanted && machine.runs(IRQBALANCE_NAME)).then_some(Value::Set(banned))
        }
        SettingKind::Boot => machine.has_spare_cpus().then(|| Value::Set(machine.own_cpus.clone())),
        SettingKind::Channels => {
            let queues = |card: Card| Value::Numbers(vec![card.cpus.len() as u64]);
            let all = every(setting, machine).into_iter().zip(machine.cards());
            return all
                .map(|(attribute, card)| Wanted { attribute, value: queues(card) })
                .collect();
        }
        SettingKind::Sysctl | SettingKind::File | SettingKind::Limit | SettingKind::Ring => {
            setting.value.clone()
        }
    };
    let Some(value) = value else { return Vec::new() };
    let wanted = |attribute| Wanted { attribute, value: value.clone() };
    every(setting, machine).into_iter().map(wanted).collect()
}

/// [`of`] for the settings that have files for each network card.
fn of_cards(kind: SettingKind, machine: &Machine) -> Vec<Wanted> {
    // irqbalance places the interrupts itself.
    if kind == SettingKind::Interrupts && machine.runs(IRQBALANCE_NAME) {
        return Vec::new();
    }
    let nodes = machine.own_numa_nodes();
    // Of `count` files of a card, that with the number `turn`.
    let value = |card: &Card, turn: usize, count: usize| match kind {
        SettingKind::Interrupts => Some([card.cpus[turn.checked_rem(card.cpus.len())?]].into()),
        // Enough queues reach every CPU by themselves.
        SettingKind::Receive => {
            (count < card.cpus.len()).then(|| card.cpus.iter().copied().collect())
        }
        SettingKind::Transmit => (count > 1).then(|| {
            let cpus = machine.cpus.iter().enumerate();
            cpus.filter(|(index, _)| index % count == turn).map(|(_, cpu)| *cpu).collect()
        }),
        _ => nodes.clone(),
    };
    let mut wanted = Vec::new();
    for card in machine.cards() {
        let files = files_of(&card, kind);
        let count = files.len();
        wanted.extend(files.into_iter().enumerate().filter_map(|(turn, path)| {
            let value = Value::Set(value(&card, turn, count)?);
            Some(Wanted { attribute: Attribute::File(path), value })
        }));
    }
    wanted
}

/// The files that a network card has for a setting.
fn files_of(card: &Card, kind: SettingKind) -> Vec<String> {
    let below = format!("/sys/class/net/{}", card.name);
    let queues = |queues: &[String], file: &str| {
        queues.iter().map(|queue| format!("{below}/queues/{queue}/{file}")).collect()
    };
    match kind {
        SettingKind::Interrupts => {
            let file = |number| format!("/proc/irq/{number}/smp_affinity_list");
            card.interrupts.iter().map(file).collect()
        }
        SettingKind::Receive => queues(&card.receive, "rps_cpus"),
        SettingKind::Transmit => queues(&card.transmit, "xps_cpus"),
        _ => vec![format!("{below}/device/numa_node")],
    }
}

/// The files that a path with a `*` stands for; one that is not there stands for itself.
fn matching(path: &str, machine: &Machine) -> Vec<Attribute> {
    let Some((before, after)) = path.split_once('*') else {
        return vec![Attribute::File(path.to_owned())];
    };
    let (directory, stem) = before.rsplit_once('/').unwrap_or(("", before));
    let names = machine.names(directory).into_iter().filter(|name| name.starts_with(stem));
    let paths = names.map(|name| format!("{directory}/{name}{after}"));
    let found: Vec<Attribute> =
        paths.filter(|path| machine.path(path).exists()).map(Attribute::File).collect();
    if found.is_empty() { vec![Attribute::File(path.to_owned())] } else { found }
}

impl Attribute {
    /// Its name, for people and for the file of originals.
    pub(super) fn name(&self) -> String {
        match self {
            Attribute::File(path) => path.clone(),
            Attribute::Irqbalance => IRQBALANCE.to_owned(),
            Attribute::Card { card, letters: (_, set), name } => {
                format!("ethtool -{set} {card} {name}")
            }
            Attribute::Boot(name) => format!("/proc/cmdline {name}"),
            Attribute::Limit(name) => format!("/proc/self/limits {name}"),
        }
    }

    /// Whether each network namespace has one of its own.
    pub(super) fn is_namespaced(&self) -> bool {
        matches!(self, Attribute::File(path) if path.starts_with("/proc/sys/net/"))
    }

    pub(super) fn drops_link(&self) -> bool {
        matches!(self, Attribute::Card { .. })
    }

    /// Whether no process may write it, whatever its rights.
    pub(super) fn is_read_only(&self, machine: &Machine) -> bool {
        let Attribute::File(path) = self else { return false };
        let path = machine.path(path);
        let mode = std::fs::metadata(&path).map_or(0, |about| about.mode());
        let mount = statvfs(&path).map_or(FsFlags::empty(), |mount| mount.flags());
        mode & 0o222 == 0 || mount.contains(FsFlags::ST_RDONLY)
    }

    /// What it says now, and the greatest number that it can have.
    ///
    /// # Errors
    /// What the system said.
    pub(super) fn read(&self, machine: &Machine) -> io::Result<(String, Option<u64>)> {
        let found = match self {
            Attribute::File(path) => machine.read(path)?,
            Attribute::Irqbalance => {
                let text = machine.text(IRQBALANCE).unwrap_or_default();
                text.strip_prefix(IRQBALANCE_HEAD).unwrap_or_default().to_owned()
            }
            Attribute::Card { card, letters: (show, _), name } => {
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

    /// Write a value.
    ///
    /// # Errors
    /// What the system said.
    pub(super) fn write(&self, machine: &Machine, text: &str) -> io::Result<()> {
        match self {
            Attribute::File(path) => {
                // Never makes one: what the kernel does not have is skipped.
                let mut file =
                    no_follow::options().write(true).truncate(true).open(machine.path(path))?;
                // In one call, and never empty: the kernel takes each write as a whole value.
                file.write_all(format!("{text}\n").as_bytes())
            }
            Attribute::Irqbalance => tell_irqbalance(machine, text),
            Attribute::Card { card, letters: (_, set), name } => {
                let arguments = [&format!("-{set}"), card, name, text];
                machine.programs.as_ref().map_or_else(
                    || Err(io::ErrorKind::Unsupported.into()),
                    |programs| run(&programs.ethtool, &arguments).map(drop),
                )
            }
            Attribute::Boot(_) | Attribute::Limit(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Ban these CPUs in irqbalance; an empty list removes our drop-in.
fn tell_irqbalance(machine: &Machine, cpus: &str) -> io::Result<()> {
    let file = machine.path(IRQBALANCE);
    if cpus.is_empty() {
        std::fs::remove_file(&file)?;
    } else {
        std::fs::create_dir_all(file.parent().unwrap_or(Path::new("/")))?;
        let text = format!("{IRQBALANCE_HEAD}{cpus}\n");
        no_follow::create(&file, 0o644)?.write_all(text.as_bytes())?;
    }
    let Some(programs) = &machine.programs else { return Ok(()) };
    run(&programs.systemctl, &["daemon-reload"])?;
    run(&programs.systemctl, &["try-restart", "irqbalance.service"]).map(drop)
}

/// A parameter of a network card, and the greatest that the card can have. ethtool shows all of a
/// kind twice: the greatest first.
fn card_parameter(
    machine: &Machine,
    card: &str,
    show: char,
    name: &str,
) -> io::Result<(String, Option<u64>)> {
    let missing = || io::Error::from(io::ErrorKind::NotFound);
    let programs = machine.programs.as_ref().ok_or_else(missing)?;
    let text = run(&programs.ethtool, &[&format!("-{show}"), card])?;
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    let mut found = lines.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name));
    let mut next = || found.next().map(|(_, value)| value.trim().to_owned()).ok_or_else(missing);
    let (most, now) = (next()?, next()?);
    Ok((now, Some(most.parse().map_err(|_| missing())?)))
}

/// Run a program to its end; returns what it says.
fn run(program: &Path, arguments: &[impl AsRef<std::ffi::OsStr>]) -> io::Result<String> {
    let output = Command::new(program).args(arguments).env("LC_ALL", "C").output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let first = said.lines().next().unwrap_or("it failed without a word");
    Err(io::Error::other(format!("{}: {first}", program.display())))
}

/// A value as people read it.
pub(super) fn shown(form: Notation, value: &Value) -> String {
    match value {
        Value::Numbers(numbers) if numbers[..] == [u64::MAX] => "unlimited".to_owned(),
        Value::Set(set) if set.is_empty() => "none".to_owned(),
        Value::Set(set) => list_text(set),
        _ => form.text(value),
    }
}
