//! A real nginx: a server of files, or one with a configuration of the caller's.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{Lab, Program, free_port, or_panic, require, wait_until};

/// The lines of a configuration, besides those that keep nginx in its directory.
#[derive(Clone, Copy, Debug)]
pub struct NginxConfig<'a> {
    /// The first lines of the file. By default nginx is one process.
    pub main: &'a str,
    /// The inside of `events`.
    pub events: &'a str,
    /// The inside of `http`. There is no access log unless this names one.
    pub http: &'a str,
}

/// An nginx that serves files, and ends with its lab.
#[derive(Debug)]
pub struct Nginx {
    /// Where it listens.
    pub address: SocketAddr,
    /// Its unix socket, which serves the same.
    pub socket: PathBuf,
    /// Has a line for each request below `/logged/`.
    pub access_log: PathBuf,
    /// Its process.
    pub pid: u32,
}

impl<'a> NginxConfig<'a> {
    /// Returns the configuration of one process with these lines of `http`.
    pub fn http(http: &'a str) -> NginxConfig<'a> {
        NginxConfig { main: "master_process off;", events: "", http }
    }

    /// Writes `nginx.conf` into `dir`, and adds the arguments that run it to nginx's `command`.
    /// Relative paths start at `dir`, and errors go to the standard error.
    pub fn write<'c>(&self, dir: &Path, command: &'c mut Command) -> &'c mut Command {
        let NginxConfig { main, events, http } = self;
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};\n"))
            .concat();
        let no_log = if http.lines().any(|line| line.starts_with("access_log ")) {
            ""
        } else {
            "access_log off;\n"
        };
        let text = format!(
            "{main}\ndaemon off;\npid nginx.pid;\nerror_log stderr warn;\n\
             events {{ {events} }}\nhttp {{\n{no_log}{temporary}{http}\n}}\n"
        );
        std::fs::create_dir_all(dir).expect("the directory can be made");
        std::fs::write(dir.join("nginx.conf"), text).expect("the directory is writable");
        command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir)
    }

    /// Starts nginx in `dir`, and waits until it listens at `address`: an IP address with a port,
    /// or the path of a socket.
    pub fn start(&self, dir: &Path, address: &str) -> Program {
        require(&["nginx"]).expect("scripts/setup installs nginx");
        let nginx = Program::start(self.write(dir, &mut Command::new("nginx")));
        let listens = || match address.parse::<SocketAddr>() {
            Ok(address) => TcpStream::connect(address).ok().map(drop),
            Err(_) => UnixStream::connect(address).ok().map(drop),
        };
        or_panic(wait_until("nginx listens", 30, listens).with_context(|| nginx.log()));
        nginx
    }
}

impl Lab {
    /// Start an nginx that serves the files below `root`, on a free port and on a unix socket.
    ///
    /// # Errors
    /// When it does not start.
    pub fn nginx(&self, root: &Path) -> Result<Nginx> {
        require(&["nginx"])?;
        let root = std::fs::canonicalize(root)
            .with_context(|| format!("cannot serve {}", root.display()))?;
        let dir = self.new_directory("nginx")?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let socket = dir.join("nginx.sock");
        let http = format!(
            "sendfile on;\nclient_max_body_size 0;\nserver {{\nlisten {address};\n\
             listen unix:{};\nroot {};\nlocation /logged/ {{ access_log access.log; }}\n}}",
            socket.display(),
            root.display(),
        );
        let main = "master_process off;\nuser root;";
        let config = NginxConfig { main, events: "worker_connections 4096;", http: &http };
        let log = dir.join("error.log");
        let mut command = self.command("nginx");
        config.write(&dir, &mut command).stderr(std::fs::File::create(&log)?);
        let child = self.exit_handler().spawn(command.stdout(std::process::Stdio::null()))?;
        wait_until("nginx listens", 15, || socket.exists().then_some(()))
            .with_context(|| crate::wait::last_lines(&log, 5))?;
        Ok(Nginx { address, socket, access_log: dir.join("access.log"), pid: child.id() })
    }
}
