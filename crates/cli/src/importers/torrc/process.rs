//! Converts the torrc options that apply to the whole tor process, and not to one onion service.
//!
//! The torrc import calls [`convert`]. An option that affects the security of the services is
//! either converted or makes the import fail. Every other option is left out, and a comment in the
//! generated configuration names it; one that changes which relays tor uses also gets a warning. Of
//! the options' values, only IP addresses and those of the control port are copied to the output,
//! because other values may contain passwords or bridge addresses.

use std::collections::BTreeSet;

use super::control::{self, EffectiveLines};
use super::links::{self, SOURCE, SOURCE_OF_LINKS};
use super::names::{self, SERVICE_PREFIX};
use super::report::{TorrcLine, TorrcReport};
use super::values;
use crate::importers::escape::printable;

/// How the import treats an option.
#[derive(Clone, Copy)]
enum TorrcRule {
    /// The import fails with this reason, unless the option's value has no effect in tor.
    Refused(TorrcKind, &'static str),
    /// The option is not converted, and the output gets the comment `Option -> text` with this
    /// text. The word "nothing" in the text says that the option was converted to nothing.
    Noted(&'static str),
    /// The option changes which relays tor uses, and is left out with this reason as a warning,
    /// unless its value has no effect in tor.
    Warned(TorrcKind, &'static str),
    /// Converted to `[control]`.
    Control(TorrcKind),
    /// Converted to `outbound_proxy`, with this URL scheme and this default port.
    Proxy(&'static str, u16),
    /// `OutboundBindAddress` ([`SOURCE`]) or `OutboundBindAddressOR` ([`SOURCE_OF_LINKS`]).
    /// Converted to `source_addresses`.
    Source,
    /// Converted to `[single_onion]`, if both of tor's options for that mode are on.
    SingleOnion,
}

/// The type of an option's value, which decides how tor combines several lines of the option.
///
/// A line that starts with `/` *clears* the option: it sets the option to 0 or empty, whatever its
/// default is. A line without a value does the same, unless the option is a list: then tor skips
/// the line.
#[derive(Clone, Copy)]
enum TorrcKind {
    /// `0` or `1`; the field is tor's default. The last line wins.
    Switch(bool),
    /// A number; 0 has no effect. The last line wins.
    Number,
    /// Any text. The last line wins.
    Text,
    /// All lines apply.
    List,
}

use TorrcKind::{List, Number, Switch, Text};
use TorrcRule::{Control, Noted, Proxy, Refused, SingleOnion, Source, Warned};

/// The option that can keep tor from publishing its services.
pub(super) const PUBLISH: &str = "PublishHidServDescriptors";

/// The rule for each group of options.
const RULES: &[(&[&str], TorrcRule)] = &[
    (
        &["UseBridges"],
        Refused(Switch(false), "RustBalance has no bridges, and would dial guards directly"),
    ),
    (&["Bridge", "AlternateBridgeAuthority"], Warned(List, "RustBalance has no bridges")),
    (
        &[
            "EntryNodes",
            "MiddleNodes",
            "HSLayer2Nodes",
            "HSLayer3Nodes",
            "ExcludeNodes",
            "NodeFamily",
        ],
        Refused(List, "RustBalance chooses its guards, vanguards and other relays from all relays"),
    ),
    (
        &["NumEntryGuards", "NumPrimaryGuards", "NumDirectoryGuards", "GuardLifetime"],
        Refused(
            Number,
            "RustBalance takes the number and the lifetime of guards from the consensus",
        ),
    ),
    (&["PathBiasDropGuards"], Refused(Number, "RustBalance has no such setting for its guards")),
    (&["Socks4Proxy"], Proxy("socks4", 1080)),
    (&["Socks5Proxy"], Proxy("socks5", 1080)),
    (&["HTTPSProxy"], Proxy("http", 443)),
    (&["TCPProxy"], Refused(Text, "RustBalance has no such proxy, and would dial guards directly")),
    (
        &["Socks5ProxyUsername", "Socks5ProxyPassword", "HTTPSProxyAuthenticator"],
        Refused(Text, "no password is printed: it goes into outbound_proxy as USER:PASSWORD@"),
    ),
    (&[SOURCE, SOURCE_OF_LINKS], Source),
    (&["ReachableAddresses", "ReachableORAddresses"], Refused(List, REACHABLE_REASON)),
    (&["FascistFirewall"], Refused(Switch(false), REACHABLE_REASON)),
    (&["ClientUseIPv4"], Refused(Switch(true), REACHABLE_REASON)),
    (&["ClientUseIPv6"], Noted("nothing: only reachable_addrs in [arti.path_rules] allows IPv6")),
    (&["DirAuthority", "AlternateDirAuthority"], Refused(List, PRIVATE_NETWORK_REASON)),
    (&["TestingTorNetwork"], Refused(Switch(false), PRIVATE_NETWORK_REASON)),
    (&[PUBLISH], Refused(Switch(true), "RustBalance would publish the services")),
    (&["DisableNetwork"], Refused(Switch(false), "RustBalance would connect to Tor at once")),
    (
        &["BandwidthRate", "BandwidthBurst", "AccountingMax"],
        Refused(Number, "RustBalance does not slow its traffic: shape it with the kernel (tc)"),
    ),
    (
        &["Sandbox", "NoExec"],
        Refused(
            Switch(false),
            "RustBalance has no sandbox of its own, only that of its systemd unit",
        ),
    ),
    (
        &["DisableAllSwap"],
        Refused(
            Switch(false),
            "RustBalance locks only its keys in memory; its unit can have MemorySwapMax=0",
        ),
    ),
    (&["HiddenServiceSingleHopMode", "HiddenServiceNonAnonymousMode"], SingleOnion),
    (&["UseEntryGuards"], Warned(Switch(true), "RustBalance always has guards")),
    (&["VanguardsLiteEnabled"], Warned(Text, "RustBalance has full vanguards by default")),
    (&["EnforceDistinctSubnets", "LearnCircuitBuildTimeout"], Warned(Switch(true), PATHS_REASON)),
    (
        &["StrictNodes", "StrictEntryNodes", "StrictExitNodes", "ExtendAllowPrivateAddresses"],
        Warned(Switch(false), PATHS_REASON),
    ),
    (&["CircuitBuildTimeout"], Warned(Number, PATHS_REASON)),
    (
        &[
            "GeoIPExcludeUnknown",
            "ClientPreferIPv6ORPort",
            "FirewallPorts",
            "LongLivedPorts",
            "PathsNeededToBuildCircuits",
            "UseGuardFraction",
        ],
        Warned(Text, PATHS_REASON),
    ),
    (&["FallbackDir", "ReachableDirAddresses"], Warned(List, DIRECTORY_REASON)),
    (&["UseDefaultFallbackDirs"], Warned(Switch(true), DIRECTORY_REASON)),
    (&["FetchDirInfoEarly", "FetchDirInfoExtraEarly"], Warned(Switch(false), DIRECTORY_REASON)),
    (&["DirAuthorityFallbackRate"], Warned(Text, DIRECTORY_REASON)),
    (
        &["ExitNodes", "ExcludeExitNodes", "TrackHostExits"],
        Warned(List, "RustBalance uses no exit, so the option belongs to a tor beside it"),
    ),
    (&["MaxMemInQueues"], Noted("nothing: memory_max bounds the whole process")),
    (&["User"], Noted("nothing: the unit of RustBalance starts it as the user rustbalance")),
    (&[control::PORT, control::SOCKET, control::PASSWORD], Control(List)),
    (&[control::COOKIE, control::COOKIE_GROUP, control::SOCKET_GROUP], Control(Switch(false))),
    (&[control::COOKIE_FILE], Control(Text)),
    (
        &["ControlPortWriteToFile"],
        Noted("nothing: no file gets the address; give your program that of [control] listen"),
    ),
    (&["HiddenServiceStatistics"], Noted("nothing: it is an option of relays")),
];

/// The reason for refusing options that restrict the reachable addresses.
const REACHABLE_REASON: &str = "RustBalance would dial guards at any IPv4 address, unless \
    reachable_addrs in [arti.path_rules] lists others";

/// The reason for refusing options that select a private Tor network.
const PRIVATE_NETWORK_REASON: &str = "RustBalance would publish on the public Tor network, unless \
    [arti.tor_network] names another";

/// The warning for options that change which relays a circuit may have.
const PATHS_REASON: &str = "RustBalance chooses the relays of its circuits by its own rules";

/// The warning for options that change where the Tor directory is fetched.
const DIRECTORY_REASON: &str = "RustBalance chooses by itself which relays it asks for a directory";

/// The maximum line length of the generated comment that lists the omitted options.
const LIST_COLUMNS_MAX: usize = 100;

impl TorrcRule {
    /// Returns the value type of the options that have this rule.
    fn kind(self) -> TorrcKind {
        match self {
            Refused(kind, _) | Warned(kind, _) | Control(kind) => kind,
            Noted(_) | Proxy(..) => Text,
            Source => List,
            SingleOnion => Switch(false),
        }
    }
}

/// Returns the rule for an option, if [`RULES`] has one.
fn rule(option: &str) -> Option<TorrcRule> {
    rules().find_map(|(name, rule)| (name == option).then_some(rule))
}

/// Returns each option of [`RULES`] with its rule.
fn rules() -> impl Iterator<Item = (&'static str, TorrcRule)> {
    RULES.iter().flat_map(|(options, rule)| options.iter().map(|option| (*option, *rule)))
}

/// Whether an option applies to the preceding `HiddenServiceDir`, and not to the whole process.
pub(super) fn is_service_option(option: &str) -> bool {
    names::begins_with(option, SERVICE_PREFIX) && rule(option).is_none()
}

/// Whether an option configures a service or protects the services, and so must not be dropped
/// silently.
pub(super) fn is_critical(option: &str) -> bool {
    is_service_option(option)
        || rule(option).is_some_and(|rule| !matches!(rule, Noted(_) | Warned(..) | Control(_)))
}

/// The TOML text for the process-wide options.
pub(super) struct TorrcProcess {
    /// The comments on the options, followed by the TOML tables.
    pub(crate) text: String,
    /// Whether `text` has `[control]`.
    pub(crate) has_control_port: bool,
}

/// Converts the process-wide options. Records in `report` each option that makes the import fail.
///
/// If the torrc `has_services`, its control port is not converted, because tor may keep running and
/// using that port.
pub(super) fn convert(
    lines: &[&TorrcLine],
    has_services: bool,
    report: &mut TorrcReport,
) -> TorrcProcess {
    let mut comments = String::new();
    let effective = effective_lines(lines, has_services, &mut comments, report);
    let data_directory = lines.iter().rfind(|line| line.is("DataDirectory")).copied();
    let control = control::table(&effective, data_directory, report);
    let mut proxy = None;
    let mut single_onion = Vec::new();
    for (option, rule) in rules() {
        let Some(&line) = effective.get(option).and_then(|lines| lines.last()) else { continue };
        let value = if line.clears { "" } else { line.value.as_str() };
        let has_effect = match rule.kind() {
            Switch(default) => (value == "1") != default,
            Number => !value.is_empty() && !values::is_zero(value),
            Text | List => !value.is_empty(),
        };
        match rule {
            _ if !has_effect => {
                comments.push_str(&line.comment("nothing: with this value it has no effect"));
            }
            Refused(_, reason) if value.is_empty() => {
                let reason = format!("without a value this option is 0 in tor, but {reason}");
                report.refuse_protection(line, &reason);
            }
            Refused(_, reason) => report.refuse_protection(line, reason),
            Warned(_, reason) => {
                report.warn(line, format_args!("{reason}; it is left out"));
                comments.push_str(&line.comment(format_args!("nothing: {reason}")));
            }
            Control(_) if control.is_none() => {
                comments.push_str(&line.comment("nothing: there is no control port"));
            }
            SingleOnion => single_onion.push(line),
            Proxy(..) if proxy.is_some() => report.refuse(line, "tor takes one proxy; keep one"),
            Proxy(scheme, port) => {
                proxy = links::proxy(line, scheme, port, report);
                comments.push_str(&line.comment("[arti.channel] outbound_proxy"));
            }
            // `effective_lines`, `control::table` and `links::tables` handle these.
            Noted(_) | Control(_) | Source => {}
        }
    }
    let lines_of = |option: &str| effective.get(option).map(Vec::as_slice).unwrap_or_default();
    let sources = [lines_of(SOURCE_OF_LINKS), lines_of(SOURCE)];
    let link_tables = links::tables(proxy, sources, &mut comments, report);
    let omitted = lines.iter().filter(|line| line.option.and_then(rule).is_none());
    let omitted_names = omitted.map(|line| printable(&line.name)).collect();
    let mut text = comments + &omitted_comment(&omitted_names);
    text.push_str(&single_onion_table(&single_onion, report));
    text.push_str(&link_tables);
    text.push_str(control.as_deref().unwrap_or_default());
    TorrcProcess { text, has_control_port: control.is_some() }
}

/// For each option that is converted or refused, returns the lines that take effect in tor: those
/// that no later line replaces or clears. Appends a comment to `comments` for each line that is
/// skipped or whose rule is `Noted`.
fn effective_lines<'lines>(
    lines: &[&'lines TorrcLine],
    has_services: bool,
    comments: &mut String,
    report: &mut TorrcReport,
) -> EffectiveLines<'lines> {
    let mut effective = EffectiveLines::new();
    for &line in lines {
        let Some((option, rule)) = line.option.zip(line.option.and_then(rule)) else { continue };
        match (rule, rule.kind(), line.value.as_str()) {
            (Noted(note), ..) => comments.push_str(&line.comment(note)),
            (Control(_), ..) if has_services => {
                comments.push_str(&line.comment(control::note(option)));
            }
            (_, List, _) if line.clears => drop(effective.remove(option)),
            (_, List, "") => comments.push_str(&report.warn_no_value(line)),
            (_, List, _) => effective.entry(option).or_default().push(line),
            (_, Switch(_), value) if !line.clears && !["", "0", "1"].contains(&value) => {
                report.refuse(line, "write 0 or 1");
            }
            _ => drop(effective.insert(option, vec![line])),
        }
    }
    effective
}

/// Returns the table `[single_onion]`, given the `lines` that enable single onion mode. tor needs
/// two options for that mode, so one without the other is an error.
fn single_onion_table(lines: &[&TorrcLine], report: &mut TorrcReport) -> String {
    match lines {
        [] => String::new(),
        [line] => {
            let reason = "tor needs both HiddenServiceSingleHopMode 1 and \
                          HiddenServiceNonAnonymousMode 1; write both or neither";
            report.refuse(line, reason);
            String::new()
        }
        [line, ..] => {
            report.warn(line, "single onion mode: the location of this machine is public");
            let comments: String =
                lines.iter().map(|line| line.comment("[single_onion]")).collect();
            format!("\n{comments}[single_onion]\nenabled = true\nlocation_is_public = true\n")
        }
    }
}

/// Returns a comment that lists the options that do not concern an onion service.
fn omitted_comment(names: &BTreeSet<String>) -> String {
    if names.is_empty() {
        return String::new();
    }
    let mut out = "# Options of the tor process, its clients or its relay, left out:\n#".to_owned();
    let mut columns = 1;
    for name in names {
        if columns > 1 && columns + 1 + name.len() > LIST_COLUMNS_MAX {
            out.push_str("\n#");
            columns = 1;
        }
        out.push_str(&format!(" {name}"));
        columns += 1 + name.len();
    }
    out + "\n"
}
