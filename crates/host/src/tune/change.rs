//! `apply` and `rollback`: what writes to the kernel. The originals are on disk before the first
//! write, so a SIGKILL at any moment leaves nothing that `rollback` could not restore.

use super::attribute::{self, Attribute};
use super::machine::Machine;
use super::originals::{Original, Originals, OriginalsError};
use super::plan::{Change, PlanLine, TuneStep};
use super::profile::{Profile, Setting};
use super::value::Notation;

/// Make the changes of a plan; each line says what became of it.
///
/// # Errors
/// [`OriginalsError`]: without originals on disk nothing is written.
pub fn apply(
    lines: &mut [PlanLine],
    machine: &Machine,
    originals: &mut Originals,
) -> Result<(), OriginalsError> {
    for change in lines.iter().filter_map(|line| line.change.as_ref()) {
        originals.note(&change.attribute.name(), &change.before, &change.after);
    }
    killed_here();
    originals.save()?;
    for line in lines {
        let Some(change) = line.change.take() else { continue };
        killed_here();
        (line.step, line.note) = make(&change, machine, originals);
    }
    killed_here();
    originals.save()
}

fn make(change: &Change, machine: &Machine, originals: &mut Originals) -> (TuneStep, String) {
    let Change { attribute, form, before, after } = change;
    let name = attribute.name();
    let written = attribute.write(machine, after);
    let now = present(attribute, *form, machine);
    if let Some(now) = now.as_ref().filter(|now| *now != after && *now != before) {
        originals.note(&name, before, now);
    }
    match written {
        Ok(()) if now.as_ref() == Some(after) => (TuneStep::Changed, String::new()),
        Ok(()) => {
            originals.refuse(&name);
            let now = now.unwrap_or_else(|| "nothing".to_owned());
            (TuneStep::Refused, format!("{after} was written, but the kernel reports {now}"))
        }
        Err(error) => {
            originals.refuse(&name);
            (TuneStep::Refused, format!("the system refused the value: {error}"))
        }
    }
}

/// Restore the originals; returns a line for each. What was changed since then stays,
/// unless `force` says otherwise.
///
/// # Errors
/// [`OriginalsError`]: what was restored is restored.
pub fn rollback(
    profile: &Profile,
    machine: &Machine,
    originals: &mut Originals,
    force: bool,
) -> Result<Vec<PlanLine>, OriginalsError> {
    let mut known = Vec::new();
    for setting in &profile.settings {
        let attributes = attribute::every(setting, machine).into_iter();
        known.extend(attributes.map(|attribute| (setting, attribute)));
    }
    let mut lines = Vec::new();
    // The last write first.
    for original in originals.all().to_vec().into_iter().rev() {
        let found = known.iter().find(|(_, attribute)| attribute.name() == original.attribute);
        let line = match found {
            Some((setting, attribute)) => restore(setting, attribute, &original, machine, force),
            None => unknown(&original, machine),
        };
        if line.step != TuneStep::Left {
            originals.forget(&original.attribute);
        }
        lines.push(line);
    }
    originals.end();
    killed_here();
    originals.save()?;
    Ok(lines)
}

fn restore(
    setting: &Setting,
    attribute: &Attribute,
    original: &Original,
    machine: &Machine,
    force: bool,
) -> PlanLine {
    let form = setting.form();
    let line = |step, note: String| PlanLine {
        now: present(attribute, form, machine),
        ..PlanLine::of(setting, attribute, step, original.before.clone(), note)
    };
    // Another program may have written the file of originals.
    let Some(before) = form.read(&original.before) else {
        return line(
            TuneStep::Left,
            "the saved original value is invalid; reboot to restore the setting".to_owned(),
        );
    };
    let Some(now) = present(attribute, form, machine) else {
        return line(TuneStep::Skipped, "the setting no longer exists".to_owned());
    };
    let before = form.text(&before);
    if now == before {
        return line(TuneStep::Ok, String::new());
    }
    if let Some(shared) = machine.skip_reason.filter(|_| !attribute.is_namespaced()) {
        return line(TuneStep::Left, shared.to_owned());
    }
    if !force && !original.after.contains(&now) {
        let ours = original.after.last().map_or("", String::as_str);
        let note = format!("changed from {ours} after `apply`; --force restores the original");
        return line(TuneStep::Left, note);
    }
    killed_here();
    match attribute.write(machine, &before) {
        Ok(()) if present(attribute, form, machine).as_ref() == Some(&before) => {
            line(TuneStep::Restored, String::new())
        }
        Ok(()) => line(TuneStep::Left, "the kernel refused the original value".to_owned()),
        Err(error) => line(TuneStep::Left, format!("the system refused the value: {error}")),
    }
}

/// An original that no setting of the profile leads to.
fn unknown(original: &Original, machine: &Machine) -> PlanLine {
    let is_gone = !machine.path(&original.attribute).exists();
    let (step, note) = match is_gone {
        true => (TuneStep::Skipped, "the setting no longer exists"),
        false => (
            TuneStep::Left,
            "this profile does not have the setting; give the --profile of `apply`",
        ),
    };
    PlanLine::unknown(original, step, note)
}

/// What an attribute says now, in the form in which we write it.
fn present(attribute: &Attribute, form: Notation, machine: &Machine) -> Option<String> {
    let (text, _) = attribute.read(machine).ok()?;
    Some(form.text(&form.read(&text)?))
}

/// A test may have the process killed here.
fn killed_here() {
    #[cfg(feature = "fault-injection")]
    super::fault::killed_here();
}
