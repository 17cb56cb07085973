//! `circuit ban` and `circuit close` on the circuits of a listener, which needs no Tor.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use kit::{assert_has, echo, echoes, free_address};

use crate::common::{connect, hello};

/// Opens a stream of a circuit, and returns it with the address that the backend sees.
fn open(front: SocketAddr, circuit: u8) -> (TcpStream, String) {
    let mut stream = connect(front).expect("the process listens");
    let mut header = format!("PROXY TCP6 fc00:dead:beef:4dad::0:{circuit} ::1 1 80\r\n");
    stream.write_all(std::mem::take(&mut header).as_bytes()).expect("the process reads");
    BufReader::new(&stream).read_line(&mut header).expect("the backend echoes the header");
    (stream, header.split(' ').nth(2).expect("the header has a source").to_owned())
}

fn is_reset(mut stream: TcpStream) -> bool {
    stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[test]
fn a_ban_and_a_close_end_open_streams_and_print_the_listed_id_and_the_ban_is_an_event() {
    let front = free_address();
    let listen = format!("[[listen]]\naddress = '{front}'\nproxy_protocol = true");
    let process =
        hello().backends([echo()]).port("proxy_protocol = 'tor'").with(listen).start_offline();
    let [(first, banned), (second, _), (mut other, closed)] = [7, 7, 8].map(|id| open(front, id));
    let listed = process.ask("circuit list");
    assert!(listed.lines().nth(1).is_some_and(|row| row.starts_with("1024/7 ")), "{listed}");

    let said = process.run(format!("circuit ban {banned} --for 600")).ok();
    assert_eq!(said, "1024/7 is banned for 600 s\n");
    assert!(is_reset(first) && is_reset(second) && echoes(&mut other, 5));
    assert_eq!(process.run(format!("circuit close {closed}")).ok(), "1024/8 is closed\n");
    assert!(is_reset(other));
    assert_has(&process.ask("events"), &["circuit is banned for 600 s"]);
    process.wait_for("the streams count as refused, and not as failed", 90, |status| {
        let ended = &status["services"][0]["circuits"]["ended_operator_total"];
        [ended, &status["recent"]["refused"], &status["recent"]["failed"]] == [3; 3]
    });
}
