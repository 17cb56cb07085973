//! Converts one onion service of a torrc to a `[[service]]` table, for the torrc import.
//!
//! A service is a `HiddenServiceDir` line and the `HiddenService*` lines after it. For each line,
//! the output has a comment that says what the line was converted to. This module reads the
//! service's `authorized_clients` and `ob_config`, but not its key.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use rustbalance_config::DASHBOARD_SERVICE;
use rustbalance_config::tor_pow::queue_rate_and_burst;
use rustbalance_onion::frontend::NO_PUZZLE;
use rustbalance_types::shell;

use super::ports::TorrcPorts;
use super::report::{TorrcLine, TorrcReport};
use super::{ob_config, values};
use crate::importers::escape::{is_printable_text, printable};
use crate::importers::service_name::may_reveal_address;
use crate::importers::{AUTHORIZED_CLIENTS, client_files};
use crate::limits::{
    INTRO_DOS_MAX, INTRO_POINTS_DEFAULT, STREAMS_PER_CIRCUIT_DEFAULT, TORRC_PATH_BYTES_MAX,
};

/// The option that begins a service.
pub(super) const DIRECTORY: &str = "HiddenServiceDir";
const PORT: &str = "HiddenServicePort";
const EXPORT_CIRCUIT_ID: &str = "HiddenServiceExportCircuitID";
const VERSION: &str = "HiddenServiceVersion";
const GROUP_READABLE: &str = "HiddenServiceDirGroupReadable";
const UNKNOWN_PORTS: &str = "HiddenServiceAllowUnknownPorts";
const MAX_STREAMS: &str = "HiddenServiceMaxStreams";
const CLOSE_AT_MAX_STREAMS: &str = "HiddenServiceMaxStreamsCloseCircuit";
const INTRO_POINTS: &str = "HiddenServiceNumIntroductionPoints";
const DOS: &str = "HiddenServiceEnableIntroDoSDefense";
const DOS_RATE: &str = "HiddenServiceEnableIntroDoSRatePerSec";
const DOS_BURST: &str = "HiddenServiceEnableIntroDoSBurstPerSec";
const POW: &str = "HiddenServicePoWDefensesEnabled";
const POW_RATE: &str = "HiddenServicePoWQueueRate";
const POW_BURST: &str = "HiddenServicePoWQueueBurst";
const ONIONBALANCE_INSTANCE: &str = "HiddenServiceOnionBalanceInstance";

/// The largest rate or burst that tor accepts.
const RATE_MAX: u32 = INTRO_DOS_MAX;

/// The options of a service that have one value, each with tor's range and default. All values are
/// stored as numbers: for [`EXPORT_CIRCUIT_ID`], 0 is `none` and 1 is `haproxy`.
const SETTINGS: [(&str, RangeInclusive<u32>, u32); 14] = [
    (EXPORT_CIRCUIT_ID, 0..=1, 0),
    (VERSION, 3..=3, 3),
    (GROUP_READABLE, 0..=1, 0),
    (UNKNOWN_PORTS, 0..=1, 0),
    (MAX_STREAMS, 0..=65_535, 0),
    (CLOSE_AT_MAX_STREAMS, 0..=1, 0),
    (INTRO_POINTS, 3..=20, 3),
    (DOS, 0..=1, 0),
    (DOS_RATE, 0..=RATE_MAX, 25),
    (DOS_BURST, 0..=RATE_MAX, 200),
    (POW, 0..=1, 0),
    (POW_RATE, 0..=RATE_MAX, 250),
    (POW_BURST, 0..=RATE_MAX, 2500),
    (ONIONBALANCE_INSTANCE, 0..=1, 0),
];

/// The longest directory name that is used as a service's name.
const NAME_CHARS_MAX: usize = 40;

/// For each option of [`SETTINGS`] that a service sets: the value, and the last line that sets it.
struct TorrcSettings<'lines>(BTreeMap<&'static str, (u32, &'lines TorrcLine)>);

/// A converted service.
pub(crate) struct TorrcService {
    /// The service's name, which also names the directory for its key.
    pub(crate) name: String,
    /// The absolute path of the `HiddenServiceDir`.
    pub(crate) directory: PathBuf,
    /// The shell command that copies the key and the authorized clients.
    pub(crate) key_import_command: String,
    /// The service's TOML tables, with comments.
    pub(crate) text: String,
}

impl TorrcService {
    /// Converts the `lines` of a service, of which the first is its `HiddenServiceDir`. `earlier`
    /// are the services that precede it in the torrc, and the copy of its key will be below `keys`.
    /// Returns `None` if the directory is refused.
    pub(super) fn new(
        lines: &[&TorrcLine],
        earlier: &[TorrcService],
        keys: &Path,
        report: &mut TorrcReport,
    ) -> Option<TorrcService> {
        let (first, lines) = lines.split_first()?;
        let directory = check_directory(first, earlier, report)?;
        let name = unique_name(&directory, earlier);
        let client_count = count_clients(first, &directory, report);
        let (without_value, lines): (Vec<_>, Vec<_>) =
            lines.iter().copied().partition(|line| line.value.is_empty());
        let settings = TorrcSettings::read(&lines, report);
        if !lines.iter().any(|line| line.is(PORT)) {
            report.refuse(first, "the service has no port; write a HiddenServicePort below it");
        }

        let copy = |file| toml::Value::from(&*keys.join(&name).join(file).to_string_lossy());
        let key = format!("key = {}", copy("master.key"));
        let mut text = first.comment_with_value(format_args!("[[service]], {key}"));
        let mut ports = TorrcPorts::default();
        for line in lines {
            let outcome =
                if line.is(PORT) { ports.add(line, report) } else { settings.describe(line) };
            text.push_str(&line.comment_with_value(outcome));
        }
        text.extend(without_value.iter().map(|line| report.warn_no_value(line)));
        text.push_str(&format!("[[service]]\nname = \"{name}\"\n{key}\n"));
        for assignment in SETTINGS.iter().filter_map(|(option, ..)| settings.assignment(option)) {
            text.push_str(&format!("{assignment}\n"));
        }
        text.extend(settings.master_addresses(&directory, report));
        // `INTRO_POINTS_DEFAULT` is the default of `intro_points_max`, the limit on the points in a
        // descriptor. Raise that limit if the torrc asks for more points.
        if settings.get(INTRO_POINTS) > u32::from(INTRO_POINTS_DEFAULT) {
            text.push_str(&format!("intro_points_max = {}\n", settings.get(INTRO_POINTS)));
        }
        if client_count > 0 {
            text.push_str(&format!(
                "\n# Files in tor's {AUTHORIZED_CLIENTS}: {client_count}. They are copied with \
                 the key.\n[service.clients]\ndirectory = {}\n",
                copy(AUTHORIZED_CLIENTS)
            ));
        }
        if settings.get(POW) == 1 {
            text.push_str("\n[service.pow]\nenabled = true\n");
            let (rate, burst) = settings.pow_queue();
            // Without these options, the defaults begin at tor's rate and have its burst.
            let has_rate = settings.0.contains_key(POW_RATE);
            if has_rate {
                text.push_str(&format!("queue_rate = {rate}\n"));
            }
            if has_rate || settings.0.contains_key(POW_BURST) {
                text.push_str(&format!("queue_burst = {burst}\n"));
            }
        }
        ports.write(settings.get(EXPORT_CIRCUIT_ID) == 1, &mut text);
        let quoted_directory = shell::word(&directory);
        let key_import_command =
            format!("rustbalance key import {quoted_directory} {name}/master.key");
        Some(TorrcService { name, directory, key_import_command, text })
    }
}

impl<'lines> TorrcSettings<'lines> {
    /// Parses and checks all lines except `HiddenServicePort`.
    fn read(lines: &[&'lines TorrcLine], report: &mut TorrcReport) -> TorrcSettings<'lines> {
        let mut settings = TorrcSettings(BTreeMap::new());
        for (index, &line) in lines.iter().enumerate().filter(|(_, line)| !line.is(PORT)) {
            let Some((option, range, default)) = SETTINGS.iter().find(|(name, ..)| line.is(name))
            else {
                let reason = if line.is("HiddenServiceAuthorizeClient") {
                    "it authorizes clients of version 2 services, which Tor has no more"
                } else {
                    "this is not an option of a service in tor 0.4.9"
                };
                report.refuse_protection(line, reason);
                continue;
            };
            let number = values::integer(&line.value);
            let is_replaced = || lines[index + 1..].iter().any(|later| later.is(option));
            let value = match (*option, range.end()) {
                (EXPORT_CIRCUIT_ID, _) => word_index(&["none", "haproxy"], &line.value),
                // An option whose maximum is 1 is a boolean.
                (_, 1) => word_index(&["0", "1"], &line.value),
                // -1 lets tor choose the version.
                (VERSION, _) if number == Some(-1) => Some(*default),
                _ => number.and_then(|number| u32::try_from(number).ok()),
            };
            // tor checks the syntax of all lines of an option, but the range of only the last one.
            // `value` is `None` for a syntax error. An unknown word for `EXPORT_CIRCUIT_ID` is
            // treated like a number out of range.
            if let Some(value) = value.filter(|value| range.contains(value)) {
                settings.0.insert(option, (value, line));
                continue;
            }
            let is_out_of_range = value.is_some() || *option == EXPORT_CIRCUIT_ID;
            if !(is_out_of_range && is_replaced()) {
                report.refuse(line, advice_for_value(option, range));
            }
        }
        // `Some((1, line))` below matches a boolean option that `line` switches on.
        for (switch, rate, burst) in [(DOS, DOS_RATE, DOS_BURST), (POW, POW_RATE, POW_BURST)] {
            if let Some((1, line)) = settings.0.get(switch)
                && settings.get(burst) < settings.get(rate)
            {
                report.refuse(line, format_args!("{burst} is below {rate}; raise the burst"));
            }
        }
        if let Some((1, line)) = settings.0.get(POW)
            && settings.get(ONIONBALANCE_INSTANCE) == 1
        {
            report.refuse_protection(line, NO_PUZZLE);
        }
        settings
    }

    /// Returns the line with the master addresses of an OnionBalance instance in `directory`.
    fn master_addresses(&self, directory: &Path, report: &mut TorrcReport) -> Option<String> {
        let Some((1, line)) = self.0.get(ONIONBALANCE_INSTANCE) else { return None };
        let masters = ob_config::master_addresses(directory);
        let masters = masters.map_err(|problem| report.refuse(line, problem)).ok()?;
        Some(format!("master_onion_addresses = {}\n", toml::Value::from(masters)))
    }

    /// Returns the option's value, or tor's default.
    fn get(&self, option: &str) -> u32 {
        if let Some((value, _)) = self.0.get(option) {
            return *value;
        }
        SETTINGS.iter().find(|(name, ..)| *name == option).map_or(0, |(_, _, default)| *default)
    }

    /// Returns the values for `queue_rate` and `queue_burst` of `[service.pow]`.
    fn pow_queue(&self) -> (u32, u32) {
        queue_rate_and_burst(Some(self.get(POW_RATE)), Some(self.get(POW_BURST)))
    }

    /// Returns the `key = value` line of `[[service]]` for an option, if one is needed.
    fn assignment(&self, option: &str) -> Option<String> {
        let value = self.get(option);
        let limits_introductions = self.get(DOS) == 1 && self.get(DOS_RATE) > 0;
        Some(match option {
            UNKNOWN_PORTS if value == 1 => "allow_unknown_ports = true".to_owned(),
            MAX_STREAMS if value > 0 => format!("streams_per_circuit_max = {value}"),
            CLOSE_AT_MAX_STREAMS if value == 1 && self.get(MAX_STREAMS) > 0 => {
                "over_limit = \"close\"".to_owned()
            }
            INTRO_POINTS if self.0.contains_key(INTRO_POINTS) => {
                format!("intro_points_per_instance = {value}")
            }
            DOS_RATE if limits_introductions => format!("dos_rate_per_second = {value}"),
            DOS_BURST if limits_introductions => format!("dos_burst = {value}"),
            _ => return None,
        })
    }

    /// Describes how a line other than `HiddenServicePort` was converted. The text goes into the
    /// line's comment in the generated configuration.
    fn describe(&self, line: &TorrcLine) -> String {
        let Some((&option, &(value, last))) = self.0.iter().find(|(option, _)| line.is(option))
        else {
            return String::new();
        };
        if !std::ptr::eq(line, last) {
            return format!("nothing: {} replaces it", last.place);
        }
        self.assignment(option).unwrap_or_else(|| match (option, value) {
            (EXPORT_CIRCUIT_ID, 1) => "proxy_protocol = \"tor\" for each port".to_owned(),
            (VERSION, _) => "nothing: every service has version 3".to_owned(),
            (GROUP_READABLE, _) => "nothing: `rustbalance status` prints the address".to_owned(),
            (MAX_STREAMS, _) => {
                format!("the default limit of {STREAMS_PER_CIRCUIT_DEFAULT} streams")
            }
            (CLOSE_AT_MAX_STREAMS, 1) => format!("nothing: it has no effect without {MAX_STREAMS}"),
            (DOS, 1) if self.get(DOS_RATE) > 0 => "dos_rate_per_second and dos_burst".to_owned(),
            (DOS, 1) => "nothing: with a rate of 0 tor sets no limit".to_owned(),
            (DOS_RATE | DOS_BURST, _) => "nothing: the defence is off".to_owned(),
            (ONIONBALANCE_INSTANCE, 1) => "master_onion_addresses, from ob_config".to_owned(),
            (POW, 1) => "[service.pow] enabled = true".to_owned(),
            (POW_RATE | POW_BURST, _) if self.get(POW) == 0 => {
                "nothing: proof of work is off".to_owned()
            }
            (POW_RATE, _) => format!("[service.pow] queue_rate = {}", self.pow_queue().0),
            (POW_BURST, _) => format!("[service.pow] queue_burst = {}", self.pow_queue().1),
            _ => "nothing: this is the default".to_owned(),
        })
    }
}

/// Returns the advice for an invalid value of `option`, whose valid numbers are in `range`.
fn advice_for_value(option: &str, range: &RangeInclusive<u32>) -> String {
    match option {
        EXPORT_CIRCUIT_ID => "write haproxy or none".to_owned(),
        VERSION => "Tor has version 3 alone; remove the line".to_owned(),
        _ if *range == (0..=1) => "write 0 or 1".to_owned(),
        _ => format!("write a number from {} to {}", range.start(), range.end()),
    }
}

/// Returns the index of `value` in `words`, ignoring case.
fn word_index(words: &[&str], value: &str) -> Option<u32> {
    words
        .iter()
        .zip(0..)
        .find_map(|(word, index)| value.eq_ignore_ascii_case(word).then_some(index))
}

/// Checks a `HiddenServiceDir` and returns its absolute path. A relative path starts at the working
/// directory, as in tor. The path must differ from those of the `earlier` services.
fn check_directory(
    line: &TorrcLine,
    earlier: &[TorrcService],
    report: &mut TorrcReport,
) -> Option<PathBuf> {
    let absolute = std::path::absolute(&line.value).ok().filter(|path| {
        path.to_str()
            .is_some_and(|text| text.len() <= TORRC_PATH_BYTES_MAX && is_printable_text(text))
    });
    let problem = match absolute {
        None => "the path is empty, too long, or no printable UTF-8; rename the directory",
        Some(path) if earlier.iter().any(|service| service.directory == path) => {
            "another service has this directory; give each service its own"
        }
        Some(path) => return Some(path.components().collect()),
    };
    report.refuse(line, problem);
    None
}

/// Names a service after its directory, or `service-N` if that name is unsuitable or taken.
fn unique_name(directory: &Path, earlier: &[TorrcService]) -> String {
    let base = directory.file_name().unwrap_or_default().to_string_lossy();
    let base = base.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
    let base = base.trim_matches('-');
    let is_usable = (1..=NAME_CHARS_MAX).contains(&base.len())
        && base != DASHBOARD_SERVICE
        && !may_reveal_address(base);
    let numbered = (earlier.len() + 1..).map(|number| format!("service-{number}"));
    let mut names = is_usable.then(|| base.to_owned()).into_iter().chain(numbered);
    let name = names.find(|name| earlier.iter().all(|service| service.name != *name));
    name.expect("there are more numbers than services")
}

/// Returns the number of client files in the `authorized_clients` of the service's `directory`.
/// 0 means that the service is public. Warns about each file that tor would ignore.
fn count_clients(line: &TorrcLine, directory: &Path, report: &mut TorrcReport) -> usize {
    let files = client_files(directory).unwrap_or_else(|error| {
        let problem = match error.listing_error() {
            Some(cause) => format!(
                "cannot list its {AUTHORIZED_CLIENTS} ({cause}), so the service may be a private \
                 one; import as root, or as tor's user"
            ),
            None => error.to_string(),
        };
        report.refuse(line, problem);
        Vec::new()
    });
    if !directory.exists() {
        report.warn(
            line,
            format_args!(
                "there is no such directory here, so its key and its {AUTHORIZED_CLIENTS} are \
                 unknown; for a private service, import where the directory is"
            ),
        );
    }
    for file in files.iter().filter(|file| !file.is_loaded_by_tor) {
        let name = printable(&file.name);
        let reason = "tor ignores this file, and RustBalance admits its client";
        let fix = "remove the file if that is not meant";
        report.warn(line, format_args!("{AUTHORIZED_CLIENTS}/{name}.auth: {reason}; {fix}"));
    }
    files.len()
}
