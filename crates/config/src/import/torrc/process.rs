//! The options of a torrc that hold for the whole tor process. One that changes what protects the
//! services is carried over or refused; the others are listed by name. No value is repeated but an
//! IP address, since values include passwords and bridges.
//!
//! The tables cover what `tor --list-torrc-options` prints in tor 0.4.9.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::ports::socket_address;
use super::report::{TorrcLine, TorrcReport};
use crate::import::escape::shown;

/// What becomes of an option.
#[derive(Clone, Copy)]
enum TorrcRule {
    /// It is an error for this reason, unless its value begins with the first word here.
    Refused(&'static str, &'static str),
    /// A comment says this.
    Noted(&'static str),
    /// `outbound_proxy`, with this scheme and tor's default port.
    Proxy(&'static str, u16),
    /// `source_addresses`
    Source,
    /// `[single_onion]`, if both options of the rule are on.
    SingleOnion,
}

use TorrcRule::{Noted, Proxy, Refused, SingleOnion, Source};

/// The option for links to relays, which goes above `OutboundBindAddress`.
const SOURCE_OF_LINKS: &str = "OutboundBindAddressOR";

/// Options, and what becomes of them.
const RULES: &[(&[&str], TorrcRule)] = &[
    (&["UseBridges"], Refused("0", "RustBalance has no bridges, and would dial guards directly")),
    (&["Bridge"], Noted("nothing: RustBalance has no bridges")),
    (
        &[
            "EntryNodes",
            "MiddleNodes",
            "HSLayer2Nodes",
            "HSLayer3Nodes",
            "ExcludeNodes",
            "NodeFamily",
        ],
        Refused("", "RustBalance chooses its guards, vanguards and other relays from all relays"),
    ),
    (
        &["NumEntryGuards", "NumPrimaryGuards", "NumDirectoryGuards", "GuardLifetime"],
        Refused("0", "RustBalance takes the number and the lifetime of guards from the consensus"),
    ),
    (&["PathBiasDropGuards"], Refused("0", "RustBalance has no such setting for its guards")),
    (&["Socks4Proxy"], Proxy("socks4", 1080)),
    (&["Socks5Proxy"], Proxy("socks5", 1080)),
    (&["HTTPSProxy"], Proxy("http", 443)),
    (&["TCPProxy"], Refused("", "RustBalance has no such proxy, and would dial guards directly")),
    (
        &["Socks5ProxyUsername", "Socks5ProxyPassword", "HTTPSProxyAuthenticator"],
        Refused("", "no password is printed: it goes into outbound_proxy as USER:PASSWORD@"),
    ),
    (&["OutboundBindAddress", SOURCE_OF_LINKS], Source),
    (&["ReachableAddresses", "ReachableORAddresses"], Refused("", REACHABLE)),
    (&["FascistFirewall"], Refused("0", REACHABLE)),
    (&["ClientUseIPv4", "ClientUseIPv6"], Refused("1", REACHABLE)),
    (&["DirAuthority", "AlternateDirAuthority"], Refused("", PRIVATE_NETWORK)),
    (&["TestingTorNetwork"], Refused("0", PRIVATE_NETWORK)),
    (&["PublishHidServDescriptors"], Refused("1", "RustBalance would publish the services")),
    (&["DisableNetwork"], Refused("0", "RustBalance would connect to Tor at once")),
    (
        &["BandwidthRate", "BandwidthBurst", "AccountingMax"],
        Refused("0", "RustBalance limits the bytes of each circuit, and not their sum"),
    ),
    (
        &["Sandbox", "NoExec"],
        Refused("0", "RustBalance has no sandbox of its own, only that of its systemd unit"),
    ),
    (
        &["DisableAllSwap"],
        Refused(
            "0",
            "RustBalance locks only its keys in memory; its unit can have MemorySwapMax=0",
        ),
    ),
    (&["HiddenServiceSingleHopMode", "HiddenServiceNonAnonymousMode"], SingleOnion),
    (&["UseEntryGuards"], Noted("nothing: RustBalance always has guards")),
    (&["VanguardsLiteEnabled"], Noted("nothing: RustBalance has full vanguards by default")),
    (&["MaxMemInQueues"], Noted("nothing: memory_max bounds the whole process")),
    (&["User"], Noted("nothing: the unit of RustBalance starts it as the user rustbalance")),
    (&["HiddenServiceStatistics"], Noted("nothing: it is an option of relays")),
];

/// Why the addresses of guards are not carried over.
const REACHABLE: &str = "RustBalance would dial guards at any address, unless reachable_addrs in \
    [arti.path_rules] lists some";

/// Why another network is not carried over.
const PRIVATE_NETWORK: &str = "RustBalance would publish on the public Tor network, unless \
    [arti.tor_network] names another";

/// Earlier names that tor still reads.
const ALIASES: [(&str, &str); 6] = [
    ("_HSLayer2Nodes", "HSLayer2Nodes"),
    ("_HSLayer3Nodes", "HSLayer3Nodes"),
    ("NumHelperNodes", "NumEntryGuards"),
    ("NumEntryNodes", "NumEntryGuards"),
    ("BandwidthRateBytes", "BandwidthRate"),
    ("BandwidthBurstBytes", "BandwidthBurst"),
];

/// Characters of a comment's line that lists names.
const LIST_COLUMNS_MAX: usize = 100;

/// The rule for a line, with the option's own name.
fn rule(line: &TorrcLine) -> Option<(&'static str, TorrcRule)> {
    let alias = ALIASES.iter().find(|(alias, _)| line.is(alias));
    let name = alias.map_or(line.name.as_str(), |(_, name)| name);
    rules().find(|(option, _)| option.eq_ignore_ascii_case(name))
}

fn rules() -> impl Iterator<Item = (&'static str, TorrcRule)> {
    RULES.iter().flat_map(|(options, rule)| options.iter().map(|option| (*option, *rule)))
}

/// Whether an option holds for the whole process, and not for the service above it.
pub(super) fn has(line: &TorrcLine) -> bool {
    !line.name.to_ascii_lowercase().starts_with("hidden") || rule(line).is_some()
}

/// The comments and tables for these lines.
pub(super) fn convert(lines: &[&TorrcLine], report: &mut TorrcReport) -> String {
    let mut in_force = BTreeMap::<&str, Vec<&TorrcLine>>::new();
    let (mut comments, mut others) = (String::new(), BTreeSet::new());
    for &line in lines {
        // tor takes the beginning of a name for the name.
        let is_begun = |option: &str| option.get(..line.name.len()).is_some_and(|one| line.is(one));
        match rule(line) {
            Some((_, Noted(note))) => comments.push_str(&line.comment(note)),
            Some((option, _)) if line.clears => drop(in_force.remove(option)),
            Some(_) if line.value.is_empty() => {}
            Some((option, _)) => in_force.entry(option).or_default().push(line),
            None => match rules().find(|(option, _)| is_begun(option)) {
                Some((option, _)) => {
                    report
                        .refuse(line, format_args!("tor may read this as {option}; write it out"));
                }
                None => drop(others.insert(shown(&line.name))),
            },
        }
    }
    let (mut proxy, mut source, mut single_onion) = (None, None, Vec::new());
    for (option, rule) in rules() {
        let Some(all @ &[.., line]) = in_force.get(option).map(Vec::as_slice) else { continue };
        let is = |word: &str| line.value.split_whitespace().next() == Some(word);
        match rule {
            Refused(idle, _) if is(idle) => {
                comments.push_str(&line.comment("nothing: with this value it has no effect"));
            }
            Refused(_, reason) => report.refuse_protection(line, reason),
            Noted(_) => {}
            SingleOnion if is("1") => single_onion.push(line),
            SingleOnion => comments.push_str(&line.comment("nothing: it is off")),
            Proxy(..) if proxy.is_some() => report.refuse(line, "tor takes one proxy; keep one"),
            Proxy(scheme, port) => {
                proxy = proxy_url(line, scheme, port, report);
                comments.push_str(&line.comment("[arti.channel] outbound_proxy"));
            }
            Source if option != SOURCE_OF_LINKS && in_force.contains_key(SOURCE_OF_LINKS) => {
                // tor falls back to it for each family of addresses.
                source_address(all, report);
                comments.push_str(&line.comment(format_args!("nothing: {SOURCE_OF_LINKS} holds")));
            }
            Source => {
                source = source_address(all, report);
                comments.push_str(&line.comment("[turbo] source_addresses"));
            }
        }
    }
    comments.push_str(&list(&others));
    comments.push_str(&single_onion_table(&single_onion, report));
    if let Some(source) = source {
        comments.push_str(&format!("\n[turbo]\nsource_addresses = [\"{source}\"]\n"));
    }
    if let Some(proxy) = proxy {
        comments.push_str(&format!("\n[arti.channel]\noutbound_proxy = \"{proxy}\"\n"));
    }
    comments
}

/// The table for the lines that switch single onion mode on.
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
            let comments: String = lines.iter().map(|one| one.comment("[single_onion]")).collect();
            format!("\n{comments}[single_onion]\nenabled = true\nlocation_is_public = true\n")
        }
    }
}

/// The value of `outbound_proxy` for a line.
fn proxy_url(
    line: &TorrcLine,
    scheme: &str,
    port: u16,
    report: &mut TorrcReport,
) -> Option<String> {
    let problem = match socket_address(&line.value, port).filter(|address| address.port() > 0) {
        None => "RustBalance looks up no name of a proxy; write its IP address and its port",
        // arti's parser of URLs takes the scheme's default port for a missing one.
        Some(address) if (scheme, address.port()) == ("http", 80) => {
            "RustBalance reaches no HTTP proxy on port 80; give the proxy another port"
        }
        Some(address) => return Some(format!("{scheme}://{address}")),
    };
    report.refuse(line, problem);
    None
}

/// The IPv4 address that these lines bind to.
fn source_address(lines: &[&TorrcLine], report: &mut TorrcReport) -> Option<Ipv4Addr> {
    let mut source = None;
    for line in lines {
        match line.value.parse() {
            Ok(address) if source.is_none() => source = Some(address),
            _ => report.refuse_protection(line, "an import carries one IPv4 source address over"),
        }
    }
    source
}

/// A comment with the names of the options that do not concern an onion service.
fn list(names: &BTreeSet<String>) -> String {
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
