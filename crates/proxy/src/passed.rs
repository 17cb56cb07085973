//! Listening sockets that another program has bound and passed to this process, as systemd does
//! (`systemd.socket(5)`).
//!
//! If a `[[listen]]` section of the configuration has the address of such a socket, all cores
//! accept from that socket, and nothing is bound. The other program keeps a copy of the socket. So
//! this process never shuts the socket down, and never removes a unix socket's file.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use socket2::{Socket, Type};

use crate::config::{BackendAddress, ListenConfig};

/// A listening socket that was passed to this process.
#[derive(Debug)]
pub struct PassedSocket {
    /// The name that the passing program gave the socket.
    name: String,
    socket: Socket,
    address: BackendAddress,
}

/// Why a passed file descriptor cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PassedError {
    /// The file descriptor is not a socket.
    #[error("it is not a socket: {0}")]
    NoSocket(#[source] io::Error),
    /// The socket is not a listening stream socket.
    #[error("it takes no connections; a socket unit needs ListenStream= and Accept=no")]
    NotListening,
    /// The socket's address is of a kind that the configuration cannot name.
    #[error("its address is neither an IP address nor a path")]
    Address,
}

impl PassedSocket {
    /// Checks that `fd` is a listening TCP or unix socket, and takes it over.
    ///
    /// # Errors
    /// [`PassedError`]; `fd` is then closed.
    pub fn new(fd: OwnedFd, name: String) -> Result<PassedSocket, PassedError> {
        let socket = Socket::from(fd);
        let is_stream = socket.r#type().map_err(PassedError::NoSocket)? == Type::STREAM;
        if !is_stream || !socket.is_listener().map_err(PassedError::NoSocket)? {
            return Err(PassedError::NotListening);
        }
        let address = socket.local_addr().map_err(PassedError::NoSocket)?;
        let path = address.as_pathname().map(|path| BackendAddress::Unix(path.to_owned()));
        let address = address.as_socket().map(BackendAddress::Tcp).or(path);
        Ok(PassedSocket { name, socket, address: address.ok_or(PassedError::Address)? })
    }

    /// The name that the passing program gave the socket.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the socket is bound to this configured address.
    fn is_at(&self, address: &BackendAddress) -> bool {
        match (&self.address, address) {
            (BackendAddress::Tcp(bound), BackendAddress::Tcp(configured)) => {
                // A configuration cannot name the other fields of a sockaddr_in6.
                (bound.ip(), bound.port()) == (configured.ip(), configured.port())
            }
            (BackendAddress::Unix(bound), BackendAddress::Unix(configured)) => {
                let canonical = |path| std::fs::canonicalize(path).ok();
                bound == configured
                    || canonical(bound).is_some_and(|bound| canonical(configured) == Some(bound))
            }
            _ => false,
        }
    }
}

impl AsFd for PassedSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl std::fmt::Display for PassedSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.address, self.name)
    }
}

/// All sockets that were passed to this process. They stay open until the process ends, so a
/// listener that a reload adds can still use one.
#[derive(Clone, Debug, Default)]
pub struct PassedSockets(Arc<[PassedSocket]>);

impl From<Vec<PassedSocket>> for PassedSockets {
    fn from(sockets: Vec<PassedSocket>) -> PassedSockets {
        PassedSockets(sockets.into())
    }
}

impl PassedSockets {
    /// Iterates over the sockets.
    pub fn iter(&self) -> impl Iterator<Item = &PassedSocket> {
        self.0.iter()
    }

    /// Returns a duplicate of the socket that is bound to `address`, if one was passed.
    ///
    /// # Errors
    /// When no file descriptor is left for the duplicate.
    pub(crate) fn at(&self, address: &BackendAddress) -> io::Result<Option<Socket>> {
        let Some(passed) = self.iter().find(|passed| passed.is_at(address)) else {
            return Ok(None);
        };
        let socket = passed.socket.try_clone()?;
        if let BackendAddress::Tcp(_) = address {
            // Accepted connections inherit `TCP_NODELAY`. The sockets that we bind set it too.
            socket.set_tcp_nodelay(true)?;
        }
        Ok(Some(socket))
    }

    /// Returns the sockets that none of `listens` uses. Clients that connect to them are not
    /// served.
    pub fn unused(&self, listens: &[ListenConfig]) -> impl Iterator<Item = &PassedSocket> {
        let index_of =
            |listen: &ListenConfig| self.iter().position(|socket| socket.is_at(&listen.address));
        let used: Vec<usize> = listens.iter().filter_map(index_of).collect();
        let unused = self.iter().enumerate().filter(move |(index, _)| !used.contains(index));
        unused.map(|(_, socket)| socket)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
    use std::os::unix::net::UnixListener;

    use super::{PassedError, PassedSocket, PassedSockets};
    use crate::config::{BackendAddress, ListenConfig};

    fn listen(address: BackendAddress) -> ListenConfig {
        ListenConfig {
            address,
            service: "main".to_owned(),
            virtual_port: Some(80),
            proxy_protocol: false,
            backlog: 16,
        }
    }

    #[test]
    fn a_socket_is_known_by_its_address_and_one_that_nobody_uses_is_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("front");
        let unix = UnixListener::bind(&path).expect("the path is free");
        let [first, second] = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").expect("loopback"));
        let address = first.local_addr().expect("it is bound");
        let other = second.local_addr().expect("it is bound");
        let passed: PassedSockets = [(unix.into(), "a"), (first.into(), "b"), (second.into(), "c")]
            .map(|(fd, name)| PassedSocket::new(fd, name.to_owned()).expect("they listen"))
            .into_iter()
            .collect::<Vec<_>>()
            .into();
        let at = |address: &BackendAddress| {
            let found = passed.at(address).expect("descriptors are left")?;
            found.local_addr().expect("it is bound").as_socket().map(BackendAddress::Tcp)
        };
        let tcp = BackendAddress::Tcp(address);
        assert_eq!(at(&tcp), Some(tcp.clone()));
        assert_eq!(at(&BackendAddress::Tcp(SocketAddr::from(([127, 0, 0, 2], 1)))), None);
        // The same file at another path.
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(directory.path(), &link).expect("it is writable");
        for path in [path, link.join("front")] {
            assert!(passed.at(&BackendAddress::Unix(path)).expect("descriptors").is_some());
        }
        let unix = listen(BackendAddress::Unix(link.join("front")));
        let unused = |listens: &[ListenConfig]| {
            passed.unused(listens).map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(unused(&[unix.clone(), listen(tcp)]), [format!("{other} (c)")]);
        assert_eq!(unused(&[unix]).len(), 2);
        assert_eq!(unused(&[]).len(), 3);
    }

    #[test]
    fn what_takes_no_connections_is_refused() {
        let refused = |fd| PassedSocket::new(fd, String::new()).expect_err("it takes none");
        let datagrams = UdpSocket::bind("127.0.0.1:0").expect("loopback is up");
        assert!(matches!(refused(datagrams.into()), PassedError::NotListening));
        // As with Accept=yes.
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is up");
        let address = listener.local_addr().expect("it is bound");
        let _client = TcpStream::connect(address).expect("it listens");
        let (connection, _) = listener.accept().expect("a client came");
        assert!(matches!(refused(connection.into()), PassedError::NotListening));
        let file = std::fs::File::open("/dev/null").expect("it is there");
        assert!(matches!(refused(file.into()), PassedError::NoSocket(_)));
    }
}
