//! The programs that RustBalance works with or replaces: HAProxy and OnionBalance.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail};

use crate::control::ControlAddress;
use crate::measure::has_ended;
use crate::network::HOURLY_SECONDS;
use crate::wait::{require, wait_until};
use crate::{Client, Lab, OnionService, OnionServiceSpec};

/// Runs OnionBalance with the short pauses of its test mode. That mode also assumes a consensus
/// every 20 s, so an hourly lab cannot use it. The first argument is the number of points that
/// OnionBalance takes of each daemon.
///
/// Outside its test mode, OnionBalance publishes nothing if the HSDirs of the two replicas overlap,
/// as they often do among few relays. So that check is the test mode's too.
const ONIONBALANCE: &str = "import inspect, sys
from onionbalance.hs_v3 import params
params.N_INTROS_PER_INSTANCE = int(sys.argv.pop(1))
if '--is-testnet' not in sys.argv:
    params.INITIAL_CALLBACK_DELAY, params.FETCH_DESCRIPTOR_FREQUENCY = 5, 20
    params.PUBLISH_DESCRIPTOR_CHECK_FREQUENCY = 10
from onionbalance.hs_v3 import manager, hashring
ring = inspect.getsource(hashring.get_responsible_hsdirs)
exec(ring.replace('my_onionbalance.is_testnet', 'True'), vars(hashring))
from onionbalance.common import argparser
manager.main(argparser.get_common_argparser().parse_args())";

/// A running HAProxy.
#[derive(Debug)]
pub struct Haproxy {
    /// Its process.
    pub pid: u32,
}

/// An address that OnionBalance, or a program in its place, publishes.
#[derive(Clone, Debug)]
pub struct Frontend {
    /// The address, with `.onion`.
    pub hostname: String,
    /// OnionBalance's `config.yaml`, which names the key beside it and all instances.
    pub config: PathBuf,
    /// Where OnionBalance tells its status.
    pub status_socket: PathBuf,
}

impl Frontend {
    /// Where OnionBalance writes its log.
    pub fn log(&self) -> PathBuf {
        self.config.with_file_name("log")
    }

    /// Add an instance to the configuration, before OnionBalance starts.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn add_instance(&self, instance: &OnionService) -> Result<()> {
        let list = format!("instances:\n  - address: {}\n", instance.hostname);
        let yaml = std::fs::read_to_string(&self.config)?.replace("instances:\n", &list);
        Ok(std::fs::write(&self.config, yaml)?)
    }
}

/// A running OnionBalance.
#[derive(Debug)]
pub struct OnionBalance {
    /// The address that it publishes, with `.onion`.
    pub hostname: String,
    /// Its process.
    pub pid: u32,
    /// The tor that it publishes through.
    pub tor: Client,
}

impl Lab {
    /// Start a HAProxy with this configuration.
    ///
    /// # Errors
    /// When it refuses the configuration.
    pub fn haproxy(&self, config: &str) -> Result<Haproxy> {
        require(&["haproxy"])?;
        let dir = self.new_directory("haproxy")?;
        let path = dir.join("haproxy.cfg");
        std::fs::write(&path, config)?;
        let check = self.command("haproxy").arg("-c").arg("-f").arg(&path).output()?;
        if !check.status.success() {
            bail!("haproxy: {}", String::from_utf8_lossy(&check.stderr));
        }
        let mut command = self.command("haproxy");
        command.arg("-db").arg("-f").arg(&path).stdout(Stdio::null()).stderr(Stdio::null());
        let child = self.exit_handler().spawn(&mut command)?;
        Ok(Haproxy { pid: child.id() })
    }

    /// Run a tor with this torrc on a CPU, in the foreground in any case; returns its process.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn tor(&self, torrc: &Path, cpu: usize) -> Result<u32> {
        // taskset becomes tor: it is one process.
        let mut command = self.command("taskset");
        command.args(["-c", &cpu.to_string(), "tor", "--quiet", "-f"]).arg(torrc);
        command.args(["--RunAsDaemon", "0"]).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(self.exit_handler().spawn(&mut command)?.id())
    }

    /// Start Debian's OnionBalance over `instances` new C tor onion services, each of which leads
    /// to the targets of `ports` (see [`OnionServiceSpec`]). It is reachable some 30 s later.
    ///
    /// # Errors
    /// When a part does not start.
    pub fn onionbalance(
        &self,
        instances: usize,
        ports: &[(u16, String)],
    ) -> Result<(OnionBalance, Vec<OnionService>)> {
        let (frontends, services) = self.balanced(1, instances, ports)?;
        let frontend = frontends.first().context("one frontend was made")?;
        let tor = self.client_with("onionbalance", "")?;
        Ok((self.start_onionbalance(frontend, &tor, "warning")?, services))
    }

    /// Make so many onion addresses with OnionBalance's configuration, which are not published yet,
    /// and start as many C tor onion services as `instances` that answer for each of them.
    ///
    /// # Errors
    /// When a part does not start.
    pub fn balanced(
        &self,
        frontends: usize,
        instances: usize,
        ports: &[(u16, String)],
    ) -> Result<(Vec<Frontend>, Vec<OnionService>)> {
        require(&["onionbalance"])?;
        let made: Vec<(PathBuf, String)> =
            (0..frontends).map(|_| self.frontend_key()).collect::<Result<_>>()?;
        let hostnames: Vec<&str> = made.iter().map(|(_, hostname)| hostname.as_str()).collect();
        let spec = OnionServiceSpec::instance(ports.to_vec());
        let services: Vec<OnionService> = (0..instances)
            .map(|_| self.service_balanced_by(&spec, &hostnames, None))
            .collect::<Result<_>>()?;
        let list: String =
            services.iter().map(|one| format!("  - address: {}\n", one.hostname)).collect();
        let frontend = |(key, hostname): &(PathBuf, String)| {
            let dir = key.parent().context("a key has a directory")?;
            let (config, status_socket) = (dir.join("config.yaml"), dir.join("status"));
            let yaml = format!(
                "services:\n- key: {}\n  instances:\n{list}status-socket-location: {}\n",
                key.file_name().context("a key has a name")?.to_string_lossy(),
                status_socket.display()
            );
            std::fs::write(&config, yaml)?;
            Ok(Frontend { hostname: hostname.clone(), config, status_socket })
        };
        Ok((made.iter().map(frontend).collect::<Result<_>>()?, services))
    }

    /// Start Debian's OnionBalance for a frontend, through `tor`. It logs what is worth `level`
    /// (`warning` is its default; `debug` tells its revision counters) to [`Frontend::log`].
    ///
    /// # Errors
    /// When it does not start.
    pub fn start_onionbalance(
        &self,
        frontend: &Frontend,
        tor: &Client,
        level: &str,
    ) -> Result<OnionBalance> {
        self.start_onionbalance_with(frontend, tor, level, 2)
    }

    /// The same, with so many introduction `points` of each daemon.
    pub(crate) fn start_onionbalance_with(
        &self,
        frontend: &Frontend,
        tor: &Client,
        level: &str,
        points: u8,
    ) -> Result<OnionBalance> {
        let log = std::fs::File::options().create(true).append(true).open(frontend.log())?;
        let mut command = self.command("/usr/bin/python3");
        command.args(["-c", ONIONBALANCE, &points.to_string()]);
        match tor.control_address() {
            ControlAddress::Tcp(control) => {
                command.args(["-i", "127.0.0.1", "-p", &control.port().to_string()])
            }
            ControlAddress::Unix(path) => command.arg("-s").arg(path),
        };
        command
            .args((self.record().voting_seconds != HOURLY_SECONDS).then_some("--is-testnet"))
            .args(["-v", level, "-c"])
            .arg(&frontend.config)
            .stdout(Stdio::null())
            .stderr(log);
        let child = self.exit_handler().spawn(&mut command)?;
        let hostname = frontend.hostname.clone();
        Ok(OnionBalance { hostname, pid: child.id(), tor: tor.clone() })
    }

    /// A key made by OnionBalance's own program, and its address.
    fn frontend_key(&self) -> Result<(PathBuf, String)> {
        let dir = self.new_directory("onionbalance")?;
        let generated = self
            .command("onionbalance-config")
            .args(["--hs-version", "v3", "--no-interactive", "-n", "1", "--output"])
            .arg(dir.join("config"))
            .output()
            .context("cannot run onionbalance-config")?;
        let key = std::fs::read_dir(dir.join("config"))
            .with_context(|| String::from_utf8_lossy(&generated.stderr).into_owned())?
            .filter_map(|entry| entry.ok().map(|entry| entry.path()))
            .find(|path| path.extension().is_some_and(|extension| extension == "key"))
            .context("onionbalance-config made no key")?;
        let hostname = key.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        let hostname = format!("{}.onion", hostname.trim_end_matches(".onion"));
        Ok((key, hostname))
    }

    /// A C tor onion service that answers for the frontend `hostname` as well, in OnionBalance's
    /// instance mode.
    ///
    /// # Errors
    /// When it does not start.
    pub fn balanced_service(
        &self,
        spec: &OnionServiceSpec,
        hostname: &str,
    ) -> Result<OnionService> {
        self.service_balanced_by(spec, &[hostname], None)
    }

    /// The same for several frontends.
    pub(crate) fn service_balanced_by(
        &self,
        spec: &OnionServiceSpec,
        hostnames: &[&str],
        state: Option<&str>,
    ) -> Result<OnionService> {
        let service = self.onion_service_with_state(
            &OnionServiceSpec { extra: String::new(), ..spec.clone() },
            state,
        )?;
        // tor reads ob_config when it builds a descriptor; the option itself needs a restart.
        let masters: String =
            hostnames.iter().map(|one| format!("MasterOnionAddress {one}\n")).collect();
        std::fs::write(service.hs_dir.join("ob_config"), masters)?;
        let dir = service.hs_dir.parent().context("a service has a directory")?.to_owned();
        let torrc = std::fs::read_to_string(dir.join("torrc"))?;
        let (virtual_port, target) = spec.ports.first().context("a service has a port")?;
        let line = format!("HiddenServicePort {virtual_port} {target}\n");
        std::fs::write(
            dir.join("torrc"),
            torrc.replace(&line, &format!("{line}{}\n", spec.extra)),
        )?;
        self.restart_onion_service(&service)
    }
}

impl OnionBalance {
    /// Stop it, as systemd does, and wait until it has ended. OnionBalance 0.2.2 sometimes does not
    /// end at SIGTERM; systemd kills it then, after 90 seconds.
    ///
    /// # Errors
    /// When it does not end.
    pub fn stop(&self) -> Result<()> {
        use nix::sys::signal::{Signal, kill};
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.pid)?);
        let ends =
            |seconds| wait_until("OnionBalance ends", seconds, || has_ended(pid).then_some(()));
        kill(pid, Signal::SIGTERM)?;
        ends(20).or_else(|_| {
            kill(pid, Signal::SIGKILL)?;
            ends(20)
        })
    }
}
