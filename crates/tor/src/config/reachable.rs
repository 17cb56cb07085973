//! Reads `[arti.path_rules] reachable_addrs`: the addresses at which relays are dialled.
//!
//! For arti, the address `*` and the default match IPv6 too. Here they match only IPv4, and IPv6
//! takes a pattern with an IPv6 address. Many tunnels carry only IPv4, and a link over IPv6 would
//! show a guard the machine's own address.

use tor_netdoc::types::policy::{AddrPortPattern, IpPattern};

use super::{put_default, value_at};

/// The value of `reachable_addrs`, which arti checks but does not expose.
#[derive(Clone, Debug)]
pub struct ReachablePatterns {
    /// The patterns as the configuration has them; `None` if it lacks the key.
    written: Option<Vec<AddrPortPattern>>,
    /// The patterns in force. Each is of one IP version.
    in_force: Vec<AddrPortPattern>,
}

impl ReachablePatterns {
    /// Reads the contents of `[arti]`. A pattern that arti would refuse allows nothing.
    pub fn of(tables: &toml::Table) -> ReachablePatterns {
        let mut narrowed = tables.clone();
        narrow_to_ipv4(&mut narrowed);
        ReachablePatterns { written: parse(tables), in_force: parse(&narrowed).unwrap_or_default() }
    }

    /// Whether the configuration has the key.
    pub fn is_set(&self) -> bool {
        self.written.is_some()
    }

    /// Returns the patterns in force. Each is of one IP version.
    pub fn in_force(&self) -> &[AddrPortPattern] {
        &self.in_force
    }

    /// Whether any IPv4 address is allowed.
    pub fn has_ipv4(&self) -> bool {
        !self.in_force.iter().all(is_ipv6)
    }

    /// Whether any IPv6 address is allowed.
    pub fn has_ipv6(&self) -> bool {
        self.in_force.iter().any(is_ipv6)
    }

    /// Returns the patterns as the configuration has them, or else arti's default.
    pub(crate) fn as_written(&self) -> Vec<AddrPortPattern> {
        self.written.clone().unwrap_or_else(|| vec![AddrPortPattern::new_all()])
    }
}

/// Replaces the address `*` with all of IPv4 in the contents of `[arti]`, also in the default.
pub(super) fn narrow_to_ipv4(tables: &mut toml::Table) {
    put_default(tables, &["path_rules", "reachable_addrs"], vec!["*:*"].into());
    let listed = tables.get_mut("path_rules").and_then(|rules| rules.get_mut("reachable_addrs"));
    for pattern in listed.and_then(toml::Value::as_array_mut).into_iter().flatten() {
        if let Some(ports) = pattern.as_str().and_then(|text| text.strip_prefix("*:")) {
            *pattern = format!("0.0.0.0/0:{ports}").into();
        }
    }
}

fn parse(tables: &toml::Table) -> Option<Vec<AddrPortPattern>> {
    let listed = value_at(tables, "path_rules.reachable_addrs")?.as_array()?;
    Some(listed.iter().filter_map(|pattern| pattern.as_str()?.parse().ok()).collect())
}

fn is_ipv6(pattern: &AddrPortPattern) -> bool {
    matches!(pattern.addrs, IpPattern::Net(net) if net.addr().is_ipv6())
}
