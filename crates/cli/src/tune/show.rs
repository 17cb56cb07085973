//! Formats the output of `rustbalance tune`, as text or as JSON. Each [`PlanLine`] describes one
//! kernel setting: its current value, its wanted value, and what `tune` does about it.

use rustbalance_host::tune::APPLY_COMMAND;
use rustbalance_host::tune::plan::{PlanLine, TuneStep};

use crate::output::variant_name;
use crate::tune::TuneSubcommand;

/// Formats the lines as a JSON array of objects.
pub(super) fn json(lines: &[PlanLine]) -> String {
    format!("{}\n", serde_json::json!(lines))
}

/// Formats the lines as text: a paragraph for each setting, and then a summary.
pub(super) fn human(command: TuneSubcommand, lines: &[PlanLine]) -> String {
    let mut text = String::new();
    // Merge consecutive equal lines. A CPU frequency setting, for example, has one for each CPU.
    let is_same = |a: &PlanLine, b: &PlanLine| {
        (&a.name, a.step, &a.now, &a.wanted, &a.note)
            == (&b.name, b.step, &b.now, &b.wanted, &b.note)
    };
    for equal_lines in lines.chunk_by(is_same) {
        let first = &equal_lines[0];
        // `verify` prints only the settings that `apply` would change.
        if command != TuneSubcommand::Verify || first.step == TuneStep::Change {
            text.push_str(&paragraph(first, equal_lines.len()));
        }
    }
    text.push_str(&summary(command, lines));
    text
}

/// Formats one setting. `count` is the number of equal lines that `line` stands for.
fn paragraph(line: &PlanLine, count: usize) -> String {
    let step_label = variant_name(line.step);
    let now = line.now.as_deref().unwrap_or("?");
    let values = match line.step {
        TuneStep::Ok | TuneStep::Restored => now.to_owned(),
        TuneStep::Changed => format!("{now} -> {}, done", line.wanted),
        TuneStep::Skipped if line.now.is_none() => "?".to_owned(),
        _ => format!("{now} -> {}", line.wanted),
    };
    let repeats = if count > 1 { format!(" ({count} times)") } else { String::new() };
    let mut text = format!("{step_label:<9} {} = {values}{repeats}\n", line.name);
    let mut add_detail = |detail: &str| {
        if !detail.is_empty() {
            text.push_str(&format!("          {detail}\n"));
        }
    };
    add_detail(&line.note);
    if line.step == TuneStep::Ok || line.step == TuneStep::Restored {
        return text;
    }
    // Show the setting's path, unless it follows from the name, as a sysctl's does.
    if !line.attribute.ends_with(&line.name.replace('.', "/")) {
        add_detail(&line.attribute);
    }
    add_detail(&line.why);
    if let Some(source) = line.set_by.as_ref().filter(|source| !line.note.contains(*source)) {
        add_detail(&format!("set by {source}"));
    }
    text
}

/// Formats the last line: the number of settings with each outcome, and the command to run next.
fn summary(command: TuneSubcommand, lines: &[PlanLine]) -> String {
    let count = |step| lines.iter().filter(|line| line.step == step).count();
    let labels = [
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
    let labels = labels.into_iter().filter(|(step, _)| count(*step) > 0);
    let counts: Vec<String> =
        labels.map(|(step, label)| format!("{} {label}", count(step))).collect();
    let next_step = match command {
        TuneSubcommand::Plan | TuneSubcommand::Verify if count(TuneStep::Change) > 0 => {
            format!("; to change them: {APPLY_COMMAND}")
        }
        TuneSubcommand::Apply if count(TuneStep::Changed) > 0 => {
            "; to put them back: sudo rustbalance tune rollback".to_owned()
        }
        _ => String::new(),
    };
    if counts.is_empty() {
        "nothing is left to restore\n".to_owned()
    } else {
        format!("{}{next_step}\n", counts.join(", "))
    }
}
