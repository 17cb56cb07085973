//! `tune apply` and `tune rollback`, the only code that changes kernel settings. An *attribute* is
//! a file or parameter that holds a setting. Its *original* is the value that it had before the
//! first `apply`.
//!
//! The originals are on disk before the first write, so `rollback` can restore everything even if
//! `apply` is killed at any moment.

use super::attribute::{self, Attribute};
use super::machine::Machine;
use super::originals::{Original, Originals, OriginalsError};
use super::plan::{Change, PlanLine, TuneStep};
use super::profile::{Profile, Setting};
use super::value::Notation;

/// Makes the changes of a plan, and stores the outcome of each change in its line.
///
/// # Errors
/// [`OriginalsError`] if the originals cannot be saved. If the first save fails, no setting is
/// changed.
pub fn apply(
    lines: &mut [PlanLine],
    machine: &Machine,
    originals: &mut Originals,
) -> Result<(), OriginalsError> {
    for change in lines.iter().filter_map(|line| line.change.as_ref()) {
        originals.record_write(&change.attribute.name(), &change.before, &change.after);
    }
    crash_point();
    originals.save()?;
    for line in lines {
        let Some(change) = line.change.take() else { continue };
        crash_point();
        (line.step, line.note) = apply_change(&change, machine, originals);
    }
    crash_point();
    originals.save()
}

/// Writes one change, and reads the value back. Returns the outcome, and a note for the report.
fn apply_change(
    change: &Change,
    machine: &Machine,
    originals: &mut Originals,
) -> (TuneStep, String) {
    let Change { attribute, notation, before, after } = change;
    let name = attribute.name();
    let write_result = attribute.write(machine, after);
    let now = current_value(attribute, *notation, machine);
    // The kernel may have adjusted the value. Record the adjusted value too, or else `rollback`
    // would take it for a change by another program.
    if let Some(now) = now.as_ref().filter(|now| *now != after && *now != before) {
        originals.record_write(&name, before, now);
    }
    match write_result {
        Ok(()) if now.as_ref() == Some(after) => (TuneStep::Changed, String::new()),
        Ok(()) => {
            originals.record_refusal(&name);
            let now = now.unwrap_or_else(|| "nothing".to_owned());
            (TuneStep::Refused, format!("{after} was written, but the kernel reports {now}"))
        }
        Err(error) => {
            originals.record_refusal(&name);
            (TuneStep::Refused, format!("the system refused the value: {error}"))
        }
    }
}

/// Restores the originals, and returns a report line for each. An attribute that something else has
/// changed since `apply` is restored only with `force`.
///
/// # Errors
/// [`OriginalsError`] if the file of originals cannot be updated. The restored values stay in
/// effect.
pub fn rollback(
    profile: &Profile,
    machine: &Machine,
    originals: &mut Originals,
    force: bool,
) -> Result<Vec<PlanLine>, OriginalsError> {
    let mut profile_attributes = Vec::new();
    for setting in &profile.settings {
        let attributes = attribute::all_attributes(setting, machine).into_iter();
        profile_attributes.extend(attributes.map(|attribute| (setting, attribute)));
    }
    let mut lines = Vec::new();
    // Undo the writes in reverse order.
    for original in originals.all().to_vec().into_iter().rev() {
        let found =
            profile_attributes.iter().find(|(_, attribute)| attribute.name() == original.attribute);
        let line = match found {
            Some((setting, attribute)) => restore(setting, attribute, &original, machine, force),
            None => unknown_attribute_line(&original, machine),
        };
        // `Left` means that the original was not restored: keep it for a later `rollback`.
        if line.step != TuneStep::Left {
            originals.forget(&original.attribute);
        }
        lines.push(line);
    }
    originals.clear_refusals_if_empty();
    crash_point();
    originals.save()?;
    Ok(lines)
}

/// Writes one original back, if that is possible and allowed. Returns the line for the report.
fn restore(
    setting: &Setting,
    attribute: &Attribute,
    original: &Original,
    machine: &Machine,
    force: bool,
) -> PlanLine {
    let notation = setting.notation();
    let line = |step, note: String| PlanLine {
        now: current_value(attribute, notation, machine),
        ..PlanLine::of(setting, attribute, step, original.before.clone(), note)
    };
    // Do not trust the saved value: another program may have edited the file of originals.
    let Some(before) = notation.parse(&original.before) else {
        return line(
            TuneStep::Left,
            "the saved original value is invalid; reboot to restore the setting".to_owned(),
        );
    };
    let Some(now) = current_value(attribute, notation, machine) else {
        return line(TuneStep::Skipped, "the setting no longer exists".to_owned());
    };
    let before = notation.format(&before);
    if now == before {
        return line(TuneStep::Ok, String::new());
    }
    // `skip_reason` is set in a container or a network namespace. There, only attributes that
    // belong to the network namespace may be changed.
    if let Some(reason) = machine.skip_reason.filter(|_| !attribute.is_namespaced()) {
        return line(TuneStep::Left, reason.to_owned());
    }
    // `original.after` lists the values that `apply` has written.
    if !force && !original.after.contains(&now) {
        let applied = original.after.last().map_or("", String::as_str);
        let note = format!("changed from {applied} after `apply`; --force restores the original");
        return line(TuneStep::Left, note);
    }
    crash_point();
    match attribute.write(machine, &before) {
        Ok(()) if current_value(attribute, notation, machine).as_ref() == Some(&before) => {
            line(TuneStep::Restored, String::new())
        }
        Ok(()) => line(TuneStep::Left, "the kernel refused the original value".to_owned()),
        Err(error) => line(TuneStep::Left, format!("the system refused the value: {error}")),
    }
}

/// Returns the report line for an original whose attribute belongs to no setting of the profile.
/// Such an original is never written back.
fn unknown_attribute_line(original: &Original, machine: &Machine) -> PlanLine {
    // The name of a network card's parameter is an ethtool command, not a path.
    let is_file = original.attribute.starts_with('/');
    let is_gone = is_file && !machine.path(&original.attribute).exists();
    let (step, note) = if is_gone {
        (TuneStep::Skipped, "the setting no longer exists")
    } else {
        (TuneStep::Left, "this profile does not have the setting; give the --profile of `apply`")
    };
    PlanLine::unknown(original, step, note)
}

/// Returns an attribute's current value, formatted as we would write it; `None` if it cannot be
/// read or parsed.
fn current_value(attribute: &Attribute, notation: Notation, machine: &Machine) -> Option<String> {
    let (text, _) = attribute.read(machine).ok()?;
    Some(notation.format(&notation.parse(&text)?))
}

/// Marks a point at which a test can have the process killed, to simulate a crash.
fn crash_point() {
    #[cfg(feature = "fault-injection")]
    super::fault::crash_point();
}
