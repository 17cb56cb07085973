//! A backend on another machine. Its sockets' buffers count against `memory_max`, so they must be
//! no larger than their downloads need.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::rough::{Rough, RoughOptions};
use rustbalance_lab::{Lab, wait_until};
use rustbalance_types::clock;
use support::service::{Service, Spec};

const VIEWERS: usize = 70;
/// What a viewer takes as fast as it can.
const START_BYTES: usize = 4 << 20;
/// What it then takes each second, and for how many seconds.
const SLOW_BYTES: usize = 20_000;
const SLOW_SECONDS: usize = 40;

/// Returns the size of the largest receive buffer among the connections to `backend`.
fn receive_buffer_bytes(lab: &Lab, backend: &str) -> usize {
    let sockets = lab.command("ss").args(["-tmH", "dst", backend]).output();
    let sockets = String::from_utf8(sockets.expect("ss is installed").stdout).expect("it is text");
    let sizes = sockets.split(',').filter_map(|field| field.strip_prefix("rb")?.parse().ok());
    sizes.max().expect("the download has a socket")
}

#[test]
fn a_far_backends_buffers_close_no_download_and_hold_none_back() {
    let options = RoughOptions { quiet: true, ..RoughOptions::default() };
    let rough = Rough::start(options).expect("root can start a rough network");
    let [machine, far] = [(); 2].map(|()| rough.machine().expect("root can make a namespace"));
    let listener = far.listen().expect("the machine has ports");
    let backends = vec![listener.local_addr().expect("it is bound").to_string()];
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || while stream.write_all(&[7; 16_384]).is_ok() {});
        }
    });
    let spec = Spec { backends, top_lines: "memory_max = \"64 MiB\"".into(), ..Spec::default() };
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    rough.assign_roles(&dir.path().join("state")).expect("the directory is writable");
    let service = Service::start_in(&machine.lab, &spec, dir);
    let (_clients_machine, clients) = rough.clients(1).expect("a client starts");
    let open = || {
        let stream = || clients[0].stream(&service.onion, 80, &fresh_user()).ok();
        wait_until("a stream", 120, stream).expect("the service is reached")
    };

    // A buffer of the least size would carry 128 KiB in each round trip at the most.
    far.set_delay(Duration::from_millis(100));
    let mut stream = open();
    let mut piece = vec![0; START_BYTES];
    stream.read_exact(&mut piece).expect("the download begins");
    let begun = clock::now();
    let sizes = (0..8).map(|_| {
        stream.read_exact(&mut piece).expect("the download goes on");
        receive_buffer_bytes(&machine.lab, &spec.backends[0])
    });
    let buffer_bytes = sizes.max().unwrap_or(0);
    let rate = 8.0 * START_BYTES as f64 / clock::since(begun).as_secs_f64();
    println!("200 ms away: {:.1} MB/s, with a buffer of {buffer_bytes} bytes", rate / 1e6);
    assert!(buffer_bytes >= 1 << 20);
    drop(stream);

    far.set_delay(Duration::from_millis(3));
    let mut sockets_bytes_max = 0;
    std::thread::scope(|scope| {
        let mut viewers = Vec::new();
        for _ in 0..VIEWERS {
            let mut stream = open();
            stream.read_exact(&mut vec![0; START_BYTES]).expect("the download begins");
            viewers.push(scope.spawn(move || {
                for _ in 0..SLOW_SECONDS {
                    support::rough::last_for(1);
                    stream.read_exact(&mut [0; SLOW_BYTES])?;
                }
                std::io::Result::Ok(stream)
            }));
        }
        while !viewers.iter().all(|viewer| viewer.is_finished()) {
            let bytes = service.status()["sockets_bytes"].as_u64().expect("the status has it");
            sockets_bytes_max = sockets_bytes_max.max(bytes);
            support::rough::last_for(1);
        }
        let memory = service.status()["memory"].clone();
        let closed = &memory["circuits_closed_bytes_total"];
        println!("{VIEWERS} viewers: sockets held {sockets_bytes_max} bytes; {closed} closed");
        assert_eq!(closed, 0, "{memory:#}");
        assert!(viewers.into_iter().all(|viewer| viewer.join().is_ok_and(|read| read.is_ok())));
    });
}
