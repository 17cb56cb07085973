//! Keeps a statically linked glibc from loading NSS modules (nsswitch.conf(5)). Such a module
//! brings a second C library into the process, and `libnss_systemd` then crashes the process. Every
//! start would be at risk, because arti looks up the group of the process's user, and backends may
//! have host names.
//!
//! glibc has the sources `files` and `dns` built in from version 2.34 on, and only these are used.

use std::ffi::{CStr, c_char, c_int};

/// The NSS databases of glibc other than `hosts`.
const DATABASES: [&CStr; 13] = [
    c"aliases",
    c"ethers",
    c"group",
    c"gshadow",
    c"initgroups",
    c"netgroup",
    c"networks",
    c"passwd",
    c"protocols",
    c"publickey",
    c"rpc",
    c"services",
    c"shadow",
];

// SAFETY: the declaration is that of glibc's <nss.h>.
unsafe extern "C" {
    /// Overrides the nsswitch.conf line of `database` with `sources`, and keeps glibc from reading
    /// nsswitch.conf again.
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
}

/// Have every look-up use built-in sources only. Called before there is a second thread.
pub(crate) fn use_built_in_sources() {
    let file = std::fs::read("/etc/nsswitch.conf").unwrap_or_default();
    for database in DATABASES {
        set_sources(database, c"files");
    }
    set_sources(c"hosts", sources_of_hosts(&String::from_utf8_lossy(&file)));
}

fn set_sources(database: &'static CStr, sources: &'static CStr) {
    // SAFETY: both pointers are to static texts that end in NUL, and no other thread runs. The call
    // fails only without memory, or for a database that this glibc does not have.
    unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
}

/// Returns the built-in sources that best match the `hosts` line of `nsswitch`, the text of
/// nsswitch.conf. If that line avoids DNS, so that host names do not leak, the result avoids DNS
/// too.
fn sources_of_hosts(nsswitch: &str) -> &'static CStr {
    let lines = nsswitch.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    // The last `hosts` line counts. If there is none, glibc's default applies.
    let Some((_, line)) = lines.rev().find(|(database, _)| database.trim() == "hosts") else {
        return c"files dns";
    };
    let line = line.to_lowercase();
    let words: Vec<&str> =
        line.split([' ', '\t', '[', ']']).filter(|word| !word.is_empty()).collect();
    // The source `resolve` (systemd-resolved) counts as `files dns`: it reads /etc/hosts, and
    // answers DNS queries at the address in /etc/resolv.conf.
    let Some(dns) = words.iter().position(|word| ["dns", "resolve"].contains(word)) else {
        return c"files";
    };
    let before_dns = &words[..dns];
    if before_dns.windows(2).any(|pair| pair == ["files", "notfound=return"]) {
        // `files [NOTFOUND=return]` ends each look-up before it reaches DNS.
        c"files"
    } else if before_dns.contains(&"files") || words[dns] == "resolve" {
        c"files dns"
    } else {
        c"dns files"
    }
}
