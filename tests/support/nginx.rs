//! A real nginx, for the manual's recipes.

use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustbalance_lab::{require, wait_until};

/// nginx in one process; killed when dropped.
pub struct Nginx {
    child: Child,
    log: PathBuf,
}

impl Nginx {
    /// Starts it in `directory` with these lines of `http`, and waits until `address` listens.
    pub fn start(directory: &Path, http: &str, address: &str) -> Nginx {
        require(&["nginx"]).expect("scripts/setup installs nginx");
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};\n"))
            .concat();
        let config = format!(
            "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\nevents {{}}\n\
             http {{\naccess_log off;\n{temporary}{http}}}\n"
        );
        std::fs::create_dir_all(directory).expect("the directory can be made");
        std::fs::write(directory.join("nginx.conf"), config).expect("the directory is writable");
        let log = directory.join("nginx.log");
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(directory);
        command.stderr(File::create(&log).expect("the directory is writable"));
        let nginx = Nginx { child: command.spawn().expect("nginx is installed"), log };
        wait_until("nginx listens", 30, || TcpStream::connect(address).ok())
            .unwrap_or_else(|error| panic!("{error}\n{}", nginx.log()));
        nginx
    }

    /// Returns its error log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).expect("it was made at the start")
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
