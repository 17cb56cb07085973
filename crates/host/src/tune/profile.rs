//! The profile: what is to be set on a machine, why, and what may go wrong. Data of
//! `tuning/*.toml`, which is compiled in, or of a directory that the operator names.
//!
//! `tuning/README.md` says how a line is written. A wrong one is refused with file, line and
//! reason.

use std::path::{Path, PathBuf};

use rustbalance_config::{ConfigError, Problem};
use rustbalance_types::bounded_file;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::value::{AllowedChange, Notation, Value};
use crate::limits;

const FILES: &[(&str, &str)] = &[
    ("tuning/network.toml", include_str!("../../tuning/network.toml")),
    ("tuning/memory.toml", include_str!("../../tuning/memory.toml")),
    ("tuning/interrupts.toml", include_str!("../../tuning/interrupts.toml")),
    ("tuning/cpu.toml", include_str!("../../tuning/cpu.toml")),
    ("tuning/nic.toml", include_str!("../../tuning/nic.toml")),
];

/// What a setting is a setting of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SettingKind {
    /// A sysctl of that name.
    #[default]
    Sysctl,
    /// The file that `file` names; one `*` stands for any name.
    File,
    /// A limit of this process, as systemd's units call it.
    Limit,
    /// Ports that no outgoing connection gets.
    Listeners,
    /// The CPUs that irqbalance leaves out.
    Irqbalance,
    /// Interrupts of network cards.
    Interrupts,
    /// CPUs that take over received packets.
    Receive,
    /// CPUs that send through a queue.
    Transmit,
    /// The NUMA node of a network card.
    Node,
    /// A parameter of the kernel's command line.
    Boot,
    /// The ring of a network card, in packets.
    Ring,
    /// The queues of a network card.
    Channels,
}

/// What a number counts; bounds it as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Unit {
    Bytes,
    Connections,
    Packets,
    /// Descriptors.
    Files,
    /// Ports: two numbers are the first and the last.
    Ports,
    Percent,
    /// 0 is off; what 1 and 2 mean is said where the setting is from.
    Switch,
    Word,
    /// CPUs, computed from `[turbo]`.
    Cpus,
    /// NUMA nodes, computed from `[turbo]`.
    Nodes,
}

/// One setting.
#[derive(Clone, Debug)]
pub struct Setting {
    /// Its name: for a sysctl, the sysctl's.
    pub name: String,
    /// What it is a setting of.
    pub kind: SettingKind,
    /// The file, for [`SettingKind::File`].
    pub file: String,
    /// The value; `None` where it follows from the machine.
    pub value: Option<Value>,
    pub(crate) unit: Unit,
    pub(crate) direction: AllowedChange,
    /// What it is good for.
    pub why: String,
    pub(crate) danger: String,
    /// Where that is documented.
    pub source: String,
    /// The first kernel that has it.
    pub since: String,
    pub(crate) measured: String,
}

/// All settings, in the order of the files.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The settings.
    pub settings: Vec<Setting>,
}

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
    /// The profile of this version.
    ///
    /// # Panics
    /// Never: a test reads it.
    pub fn built_in() -> Profile {
        let files = FILES.iter().map(|(name, text)| (PathBuf::from(name), (*text).to_owned()));
        Profile::of(files).expect("a test reads these files")
    }

    /// The profile of a directory: its `*.toml`, by name.
    ///
    /// # Errors
    /// The file that cannot be read, or its mistakes.
    pub fn load(directory: &Path) -> Result<Profile, ConfigError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| ConfigError::Read { path, source }
        };
        let mut paths = Vec::new();
        for entry in std::fs::read_dir(directory).map_err(failed(directory))? {
            let path = entry.map_err(failed(directory))?.path();
            if path.extension().is_some_and(|ending| ending == "toml") {
                paths.push(path);
            }
        }
        paths.sort();
        if paths.is_empty() || paths.len() > limits::PROFILE_FILES_MAX {
            let reason = format!("this directory has {} files *.toml", paths.len());
            let fix = format!("give one that has 1 to {}", limits::PROFILE_FILES_MAX);
            let problems = vec![Problem { line: None, key: String::new(), reason, fix }];
            return Err(ConfigError::Wrong { file: directory.to_owned(), problems });
        }
        let mut files = Vec::new();
        for path in paths {
            let text = bounded_file::read_regular_text(&path, limits::PROFILE_BYTES_MAX);
            let text = text.map_err(failed(&path))?;
            files.push((path, text));
        }
        Profile::of(files.into_iter())
    }

    /// The number that a setting has; of several, the last.
    pub fn number(&self, name: &str) -> Option<u64> {
        match &self.settings.iter().find(|setting| setting.name == name)?.value {
            Some(Value::Numbers(numbers)) => numbers.last().copied(),
            _ => None,
        }
    }

    fn of(files: impl Iterator<Item = (PathBuf, String)>) -> Result<Profile, ConfigError> {
        let mut settings: Vec<Setting> = Vec::new();
        for (file, text) in files {
            let line = |at: usize| text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            let raw: RawFile = toml::from_str(&text).map_err(|error| {
                let reason = error.message().trim().replace('\n', ", ");
                let line = error.span().map(|span| line(span.start));
                let fix = "tuning/README.md has every key".to_owned();
                let problems = vec![Problem { line, key: String::new(), reason, fix }];
                ConfigError::Wrong { file: file.clone(), problems }
            })?;
            let mut problems = Vec::new();
            for raw in raw.setting {
                let same =
                    |other: &Setting| (&other.name, other.kind) == (raw.name.as_ref(), raw.kind);
                let twice = settings.iter().any(same);
                let (at, name) = (line(raw.name.span().start), raw.name.get_ref().clone());
                let wrong = |(at, reason, fix): Mistake| Problem {
                    line: Some(line(at)),
                    key: name.clone(),
                    reason,
                    fix,
                };
                match raw.checked() {
                    _ if twice => problems.push(Problem {
                        line: Some(at),
                        key: name.clone(),
                        reason: "it is there twice".to_owned(),
                        fix: "keep one of them".to_owned(),
                    }),
                    Ok(setting) => settings.push(setting),
                    Err(mistake) => problems.push(wrong(mistake)),
                }
            }
            if !problems.is_empty() {
                return Err(ConfigError::Wrong { file, problems });
            }
        }
        Ok(Profile { settings })
    }
}

/// The byte in the file, what is wrong there, and what to write.
type Mistake = (usize, String, String);

impl RawSetting {
    fn checked(self) -> Result<Setting, Mistake> {
        let name = self.name.get_ref();
        let is_path = |text: &str, separator| {
            text.split(separator).skip(1).all(|part| !part.is_empty() && part != "..")
        };
        if self.kind == SettingKind::Sysctl && !(name.contains('.') && is_path(name, '.')) {
            let fix = "write one as net.core.somaxconn, or a `kind`".to_owned();
            return Err((self.name.span().start, "this is no name of a sysctl".to_owned(), fix));
        }
        let file = self.file.as_ref().map_or("", |file| file.get_ref().as_str());
        let is_kernels = file.starts_with("/sys/") || file.starts_with("/proc/");
        let file_fits = if self.kind == SettingKind::File {
            is_kernels && is_path(file, '/') && file.matches('*').count() <= 1
        } else {
            file.is_empty()
        };
        if !file_fits {
            let at = self.file.as_ref().unwrap_or(&self.name).span().start;
            let fix = "write a path below /proc or /sys with kind = \"file\", else none".to_owned();
            return Err((at, "`file` is not valid for this `kind`".to_owned(), fix));
        }
        let value = self.value()?;
        let compares =
            matches!(self.direction.get_ref(), AllowedChange::Raise | AllowedChange::Lower);
        if compares && matches!(value, Some(Value::Word(_))) {
            let fix = "write direction = \"set\" or \"report\"".to_owned();
            let reason = "a word is neither above nor below another".to_owned();
            return Err((self.direction.span().start, reason, fix));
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

    /// Its value, where that does not follow from the machine.
    fn value(&self) -> Result<Option<Value>, Mistake> {
        let (at, unit) = (self.value.span().start, *self.unit.get_ref());
        if let Some((word, wanted)) = self.kind.computed() {
            return match self.value.get_ref().as_str() == Some(word) {
                _ if unit != wanted => Err(self.wrong_unit()),
                true => Ok(None),
                false => {
                    Err((at, "this follows from the machine".into(), format!("write {word:?}")))
                }
            };
        }
        let numbers = match self.value.get_ref() {
            toml::Value::String(word) if unit == Unit::Word => {
                let read = Notation::Word.read(word).filter(|_| !word.contains('['));
                let wrong = || (at, "this is no word".into(), "write one without blanks".into());
                return read.ok_or_else(wrong).map(Some);
            }
            toml::Value::Integer(number) => vec![*number],
            toml::Value::Array(all) => all.iter().filter_map(toml::Value::as_integer).collect(),
            _ => Vec::new(),
        };
        let Some((low, high)) = unit.range().filter(|_| !numbers.is_empty()) else {
            return Err(self.wrong_unit());
        };
        if let Some(wrong) = numbers.iter().find(|number| !(low..=high).contains(*number)) {
            let fix = format!("write {low} to {high}");
            return Err((at, format!("{wrong} is out of the range of {unit:?}"), fix));
        }
        let numbers = numbers.into_iter().filter_map(|number| u64::try_from(number).ok());
        Ok(Some(Value::Numbers(numbers.collect())))
    }

    fn wrong_unit(&self) -> Mistake {
        let unit = self.unit.get_ref();
        let reason =
            format!("the unit {unit:?} does not go with the value {}", self.value.get_ref());
        let fix = "use a unit that tuning/README.md lists for this value and `kind`";
        (self.unit.span().start, reason.to_lowercase(), fix.to_owned())
    }
}

impl SettingKind {
    /// For what follows from the machine: the word that stands as its value, and its unit.
    fn computed(self) -> Option<(&'static str, Unit)> {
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
    /// The least and the greatest number of this unit; `None` for what is no number.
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
    pub(crate) fn form(&self) -> Notation {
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

    /// Whether its two numbers are the ends of a range.
    pub(crate) fn is_range(&self) -> bool {
        self.unit == Unit::Ports
            && matches!(&self.value, Some(Value::Numbers(all)) if all.len() == 2)
    }
}
