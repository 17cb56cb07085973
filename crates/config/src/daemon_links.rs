//! Translates the settings that decide a link's path into lines of a torrc, for managed C tor
//! daemons and for those of `ctor generate`. C tor reads none of RustBalance's configuration.

use rustbalance_tor::config::ReachablePatterns;

use crate::full::FullConfig;
use crate::settings::has_proxy;

/// The options with which C tor dials relays through a proxy.
const PROXY_OPTIONS: [&str; 4] = ["Socks4Proxy", "Socks5Proxy", "HTTPSProxy", "TCPProxy"];

/// The configuration has a proxy, and the operator's lines for the daemons have none. The proxy is
/// not translated, because its password would then stand in further files.
#[derive(Debug, thiserror::Error)]
#[error(
    "C tor does not read [arti.channel] outbound_proxy, and would dial guards directly; write \
     Socks5Proxy, Socks4Proxy or HTTPSProxy into this file"
)]
pub struct ProxyMissing;

/// Returns the last lines of each daemon's torrc: those with which it obeys `source_addresses`
/// and `reachable_addrs`, and then the operator's lines, `extra`. An option that `extra` has is
/// left to it.
///
/// # Errors
/// [`ProxyMissing`].
pub fn torrc_lines(config: &FullConfig, extra: &str) -> Result<String, ProxyMissing> {
    let has_proxy_option = PROXY_OPTIONS.iter().any(|option| has_option(extra, option));
    if has_proxy(&config.arti) && !has_proxy_option {
        return Err(ProxyMissing);
    }
    let mut lines = String::new();
    for (option, value) in link_options(config) {
        if !has_option(extra, option) {
            lines += &format!("{option} {value}\n");
        }
    }
    Ok(lines + extra)
}

/// Returns a key that restricts the path of links, if the configuration has one.
pub fn link_restriction(config: &FullConfig) -> Option<&'static str> {
    if has_proxy(&config.arti) {
        Some("[arti.channel] outbound_proxy")
    } else if !config.turbo.source_addresses.is_empty() {
        Some("[turbo] source_addresses")
    } else if ReachablePatterns::of(&config.arti).is_set() {
        Some("[arti.path_rules] reachable_addrs")
    } else {
        None
    }
}

fn link_options(config: &FullConfig) -> Vec<(&'static str, String)> {
    let reachable = ReachablePatterns::of(&config.arti);
    // Each daemon has guards of its own, so a further address would gain nothing.
    let source = config.turbo.source_addresses.first();
    // A source address is IPv4, and would not bind a link over IPv6.
    let uses_ipv6 = reachable.has_ipv6() && source.is_none();
    let mut options = vec![("ClientUseIPv6", u8::from(uses_ipv6).to_string())];
    if !reachable.has_ipv4() {
        options.push(("ClientUseIPv4", "0".to_owned()));
    }
    options.extend(source.map(|address| ("OutboundBindAddress", address.to_string())));
    if reachable.is_set() {
        let accepted = reachable.in_force().iter().map(|pattern| format!("accept {pattern}, "));
        options.push(("ReachableAddresses", accepted.collect::<String>() + "reject *:*"));
    }
    options
}

/// Whether a line of `torrc` begins with `option`. tor ignores the case.
fn has_option(torrc: &str, option: &str) -> bool {
    let mut names = torrc.lines().filter_map(|line| line.split_whitespace().next());
    names.any(|name| name.eq_ignore_ascii_case(option))
}
