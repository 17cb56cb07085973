//! The web site on a subject's machine: nginx on three ports, and a gunicorn behind each port.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Result;
use nix::sys::signal::Signal;
use rustbalance_lab::{Lab, require, wait_until};

use super::super::deployment::{WAIT_SECONDS_MAX, signal, wait_for_end};

/// The manual's two web servers, and the one that joins when the site scales.
pub(crate) const BACKENDS: [&str; 3] = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];
/// The requests that one application server works on at a time.
const WORKERS: &str = "8";
const ASSET_BYTES: usize = 2_000;
const DOWNLOAD_BYTES: usize = 20_000_000;

/// How an application server answers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mode {
    /// The HTTP status.
    pub status: u16,
    /// The time for which a page occupies a worker.
    pub page_seconds: f64,
    /// The same for a health check.
    pub check_seconds: f64,
}

impl Mode {
    /// A healthy application.
    pub(crate) const USUAL: Mode = Mode { status: 200, page_seconds: 0.05, check_seconds: 0.0 };
}

/// The running servers.
pub(crate) struct WebSite<'a> {
    lab: &'a Lab,
    dir: PathBuf,
    /// The master process of each gunicorn.
    applications: Vec<u32>,
}

impl<'a> WebSite<'a> {
    /// Starts all servers. `sizing` is the top of nginx's configuration.
    pub(crate) fn start(lab: &'a Lab, sizing: &str) -> Result<WebSite<'a>> {
        require(&["nginx", "gunicorn"])?;
        let dir = lab.dir().join("site");
        std::fs::create_dir_all(dir.join("static"))?;
        std::fs::write(dir.join("static/asset"), vec![b'a'; ASSET_BYTES])?;
        std::fs::write(dir.join("static/download"), vec![b'd'; DOWNLOAD_BYTES])?;
        std::fs::write(dir.join("application.py"), include_str!("application.py"))?;
        let mut site = WebSite { lab, dir, applications: Vec::new() };
        std::fs::write(site.dir.join("nginx.conf"), Self::nginx_configuration(sizing))?;
        site.spawn("nginx", &["-p", ".", "-c", "nginx.conf", "-e", "stderr"])?;
        site.spawn("python3", &["application.py", "ws"])?;
        site.set_mode(BACKENDS.len(), Mode::USUAL)?;
        site.start_applications()?;
        Ok(site)
    }

    /// Sets how the first `count` application servers answer.
    pub(crate) fn set_mode(&self, count: usize, mode: Mode) -> Result<()> {
        let Mode { status, page_seconds, check_seconds } = mode;
        for number in 0..count {
            let new = self.dir.join("mode");
            std::fs::write(&new, format!("{status} {page_seconds} {check_seconds}"))?;
            std::fs::rename(new, self.dir.join(format!("mode-{number}")))?;
        }
        Ok(())
    }

    /// Stops the application servers. nginx answers 502 until they are back.
    pub(crate) fn stop_applications(&self) -> Result<()> {
        self.applications.iter().try_for_each(|pid| signal(*pid, Signal::SIGTERM))
    }

    /// Starts the application servers, once the earlier ones have ended.
    pub(crate) fn start_applications(&mut self) -> Result<()> {
        self.applications.drain(..).try_for_each(wait_for_end)?;
        for number in 0..BACKENDS.len() {
            let bind = format!("--bind=unix:app-{number}");
            let mode = format!("--env=MODE=mode-{number}");
            let arguments = [&bind, &mode, "--preload", "--workers", WORKERS, "application:page"];
            self.applications.push(self.spawn("gunicorn", &arguments)?);
        }
        self.wait_for_applications()
    }

    fn wait_for_applications(&self) -> Result<()> {
        (0..BACKENDS.len()).try_for_each(|number| {
            let connect = || UnixStream::connect(self.dir.join(format!("app-{number}"))).ok();
            wait_until("gunicorn listens", WAIT_SECONDS_MAX, connect).map(drop)
        })
    }

    fn spawn(&self, program: &str, arguments: &[&str]) -> Result<u32> {
        let log = std::fs::File::options().create(true).append(true).open(self.dir.join("log"))?;
        let mut command = self.lab.command(program);
        command.args(arguments).current_dir(&self.dir).stdin(Stdio::null());
        let pid = command.stdout(log.try_clone()?).stderr(log).spawn()?.id();
        self.lab.keep(pid).map(|()| pid)
    }

    fn nginx_configuration(sizing: &str) -> String {
        let server = |(number, address)| {
            format!(
                "server {{ listen {address}; location /static/ {{ root .; }}\n\
                 location / {{ proxy_pass http://unix:app-{number}; }}\n\
                 location /socket {{ proxy_pass http://unix:ws; proxy_http_version 1.1;\n\
                 proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;\n\
                 proxy_read_timeout 1h; }} }}\n"
            )
        };
        let servers: String = BACKENDS.iter().enumerate().map(server).collect();
        format!(
            "{sizing}daemon off; user root; pid nginx.pid;\nhttp {{ access_log off;\n{servers}}}"
        )
    }
}
