//! The error for an invalid backend or listener address. It says what is wrong, and what to write
//! instead.

/// Why a text is not a valid address. The message has two parts, [`reason`](Self::reason) and
/// [`fix`](Self::fix), like that of a [`Problem`](crate::Problem). A field named `right` holds the
/// corrected address that the fix suggests.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}; {}", self.reason(), self.fix())]
pub enum AddressError {
    /// The address is empty.
    Empty,
    /// The text is a URL.
    Url {
        /// The URL's host and port, or an example address.
        address: String,
        /// Whether the scheme means TLS.
        tls: bool,
    },
    /// A port without an IP address.
    PortAlone {
        /// The port as it was written.
        port: String,
    },
    /// A path without `unix:`.
    PathAlone {
        /// The path as it was written.
        path: String,
    },
    /// An IP address or a host name without a port.
    NoPort {
        /// The address with a port.
        with_port: String,
    },
    /// An IPv6 address whose brackets are missing or wrong.
    Brackets {
        /// The address with brackets and a port.
        right: String,
    },
    /// An IPv4 address in brackets, which only an IPv6 address may have.
    NoBrackets {
        /// The address without brackets.
        right: String,
    },
    /// The wildcard `*` in place of an IP address.
    Every {
        /// The loopback address with the written port, or with an example port.
        right: String,
    },
    /// A link-local address whose zone is missing, or is an interface's name instead of its number.
    Zone {
        /// The address with the interface's number, or an example.
        right: String,
    },
    /// A host name that would need a DNS query, and is not in `allow_hostnames`.
    HostName,
    /// The text resembles no kind of address.
    NoForm,
    /// An onion address with a mistake in it.
    Onion {
        /// Why the onion address is invalid.
        reason: String,
    },
    /// An onion address with a scheme, port or path, where only the address is expected.
    MoreThanOnion {
        /// The onion address alone.
        onion: String,
    },
    /// An invalid port.
    Port {
        /// The port as it was written.
        port: String,
        /// The address with a valid port.
        right: String,
    },
    /// A unix socket whose path is too long for the kernel.
    UnixTooLong {
        /// The length of the path, in bytes.
        bytes: usize,
        /// The maximum length, in bytes.
        bytes_max: usize,
    },
    /// A control character (not only NUL) in the name of a unix socket or of a `handler:` backend.
    UnixNul,
    /// A unix socket whose path is badly quoted.
    Quotes {
        /// The mistake in the quoting.
        wrong: super::quoted::QuotesError,
    },
}

impl AddressError {
    /// Returns the part of the message that says what is wrong.
    pub fn reason(&self) -> String {
        match self {
            AddressError::Empty => "the address is empty".to_owned(),
            AddressError::Url { tls: true, .. } => {
                "this is a URL and not an address, and RustBalance does not terminate TLS: it \
                 passes bytes on unchanged"
                    .to_owned()
            }
            AddressError::Url { tls: false, .. } => "this is a URL and not an address".to_owned(),
            AddressError::PortAlone { .. } => "there is no IP address".to_owned(),
            AddressError::PathAlone { .. } => "this is a path".to_owned(),
            AddressError::NoPort { .. } => "there is no port".to_owned(),
            AddressError::Brackets { .. } => {
                "an IPv6 address needs brackets, with the port after them".to_owned()
            }
            AddressError::NoBrackets { .. } => "brackets are for IPv6 addresses".to_owned(),
            AddressError::Every { .. } => "* is not an address".to_owned(),
            AddressError::Zone { .. } => {
                "a link-local address needs the number of its interface, as `ip link` shows it"
                    .to_owned()
            }
            AddressError::HostName => {
                "this is a host name, and names are not looked up, as the DNS query would show \
                 others what this service talks to"
                    .to_owned()
            }
            AddressError::NoForm => "this is not an address".to_owned(),
            AddressError::Onion { reason } => {
                format!("this is not a version 3 onion address ({reason})")
            }
            AddressError::MoreThanOnion { .. } => {
                "only the onion address is expected, without scheme, port or path".to_owned()
            }
            AddressError::Port { port, .. } => format!("there is no port {port}"),
            AddressError::UnixTooLong { bytes, bytes_max } => {
                format!("the socket's path has {bytes} bytes and the system takes {bytes_max}")
            }
            AddressError::UnixNul => {
                "it has a control character, such as a line break or a zero byte".to_owned()
            }
            AddressError::Quotes { wrong } => wrong.to_string(),
        }
    }

    /// Returns the part of the message that says what to write instead.
    pub fn fix(&self) -> String {
        match self {
            AddressError::Empty | AddressError::NoForm => {
                "write one such as 127.0.0.1:8080 or unix:/run/app.sock".to_owned()
            }
            AddressError::PortAlone { port } => format!("write 127.0.0.1:{port}"),
            AddressError::PathAlone { path } => format!("write unix:{path}"),
            AddressError::Url { address: right, .. }
            | AddressError::NoPort { with_port: right }
            | AddressError::Brackets { right }
            | AddressError::NoBrackets { right }
            | AddressError::Every { right }
            | AddressError::Zone { right }
            | AddressError::MoreThanOnion { onion: right } => format!("write {right}"),
            AddressError::HostName => {
                "write an IP address such as 127.0.0.1:8080, or list the name in the port's \
                 allow_hostnames if DNS queries stay on your own machines"
                    .to_owned()
            }
            AddressError::Onion { .. } => "write <56 characters>.onion:PORT".to_owned(),
            AddressError::Port { right, .. } => {
                format!("write one from 1 to 65535, as in {right}")
            }
            AddressError::UnixTooLong { .. } => "use a shorter path".to_owned(),
            AddressError::UnixNul => {
                "write the path of a file, as in unix:/run/app.sock".to_owned()
            }
            AddressError::Quotes { .. } => "write unix:/run/app.sock, or, as in a torrc, \
                 unix:\"/run/app.sock\" with C's escapes"
                .to_owned(),
        }
    }
}
