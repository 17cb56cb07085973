//! Counts the results of TCP connection attempts to relays. When arti cannot reach any relay, it
//! does not report why, so this module counts the failures by kind.
//!
//! Every core records its attempts here. `rustbalance_tor::network` and the status report read the
//! counts.

use std::io;

use rustbalance_runtime::open_files;

use crate::outbound_proxy::ProxyFailure;

/// The result of one connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectOutcome {
    /// The relay, or a middlebox in its place, accepted the connection.
    Connected,
    /// The kernel has no route to the relay.
    NoRoute,
    /// As `NoRoute`, in a process that dials only IPv4 addresses and has no proxy.
    NoIpv4Route,
    /// The relay refused the connection.
    Refused,
    /// The attempt timed out.
    TimedOut,
    /// This machine's own rules forbid the connection.
    Forbidden,
    /// No file descriptor was left for the socket.
    NoDescriptor,
    /// The `outbound_proxy` has given no connection.
    Proxy(ProxyFailure),
    /// Any other error.
    Other(io::ErrorKind),
}

/// The number of failures of each kind since the last established connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    /// No route to the relay.
    pub no_route: u64,
    /// As `no_route`, in a process that dials only IPv4 addresses and has no proxy.
    pub no_ipv4_route: u64,
    /// The connection was refused.
    pub refused: u64,
    /// The attempt timed out.
    pub silent: u64,
    /// This machine's own rules, such as its packet filter, forbade the connection.
    pub forbidden: u64,
    /// No file descriptor was left for the socket.
    pub no_descriptor: u64,
    /// The `outbound_proxy` has given no connection.
    pub proxy: u64,
    /// The latest of those failures.
    pub proxy_failure: Option<ProxyFailure>,
    /// Any other error.
    pub other: u64,
    /// The latest of those errors.
    pub other_kind: Option<io::ErrorKind>,
}

/// The counts of connection attempts to relays, summed over all cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// The failures since the last established connection.
    pub failures: Failures,
    /// Connections that were established so far.
    pub connected_total: u64,
    /// Connections that failed so far.
    pub failed_total: u64,
}

impl Attempts {
    /// Count the result of a connection attempt.
    pub fn note(&mut self, outcome: ConnectOutcome) {
        let failures = &mut self.failures;
        let count = match outcome {
            ConnectOutcome::Connected => {
                *failures = Failures::default();
                self.connected_total += 1;
                return;
            }
            ConnectOutcome::NoRoute => &mut failures.no_route,
            ConnectOutcome::NoIpv4Route => &mut failures.no_ipv4_route,
            ConnectOutcome::Refused => &mut failures.refused,
            ConnectOutcome::TimedOut => &mut failures.silent,
            ConnectOutcome::Forbidden => &mut failures.forbidden,
            ConnectOutcome::NoDescriptor => &mut failures.no_descriptor,
            ConnectOutcome::Proxy(failure) => {
                failures.proxy_failure = Some(failure);
                &mut failures.proxy
            }
            ConnectOutcome::Other(kind) => {
                failures.other_kind = Some(kind);
                &mut failures.other
            }
        };
        *count += 1;
        self.failed_total += 1;
    }
}

/// Classifies an error of `connect(2)`.
pub(crate) fn outcome(error: &io::Error) -> ConnectOutcome {
    match error.kind() {
        // ENETUNREACH, EHOSTUNREACH, ENETDOWN, and an address that this machine cannot use.
        io::ErrorKind::NetworkUnreachable
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::NetworkDown
        | io::ErrorKind::AddrNotAvailable => ConnectOutcome::NoRoute,
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => {
            ConnectOutcome::Refused
        }
        io::ErrorKind::TimedOut => ConnectOutcome::TimedOut,
        // A rule of the packet filter, or of the service manager (`IPAddressDeny`).
        io::ErrorKind::PermissionDenied => ConnectOutcome::Forbidden,
        _ if open_files::is_lack(error) => ConnectOutcome::NoDescriptor,
        kind => ConnectOutcome::Other(kind),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{Attempts, ConnectOutcome, Failures, outcome};

    #[test]
    fn each_error_of_the_kernel_has_its_meaning() {
        let meaning = |number| outcome(&io::Error::from_raw_os_error(number));
        use nix::errno::Errno;
        for number in [Errno::ENETUNREACH, Errno::EHOSTUNREACH, Errno::ENETDOWN] {
            assert_eq!(meaning(number as i32), ConnectOutcome::NoRoute, "{number}");
        }
        assert_eq!(meaning(Errno::EADDRNOTAVAIL as i32), ConnectOutcome::NoRoute);
        assert_eq!(meaning(Errno::ECONNREFUSED as i32), ConnectOutcome::Refused);
        assert_eq!(meaning(Errno::ETIMEDOUT as i32), ConnectOutcome::TimedOut);
        for number in [Errno::EPERM, Errno::EACCES] {
            assert_eq!(meaning(number as i32), ConnectOutcome::Forbidden, "{number}");
        }
        assert_eq!(meaning(Errno::EMFILE as i32), ConnectOutcome::NoDescriptor);
        let other = ConnectOutcome::Other(io::ErrorKind::OutOfMemory);
        assert_eq!(meaning(Errno::ENOMEM as i32), other);
    }

    #[test]
    fn what_failed_is_forgotten_with_the_next_that_connects() {
        let mut attempts = Attempts::default();
        for outcome in [ConnectOutcome::Refused, ConnectOutcome::TimedOut, ConnectOutcome::Refused]
        {
            attempts.note(outcome);
        }
        assert_eq!((attempts.failures.refused, attempts.failures.silent), (2, 1));
        attempts.note(ConnectOutcome::Connected);
        assert_eq!(attempts.failures, Failures::default());
        assert_eq!((attempts.connected_total, attempts.failed_total), (1, 3));
    }
}
