//! The plan: for each attribute what holds now, what is wanted, and what `apply` would do about it.
//! Reads, and changes nothing.

use std::io;

use serde::Serialize;

use super::attribute::{self, Attribute, Wanted, shown};
use super::machine::Machine;
use super::originals::Original;
use super::profile::{Profile, Setting, SettingKind, Unit};
use super::sysctl_d::Setter;
use super::value::{AllowedChange, Notation, Value};

/// What is to be done about an attribute, or was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TuneStep {
    /// Nothing: it is as wanted.
    Ok,
    /// `apply` changes it.
    Change,
    /// It was changed.
    Changed,
    /// It is for the administrator to decide: it is reported, and never changed.
    Advice,
    /// The administrator's own file says otherwise.
    Kept,
    /// It cannot be changed here.
    Skipped,
    /// The kernel did not take the value.
    Refused,
    /// It has its original value again.
    Restored,
    /// It has neither our value nor the original: it was changed since then.
    Left,
}

/// A line of the plan.
#[derive(Clone, Debug, Serialize)]
pub struct PlanLine {
    /// What is done.
    pub step: TuneStep,
    /// The setting.
    pub name: String,
    /// Where it is.
    pub attribute: String,
    /// What holds; `None` where that cannot be told.
    pub now: Option<String>,
    /// What is to hold.
    pub wanted: String,
    pub(crate) unit: Unit,
    pub(crate) direction: AllowedChange,
    /// The file and line that set it when the machine starts.
    pub set_by: Option<String>,
    /// Why this is done, where that is not plain.
    pub note: String,
    /// What the setting is good for.
    pub why: String,
    pub(crate) danger: String,
    /// Where it is documented.
    pub source: String,
    pub(crate) measured: String,
    /// What `apply` writes, and where.
    #[serde(skip)]
    pub change: Option<Change>,
}

/// A change that is to be made.
#[derive(Clone, Debug)]
pub struct Change {
    /// Where.
    pub attribute: Attribute,
    pub(crate) form: Notation,
    /// The value now, as it is written.
    pub before: String,
    /// The new one.
    pub after: String,
}

impl PlanLine {
    /// A line about an attribute of a setting.
    pub fn of(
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

    /// A line about an original that the profile does not have.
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

/// The whole plan. `with_links` allows changes that may drop a network card's link.
pub fn plan(profile: &Profile, machine: &Machine, with_links: bool) -> Vec<PlanLine> {
    let survey = Survey { machine, with_links };
    let of = |setting| {
        let wanted = attribute::of(setting, machine).into_iter();
        wanted.map(|wanted| survey.line(setting, &wanted)).collect::<Vec<_>>()
    };
    profile.settings.iter().flat_map(of).collect()
}

/// Makes the lines of a plan for one machine.
struct Survey<'a> {
    machine: &'a Machine,
    /// Whether changes that may drop a link are allowed.
    with_links: bool,
}

/// What is to be done, and why.
type Decision = (TuneStep, String);

impl Survey<'_> {
    fn line(&self, setting: &Setting, wanted: &Wanted) -> PlanLine {
        let (form, attribute) = (setting.form(), &wanted.attribute);
        let setter = self.machine.setters.of(&setting.name);
        let wanted_text = shown(form, &wanted.value);
        let mut line =
            PlanLine::of(setting, attribute, TuneStep::Skipped, wanted_text, String::new());
        line.set_by = setter.map(|setter| setter.place.clone());
        let (text, most) = match attribute.read(self.machine) {
            Ok(read) => read,
            Err(error) => {
                line.note = unreadable(&error, setting);
                return line;
            }
        };
        let Some(now) = form.read(&text) else {
            line.note = format!("it says {text:?}, which this version cannot read");
            return line;
        };
        line.now = Some(shown(form, &now));
        let aim = |now: &Value| {
            let is_range = setting.is_range();
            setting.direction.target_value(form, now, &bounded(&wanted.value, most), is_range)
        };
        let aimed = aim(&now);
        line.wanted = shown(form, &aimed);
        if aimed == now || is_enough(setting, &now, &aimed) {
            line.step = TuneStep::Ok;
            return line;
        }
        // What the administrator's file sets counts only where it is not what we want as well.
        let differs = |setter: &&Setter| {
            let theirs = form.read(&setter.value);
            setter.is_administrators() && theirs.is_none_or(|theirs| aim(&theirs) != theirs)
        };
        (line.step, line.note) = self.decide(setting, attribute, setter.filter(differs));
        if line.step == TuneStep::Change {
            line.change = Some(Change {
                attribute: attribute.clone(),
                form,
                before: form.text(&now),
                after: form.text(&aimed),
            });
        }
        line
    }

    /// What is to be done about a value that differs; `setter` is the administrator's own.
    fn decide(
        &self,
        setting: &Setting,
        attribute: &Attribute,
        setter: Option<&Setter>,
    ) -> Decision {
        if setting.direction == AllowedChange::Report {
            return (TuneStep::Advice, advice(setting));
        }
        if let Some(shared) = self.machine.skip_reason.filter(|_| !attribute.is_namespaced()) {
            return (TuneStep::Skipped, shared.to_owned());
        }
        if let Some(setter) = setter {
            return (TuneStep::Kept, format!("{} sets {}, and wins", setter.place, setter.value));
        }
        if attribute.is_read_only(self.machine) {
            return (TuneStep::Skipped, "read-only on this machine".to_owned());
        }
        if attribute.drops_link() && !self.with_links {
            return (
                TuneStep::Advice,
                "may drop the link: `tune apply --nic` changes it".to_owned(),
            );
        }
        (TuneStep::Change, String::new())
    }
}

fn advice(setting: &Setting) -> String {
    match setting.kind {
        SettingKind::Boot => "a boot parameter: GRUB_CMDLINE_LINUX in /etc/default/grub".to_owned(),
        SettingKind::Limit => format!("in the service's unit: {}", setting.name),
        SettingKind::Node => "choose CPUs of that node in [turbo] cores".to_owned(),
        _ => "advice only: `tune` never changes this setting".to_owned(),
    }
}

/// A limit and a sysctl that are only reported may be above what is wanted, where more is better.
fn is_enough(setting: &Setting, now: &Value, wanted: &Value) -> bool {
    match (now, wanted) {
        (Value::Numbers(now), Value::Numbers(wanted)) => {
            setting.kind == SettingKind::Limit && now >= wanted
        }
        _ => false,
    }
}

/// No more than an attribute can have.
fn bounded(value: &Value, most: Option<u64>) -> Value {
    match (value, most) {
        (Value::Numbers(numbers), Some(most)) => {
            Value::Numbers(numbers.iter().map(|number| *number.min(&most)).collect())
        }
        _ => value.clone(),
    }
}

fn unreadable(error: &io::Error, setting: &Setting) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            format!("not available on this machine (needs Linux {} or later)", setting.since)
        }
        _ => format!("cannot be read: {error}"),
    }
}
