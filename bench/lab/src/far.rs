//! Puts services far from the relays, without netem.
//!
//! ```text
//!   a namespace of its own                         where the lab's services run otherwise
//!   service --> a relay's address, on loopback --[ NetworkPath ]--> the relay
//!           --> a backend's address            --------------------> the backend
//! ```
//!
//! The namespace has no way out but these listeners, so [`Far`] knows every relay that was dialled.
//! In a lab with the DoS defence, relays see each such namespace at an address of its own.
//! It needs root.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrStorage};
use rand::RngExt as _;

use crate::namespaces::{Namespaces, enter, ip, within};
use crate::path::{Latency, NetworkPath};
use crate::{Lab, Relay, require};

/// The way between the relays and the services of one namespace. Dropping it cuts them off.
#[derive(Debug)]
pub struct Far {
    /// The namespace of the services.
    namespace: String,
    /// From where relays are reached.
    outside: Origin,
    /// What all links go over.
    path: NetworkPath,
    /// The listeners' threads write it.
    links: Arc<Mutex<Links>>,
    /// The listeners in the namespace.
    listeners: Mutex<Vec<TcpListener>>,
}

/// From where a forwarded connection is made.
#[derive(Clone, Debug, Default)]
struct Origin {
    /// The namespace; `None` for the caller's.
    namespace: Option<String>,
    /// The source address.
    source: Source,
}

/// The source address of forwarded connections.
#[derive(Clone, Debug, Default)]
enum Source {
    /// The kernel chooses it.
    #[default]
    Any,
    /// All connections have this one.
    Fixed(Ipv4Addr),
    /// Each connection gets a new address in the services' namespace of this pair.
    NewForEach(Namespaces),
}

impl Source {
    /// Opens a connection from this source.
    fn connect(&self, to: SocketAddr) -> Result<TcpStream> {
        let from = match self {
            Source::Any => return Ok(TcpStream::connect(to)?),
            Source::Fixed(address) => *address,
            Source::NewForEach(pair) => pair.add_service_address()?.parse()?,
        };
        let stream =
            socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
        socket::bind(stream.as_raw_fd(), &SockaddrStorage::from(SocketAddrV4::new(from, 0)))?;
        socket::connect(stream.as_raw_fd(), &SockaddrStorage::from(to))?;
        Ok(stream.into())
    }
}

/// The links to relays.
#[derive(Debug, Default)]
struct Links {
    /// Each connection so far, with its relay's nickname.
    dialled: Vec<(String, TcpStream)>,
    /// The addresses of these connections.
    addresses: BTreeSet<SocketAddr>,
    /// The relay of each connection that was not blocked.
    reached: Vec<String>,
    /// Nicknames of the relays that cannot be reached.
    blocked: BTreeSet<String>,
    /// Whether a new connection to such a relay stays open without an answer.
    hangs: bool,
}

impl Lab {
    /// A handle whose commands, onion services and clients run far from the relays, and the
    /// way in between. Start backends through this handle, not through the new one.
    ///
    /// # Errors
    /// When no network namespace can be made.
    pub fn far(&self, latency: Latency) -> Result<(Lab, Far)> {
        let source = match &self.record().namespaces {
            Some(pair) => Source::Fixed(pair.add_service_address()?.parse()?),
            None => Source::Any,
        };
        self.far_from(source, latency)
    }

    /// A handle for client processes that each play many users, and their way to the relays if the
    /// lab has the DoS defence. Relays then see every link at a new address. Otherwise a process's
    /// second link to a guard would shut all its users out for an hour.
    ///
    /// # Errors
    /// As [`Lab::far`].
    pub fn for_many_users(&self) -> Result<(Lab, Option<Far>)> {
        let Some(pair) = &self.record().namespaces else { return Ok((self.handle()?, None)) };
        let (lab, far) = self.far_from(Source::NewForEach(pair.clone()), Latency::default())?;
        Ok((lab, Some(far)))
    }

    /// As [`Lab::far`], with links from `source`.
    fn far_from(&self, source: Source, latency: Latency) -> Result<(Lab, Far)> {
        require(&["ip"])?;
        let namespace = format!("rblab{}f", rand::rng().random_range(0..1_000_000));
        let mut lab = self.handle()?;
        ip(&format!("netns add {namespace}"))?;
        // The exit handler that ends first removes the other's directory.
        for exit_handler in [lab.exit_handler(), self.exit_handler()] {
            // The new process of an upgrade is on no exit handler's list.
            exit_handler.undo(&format!("ip netns pids {namespace} | xargs -r kill -s KILL"))?;
            exit_handler.undo(&format!("ip netns delete {namespace}"))?;
        }
        ip(&format!("-n {namespace} link set lo up"))?;
        lab.far = Some(namespace.clone());
        let services = self.record().namespaces.as_ref().map(|pair| pair.services().to_owned());
        let outside = Origin { namespace: services, source };
        let (links, listeners) = Default::default();
        let far = Far { namespace, outside, path: NetworkPath::new(latency), links, listeners };
        self.relays().iter().try_for_each(|relay| far.lead_to(relay))?;
        Ok((lab, far))
    }
}

impl Far {
    /// The name of the services' namespace, for `ip netns exec`.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Change the latency of all links, open ones included.
    pub fn set(&self, latency: Latency) {
        self.path.set(latency);
    }

    /// Let the services reach a backend on loopback, without delay.
    ///
    /// # Errors
    /// When the address is in use in the namespace.
    pub fn reach(&self, backend: SocketAddr) -> Result<()> {
        let origin = Origin { source: Source::Any, ..self.outside.clone() };
        self.listen(backend, origin, NetworkPath::default(), |_| true)
    }

    /// Let the services reach an address on the loopback of another far namespace, without delay.
    ///
    /// # Errors
    /// When the address is in use in this namespace.
    pub fn reach_in(&self, other: &Far, address: SocketAddr) -> Result<()> {
        let origin = Origin { namespace: Some(other.namespace.clone()), source: Source::Any };
        self.listen(address, origin, NetworkPath::default(), |_| true)
    }

    /// Nicknames of the relays that the services have dialled so far.
    pub fn dialled(&self) -> BTreeSet<String> {
        lock(&self.links).dialled.iter().map(|(relay, _)| relay.clone()).collect()
    }

    /// The addresses that the services have dialled so far.
    pub fn dialled_addresses(&self) -> BTreeSet<SocketAddr> {
        lock(&self.links).addresses.clone()
    }

    /// Nicknames of the relays that the services have reached, one for each connection, in order.
    pub fn reached(&self) -> Vec<String> {
        lock(&self.links).reached.clone()
    }

    /// Refuse all further connections to IPv4 addresses, as when a tunnel has gone down.
    pub fn refuse_ipv4(&self) {
        for listener in lock(&self.listeners).iter() {
            if listener.local_addr().is_ok_and(|address| address.is_ipv4()) {
                let _ = socket::shutdown(listener.as_raw_fd(), socket::Shutdown::Both);
            }
        }
    }

    /// Let the services reach a relay again.
    pub fn unblock(&self, nickname: &str) {
        lock(&self.links).blocked.remove(nickname);
    }

    /// Let the services reach all relays again.
    pub fn unblock_all(&self) {
        lock(&self.links).blocked.clear();
    }

    /// Close the links to a relay, and each new one: for these services the relay is gone.
    pub fn block(&self, nickname: &str) {
        lock(&self.links).blocked.insert(nickname.to_owned());
        self.reset(nickname);
    }

    /// Leave new connections to blocked relays open and unanswered, as a firewall that drops does.
    pub fn hang_when_blocked(&self) {
        lock(&self.links).hangs = true;
    }

    /// Close the links to a relay.
    pub fn reset(&self, nickname: &str) {
        for (_, link) in lock(&self.links).dialled.iter().filter(|(relay, _)| relay == nickname) {
            // It may have closed already.
            let _ = link.shutdown(Shutdown::Both);
        }
    }

    /// Give the namespace a relay's address, and lead its ORPorts to the relay.
    fn lead_to(&self, relay: &Relay) -> Result<()> {
        ip(&format!("-n {} address add {}/32 dev lo", self.namespace, relay.address))?;
        for address in relay.or_addresses() {
            let address = address.parse()?;
            let links = Arc::clone(&self.links);
            let nickname = relay.nickname.clone();
            self.listen(address, self.outside.clone(), self.path.clone(), move |link| {
                let mut links = lock(&links);
                links.dialled.extend(link.try_clone().map(|link| (nickname.clone(), link)));
                links.addresses.insert(address);
                let is_reached = !links.blocked.contains(&nickname);
                links.reached.extend(is_reached.then(|| nickname.clone()));
                if !is_reached && !links.hangs {
                    let _ = link.shutdown(Shutdown::Both);
                }
                is_reached
            })?;
        }
        Ok(())
    }

    /// Lead the connections to an address in the namespace that `admit` accepts over `path` to the
    /// same address, as seen from `origin`.
    fn listen(
        &self,
        address: SocketAddr,
        origin: Origin,
        path: NetworkPath,
        admit: impl Fn(&TcpStream) -> bool + Send + 'static,
    ) -> Result<()> {
        let listener = within(&self.namespace, || Ok(TcpListener::bind(address)?));
        let listener = listener.with_context(|| format!("cannot listen on {address}"))?;
        lock(&self.listeners).push(listener.try_clone()?);
        std::thread::spawn(move || -> Result<()> {
            origin.namespace.as_deref().map_or(Ok(()), enter)?;
            for near in listener.incoming().map_while(Result::ok) {
                let connect = || -> Result<()> {
                    // The round trip of TCP's handshake.
                    std::thread::sleep(2 * path.latency().delay);
                    Ok(path.join(&near, &origin.source.connect(address)?)?)
                };
                if admit(&near) && connect().is_err() {
                    let _ = near.shutdown(Shutdown::Both);
                }
            }
            Ok(())
        });
        Ok(())
    }
}

impl Drop for Far {
    fn drop(&mut self) {
        // The threads that accept end with an error.
        for listener in lock(&self.listeners).iter() {
            let _ = socket::shutdown(listener.as_raw_fd(), socket::Shutdown::Both);
        }
        self.dialled().iter().for_each(|relay| self.block(relay));
    }
}

/// Lock what no panic leaves half changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
