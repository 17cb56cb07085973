//! The programs that are compared: each listens on one port for its backends, and runs on one CPU.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use rustbalance_lab::free_port;

use super::load::{Backend, wait_for};
use crate::cost::Tree;
use crate::site::Site;
use crate::windows::WindowSubject;

/// The most connections of HAProxy and nginx, far more than any case opens at once.
const CONNECTIONS_MAX: usize = 1000;

/// The program that is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// RustBalance with this driver.
    RustBalance(&'static str),
    /// HAProxy in its TCP mode, with or without splice.
    Haproxy {
        /// `option splice-request` and `option splice-response`
        splice: bool,
    },
    /// nginx's stream module.
    Nginx,
}

impl Kind {
    /// What tables call it.
    pub(crate) fn name(self) -> String {
        match self {
            Kind::RustBalance(io) => format!("RustBalance, {io}"),
            Kind::Haproxy { splice: true } => "HAProxy, splice".to_owned(),
            Kind::Haproxy { splice: false } => "HAProxy, copies".to_owned(),
            Kind::Nginx => "nginx stream".to_owned(),
        }
    }
}

/// A running one.
#[derive(Debug)]
pub(crate) struct Subject {
    /// What it is.
    pub kind: Kind,
    /// What tables call it.
    pub name: String,
    /// Leads to the backends.
    pub to: SocketAddr,
    /// Its process.
    pub tree: Tree,
    /// Ends with this.
    child: Child,
}

impl Drop for Subject {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Subject {
    /// Start it in a new directory and wait until it listens.
    ///
    /// # Errors
    /// When it does not.
    pub(crate) fn start(kind: Kind, site: &Site, backends: &[&Backend]) -> Result<Subject> {
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let dir = site.lab.dir().join(format!("plane-{}", to.port()));
        std::fs::create_dir_all(&dir)?;
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o700))?;
        let backends = Vec::from_iter(backends.iter().map(|backend| backend.address.to_string()));
        let mut command = match kind {
            Kind::RustBalance(io) => rustbalance(&dir, site, io, to, &backends)?,
            Kind::Haproxy { splice } => haproxy(&dir, splice, to, &backends)?,
            Kind::Nginx => nginx(&dir, to, &backends)?,
        };
        let log = std::fs::File::create(dir.join("log"))?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().with_context(|| format!("cannot run {}", kind.name()))?;
        site.lab.keep(child.id())?;
        let tree = Tree { roots: vec![child.id()] };
        let subject = Subject { kind, name: kind.name(), to, tree, child };
        let said = || std::fs::read_to_string(dir.join("log")).unwrap_or_default();
        wait_for(to).with_context(|| format!("{}: {}", kind.name(), said()))?;
        Ok(subject)
    }
}

impl WindowSubject for Subject {
    fn name(&self) -> &str {
        &self.name
    }

    fn tree(&self) -> &Tree {
        &self.tree
    }
}

/// A program on the CPU that is the subject's.
fn on_own_cpu(program: &Path) -> Command {
    let mut command = Command::new("taskset");
    command.args(["--cpu-list", "0"]).arg(program);
    command
}

/// A file in the directory.
fn file(dir: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = dir.join(name);
    std::fs::write(&path, text)?;
    Ok(path)
}

/// RustBalance: one data core. Its Tor side finds the lab's network, and is not asked for anything.
fn rustbalance(
    dir: &Path,
    site: &Site,
    io: &str,
    listen: SocketAddr,
    backends: &[String],
) -> Result<Command> {
    let mut text = format!("state_dir = \"{}\"\n[[service]]\n", dir.join("state").display());
    text += &format!("[[service.port]]\nvirtual = 80\nbackends = {backends:?}\n");
    text += &format!("[[listen]]\naddress = \"{listen}\"\nvirtual = 80\n");
    text += "[turbo]\ninstances = 1\n";
    text += &site.lab.arti_toml();
    let config = file(dir, "rustbalance.toml", &text)?;
    let mut command = on_own_cpu(&site.rustbalance);
    command.args(["run", "--io", io, "--config"]).arg(config);
    Ok(command)
}

/// HAProxy: one thread.
fn haproxy(dir: &Path, splice: bool, listen: SocketAddr, backends: &[String]) -> Result<Command> {
    // Not `splice-auto`, which decides against it here.
    let splice = if splice { "  option splice-request\n  option splice-response\n" } else { "" };
    let mut text = format!(
        "global\n  nbthread 1\n  maxconn {CONNECTIONS_MAX}\n  maxpipes 20\n\
         defaults\n  mode tcp\n  maxconn {CONNECTIONS_MAX}\n\
         {splice}  retries 3\n  option redispatch 1\n  timeout connect 5s\n  \
         timeout client 1h\n  timeout server 1h\n"
    );
    text += &format!("listen front\n  bind {listen} backlog 4096\n");
    // Checks only where there is a choice: they cost as well.
    let check = if backends.len() > 1 { " check inter 1s" } else { "" };
    for (number, backend) in backends.iter().enumerate() {
        text += &format!("  server s{number} {backend}{check}\n");
    }
    let config = file(dir, "haproxy.cfg", &text)?;
    let mut command = on_own_cpu(Path::new("haproxy"));
    command.arg("-db").arg("-f").arg(config);
    Ok(command)
}

/// nginx: one worker, its buffers as large as ours.
fn nginx(dir: &Path, listen: SocketAddr, backends: &[String]) -> Result<Command> {
    let backends: String = backends.iter().map(|backend| format!("server {backend}; ")).collect();
    let servers = format!(
        "  upstream all {{ {backends}}}\n  server {{ listen {listen} backlog=4096; \
         proxy_pass all; proxy_timeout 1h; }}\n"
    );
    let text = format!(
        "load_module /usr/lib/nginx/modules/ngx_stream_module.so;\ndaemon off;\n\
         master_process off;\npid {dir}/pid;\nerror_log {dir}/error.log;\n\
         events {{ worker_connections {most}; }}\n\
         stream {{\n  proxy_buffer_size 32k;\n{servers}}}\n",
        dir = dir.display(),
        most = 2 * CONNECTIONS_MAX,
    );
    let config = file(dir, "nginx.conf", &text)?;
    let mut command = on_own_cpu(Path::new("nginx"));
    command.arg("-e").arg(dir.join("error.log")).arg("-c").arg(config);
    Ok(command)
}
