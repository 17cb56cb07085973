//! What `tune` prints: a paragraph for each setting, or JSON.

use rustbalance_host::tune::MEND;
use rustbalance_host::tune::plan::{PlanLine, TuneStep};

use crate::args::TuneSubcommand;

/// A JSON list, an object for each line.
pub(super) fn json(lines: &[PlanLine]) -> String {
    format!("{}\n", serde_json::json!(lines))
}

pub(super) fn human(command: TuneSubcommand, lines: &[PlanLine]) -> String {
    let mut text = String::new();
    let mut rest = lines;
    while let Some(first) = rest.first() {
        // A machine has as many clock rates as CPUs: equal lines are one.
        let alike = |line: &PlanLine| {
            let key = |line: &PlanLine| {
                (line.name.clone(), line.step, line.now.clone(), line.note.clone())
            };
            key(line) == key(first) && line.wanted == first.wanted
        };
        let count = rest.iter().take_while(|line| alike(line)).count();
        rest = &rest[count..];
        // `verify` tells of drift alone.
        if command != TuneSubcommand::Verify || first.step == TuneStep::Change {
            text.push_str(&paragraph(first, count));
        }
    }
    text.push_str(&summary(command, lines));
    text
}

fn paragraph(line: &PlanLine, count: usize) -> String {
    let word = format!("{:?}", line.step).to_lowercase();
    let now = line.now.as_deref().unwrap_or("?");
    let values = match line.step {
        TuneStep::Ok | TuneStep::Restored => now.to_owned(),
        TuneStep::Changed => format!("{now} -> {}, done", line.wanted),
        TuneStep::Skipped if line.now.is_none() => "?".to_owned(),
        _ => format!("{now} -> {}", line.wanted),
    };
    let many = if count > 1 { format!(" ({count} times)") } else { String::new() };
    let mut text = format!("{word:<9} {} = {values}{many}\n", line.name);
    let mut below = |what: &str| {
        if !what.is_empty() {
            text.push_str(&format!("          {what}\n"));
        }
    };
    below(&line.note);
    if line.step == TuneStep::Ok || line.step == TuneStep::Restored {
        return text;
    }
    if !line.attribute.ends_with(&line.name.replace('.', "/")) {
        below(&line.attribute);
    }
    below(&line.why);
    if let Some(place) = line.set_by.as_ref().filter(|place| !line.note.contains(*place)) {
        below(&format!("set by {place}"));
    }
    text
}

/// How many lines of each kind there are, and what to do next.
fn summary(command: TuneSubcommand, lines: &[PlanLine]) -> String {
    let count = |step| lines.iter().filter(|line| line.step == step).count();
    let told = [
        (TuneStep::Ok, "as wanted"),
        (TuneStep::Change, "to change"),
        (TuneStep::Changed, "changed"),
        (TuneStep::Restored, "restored"),
        (TuneStep::Left, "not restored"),
        (TuneStep::Kept, "kept as your own files say"),
        (TuneStep::Advice, "for you to decide"),
        (TuneStep::Refused, "refused by the system"),
        (TuneStep::Skipped, "skipped"),
    ];
    let told = told.into_iter().filter(|(step, _)| count(*step) > 0);
    let told: Vec<String> = told.map(|(step, words)| format!("{} {words}", count(step))).collect();
    let next = match command {
        TuneSubcommand::Plan | TuneSubcommand::Verify if count(TuneStep::Change) > 0 => {
            format!("; to change them: {MEND}")
        }
        TuneSubcommand::Apply if count(TuneStep::Changed) > 0 => {
            "; to put them back: sudo rustbalance tune rollback".to_owned()
        }
        _ => String::new(),
    };
    match told.is_empty() {
        true => "nothing is left to restore\n".to_owned(),
        false => format!("{}{next}\n", told.join(", ")),
    }
}
