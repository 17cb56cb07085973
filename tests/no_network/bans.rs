//! `circuit ban` and `circuit close` on the circuits of a listener, which needs no Tor.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use support::free_address;
use support::program::{NO_NETWORK, Place};
use support::running::Process;
use support::service::{echo, echoes};

#[test]
fn a_ban_and_a_close_end_open_streams_and_print_the_listed_id_and_the_ban_is_an_event() {
    let (place, front) = (Place::new(), free_address());
    place.configure(&format!(
        "state_dir = 'state'\n[turbo]\ninstances = 1\n[[listen]]\naddress = '{front}'\n\
         proxy_protocol = true\n[[service]]\n[[service.port]]\nvirtual = 80\n\
         backends = ['{}']\nproxy_protocol = 'tor'\n{NO_NETWORK}",
        echo()
    ));
    let mut process = Process::start(&place);
    let run = |line: &str| {
        let line = format!("{line} --config rustbalance.toml");
        let answer = place.rustbalance(&Vec::from_iter(line.split(' ')));
        assert_eq!(answer.code, 0, "{answer:?}");
        answer.out
    };
    // Opens a stream of a circuit, and returns it with the address that the backend sees.
    let open = |number: u8| {
        let mut stream = TcpStream::connect(front).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("it is a socket");
        write!(stream, "PROXY TCP6 fc00:dead:beef:4dad::0:{number} ::1 1 80\r\n")
            .expect("it reads");
        let mut header = String::new();
        BufReader::new(&stream).read_line(&mut header).expect("the backend echoes the header");
        (stream, header.split(' ').nth(2).expect("the header has a source").to_owned())
    };
    let is_reset = |mut stream: TcpStream| {
        stream
            .read(&mut [0])
            .is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset)
    };
    let [(first, banned), (second, _), (mut other, closed)] = [7, 7, 8].map(open);
    let listed = run("circuit list");
    assert!(listed.lines().nth(1).is_some_and(|row| row.starts_with("1024/7 ")), "{listed}");

    assert_eq!(run(&format!("circuit ban {banned} --for 600")), "1024/7 is banned for 600 s\n");
    assert!(is_reset(first) && is_reset(second) && echoes(&mut other, 5));
    assert_eq!(run(&format!("circuit close {closed}")), "1024/8 is closed\n");
    assert!(is_reset(other));
    let events = run("events");
    assert!(events.contains("circuit is banned for 600 s"), "{events}");
    process.wait_for("the streams count as refused, and not as failed", |process| {
        let status = process.status()?;
        let ended = &status["services"][0]["circuits"]["ended_operator_total"];
        let counts = [ended, &status["recent"]["refused"], &status["recent"]["failed"]];
        counts.iter().all(|count| **count == 3).then_some(())
    });
}
