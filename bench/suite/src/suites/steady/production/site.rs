//! The web site on a subject's machine: nginx on three ports, and a gunicorn behind each port.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use anyhow::Result;
use kit::{Lab, Signal};

use crate::processes::{signal, start_server, wait, wait_for_end};
use crate::recipe::{self, BACKENDS};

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
    /// Starts all servers.
    pub(crate) fn start(lab: &'a Lab) -> Result<WebSite<'a>> {
        rustbalance_lab::require(&["gunicorn"])?;
        let dir = lab.dir().join("site");
        std::fs::create_dir_all(dir.join("static"))?;
        std::fs::write(dir.join("static/asset"), vec![b'a'; ASSET_BYTES])?;
        std::fs::write(dir.join("static/download"), vec![b'd'; DOWNLOAD_BYTES])?;
        std::fs::write(dir.join("application.py"), include_str!("application.py"))?;
        recipe::start_nginx(lab, &dir, "", &String::from_iter((0..BACKENDS.len()).map(server)))?;
        let mut site = WebSite { lab, dir, applications: Vec::new() };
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
        let listens = |number| UnixStream::connect(self.dir.join(format!("app-{number}"))).is_ok();
        (0..BACKENDS.len()).try_for_each(|number| wait("gunicorn listens", || listens(number)))
    }

    fn spawn(&self, program: &str, arguments: &[&str]) -> Result<u32> {
        let mut command = self.lab.command(program);
        start_server(
            self.lab,
            command.args(arguments).current_dir(&self.dir),
            &self.dir.join("log"),
        )
    }
}

/// Returns nginx's configuration for one of the [`BACKENDS`].
fn server(number: usize) -> String {
    format!(
        "server {{ listen {}; location /static/ {{ root .; }}\n\
         location / {{ proxy_pass http://unix:app-{number}; }}\n\
         location /socket {{ proxy_pass http://unix:ws; proxy_http_version 1.1;\n\
         proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;\n\
         proxy_read_timeout 1h; }} }}\n",
        BACKENDS[number]
    )
}
