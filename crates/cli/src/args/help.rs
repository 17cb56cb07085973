//! Completes the help texts: groups the commands by task, and gives each subcommand its lines of
//! its parent's examples.

use std::fmt::Write as _;

use clap::Command;

/// `groups` are the headings of `rustbalance --help`, with their commands.
pub(crate) fn complete(root: Command, groups: &[(&str, &[&str])]) -> Command {
    let heading = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in groups {
        // Writing to a `String` never fails.
        let _ = writeln!(template, "\n{heading}{title}:{heading:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    let parents = names_below(&root).into_iter();
    parents
        .fold(root.help_template(template), |root, name| root.mut_subcommand(name, pass_examples))
}

/// Gives each subcommand without examples those of `parent` that run it.
fn pass_examples(mut parent: Command) -> Command {
    let text_of = |command: &Command| command.get_after_help().cloned().unwrap_or_default();
    let examples = text_of(&parent).to_string();
    for name in names_below(&parent) {
        let start = ["rustbalance", parent.get_name(), &name];
        let lines = examples.lines().filter(|line| line.split_whitespace().take(3).eq(start));
        let lines = lines.collect::<Vec<_>>().join("\n");
        parent = parent.mut_subcommand(name, |command| {
            let notes = text_of(&command).to_string();
            if lines.is_empty() || notes.contains("Examples:") {
                return command;
            }
            command.after_help(format!("Examples:\n{lines}\n\n{notes}").trim_end().to_owned())
        });
    }
    parent
}

fn names_below(command: &Command) -> Vec<String> {
    command.get_subcommands().map(|child| child.get_name().to_owned()).collect()
}
