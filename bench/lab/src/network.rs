//! The network itself: authorities, relays, and the consensus that they agree on.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::RngExt as _;
use serde::{Deserialize, Serialize};

use crate::control::{Control, ControlAddress};
use crate::exit_handler::ExitHandler;
use crate::namespaces::Namespaces;
use crate::parameters::consensus_params;
use crate::wait::{Progress, last_lines, wait_until};
use crate::{LabOptions, Record, first_consensus, node};

/// Authorities of every lab.
pub(crate) const AUTHORITIES: usize = 3;

/// Seconds between two consensuses of the public network.
pub(crate) const HOURLY_SECONDS: u32 = 3600;

/// A time period is this many voting intervals.
pub(crate) const PERIOD_INTERVALS: u32 = 24;

/// Ports of every relay: each has an address of its own.
const OR_PORT: u16 = 5000;
/// See [`OR_PORT`].
pub(crate) const DIR_PORT: u16 = 7000;
/// The first ORPort at `[::1]`; all are below the ports that the kernel gives out.
const IPV6_PORTS_FROM: u16 = 20_000;

/// The control socket of every node, in its directory: reachable from any namespace.
const CONTROL: &str = "control";

/// Longest wait for the first consensus that has every node, where there is one each 20 s. The last
/// 20 s are for the relays to replace an earlier consensus.
const CONSENSUS_SECONDS_MAX: u64 = 140;

/// A relay or authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// Its nickname.
    pub nickname: String,
    /// Its address, without a port.
    pub address: String,
    /// Its second ORPort, in a lab with [`LabOptions::ipv6`].
    pub ipv6: Option<SocketAddr>,
    /// Its RSA identity, 40 hexadecimal digits.
    pub fingerprint: String,
    /// Its ed25519 identity in base64, unpadded.
    pub ed25519: String,
    /// For an authority, the fingerprint of its v3 identity.
    pub v3ident: Option<String>,
    /// Its files.
    pub dir: PathBuf,
}

impl Relay {
    /// A node without keys, with its directory below `lab`.
    pub(crate) fn planned(
        lab: &Path,
        nickname: String,
        address: String,
        is_authority: bool,
    ) -> Result<Relay> {
        let dir = lab.join(&nickname);
        node::make_directory(&dir)?;
        node::make_directory(&dir.join("keys"))?;
        Ok(Relay {
            nickname,
            address,
            ipv6: None,
            fingerprint: String::new(),
            ed25519: String::new(),
            v3ident: is_authority.then(String::new),
            dir,
        })
    }

    /// Where it takes links.
    pub fn or_address(&self) -> String {
        format!("{}:{OR_PORT}", self.address)
    }

    /// All addresses at which it takes links, IPv4 first.
    pub fn or_addresses(&self) -> Vec<String> {
        [self.or_address()].into_iter().chain(self.ipv6.map(|ipv6| ipv6.to_string())).collect()
    }

    /// Send its process a signal: with SIGSTOP it hangs, and its kernel keeps its links open.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid().with_context(|| format!("{} does not run", self.nickname))?;
        Ok(kill(Pid::from_raw(i32::try_from(pid)?), signal)?)
    }

    /// Its process, while it runs.
    pub fn pid(&self) -> Option<u32> {
        let pid = std::fs::read_to_string(self.dir.join("pid")).ok()?.trim().parse().ok()?;
        let command = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        command.contains(&*self.dir.to_string_lossy()).then_some(pid)
    }

    /// A conversation with its control socket.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn control(&self) -> Result<Control> {
        Control::connect(&ControlAddress::Unix(self.dir.join(CONTROL)))
    }

    /// Circuits that its DoS defence has refused since it started.
    ///
    /// # Errors
    /// When it does not tell within a few seconds.
    pub fn circuits_refused(&self) -> Result<u64> {
        const TELLS: &str = "DoS mitigation since startup";
        let reports = || -> Vec<String> {
            let log = std::fs::read_to_string(node::log(&self.dir)).unwrap_or_default();
            log.lines().filter(|line| line.contains(TELLS)).map(str::to_owned).collect()
        };
        let before = reports().len();
        let mut tor = self.control()?;
        tor.command("SIGNAL HEARTBEAT")?;
        let line = wait_until("the relay's report", 10, || reports().get(before).cloned())?;
        let (head, _) = line
            .split_once(" circuits rejected")
            .with_context(|| format!("no count of rejected circuits in {line:?}"))?;
        let number = head.rsplit(' ').next().unwrap_or_default();
        number.parse().with_context(|| format!("no number in {line:?}"))
    }

    /// DESTROY cells that stay in its queues for `during`. C tor queues a DESTROY for a link that
    /// has bytes to write, and sends it only with the next cell for that link (`circuitmux.c`). Its
    /// debug log gives the length of all these queues whenever a DESTROY leaves, so circuits have
    /// to end meanwhile: [`crate::Client::stirring`].
    ///
    /// # Errors
    /// When it does not answer, or sends no DESTROY in that time.
    pub fn destroys_held(&self, during: Duration) -> Result<u64> {
        let queued = |message: &String| {
            let (_, counters) = message.split_once("sent a destroy")?;
            counters.split_once("global counter is now ")?.1.trim().parse::<u64>().ok()
        };
        let mut tor = self.control()?;
        let least = tor.debug_messages(during)?.iter().filter_map(queued).min();
        least.with_context(|| format!("{} has sent no DESTROY", self.nickname))
    }

    /// Stop it at once.
    pub(crate) fn stop(&self) -> Result<()> {
        self.signal(Signal::SIGKILL)?;
        wait_until("the relay ends", 10, || self.pid().is_none().then_some(()))
    }

    /// Start it again.
    pub(crate) fn start(
        &self,
        exit_handler: &ExitHandler,
        namespaces: Option<&Namespaces>,
    ) -> Result<()> {
        let mut child = node::start(exit_handler, tor_of_relay(namespaces), &self.dir)?;
        node::wait_for_log(&self.dir, &mut child, "Bootstrapped 100%", 60)
    }
}

/// A tor that runs with the relays.
fn tor_of_relay(namespaces: Option<&Namespaces>) -> Command {
    namespaces.map_or_else(|| Command::new("tor"), |pair| pair.relay_command("tor"))
}

/// Make all nodes, start them, and wait until a consensus has them all.
pub(crate) fn bring_up(
    dir: &Path,
    exit_handler: &ExitHandler,
    options: &LabOptions,
    namespaces: Option<Namespaces>,
) -> Result<Record> {
    let mut progress = Progress::new("lab", 25, options.quiet);
    progress.tell("making keys");
    let mut relays = plan(dir, AUTHORITIES + options.size.relays(), options, namespaces.as_ref())?;
    make_authority_keys(&relays)?;
    let own: Vec<String> = relays.iter().map(|relay| own_torrc(relay, options)).collect();
    learn_identities(&mut relays, &own)?;
    write_bandwidths(&relays, |_| 10_000)?;
    let dir_authorities = dir_authority_lines(&relays);
    for (relay, own) in relays.iter().zip(&own) {
        node::write_torrc(&relay.dir, &format!("{own}{dir_authorities}"))?;
    }
    let spawn =
        |at: usize| node::start(exit_handler, tor_of_relay(namespaces.as_ref()), &relays[at].dir);
    if voting_seconds(options) == HOURLY_SECONDS {
        first_consensus::start(&relays, &mut progress, spawn)?;
    } else {
        let mut children = (0..relays.len()).map(spawn).collect::<Result<Vec<_>>>()?;
        wait_for_consensus(&relays, options, &mut children, &mut progress)?;
    }
    progress.done(&format!("{} relays in the consensus", relays.len()));
    Ok(Record {
        size: options.size,
        relays,
        dir_authorities,
        namespaces,
        voting_seconds: voting_seconds(options),
        holder: std::process::id(),
    })
}

/// Names, addresses and directories of `total` nodes, authorities first.
pub(crate) fn plan(
    dir: &Path,
    total: usize,
    options: &LabOptions,
    namespaces: Option<&Namespaces>,
) -> Result<Vec<Relay>> {
    // Each relay in a /16 of its own, so that subnet rules hold as they do in life; the third
    // number tells labs that run side by side apart.
    let first: u8 = rand::rng().random_range(1..=250);
    let is_free =
        |third: &u8| TcpListener::bind((Ipv4Addr::new(127, 20, *third, 1), OR_PORT)).is_ok();
    let third = (first..=250).chain(1..first).find(is_free).unwrap_or(first);
    let mut relays = Vec::new();
    for number in 0..total {
        let authority = number < AUTHORITIES;
        let nickname = if authority {
            format!("auth{number}")
        } else {
            format!("relay{}", number - AUTHORITIES)
        };
        let address = match namespaces {
            Some(namespaces) => namespaces.add_relay_address(number)?,
            None => format!("127.{}.{third}.1", 20 + number),
        };
        // Loopback has one IPv6 address, so the port tells relays and labs apart.
        let port = IPV6_PORTS_FROM + 32 * u16::from(third) + u16::try_from(number)?;
        let ipv6 = options.ipv6.then_some((Ipv6Addr::LOCALHOST, port).into());
        relays.push(Relay { ipv6, ..Relay::planned(dir, nickname, address, authority)? });
    }
    Ok(relays)
}

/// Make the keys of all authorities, at the same time.
pub(crate) fn make_authority_keys(relays: &[Relay]) -> Result<()> {
    let mut running: Vec<(&Relay, Child)> = Vec::new();
    for relay in relays.iter().filter(|relay| relay.v3ident.is_some()) {
        let keys = relay.dir.join("keys");
        let mut child = Command::new("tor-gencert")
            .args(["--create-identity-key", "--passphrase-fd", "0", "-m", "12"])
            .args(["-a", &format!("{}:{DIR_PORT}", relay.address)])
            .arg("-i")
            .arg(keys.join("authority_identity_key"))
            .arg("-s")
            .arg(keys.join("authority_signing_key"))
            .arg("-c")
            .arg(keys.join("authority_certificate"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot start tor-gencert")?;
        if let Some(mut stdin) = child.stdin.take() {
            std::io::Write::write_all(&mut stdin, b"\n")?;
        }
        running.push((relay, child));
    }
    for (relay, mut child) in running {
        if !child.wait()?.success() {
            bail!("tor-gencert failed for {}", relay.nickname);
        }
    }
    Ok(())
}

/// How many older consensuses a relay keeps, and computes the newest one's difference from. C tor
/// keeps all that it has room for: with one each 20 seconds, this soon takes a core's time.
const OLD_CONSENSUSES: u32 = 6;

/// What is in this node's torrc alone.
pub(crate) fn own_torrc(relay: &Relay, options: &LabOptions) -> String {
    let Relay { nickname, address, .. } = relay;
    let control = relay.dir.join(CONTROL).display().to_string();
    let mut text = format!(
        "Nickname {nickname}\nAddress {address}\nORPort {address}:{OR_PORT}\n\
         DirPort {address}:{DIR_PORT}\nControlPort unix:{control}\nAssumeReachable 1\n\
         SocksPort 0\nContactInfo lab@example\nExitRelay 1\nExitPolicy accept *:*\n\
         ExitPolicyRejectPrivate 0\nMaxMemInQueues 512 MB\nMaxConsensusAgeForDiffs {} seconds\n",
        OLD_CONSENSUSES * voting_seconds(options)
    );
    if let Some(ipv6) = relay.ipv6 {
        let _ = writeln!(text, "ORPort {ipv6}\nAuthDirHasIPv6Connectivity 1");
    }
    if options.netns {
        let _ = writeln!(text, "OutboundBindAddress {address}");
    }
    if relay.v3ident.is_some() {
        let _ = write!(
            text,
            "AuthoritativeDirectory 1\nV3AuthoritativeDirectory 1\n\
             TestingV3AuthInitialVotingInterval 20\nTestingV3AuthInitialVoteDelay 4\n\
             TestingV3AuthInitialDistDelay 4\nV3AuthVotingInterval {}\nV3AuthVoteDelay 4\n\
             V3AuthDistDelay 4\nAuthDirFastGuarantee 1KB\n",
            voting_seconds(options)
        );
        let params = consensus_params(options, PERIOD_INTERVALS * voting_seconds(options) / 60);
        let _ = writeln!(text, "ConsensusParams {params}");
        let _ = writeln!(text, "V3BandwidthsFile {}", bandwidths(relay).display());
        if voting_seconds(options) == HOURLY_SECONDS {
            text.push_str(&first_consensus::authority_torrc());
        }
    }
    text
}

/// Where an authority reads how fast the relays are.
fn bandwidths(authority: &Relay) -> PathBuf {
    authority.dir.join("bandwidths")
}

/// Have the authorities vote for a weight by each relay's index. Else a relay that has carried
/// nothing yet counts for nothing: clients would choose an authority, which has sent directories,
/// for guard and rendezvous point alike, and the relay between the two refuses to extend a circuit
/// back to where it is from.
pub(crate) fn write_bandwidths(relays: &[Relay], weight: impl Fn(usize) -> u32) -> Result<()> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs();
    let line =
        |(at, relay): (_, &Relay)| format!("node_id=${} bw={}\n", relay.fingerprint, weight(at));
    let text = format!("{now}\n{}", relays.iter().enumerate().map(line).collect::<String>());
    for authority in relays.iter().filter(|relay| relay.v3ident.is_some()) {
        std::fs::write(bandwidths(authority), &text)?;
    }
    Ok(())
}

/// Seconds between two consensuses.
fn voting_seconds(options: &LabOptions) -> u32 {
    options.voting_seconds.unwrap_or(20)
}

/// Have each tor make its keys, and read what they are.
pub(crate) fn learn_identities(relays: &mut [Relay], own: &[String]) -> Result<()> {
    // For this call alone, any authority is enough.
    let dummy = format!(
        "DirAuthority dummy orport={OR_PORT} no-v2 v3ident={} 127.0.0.1:{DIR_PORT} {}\n",
        "0".repeat(39) + "1",
        "0".repeat(39) + "2"
    );
    let mut running = Vec::new();
    for (relay, own) in relays.iter().zip(own) {
        let torrc = node::write_torrc(&relay.dir, &format!("{own}{dummy}"))?;
        let child = Command::new("tor")
            .args(["--list-fingerprint", "--hush", "-f"])
            .arg(torrc)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot start tor")?;
        running.push(child);
    }
    for (relay, child) in relays.iter_mut().zip(running) {
        let output = child.wait_with_output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let last = text.lines().last().unwrap_or_default();
        let (_, fingerprint) =
            last.split_once(' ').with_context(|| format!("no fingerprint from tor: {text}"))?;
        relay.fingerprint = fingerprint.replace(' ', "");
        let ed25519 = std::fs::read_to_string(relay.dir.join("fingerprint-ed25519"))?;
        relay.ed25519 = ed25519.split_whitespace().nth(1).unwrap_or_default().to_owned();
        if let Some(v3ident) = &mut relay.v3ident {
            let path = relay.dir.join("keys/authority_certificate");
            let certificate = std::fs::read_to_string(path)?;
            let line = certificate.lines().find_map(|line| line.strip_prefix("fingerprint "));
            *v3ident = line.context("no fingerprint in the certificate")?.to_owned();
        }
    }
    Ok(())
}

/// The lines by which every node knows the authorities.
pub(crate) fn dir_authority_lines(relays: &[Relay]) -> String {
    let line = |relay: &Relay| {
        let v3ident = relay.v3ident.as_ref()?;
        Some(format!(
            "DirAuthority {} orport={OR_PORT} no-v2 v3ident={v3ident} {}:{DIR_PORT} {}\n",
            relay.nickname, relay.address, relay.fingerprint
        ))
    };
    relays.iter().filter_map(line).collect()
}

/// Wait until the first authority has a consensus with every node in it; or until all nodes have
/// it, where the next one would be long in coming.
///
/// No node may still have an earlier consensus with fewer nodes. A service that fetched one from
/// such a node would choose all its introduction points among those few, and keep them.
fn wait_for_consensus(
    relays: &[Relay],
    options: &LabOptions,
    children: &mut [Child],
    progress: &mut Progress,
) -> Result<()> {
    let (holders, seconds) = match options.voting_seconds {
        None => (&relays[..1], CONSENSUS_SECONDS_MAX),
        Some(voting) => (relays, CONSENSUS_SECONDS_MAX + 3 * u64::from(voting)),
    };
    let listed = |holder: &Relay| {
        let text = std::fs::read_to_string(holder.dir.join("cached-microdesc-consensus")).ok()?;
        let of_relay = if options.ipv6 { "a " } else { "r " };
        Some(text.lines().filter(|line| line.starts_with(of_relay)).count())
    };
    let died = |children: &mut [Child]| {
        children.iter_mut().position(|child| child.try_wait().ok().flatten().is_some())
    };
    let found = wait_until("a consensus with every relay", seconds, || {
        if let Some(index) = died(children) {
            return Some(Err(index));
        }
        let required = holders.iter().map(|holder| listed(holder).unwrap_or(0));
        let listed = required.chain(relays.iter().filter_map(listed)).min().unwrap_or(0);
        progress.tell(&format!("{listed} of {} relays in the consensus", relays.len()));
        (listed == relays.len()).then_some(Ok(()))
    });
    let log = |index: usize| last_lines(&node::log(&relays[index].dir), 8);
    match found {
        Ok(Ok(())) => Ok(()),
        Ok(Err(index)) => bail!("{} ended:\n{}", relays[index].nickname, log(index)),
        Err(error) => Err(error.context(log(0))),
    }
}

/// arti's tables for these relays.
pub(crate) fn arti_toml(relays: &[Relay]) -> String {
    let cache = |relay: &Relay| {
        format!(
            "  {{ rsa_identity = \"{}\", ed_identity = \"{}\", orports = {:?} }},\n",
            relay.fingerprint,
            relay.ed25519,
            relay.or_addresses()
        )
    };
    let caches: String = relays.iter().map(cache).collect();
    let authorities: Vec<&Relay> = relays.iter().filter(|one| one.v3ident.is_some()).collect();
    let idents: Vec<_> = authorities.iter().filter_map(|one| one.v3ident.clone()).collect();
    let dirs: Vec<_> =
        authorities.iter().map(|one| vec![format!("{}:{DIR_PORT}", one.address)]).collect();
    format!(
        "[arti.tor_network]\nfallback_caches = [\n{caches}]\n\n\
         [arti.tor_network.authorities]\nv3idents = {idents:?}\nuploads = {dirs:?}\n\
         downloads = {dirs:?}\n\n\
         [arti.address_filter]\nallow_local_addrs = true\n"
    )
}
