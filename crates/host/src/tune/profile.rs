//! Parses and checks the tuning *profile*: the list of kernel settings that `rustbalance tune`
//! wants, each with its purpose and its risk. The built-in profile is compiled in from
//! `tuning/*.toml`. With `--profile`, the operator can name another directory.
//!
//! `tuning/README.md` describes the format. An invalid setting is reported with its file, its line
//! and the reason.

use std::path::{Path, PathBuf};

use rustbalance_types::bounded_file;
use rustbalance_types::config_error::{ConfigError, Problem, wrong_config};
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::value::{AllowedChange, Notation, Value};
use crate::limits;

const BUILT_IN_FILES: &[(&str, &str)] = &[
    ("tuning/network.toml", include_str!("../../tuning/network.toml")),
    ("tuning/memory.toml", include_str!("../../tuning/memory.toml")),
    ("tuning/interrupts.toml", include_str!("../../tuning/interrupts.toml")),
    ("tuning/cpu.toml", include_str!("../../tuning/cpu.toml")),
    ("tuning/nic.toml", include_str!("../../tuning/nic.toml")),
];

/// The kind of thing that a setting changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SettingKind {
    /// The sysctl that has the setting's name.
    #[default]
    Sysctl,
    /// The file that [`Setting::file`] names. The path may contain one `*` as a wildcard.
    File,
    /// A resource limit of this process, named as in a systemd unit, such as `LimitNOFILE`.
    Limit,
    /// The ports that are reserved for listeners, so that no outgoing connection gets one as its
    /// source port.
    Listeners,
    /// The CPUs to which irqbalance must not assign interrupts.
    Irqbalance,
    /// The CPU affinity of the network cards' interrupts.
    Interrupts,
    /// Receive packet steering (RPS): the CPUs that process a queue's received packets.
    Receive,
    /// Transmit packet steering (XPS): the CPUs that send through each queue.
    Transmit,
    /// The NUMA node of a network card.
    Node,
    /// A parameter of the kernel's command line.
    Boot,
    /// The size of a network card's ring buffer, in packets.
    Ring,
    /// The number of a network card's queues, which ethtool calls channels.
    Channels,
}

/// The unit of a setting's value. It also determines which numbers are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Unit {
    Bytes,
    Connections,
    Packets,
    /// File descriptors.
    Files,
    /// Port numbers. Two numbers are the first and the last port of a range.
    Ports,
    Percent,
    /// 0 is off. The page in [`Setting::source`] says what 1 and 2 mean.
    Switch,
    /// A word instead of a number, such as `bbr`.
    Word,
    /// A set of CPUs, computed from the CPUs that the configuration's `[turbo]` section gives
    /// RustBalance.
    Cpus,
    /// A set of NUMA nodes: those that have RustBalance's CPUs.
    Nodes,
}

/// One checked `[[setting]]` of the profile.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    /// The setting's name. For a sysctl, this is the sysctl's name.
    pub name: String,
    /// The kind of thing that the setting changes.
    pub kind: SettingKind,
    /// The file, for [`SettingKind::File`].
    pub file: String,
    /// The wanted value; `None` if it is computed from the machine and the configuration.
    pub value: Option<Value>,
    pub(crate) unit: Unit,
    /// Which way the setting may be changed, for example only upwards.
    pub(crate) direction: AllowedChange,
    /// The purpose of the setting.
    pub why: String,
    /// The risk that comes with the wanted value.
    pub(crate) danger: String,
    /// Where the setting is documented.
    pub source: String,
    /// The first Linux version that has the setting.
    pub since: String,
    /// The result of a measurement of the setting's effect; may be empty.
    pub(crate) measured: String,
}

/// All settings, in the order of the files.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The settings.
    pub(crate) settings: Vec<Setting>,
}

/// A profile's file as parsed from TOML, before its settings are checked.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    #[serde(default)]
    setting: Vec<RawSetting>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSetting {
    name: Spanned<String>,
    #[serde(default)]
    kind: SettingKind,
    file: Option<Spanned<String>>,
    value: Spanned<toml::Value>,
    unit: Spanned<Unit>,
    direction: Spanned<AllowedChange>,
    why: String,
    danger: String,
    source: String,
    since: String,
    #[serde(default)]
    measured: String,
}

impl Profile {
    /// Returns the profile that is compiled into the program.
    ///
    /// # Panics
    /// If the compiled-in files are invalid, which a test rules out.
    pub fn built_in() -> Profile {
        let files =
            BUILT_IN_FILES.iter().map(|(name, text)| (PathBuf::from(name), (*text).to_owned()));
        Profile::parse(files).expect("a test reads these files")
    }

    /// Loads a profile from the `*.toml` files of `directory`, in the order of their names.
    ///
    /// # Errors
    /// [`ConfigError`] if a file cannot be read or is invalid, or if there are no files or too
    /// many.
    pub fn load(directory: &Path) -> Result<Profile, ConfigError> {
        let read_error = |path: &Path| {
            let path = path.to_owned();
            move |source| ConfigError::Read { path, source }
        };
        let mut paths = Vec::new();
        for entry in std::fs::read_dir(directory).map_err(read_error(directory))? {
            let path = entry.map_err(read_error(directory))?.path();
            if path.extension().is_some_and(|extension| extension == "toml") {
                paths.push(path);
            }
        }
        paths.sort();
        if paths.is_empty() || paths.len() > limits::PROFILE_FILES_MAX {
            let reason = format!("this directory has {} files *.toml", paths.len());
            let fix = format!("give one that has 1 to {}", limits::PROFILE_FILES_MAX);
            return Err(wrong_config(directory, vec![Problem::nowhere("", reason, fix)]));
        }
        let mut files = Vec::new();
        for path in paths {
            let text = bounded_file::read_regular_text(&path, limits::PROFILE_BYTES_MAX);
            let text = text.map_err(read_error(&path))?;
            files.push((path, text));
        }
        Profile::parse(files.into_iter())
    }

    /// Returns the wanted value of the setting `name`, if it is numeric. Of a value with several
    /// numbers, returns the last.
    pub fn number(&self, name: &str) -> Option<u64> {
        match &self.settings.iter().find(|setting| setting.name == name)?.value {
            Some(Value::Numbers(numbers)) => numbers.last().copied(),
            _ => None,
        }
    }

    /// Parses and checks `files`, each given as its path and its text.
    fn parse(files: impl Iterator<Item = (PathBuf, String)>) -> Result<Profile, ConfigError> {
        let mut settings: Vec<Setting> = Vec::new();
        for (file, text) in files {
            let line_at =
                |at: usize| text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            let raw: RawFile = toml::from_str(&text).map_err(|error| {
                let reason = error.message().trim().replace('\n', ", ");
                let line = error.span().map(|span| line_at(span.start));
                let fix = "tuning/README.md has every key".to_owned();
                let problems = vec![Problem::at(line, "", reason, fix)];
                ConfigError::Wrong { file: file.clone(), problems }
            })?;
            let mut problems = Vec::new();
            for raw in raw.setting {
                let is_same =
                    |other: &Setting| (&other.name, other.kind) == (raw.name.as_ref(), raw.kind);
                let name = raw.name.get_ref().clone();
                let checked = if settings.iter().any(is_same) {
                    Err(Mistake::at(&raw.name, "it is there twice", "keep one of them"))
                } else {
                    raw.checked()
                };
                match checked {
                    Ok(setting) => settings.push(setting),
                    Err(Mistake { offset, reason, fix }) => {
                        problems.push(Problem::at(line_at(offset), &name, reason, fix));
                    }
                }
            }
            if !problems.is_empty() {
                return Err(ConfigError::Wrong { file, problems });
            }
        }
        Ok(Profile { settings })
    }
}

/// An error in a profile's file. It becomes a [`Problem`] once its line is known.
struct Mistake {
    /// The byte offset of the wrong value in the file.
    offset: usize,
    reason: String,
    fix: String,
}

impl Mistake {
    fn at<T>(value: &Spanned<T>, reason: impl Into<String>, fix: impl Into<String>) -> Mistake {
        Mistake { offset: value.span().start, reason: reason.into(), fix: fix.into() }
    }
}

impl RawSetting {
    /// Checks the setting, and converts it to a [`Setting`].
    fn checked(self) -> Result<Setting, Mistake> {
        let name = self.name.get_ref();
        let is_path = |text: &str, separator| {
            text.split(separator).skip(1).all(|part| !part.is_empty() && part != "..")
        };
        if self.kind == SettingKind::Sysctl && !(name.contains('.') && is_path(name, '.')) {
            let fix = "write one as net.core.somaxconn, or a `kind`";
            return Err(Mistake::at(&self.name, "this is no name of a sysctl", fix));
        }
        let file = self.file.as_ref().map_or("", |file| file.get_ref().as_str());
        let is_kernel_file = file.starts_with("/sys/") || file.starts_with("/proc/");
        let is_file_valid = if self.kind == SettingKind::File {
            is_kernel_file && is_path(file, '/') && file.matches('*').count() <= 1
        } else {
            file.is_empty()
        };
        if !is_file_valid {
            let wrong_value = self.file.as_ref().unwrap_or(&self.name);
            let fix = "write a path below /proc or /sys with kind = \"file\", else none";
            return Err(Mistake::at(wrong_value, "`file` is not valid for this `kind`", fix));
        }
        let value = self.value()?;
        let needs_ordering =
            matches!(self.direction.get_ref(), AllowedChange::Raise | AllowedChange::Lower);
        if needs_ordering && matches!(value, Some(Value::Word(_))) {
            let fix = "write direction = \"set\" or \"report\"";
            let reason = "a word is neither above nor below another";
            return Err(Mistake::at(&self.direction, reason, fix));
        }
        Ok(Setting {
            file: file.to_owned(),
            value,
            kind: self.kind,
            unit: *self.unit.get_ref(),
            direction: *self.direction.get_ref(),
            name: self.name.into_inner(),
            why: self.why,
            danger: self.danger,
            source: self.source,
            since: self.since,
            measured: self.measured,
        })
    }

    /// Parses and checks the wanted value. Returns `None` for a kind whose value is computed.
    fn value(&self) -> Result<Option<Value>, Mistake> {
        let unit = *self.unit.get_ref();
        if let Some((placeholder, required_unit)) = self.kind.placeholder() {
            if unit != required_unit {
                return Err(self.wrong_unit());
            }
            if self.value.get_ref().as_str() != Some(placeholder) {
                let fix = format!("write {placeholder:?}");
                return Err(Mistake::at(&self.value, "this follows from the machine", fix));
            }
            return Ok(None);
        }
        let numbers = match self.value.get_ref() {
            toml::Value::String(word) if unit == Unit::Word => {
                let parsed = Notation::Word.parse(word).filter(|_| !word.contains('['));
                let wrong =
                    || Mistake::at(&self.value, "this is no word", "write one without blanks");
                return parsed.ok_or_else(wrong).map(Some);
            }
            toml::Value::Integer(number) => vec![*number],
            toml::Value::Array(items) => items.iter().filter_map(toml::Value::as_integer).collect(),
            _ => Vec::new(),
        };
        let Some((low, high)) = unit.range().filter(|_| !numbers.is_empty()) else {
            return Err(self.wrong_unit());
        };
        if let Some(wrong) = numbers.iter().find(|number| !(low..=high).contains(*number)) {
            let reason = format!("{wrong} is out of the range of {unit:?}");
            return Err(Mistake::at(&self.value, reason, format!("write {low} to {high}")));
        }
        let numbers = numbers.into_iter().filter_map(|number| u64::try_from(number).ok());
        Ok(Some(Value::Numbers(numbers.collect())))
    }

    fn wrong_unit(&self) -> Mistake {
        let unit = self.unit.get_ref();
        let reason =
            format!("the unit {unit:?} does not go with the value {}", self.value.get_ref());
        let fix = "use a unit that tuning/README.md lists for this value and `kind`";
        Mistake::at(&self.unit, reason.to_lowercase(), fix)
    }
}

impl SettingKind {
    /// If the value of this kind is computed from the machine, returns the placeholder that the
    /// profile must give as `value`, and the required unit.
    ///
    /// The placeholder only tells the profile's reader what is computed. `"ours"` stands for the
    /// CPUs or NUMA nodes of RustBalance, and `"others"` for the CPUs that handle a network card's
    /// interrupts. `"each"` stands for all CPUs, divided among a card's queues.
    fn placeholder(self) -> Option<(&'static str, Unit)> {
        match self {
            SettingKind::Sysctl | SettingKind::File | SettingKind::Limit | SettingKind::Ring => {
                None
            }
            SettingKind::Listeners => Some(("listeners", Unit::Ports)),
            SettingKind::Irqbalance | SettingKind::Boot => Some(("ours", Unit::Cpus)),
            SettingKind::Interrupts | SettingKind::Receive | SettingKind::Channels => {
                Some(("others", Unit::Cpus))
            }
            SettingKind::Transmit => Some(("each", Unit::Cpus)),
            SettingKind::Node => Some(("ours", Unit::Nodes)),
        }
    }
}

impl Unit {
    /// Returns the smallest and the largest valid number; `None` if the unit is not numeric.
    fn range(self) -> Option<(i64, i64)> {
        match self {
            Unit::Bytes => Some((1, 1 << 40)),
            Unit::Connections | Unit::Packets | Unit::Files => Some((1, i64::from(i32::MAX))),
            Unit::Ports => Some((1, 65_535)),
            Unit::Percent => Some((0, 200)),
            Unit::Switch => Some((0, 2)),
            Unit::Word | Unit::Cpus | Unit::Nodes => None,
        }
    }
}

impl Setting {
    /// Returns the text format in which the kernel shows and accepts this setting's value.
    pub(crate) fn notation(&self) -> Notation {
        match self.kind {
            SettingKind::Receive | SettingKind::Transmit => Notation::Mask,
            SettingKind::Ring | SettingKind::Channels => Notation::Numbers,
            _ => match self.value {
                Some(Value::Numbers(_)) => Notation::Numbers,
                Some(Value::Word(_)) => Notation::Word,
                Some(Value::Set(_)) | None => Notation::List,
            },
        }
    }

    /// Whether the value is two numbers that are the ends of a port range.
    pub(crate) fn is_range(&self) -> bool {
        self.unit == Unit::Ports
            && matches!(&self.value, Some(Value::Numbers(numbers)) if numbers.len() == 2)
    }
}
