//! Converts the onion services and the control port of a torrc into a RustBalance configuration.
//!
//! 1. `include`, `syntax` and `names` read the files into one list of options.
//! 2. `service` and `ports` convert the options of each service to a `[[service]]`.
//! 3. `process` and `links` convert or refuse the options of the whole process, such as its proxy.
//!    `control` converts those of the control port.
//!
//! Called by the commands `import` and `check`. Writes no file and reads no secret key.
//!
//! tor's key files belong to tor's user, so the output does not use them in place. It begins with
//! `rustbalance key import` commands that copy the keys, and refers to those copies. With
//! `--install`, the command `import` makes the copies itself.

mod control;
mod include;
mod links;
mod names;
mod ob_config;
mod ports;
mod process;
mod report;
mod service;
mod syntax;
mod values;

use std::path::Path;

pub(crate) use self::report::TorrcRefusal;
use self::report::{TorrcLine, TorrcReport};
use self::service::{DIRECTORY, TorrcService};
use super::check_result;
use super::escape::{printable, printable_path};
use crate::limits::{CONFIG_FILE_BYTES_MAX, CONFIGURED_SERVICES_MAX, TORRC_BYTES_MAX};

/// The comment at the top of the output.
const HEAD: &str = "\
# Made from a torrc by `rustbalance import torrc`. RustBalance takes over the onion services, and
# is no SOCKS proxy or relay. Options from tor's command line or from its defaults file were not
# read. Before the start, add `PublishHidServDescriptors 0` to the torrc and reload tor: two
# publishers replace each other's descriptors.
";

/// The comment before the commands that copy the keys.
const KEYS_HEAD: &str = "\
#
# Copy each key and its authorized clients, as root, in the directory of this file:
#
";

/// A converted torrc.
pub(crate) struct TorrcImport {
    pub(crate) services: Vec<TorrcService>,
    /// The TOML after the services: comments on ignored options, then the process-wide tables.
    pub(crate) process: String,
    pub(crate) warnings: Vec<String>,
}

impl TorrcImport {
    /// Returns the whole configuration as TOML.
    pub(crate) fn text(&self) -> String {
        let TorrcImport { services, process, .. } = self;
        let mut text = HEAD.to_owned();
        if !services.is_empty() {
            text.push_str(KEYS_HEAD);
        }
        text.extend(services.iter().map(|service| format!("#   {}\n", service.key_import_command)));
        text.extend(services.iter().map(|service| format!("\n{}", service.text)));
        if !process.is_empty() {
            text.push_str(&format!("\n{process}"));
        }
        text
    }
}

/// Converts a torrc. `without` has the names of the torrc options to ignore, as given with
/// `--without`. The result expects each service's key in a directory of its own below `keys`.
/// `configured` has the names of the services that RustBalance has already.
///
/// # Errors
/// A file cannot be read, a line is invalid, or an option that protects the services cannot be
/// converted. The error lists all such lines.
pub(crate) fn import(
    file: &Path,
    without: &[String],
    keys: &Path,
    configured: &[String],
) -> Result<TorrcImport, TorrcRefusal> {
    let mut report = TorrcReport::default();
    let lines = include::read(file, &mut report)?;
    convert(file, &lines, without, keys, configured, report)
}

/// Like [`import`], but converts `text` and drops its `%include` lines. `value_for` gets each
/// option's name and value, and returns the value to use.
#[cfg(any(test, fuzzing))]
pub(crate) fn import_text(
    text: &str,
    without: &[String],
    value_for: impl Fn(&str, &str) -> String,
) -> Result<(String, Vec<String>), TorrcRefusal> {
    let entries = syntax::entries(text)
        .map_err(|(line, error)| TorrcRefusal::at(&format!("torrc:{line}"), error))?;
    let lines = entries.into_iter().map(|entry| include::to_line(entry, "torrc"));
    let lines: Vec<TorrcLine> = lines
        .filter(|line| !line.is("%include"))
        .map(|line| TorrcLine {
            value: value_for(line.option.unwrap_or_default(), &line.value),
            ..line
        })
        .collect();
    let import =
        convert(Path::new("torrc"), &lines, without, Path::new(""), &[], TorrcReport::default())?;
    Ok((import.text(), import.warnings))
}

/// Converts the options of a torrc and of its included files.
fn convert(
    file: &Path,
    lines: &[TorrcLine],
    without: &[String],
    keys: &Path,
    configured: &[String],
    mut report: TorrcReport,
) -> Result<TorrcImport, TorrcRefusal> {
    let is_left_out = |line: &&TorrcLine| {
        without.iter().any(|name| line.is(name) || line.is(names::option(name).unwrap_or(name)))
    };
    let (left_out, lines): (Vec<_>, Vec<_>) = lines.iter().partition(is_left_out);
    for line in lines.iter().filter(|line| line.option.is_none()) {
        report_unknown(line, &mut report);
    }
    let (service_lines, mut process_lines): (Vec<_>, Vec<_>) =
        lines.into_iter().partition(|line| line.option.is_some_and(process::is_service_option));
    let refused = |problem: &str| Err(TorrcRefusal::at(&printable_path(file), problem));
    let services = convert_services(&service_lines, keys, &mut report);
    // A move switches tor's publishing off. That protects only a service that is not yet ours.
    if !services.is_empty() && services.iter().all(|service| configured.contains(&service.name)) {
        process_lines.retain(|line| !line.is(process::PUBLISH));
    }
    let mut rest = String::new();
    for line in left_out {
        report.warn(line, format_args!("left out by --without{}", omission_note(line)));
        rest.push_str(&line.comment("left out by --without"));
    }
    let process = process::convert(&process_lines, !service_lines.is_empty(), &mut report);
    rest.push_str(&process.text);
    let warnings = report.finish()?;
    if services.is_empty() && !process.has_control_port {
        return refused(
            "there is no HiddenServiceDir, and no ControlPort or ControlSocket with a fixed \
             address; give the torrc of an onion service or of a program that adds some",
        );
    }
    let import = TorrcImport { services, process: rest, warnings };
    let text = import.text();
    if text.len() > CONFIG_FILE_BYTES_MAX {
        return refused("its configuration would be too large to be read; import fewer lines");
    }
    check_result(&text, file, |_| false)
        .map_err(|error| TorrcRefusal::from_config_error(&error))?;
    Ok(import)
}

/// Reports a name that resolves to no single option of tor. It is an error if the name may be an
/// abbreviation or a misspelling of a *critical* option: one that configures or protects a service.
/// An abbreviation of other options is not reported, and any other name causes a warning.
fn report_unknown(line: &TorrcLine, report: &mut TorrcReport) {
    let mut abbreviated = names::beginning_with(&line.name).peekable();
    let problem = if abbreviated.peek().is_some() {
        let Some(option) = abbreviated.find(|option| process::is_critical(option)) else { return };
        format!("tor may read this as {option}; write it out")
    } else if let Some(option) = names::misspelled(&line.name, process::is_critical) {
        format!("tor 0.4.9 has no such option; write {option} if that is meant")
    } else if names::begins_with(&line.name, "Hidden") {
        "tor 0.4.9 has no such option of a service; correct the name".to_owned()
    } else {
        return report.warn(line, "tor 0.4.9 has no such option; it is left out");
    };
    let without =
        format!("import with `--without {}`{}", printable(&line.name), omission_note(line));
    report.refuse(line, format_args!("{problem}, or {without}"));
}

/// Returns a clause to append to a message about ignoring `line`. If the line is a
/// `HiddenServiceDir`, even a misspelt one, the clause warns that its ports then belong to the
/// previous service. For other lines it is empty.
fn omission_note(line: &TorrcLine) -> &'static str {
    let intended_option =
        line.option.or_else(|| names::misspelled(&line.name, process::is_critical));
    if intended_option == Some(DIRECTORY) {
        ", so that the ports below it join the service above"
    } else {
        ""
    }
}

/// Whether `file` is a torrc, judged by option names that only a torrc has.
pub(crate) fn is_torrc(file: &Path) -> bool {
    const PREFIXES: [&str; 5] =
        ["hiddenservice", "%include", "socksport", "controlport", "datadirectory"];
    let is_option = |line: &str| {
        let line = line.trim_start_matches([' ', '\t', '\u{feff}']).to_ascii_lowercase();
        // `name = value`, or a single word, is not taken for a torrc line.
        let is_assignment = line.split_whitespace().nth(1).is_none_or(|word| word.starts_with('='));
        PREFIXES.iter().any(|prefix| line.starts_with(prefix)) && !is_assignment
    };
    include::read_text(file, TORRC_BYTES_MAX).is_ok_and(|(text, _)| text.lines().any(is_option))
}

/// Groups the `HiddenService*` lines by `HiddenServiceDir`, and converts each group to a service.
fn convert_services(
    lines: &[&TorrcLine],
    keys: &Path,
    report: &mut TorrcReport,
) -> Vec<TorrcService> {
    // In a torrc, a `/` before an option's name clears the option's earlier values.
    for line in lines.iter().filter(|line| line.clears) {
        report.refuse(line, "a / before an option of a service is not read; remove the line");
    }
    let mut services = Vec::new();
    for (index, lines) in lines.chunk_by(|_, next| !next.is(DIRECTORY)).enumerate() {
        let Some(first) = lines.first() else { continue };
        if index == CONFIGURED_SERVICES_MAX {
            let reason = format!("there are more than {CONFIGURED_SERVICES_MAX} services");
            report.refuse(first, format_args!("{reason}; move some to another machine"));
            break;
        }
        if first.is(DIRECTORY) {
            services.extend(TorrcService::new(lines, &services, keys, report));
        } else {
            report.refuse(first, "no HiddenServiceDir stands above it; write one first");
        }
    }
    services
}
