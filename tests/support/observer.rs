//! An observer of a machine's links: an HTTP proxy that notes the length of each TLS record that
//! the machine sends, and how each link ends. It connects only to loopback.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;

use rustbalance_lab::backend;
use rustbalance_types::sync::Mutex;

/// A proxy with its notes. It ends with the test's process.
pub struct Observer {
    address: String,
    /// Each link with its socket to the machine.
    links: Arc<Mutex<Vec<(ObservedLink, TcpStream)>>>,
}

/// What the machine has sent on one link.
#[derive(Clone, Debug, Default)]
pub struct ObservedLink {
    /// The length of each record, as its header gives it.
    pub records: Vec<usize>,
    /// `UnexpectedEof` after the machine's FIN, and `ConnectionReset` after its RST.
    pub end: Option<io::ErrorKind>,
}

impl Observer {
    /// Starts one.
    pub fn start() -> Observer {
        let links = Arc::new(Mutex::new(Vec::new()));
        let notes = Arc::clone(&links);
        let address = backend(move |machine| drop(forward(&machine, &notes)));
        Observer { address: address.expect("loopback has ports"), links }
    }

    /// Returns the line of a torrc that leads C tor's links through the observer.
    pub fn torrc_line(&self) -> String {
        format!("HTTPSProxy {}\n", self.address)
    }

    /// Returns the table that leads RustBalance's links through the observer.
    pub fn table(&self) -> String {
        format!("[arti.channel]\noutbound_proxy = \"http://{}\"\n", self.address)
    }

    /// Returns the links so far, in the order of their opening.
    pub fn links(&self) -> Vec<ObservedLink> {
        self.links.lock().iter().map(|(link, _)| link.clone()).collect()
    }

    /// Closes a link as a relay does: with a FIN, and without TLS's closing alert.
    pub fn close(&self, link: usize) {
        self.links.lock()[link].1.shutdown(Shutdown::Write).expect("the link is open");
    }
}

fn forward(machine: &TcpStream, links: &Mutex<Vec<(ObservedLink, TcpStream)>>) -> io::Result<()> {
    let mut from_machine = BufReader::new(machine);
    let head = from_machine.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
    let target = head.first().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    let target = target.filter(|target: &SocketAddr| target.ip().is_loopback());
    let relay = TcpStream::connect(target.ok_or(io::ErrorKind::PermissionDenied)?)?;
    relay.set_nodelay(true).and(machine.set_nodelay(true))?;
    { machine }.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    let index = {
        let mut links = links.lock();
        links.push((ObservedLink::default(), machine.try_clone()?));
        links.len() - 1
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            io::copy(&mut &relay, &mut { machine }).and(machine.shutdown(Shutdown::Write))
        });
        let end = loop {
            match read_record(&mut from_machine) {
                Ok(record) => {
                    links.lock()[index].0.records.push(record.len() - 5);
                    let _ = (&relay).write_all(&record);
                }
                Err(error) => break error.kind(),
            }
        };
        links.lock()[index].0.end = Some(end);
        relay.shutdown(Shutdown::Both)
    })
}

/// Returns the next TLS record, with its header.
pub(crate) fn read_record(stream: &mut impl io::Read) -> io::Result<Vec<u8>> {
    let mut record = vec![0; 5];
    stream.read_exact(&mut record)?;
    record.resize(5 + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
    stream.read_exact(&mut record[5..]).map(|()| record)
}
