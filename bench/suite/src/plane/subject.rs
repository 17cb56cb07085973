//! The programs that are compared: each listens on one port for its backends, and runs on one CPU.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use anyhow::{Context as _, Result};
use kit::{Lab, NginxConfig, Place, Program};

use super::load::Backend;
use crate::ours;
use crate::subject::Subject;

/// The most connections of HAProxy and nginx, far more than any case opens at once.
const CONNECTIONS_MAX: usize = 1000;

/// The program that is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// RustBalance with this driver.
    RustBalance(&'static str),
    /// HAProxy in its TCP mode, with or without splice.
    Haproxy { splice: bool },
    /// nginx's stream module.
    Nginx,
}

/// A running program.
pub(crate) struct Proxy {
    pub kind: Kind,
    /// Leads to the backends.
    pub to: SocketAddr,
    pub subject: Subject,
    /// The process, if it is not RustBalance.
    peer: Option<Program>,
    _place: Place,
}

impl Kind {
    /// What tables call it.
    fn name(self) -> String {
        match self {
            Kind::RustBalance(io) => format!("RustBalance, {io}"),
            Kind::Haproxy { splice: true } => "HAProxy, splice".to_owned(),
            Kind::Haproxy { splice: false } => "HAProxy, copies".to_owned(),
            Kind::Nginx => "nginx stream".to_owned(),
        }
    }
}

impl Proxy {
    /// Starts it, and waits until it listens.
    pub(crate) fn start(kind: Kind, lab: &Lab, backends: &[&Backend]) -> Result<Proxy> {
        let (to, place) = (kit::free_address(), ours::place(lab));
        let backends = Vec::from_iter(backends.iter().map(|backend| backend.address));
        let start_peer = |mut command: Command| {
            let peer = lab.spawn(&mut command);
            (Subject::of_peer(kind.name(), String::new(), vec![peer.pid()]), Some(peer))
        };
        let (subject, peer) = match kind {
            Kind::RustBalance(io) => {
                // One data core. Its Tor side finds the lab's network, and is asked for nothing.
                let config = ours::service(backends[0]).backends(&backends).listen(to).instances(1);
                let config = config.argument("--io").argument(io);
                let process = config.launch_by(on_own_cpu(kit::binary()), lab, &place);
                (Subject::of(&kind.name(), vec![process]), None)
            }
            Kind::Haproxy { splice } => start_peer(haproxy(&place, splice, to, &backends)),
            Kind::Nginx => start_peer(nginx(&place, to, &backends)),
        };
        let proxy = Proxy { kind, to, subject, peer, _place: place };
        let log = || proxy.peer.as_ref().unwrap_or_else(|| &proxy.subject.processes[0]).log();
        kit::wait_until("the proxy listens", 30, || TcpStream::connect(to).ok())
            .with_context(|| format!("{}: {}", kind.name(), log()))?;
        Ok(proxy)
    }
}

impl AsRef<Subject> for Proxy {
    fn as_ref(&self) -> &Subject {
        &self.subject
    }
}

/// A program on the CPU that is the subject's.
fn on_own_cpu(program: &str) -> Command {
    let mut command = Command::new("taskset");
    command.args(["--cpu-list", "0", program]);
    command
}

/// HAProxy: one thread.
fn haproxy(place: &Place, splice: bool, listen: SocketAddr, backends: &[SocketAddr]) -> Command {
    // Not `splice-auto`, which decides against it here.
    let splice = if splice { "  option splice-request\n  option splice-response\n" } else { "" };
    let mut text = format!(
        "global\n  nbthread 1\n  maxconn {CONNECTIONS_MAX}\n  maxpipes 20\n\
         defaults\n  mode tcp\n  maxconn {CONNECTIONS_MAX}\n\
         {splice}  retries 3\n  option redispatch 1\n  timeout connect 5s\n  \
         timeout client 1h\n  timeout server 1h\nlisten front\n  bind {listen} backlog 4096\n"
    );
    // Checks only where there is a choice: they cost as well.
    let check = if backends.len() > 1 { " check inter 1s" } else { "" };
    for (number, backend) in backends.iter().enumerate() {
        text += &format!("  server s{number} {backend}{check}\n");
    }
    let mut command = on_own_cpu("haproxy");
    command.args(["-db", "-f"]).arg(place.write("haproxy.cfg", text));
    command
}

/// nginx: one worker, its buffers as large as ours.
fn nginx(place: &Place, listen: SocketAddr, backends: &[SocketAddr]) -> Command {
    let servers = String::from_iter(backends.iter().map(|backend| format!("server {backend}; ")));
    let main = &format!(
        "load_module /usr/lib/nginx/modules/ngx_stream_module.so;\nmaster_process off;\n\
         stream {{ proxy_buffer_size 32k; upstream all {{ {servers}}}\n\
         server {{ listen {listen} backlog=4096; proxy_pass all; proxy_timeout 1h; }} }}"
    );
    let events = &format!("worker_connections {};", 2 * CONNECTIONS_MAX);
    let mut command = on_own_cpu("nginx");
    NginxConfig { main, events, http: "" }.write(&place.path("nginx"), &mut command);
    command
}
