//! Judges the addresses of a backend's host name by where they came from.
//!
//! A private address always counts. A public one counts if the name matched as written, in
//! `/etc/hosts` or in the DNS, or was completed with a search domain that nobody can register.
//!
//! The resolver does not say which name has matched, and the canonical name is whatever the
//! answering server chooses. So after an answer with a public address, the trusted names are looked
//! up with a final dot, which turns the search off. `/etc/hosts` is read here, because glibc does
//! not match its names with that dot.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

use rustbalance_runtime::{blocking, net};
use rustbalance_types::ip;

/// The top-level domains that are reserved for private networks (RFC 6762; ICANN, 2024).
const PRIVATE_DOMAINS: [&str; 2] = ["local", "internal"];

/// The resolver's rules for completing a name (resolv.conf(5)).
#[derive(Debug)]
struct Search {
    domains: Vec<String>,
    /// A name with fewer dots is completed before it is tried as written.
    ndots: usize,
}

impl Search {
    /// Reads the rules of this process, as glibc does.
    fn read() -> Search {
        let from_host_name = lines("/proc/sys/kernel/hostname")
            .filter_map(|name| Some(format!("domain {}", name.split_once('.')?.1)));
        let variable = |name: &str, keyword: &str| {
            std::env::var(name).ok().map(|value| format!("{keyword} {value}"))
        };
        let overrides = [variable("LOCALDOMAIN", "search"), variable("RES_OPTIONS", "options")];
        let file = lines("/etc/resolv.conf");
        Search::parse(from_host_name.chain(file).chain(overrides.into_iter().flatten()))
    }

    /// Parses lines of resolv.conf, of which a later one overrides an earlier one.
    fn parse(lines: impl Iterator<Item = String>) -> Search {
        let mut search = Search { domains: Vec::new(), ndots: 1 };
        for line in lines {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("search" | "domain") => {
                    search.domains = words.map(str::to_ascii_lowercase).collect();
                }
                Some("options") => {
                    let ndots = words.rev().find_map(|word| word.strip_prefix("ndots:"));
                    search.ndots = ndots.and_then(|n| n.parse().ok()).unwrap_or(search.ndots);
                }
                _ => {}
            }
        }
        search
    }

    /// Returns the absolute names that may give `host` a public address, in the resolver's order.
    fn trusted_names(&self, host: &str) -> Vec<String> {
        let is_private = |domain: &&str| {
            domain.rsplit('.').next().is_some_and(|top| PRIVATE_DOMAINS.contains(&top))
        };
        let domains = self.domains.iter().map(|domain| domain.trim_matches('.')).filter(is_private);
        let mut names: Vec<String> = domains.map(|domain| format!("{host}.{domain}.")).collect();
        let position = if host.matches('.').count() < self.ndots { names.len() } else { 0 };
        names.insert(position, format!("{host}."));
        names
    }
}

/// Looks `host` up, and returns the addresses to which it may lead.
pub(super) async fn trusted_addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut found = net::look_up(host.to_owned(), port).await?;
    if host.ends_with('.') || found.iter().all(|address| ip::is_internal(address.ip())) {
        return Ok(found);
    }
    let name = host.to_owned();
    let read = move || (listed_addresses(lines("/etc/hosts"), &name), Search::read());
    let Ok(Ok((listed, search))) = blocking::spawn(read).await else {
        return Err(io::Error::other("cannot read the resolver's configuration"));
    };
    let first = found.clone();
    found.retain(|address| ip::is_internal(address.ip()) || listed.contains(&address.ip()));
    if found == first {
        return Ok(found);
    }
    for name in search.trusted_names(host) {
        // This answer replaces the first, since a name server may give other addresses each time.
        // But an answer about some other host must not replace addresses that count.
        if let Ok(confirmed) = net::look_up(name, port).await
            && (found.is_empty() || confirmed.iter().any(|address| first.contains(address)))
        {
            return Ok(confirmed);
        }
    }
    if found.is_empty() {
        return Err(io::Error::other(
            "only a search domain gives it an address, which is public and may be anybody's; \
             if that server is yours, write its full name or its address",
        ));
    }
    Ok(found)
}

/// Returns the addresses that these lines of hosts(5) give to `host`.
fn listed_addresses(lines: impl Iterator<Item = String>, host: &str) -> Vec<IpAddr> {
    let address = |line: String| -> Option<IpAddr> {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?;
        words.find(|name| name.eq_ignore_ascii_case(host))?;
        address.parse().ok()
    };
    lines.filter_map(address).collect()
}

/// Returns the lines of a file. Like the resolver, takes an unreadable file for an empty one.
fn lines(path: &'static str) -> impl Iterator<Item = String> {
    let lines = File::open(path).into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
    lines.map_while(Result::ok).map(|line| String::from_utf8_lossy(&line).into_owned())
}

#[cfg(test)]
mod tests {
    use super::{IpAddr, Search, listed_addresses};

    fn trusted(resolv_conf: &str, host: &str) -> Vec<String> {
        Search::parse(resolv_conf.lines().map(String::from)).trusted_names(host)
    }

    #[test]
    fn only_private_search_domains_are_trusted_and_ndots_gives_the_order() {
        let pod = "search svc.cluster.local example.com notlocal G.Internal.\noptions ndots:5";
        let expected = ["web.ns.svc.cluster.local.", "web.ns.g.internal.", "web.ns."];
        assert_eq!(trusted(pod, "web.ns"), expected);
        assert_eq!(trusted("domain a.local", "web.ns"), ["web.ns.", "web.ns.a.local."]);
        assert_eq!(trusted("search a.local\noptions ndots:0", "web"), ["web.", "web.a.local."]);
        assert_eq!(trusted("search a.local\nsearch local.example", "web"), ["web."]);
    }

    #[test]
    fn the_hosts_file_matches_whole_names_outside_of_comments() {
        let hosts = "192.0.2.1 a WEB\n192.0.2.2 web.a # web\n#192.0.2.3 web\n";
        let listed = listed_addresses(hosts.lines().map(String::from), "web");
        assert_eq!(listed, [IpAddr::from([192, 0, 2, 1])]);
    }
}
