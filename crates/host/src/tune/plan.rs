//! Builds the *plan* that `rustbalance tune` prints and `tune apply` carries out. Building it
//! changes nothing on the machine.
//!
//! The *profile* lists the wanted settings. Each setting is held in one or more *attributes*: files
//! in `/proc` or `/sys`, ethtool parameters, and so on. The plan has a line for each attribute,
//! with its current value, its wanted value, and what `apply` would do.

use std::io;

use serde::Serialize;

use super::attribute::{self, Attribute, WantedValue, display_text};
use super::machine::Machine;
use super::originals::Original;
use super::profile::{Profile, Setting, SettingKind, Unit};
use super::sysctl_d::SysctlLine;
use super::value::{AllowedChange, Notation, Value};

/// The action that is planned for an attribute, or the outcome of `apply` or `rollback`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TuneStep {
    /// The attribute already has the wanted value.
    Ok,
    /// `apply` would change the value.
    Change,
    /// `apply` has changed the value.
    Changed,
    /// The value differs, but is only reported: the administrator decides whether to change it.
    Advice,
    /// The value is kept, because a sysctl file of the administrator sets a different value than
    /// the profile.
    Kept,
    /// The attribute cannot be read or changed on this machine.
    Skipped,
    /// The kernel has refused the value.
    Refused,
    /// `rollback` has restored the original value.
    Restored,
    /// `rollback` has left the value as it is, for example because something else changed it after
    /// `apply`. The line's note gives the reason.
    Left,
}

/// The plan, or the outcome, for one attribute.
#[derive(Clone, Debug, Serialize)]
pub struct PlanLine {
    /// The planned action, or its outcome.
    pub step: TuneStep,
    /// The setting's name.
    pub name: String,
    /// The attribute's name, such as a file's path.
    pub attribute: String,
    /// The current value; `None` if it cannot be read.
    pub now: Option<String>,
    /// The value that the attribute should have.
    pub wanted: String,
    pub(crate) unit: Unit,
    /// Which way the setting may be changed, for example only upwards.
    pub(crate) direction: AllowedChange,
    /// The `file:line` of the sysctl configuration that sets the value at boot, if any.
    pub set_by: Option<String>,
    /// The reason for `step`; empty if it needs no explanation.
    pub note: String,
    /// The purpose of the setting.
    pub why: String,
    /// The risk that comes with the wanted value.
    pub(crate) danger: String,
    /// Where the setting is documented.
    pub source: String,
    /// The result of a measurement of the setting's effect; may be empty.
    pub(crate) measured: String,
    /// The write that `apply` has to make; set only if `step` is [`TuneStep::Change`].
    #[serde(skip)]
    pub change: Option<Change>,
}

/// A pending write to one attribute.
#[derive(Clone, Debug)]
pub struct Change {
    /// The attribute to write.
    pub(crate) attribute: Attribute,
    pub(crate) notation: Notation,
    /// The current value, formatted for writing to the attribute.
    pub(crate) before: String,
    /// The new value, in the same format.
    pub after: String,
}

impl PlanLine {
    /// Creates a line for an attribute of `setting`, without a current value and without a change.
    pub(crate) fn of(
        setting: &Setting,
        attribute: &Attribute,
        step: TuneStep,
        wanted: String,
        note: String,
    ) -> PlanLine {
        PlanLine {
            step,
            name: setting.name.clone(),
            attribute: attribute.name(),
            now: None,
            wanted,
            unit: setting.unit,
            direction: setting.direction,
            set_by: None,
            note,
            why: setting.why.clone(),
            danger: setting.danger.clone(),
            source: setting.source.clone(),
            measured: setting.measured.clone(),
            change: None,
        }
    }

    /// Creates a line for a saved original value whose attribute belongs to no setting of the
    /// profile.
    pub(crate) fn unknown(original: &Original, step: TuneStep, note: &str) -> PlanLine {
        PlanLine {
            step,
            name: original.attribute.clone(),
            attribute: original.attribute.clone(),
            now: None,
            wanted: original.before.clone(),
            unit: Unit::Word,
            direction: AllowedChange::Set,
            set_by: None,
            note: note.to_owned(),
            why: String::new(),
            danger: String::new(),
            source: String::new(),
            measured: String::new(),
            change: None,
        }
    }
}

/// Builds the plan for `machine`. With `allow_link_drop`, it includes changes that may briefly take
/// a network card's link down.
pub fn plan(profile: &Profile, machine: &Machine, allow_link_drop: bool) -> Vec<PlanLine> {
    let builder = LineBuilder { machine, allow_link_drop };
    let lines_of = |setting| {
        let wanted = attribute::wanted_values(setting, machine).into_iter();
        wanted.map(|wanted| builder.line(setting, &wanted)).collect::<Vec<_>>()
    };
    profile.settings.iter().flat_map(lines_of).collect()
}

/// Makes the lines of a plan for one machine.
struct LineBuilder<'a> {
    machine: &'a Machine,
    /// Whether changes that may take a network card's link down are allowed.
    allow_link_drop: bool,
}

/// A step, and the note that explains it.
type Decision = (TuneStep, String);

impl LineBuilder<'_> {
    /// Reads one attribute, compares it with the wanted value, and returns its line.
    fn line(&self, setting: &Setting, wanted: &WantedValue) -> PlanLine {
        let notation = setting.notation();
        let attribute = &wanted.attribute;
        let boot_line = self.machine.sysctl_lines.line_for(&setting.name);
        let wanted_text = display_text(notation, &wanted.value);
        let mut line =
            PlanLine::of(setting, attribute, TuneStep::Skipped, wanted_text, String::new());
        line.set_by = boot_line.map(|boot_line| boot_line.location.clone());
        let (text, maximum) = match attribute.read(self.machine) {
            Ok(read) => read,
            Err(error) => {
                line.note = unreadable_note(&error, setting);
                return line;
            }
        };
        let Some(now) = notation.parse(&text) else {
            line.note = format!("it says {text:?}, which this version cannot read");
            return line;
        };
        line.now = Some(display_text(notation, &now));
        // Returns the *target*: the value that the attribute should get if it has the value `now`.
        // The target may differ from the profile's value. For example, a setting that may only be
        // raised keeps a larger value.
        let target_for = |now: &Value| {
            let is_range = setting.is_range();
            setting.direction.target_value(notation, now, &capped(&wanted.value, maximum), is_range)
        };
        let target = target_for(&now);
        line.wanted = display_text(notation, &target);
        if target == now || is_sufficient_limit(setting, &now, &target) {
            line.step = TuneStep::Ok;
            return line;
        }
        // A line in the administrator's sysctl files conflicts with the profile if the line's value
        // cannot be parsed, or would itself need a change. Only such a line blocks our change.
        let conflicts = |boot_line: &&SysctlLine| {
            let at_boot = notation.parse(&boot_line.value);
            boot_line.is_from_administrator()
                && at_boot.is_none_or(|at_boot| target_for(&at_boot) != at_boot)
        };
        (line.step, line.note) = self.decide(setting, attribute, boot_line.filter(conflicts));
        if line.step == TuneStep::Change {
            line.change = Some(Change {
                attribute: attribute.clone(),
                notation,
                before: notation.format(&now),
                after: notation.format(&target),
            });
        }
        line
    }

    /// Decides what to do about an attribute whose value differs from the wanted value.
    /// `conflicting_line` is a line of the administrator's sysctl files that sets another value.
    fn decide(
        &self,
        setting: &Setting,
        attribute: &Attribute,
        conflicting_line: Option<&SysctlLine>,
    ) -> Decision {
        if setting.direction == AllowedChange::Report {
            return (TuneStep::Advice, advice_note(setting));
        }
        // `skip_reason` is set in a container or a network namespace. There, only attributes that
        // belong to the network namespace may be changed.
        if let Some(reason) = self.machine.skip_reason.filter(|_| !attribute.is_namespaced()) {
            return (TuneStep::Skipped, reason.to_owned());
        }
        if let Some(line) = conflicting_line {
            return (TuneStep::Kept, format!("{} sets {}, and wins", line.location, line.value));
        }
        if attribute.is_read_only(self.machine) {
            return (TuneStep::Skipped, "read-only on this machine".to_owned());
        }
        if attribute.may_drop_link() && !self.allow_link_drop {
            return (
                TuneStep::Advice,
                "may drop the link: `tune apply --nic` changes it".to_owned(),
            );
        }
        (TuneStep::Change, String::new())
    }
}

/// Returns the note for a setting that is only reported: where the administrator can change it.
fn advice_note(setting: &Setting) -> String {
    match setting.kind {
        SettingKind::Boot => "a boot parameter: GRUB_CMDLINE_LINUX in /etc/default/grub".to_owned(),
        SettingKind::Limit => format!("in the service's unit: {}", setting.name),
        SettingKind::Node => "choose CPUs of that node in [turbo] cores".to_owned(),
        _ => "advice only: `tune` never changes this setting".to_owned(),
    }
}

/// Whether the setting is a resource limit that is at least as high as wanted.
fn is_sufficient_limit(setting: &Setting, now: &Value, wanted: &Value) -> bool {
    match (now, wanted) {
        (Value::Numbers(now), Value::Numbers(wanted)) => {
            setting.kind == SettingKind::Limit && now >= wanted
        }
        _ => false,
    }
}

/// Caps the numbers in `value` at `maximum`, the largest value that the attribute supports.
fn capped(value: &Value, maximum: Option<u64>) -> Value {
    match (value, maximum) {
        (Value::Numbers(numbers), Some(maximum)) => {
            Value::Numbers(numbers.iter().map(|number| *number.min(&maximum)).collect())
        }
        _ => value.clone(),
    }
}

fn unreadable_note(error: &io::Error, setting: &Setting) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            format!("not available on this machine (needs Linux {} or later)", setting.since)
        }
        _ => format!("cannot be read: {error}"),
    }
}
