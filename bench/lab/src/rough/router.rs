//! Carries IP packets between the hosts of a rough network: late, or not at all.
//!
//! A host is a network namespace whose only way out is a TUN device. One thread reads all devices,
//! and writes each packet to its destination when it is due. No connection ends here, so the timers
//! of both kernels are real, and each end may believe in a link that the other has given up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use rand::RngExt as _;
use tappers::{Interface, Tun};

use crate::exit_handler::ExitHandler;
use crate::far::lock;
use crate::namespaces::{ip, within};

/// Milliseconds from a host of one region to a host of another.
const DELAY_MS: [[u64; 3]; 3] = [[20, 50, 150], [50, 20, 100], [150, 100, 20]];
/// The second byte of the first host's address. Each host has a /16, for Tor's subnet rules.
const FIRST_SUBNET: u8 = 20;
/// Hosts of a network; a further one is an error.
const HOSTS_MAX: usize = 200;
/// The devices' MTU. Large packets save the router's time.
const PACKET_BYTES_MAX: usize = 9000;
/// Packets on their way; a further one is dropped.
const PACKETS_MAX: usize = 50_000;
/// A packet that would wait longer for a limited uplink is dropped.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(50);
/// Packets that are read from one device in a turn.
const READS_MAX: usize = 32;
/// The thread ends at most so long after its router.
const WAIT_MS_MAX: u16 = 200;

/// The router. Its thread ends when it is dropped.
pub(super) struct Router(Arc<Shared>);

/// What the router and its thread share.
struct Shared {
    /// The devices, each with its host's index.
    devices: Epoll,
    /// Written by [`Router`], read by the thread.
    table: Mutex<Table>,
}

/// The hosts.
#[derive(Default)]
struct Table {
    /// By their indices.
    hosts: Vec<Arc<Host>>,
    /// Whether [`DELAY_MS`] applies.
    has_delay: bool,
}

/// A network namespace with one address.
pub(super) struct Host {
    /// The name for `ip netns`.
    pub(super) namespace: String,
    /// The address.
    pub(super) address: Ipv4Addr,
    /// The host's owner and the router's thread read and write it.
    pub(super) uplink: Mutex<Uplink>,
    /// The only way out.
    device: Tun,
}

/// The state of a host's way to the router.
#[derive(Default)]
pub(super) struct Uplink {
    /// An index of [`DELAY_MS`].
    pub(super) region: usize,
    /// The queue of the host's own packets.
    pub(super) sending: RateQueue,
    /// The queue of the packets for the host.
    pub(super) receiving: RateQueue,
    /// The bytes that have left for each host.
    pub(super) sent_bytes: BTreeMap<Ipv4Addr, usize>,
    /// Whether all packets vanish, in both directions.
    pub(super) drops: bool,
    /// The further time that each packet takes, in both directions.
    pub(super) delay: Duration,
    /// The hosts to which a SYN was sent, even if it vanished.
    pub(super) dialled: BTreeSet<Ipv4Addr>,
}

/// One direction of an uplink.
#[derive(Default)]
pub(super) struct RateQueue {
    /// The rate at which packets leave, if that has a limit.
    pub(super) bytes_per_second: Option<u32>,
    /// When all packets that wait for that rate have left.
    drained_at: Option<Instant>,
}

impl Router {
    /// Starts a router without hosts and without delay.
    pub(super) fn start() -> Result<Router> {
        let devices = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let shared = Arc::new(Shared { devices, table: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        std::thread::Builder::new().name("router".to_owned()).spawn(move || carry(&weak))?;
        Ok(Router(shared))
    }

    /// Switches the delay between regions on or off.
    pub(super) fn set_delay(&self, has_delay: bool) {
        lock(&self.0.table).has_delay = has_delay;
    }

    /// Makes a host, which the exit handler removes with all its processes.
    pub(super) fn add_host(&self, exit_handler: &ExitHandler, region: usize) -> Result<Arc<Host>> {
        let namespace = format!("rblab{}h", rand::rng().random::<u32>());
        ip(&format!("netns add {namespace}"))?;
        // The new process of an upgrade is on no exit handler's list.
        exit_handler.undo(&format!("ip netns pids {namespace} | xargs -r kill -s KILL"))?;
        exit_handler.undo(&format!("ip netns delete {namespace}"))?;
        let mut device = within(&namespace, || Ok(Tun::new_named(Interface::new("uplink")?)?))
            .context("cannot make a TUN device")?;
        device.set_nonblocking(true)?;
        let host = {
            let hosts = &mut lock(&self.0.table).hosts;
            ensure!(hosts.len() < HOSTS_MAX, "a rough network has at most {HOSTS_MAX} hosts");
            let index = u8::try_from(hosts.len())?;
            self.0.devices.add(&device, EpollEvent::new(EpollFlags::EPOLLIN, index.into()))?;
            let address = Ipv4Addr::new(10, FIRST_SUBNET + index, 0, 1);
            let uplink = Mutex::new(Uplink { region, ..Uplink::default() });
            let host = Arc::new(Host { namespace, address, uplink, device });
            hosts.push(Arc::clone(&host));
            host
        };
        let Host { namespace, address, .. } = &*host;
        ip(&format!("-n {namespace} link set lo up"))?;
        ip(&format!("-n {namespace} link set uplink mtu {PACKET_BYTES_MAX} txqueuelen 10000 up"))?;
        ip(&format!("-n {namespace} address add {address}/8 dev uplink"))?;
        Ok(host)
    }
}

impl Table {
    /// Returns a packet's destination and its time on the way, or `None` if it vanishes.
    fn route(&self, from: &Host, packet: &[u8], now: Instant) -> Option<(usize, Duration)> {
        let (address, is_syn) = destination(packet)?;
        let index = usize::from(address.octets()[1].checked_sub(FIRST_SUBNET)?);
        let to = self.hosts.get(index).filter(|host| host.address == address)?;
        let end = |uplink: &Uplink| (!uplink.drops).then_some((uplink.region, uplink.delay));
        let mut uplink = lock(&from.uplink);
        if is_syn {
            uplink.dialled.insert(address);
        }
        let (from_region, from_delay) = end(&uplink)?;
        let queue_time = uplink.sending.enqueue(packet.len(), now)?;
        *uplink.sent_bytes.entry(address).or_default() += packet.len();
        drop(uplink);
        let mut downlink = lock(&to.uplink);
        let (to_region, to_delay) = end(&downlink)?;
        let queue_time = queue_time + downlink.receiving.enqueue(packet.len(), now)?;
        let distance = if self.has_delay { DELAY_MS[from_region][to_region] } else { 0 };
        Some((index, queue_time + from_delay + Duration::from_millis(distance) + to_delay))
    }
}

impl RateQueue {
    /// Returns the time until a packet has left, or `None` if the queue is full.
    fn enqueue(&mut self, bytes: usize, now: Instant) -> Option<Duration> {
        let Some(rate) = self.bytes_per_second else { return Some(Duration::ZERO) };
        let wait = self.drained_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        (wait <= QUEUE_TIME_MAX).then(|| {
            let time = wait + Duration::from_secs(bytes as u64) / rate;
            self.drained_at = Some(now + time);
            time
        })
    }
}

/// Carries packets until the router is dropped.
fn carry(router: &Weak<Shared>) {
    // On a busy machine each hop would else wait for the CPU twice more. It works without, too.
    let thread = nix::unistd::gettid().to_string();
    let _ = Command::new("renice").args(["-n", "-15", "-p", &thread]).output();
    let mut on_the_way = BTreeMap::<(Instant, u64), (usize, Vec<u8>)>::new();
    let mut sequence = 0;
    let mut events = [EpollEvent::empty(); 64];
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    let mut wait_ms = WAIT_MS_MAX;
    while let Some(router) = router.upgrade() {
        let ready = router.devices.wait(&mut events, wait_ms).unwrap_or(0);
        let table = lock(&router.table);
        let now = Instant::now();
        for event in &events[..ready] {
            let from = &table.hosts[event.data() as usize];
            for _ in 0..READS_MAX {
                let Ok(length) = from.device.recv(&mut buffer) else { break };
                let packet = &buffer[..length];
                if let Some((to, delay)) = table.route(from, packet, now)
                    && on_the_way.len() < PACKETS_MAX
                {
                    sequence += 1;
                    on_the_way.insert((now + delay, sequence), (to, packet.to_vec()));
                }
            }
        }
        wait_ms = WAIT_MS_MAX;
        while let Some(first) = on_the_way.first_entry() {
            let (due, _) = *first.key();
            if due > now {
                wait_ms = ((due - now).as_millis() + 1).min(WAIT_MS_MAX.into()) as u16;
                break;
            }
            let (to, packet) = first.remove();
            // A device that takes no packet loses it.
            let _ = table.hosts[to].device.send(&packet);
        }
    }
}

/// Returns the destination of an IPv4 packet, and whether the packet opens a TCP connection.
fn destination(packet: &[u8]) -> Option<(Ipv4Addr, bool)> {
    const TCP: u8 = 6;
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    let header: &[u8; 20] = packet.first_chunk().filter(|header| header[0] >> 4 == 4)?;
    let flags = packet.get(4 * usize::from(header[0] & 0x0f) + 13);
    let is_syn = header[9] == TCP && flags.is_some_and(|flags| flags & (SYN | ACK) == SYN);
    Some((Ipv4Addr::new(header[16], header[17], header[18], header[19]), is_syn))
}
