//! Builds the address filter that restricts a Tor stack to its own *share* of the relays, so that
//! several stacks choose different guards. The filter passes the relays of that share, and rejects
//! the guards of all other shares.
//!
//! arti's filter consists of several lists of patterns. A relay passes if, in every list, some
//! pattern matches one of its addresses. arti tries the patterns in order, for every guard of the
//! network, while it holds the guard manager's lock. A single list of all addresses in the share
//! would cost thousands of comparisons for each guard.
//!
//! So the filter has many lists, and each list rejects only a few guards of other shares, whose
//! addresses are close together. The list starts with short prefixes that match most other
//! addresses. A relay then takes about two comparisons for each list.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};

use tor_netdoc::types::policy::{AddrPortPattern, IpPattern, PortRange};

/// Returns the lists of the filter. `own_addresses` are the addresses of the share's relays.
/// `other_guards` has the addresses of each guard of the other shares.
///
/// Every list matches all of `own_addresses`. Each of `other_guards` is rejected by one list,
/// unless one of its addresses is also in `own_addresses`. Any other address may or may not pass.
pub(super) fn lists(
    mut own_addresses: Vec<SocketAddr>,
    mut other_guards: Vec<Vec<SocketAddr>>,
) -> Vec<Vec<AddrPortPattern>> {
    own_addresses.sort_unstable();
    other_guards.sort_unstable();
    // A trade-off: with more lists each list is shorter, but a relay of the share is checked
    // against every list.
    let guards_per_list = other_guards.len().div_ceil(own_addresses.len().isqrt().max(1)).max(1);
    let (own_v4, own_v6) = by_family(&own_addresses);
    let list = |guards: &[Vec<SocketAddr>]| {
        let mut denied = guards.concat();
        denied.sort_unstable();
        let (denied_v4, denied_v6) = by_family(&denied);
        // Every relay has an IPv4 address, so these come first.
        [covering_patterns(own_v4, denied_v4), covering_patterns(own_v6, denied_v6)].concat()
    };
    other_guards.chunks(guards_per_list).map(list).collect()
}

/// Splits a sorted slice into its IPv4 and its IPv6 addresses.
fn by_family(sorted: &[SocketAddr]) -> (&[SocketAddr], &[SocketAddr]) {
    sorted.split_at(sorted.partition_point(SocketAddr::is_ipv4))
}

/// Returns patterns that match every address in `allowed`, and no address that is only in `denied`.
/// Both slices must be sorted, and of the same address family. The patterns that match the most
/// allowed addresses come first.
fn covering_patterns(allowed: &[SocketAddr], denied: &[SocketAddr]) -> Vec<AddrPortPattern> {
    let mut patterns: Vec<(usize, Option<AddrPortPattern>)> = Vec::new();
    // Split the address space bit by bit, until a prefix contains no denied address. The addresses
    // of each entry have their first `length` bits in common.
    let mut prefixes = vec![(allowed, denied, 0_u8)];
    while let Some((allowed, denied, length)) = prefixes.pop() {
        let Some(first) = allowed.first() else { continue };
        if denied.is_empty() {
            patterns.push((allowed.len(), pattern(first.ip(), length, Some(PortRange::new_all()))));
        } else if length == if first.is_ipv4() { 32 } else { 128 } {
            let exact_pattern = |address: &SocketAddr| {
                (1, pattern(address.ip(), length, PortRange::new(address.port(), address.port())))
            };
            patterns.extend(allowed.iter().map(exact_pattern));
        } else {
            let is_low = |address: &SocketAddr| !has_bit(address.ip(), length);
            let (allowed_low, allowed_high) = allowed.split_at(allowed.partition_point(is_low));
            let (denied_low, denied_high) = denied.split_at(denied.partition_point(is_low));
            prefixes.push((allowed_low, denied_low, length + 1));
            prefixes.push((allowed_high, denied_high, length + 1));
        }
    }
    patterns.sort_by_key(|(matched, _)| Reverse(*matched));
    patterns.into_iter().filter_map(|(_, pattern)| pattern).collect()
}

/// Whether this bit of an address is set, counted from the most significant one.
fn has_bit(address: IpAddr, bit: u8) -> bool {
    match address {
        IpAddr::V4(address) => (address.to_bits() << bit).leading_zeros() == 0,
        IpAddr::V6(address) => (address.to_bits() << bit).leading_zeros() == 0,
    }
}

/// Returns the pattern for the first `length` bits of `address`. Returns `None` if `ports` is
/// `None`, which is what `PortRange::new` gives for port 0.
fn pattern(address: IpAddr, length: u8, ports: Option<PortRange>) -> Option<AddrPortPattern> {
    Some(AddrPortPattern::new(IpPattern::from_addr_and_prefix_len(address, length).ok()?, ports?))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use tor_netdoc::types::policy::AddrPortPattern;

    use super::lists;

    /// The addresses of so many guards: up to eight on a machine, and six of ten with IPv6.
    fn guards(count: usize) -> Vec<Vec<SocketAddr>> {
        let mut rng = StdRng::seed_from_u64(1);
        let mut guards = Vec::new();
        while guards.len() < count {
            let v4 = Ipv4Addr::from_bits(rng.random());
            let v6 = rng.random_bool(0.6).then(|| Ipv6Addr::from_bits(rng.random()));
            for port in 9001..=9001 + rng.random_range(0..8) * u16::from(rng.random_bool(0.2)) {
                let v6 = v6.map(|v6| SocketAddr::from((v6, port)));
                guards.push([SocketAddr::from((v4, port))].into_iter().chain(v6).collect());
            }
        }
        guards
    }

    /// Whether arti lets a relay pass; adds the patterns that it tries to `tried`.
    fn passes(lists: &[Vec<AddrPortPattern>], relay: &[SocketAddr], tried: &mut usize) -> bool {
        lists.iter().all(|list| {
            list.iter().any(|pattern| {
                *tried += 1;
                relay.iter().any(|address| pattern.matches_sockaddr(address))
            })
        })
    }

    /// One list of the own addresses takes 3,900 comparisons for a guard with two shares.
    #[test]
    fn exactly_the_own_guards_pass_with_all_their_addresses_after_few_comparisons() {
        let guards = guards(6500);
        for of in [2, 3, 8, 127] {
            let share = |is_own| {
                let numbered = guards.iter().enumerate();
                let chosen = numbered.filter(move |(number, _)| (number % of == 0) == is_own);
                chosen.map(|(_, guard)| guard.clone()).collect::<Vec<_>>()
            };
            let (own, others) = (share(true), share(false));
            let (lists, mut tried) = (lists(own.concat(), others.clone()), 0);
            assert!(own.iter().all(|guard| passes(&lists, guard, &mut tried)), "{of}");
            assert!(!others.iter().any(|guard| passes(&lists, guard, &mut tried)), "{of}");
            println!("{of} shares: {} comparisons for a guard", tried / guards.len());
            assert!(tried / guards.len() < 400, "{of}");
            assert!(own.concat().iter().all(|one| passes(&lists, &[*one], &mut tried)), "{of}");
        }
    }

    #[test]
    fn a_share_may_have_no_relay_or_all() {
        let guards = guards(5);
        let (none, all) = (lists(Vec::new(), guards.clone()), lists(guards.concat(), Vec::new()));
        assert!(!guards.iter().any(|guard| passes(&none, guard, &mut 0)));
        assert!(guards.iter().all(|guard| passes(&all, guard, &mut 0)));
    }
}
