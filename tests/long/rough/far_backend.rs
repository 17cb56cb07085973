//! A backend on another machine. Its sockets' buffers count against `memory_max`, so they must be
//! no larger than their downloads need.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use kit::{Config, Json as _, Lab, clock, fresh_user, pause};
use rustbalance_lab::rough::RoughOptions;
use support::rough::{launch, machine, network};

use crate::common::{run, secs};

const VIEWERS: usize = 70;
/// What a viewer takes as fast as it can.
const START_BYTES: usize = 4 << 20;
/// What it then takes each second, and for how many seconds.
const SLOW_BYTES: usize = 20_000;
const SLOW_SECONDS: usize = 40;

/// Returns the size of the largest receive buffer among the connections to `backend`.
fn receive_buffer_bytes(lab: &Lab, backend: &str) -> usize {
    let sockets = run(lab.command("ss").args(["-tmH", "dst", backend]));
    let sizes = sockets.split(',').filter_map(|field| field.strip_prefix("rb")?.parse().ok());
    sizes.max().expect("the download has a socket")
}

#[test]
fn a_far_backends_buffers_close_no_download_and_hold_none_back() {
    let rough = network(RoughOptions::default());
    let [near, far] = [(); 2].map(|()| machine(&rough));
    let listener = far.listen().expect("the machine has ports");
    let backend = listener.local_addr().expect("the socket is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || while stream.write_all(&[7; 16_384]).is_ok() {});
        }
    });
    let config = Config::new().backends([&backend]).with("memory_max = '64 MiB'");
    let mut service = launch(&rough, &near, &config);
    service.wait_until_ready();
    let (_clients_machine, clients) = rough.clients(1).expect("a client starts");
    let stream = || clients[0].stream(&service.onion, 80, &fresh_user()).ok();
    let open = || service.wait_until("a stream", 120, stream);

    // A buffer of the least size would carry 128 KiB in each round trip at the most.
    far.set_delay(Duration::from_millis(100));
    let mut stream = open();
    let mut piece = vec![0; START_BYTES];
    stream.read_exact(&mut piece).expect("the download begins");
    let begun = clock::now();
    let sizes = (0..8).map(|_| {
        stream.read_exact(&mut piece).expect("the download goes on");
        receive_buffer_bytes(&near.lab, &backend)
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
                    pause(secs(1));
                    stream.read_exact(&mut [0; SLOW_BYTES])?;
                }
                std::io::Result::Ok(stream)
            }));
        }
        while !viewers.iter().all(|viewer| viewer.is_finished()) {
            sockets_bytes_max = sockets_bytes_max.max(service.status()["sockets_bytes"].number());
            pause(secs(1));
        }
        let memory = service.status()["memory"].clone();
        let closed = &memory["circuits_closed_bytes_total"];
        println!("{VIEWERS} viewers: sockets held {sockets_bytes_max} bytes; {closed} closed");
        assert_eq!(closed, 0, "{memory:#}");
        assert!(viewers.into_iter().all(|viewer| viewer.join().is_ok_and(|read| read.is_ok())));
    });
}
