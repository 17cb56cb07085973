//! The record layer against `openssl s_server`: C tor's relays use the same library.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustbalance_types::testing::wait_until;

use super::{TlsSession, handed_over, handshake, open, records, seal, write_certificate};

/// Ends the server when a test fails.
struct OpensslServer {
    child: Child,
    folder: tempfile::TempDir,
}

impl OpensslServer {
    /// Returns a server with further `options`, and a connection to it.
    fn start(options: &str) -> io::Result<(OpensslServer, UnixStream)> {
        let folder = tempfile::tempdir()?;
        write_certificate(folder.path());
        let arguments = "s_server -unix socket -naccept 1 -key key.pem -cert certificate.pem";
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ').chain(options.split(' '))).current_dir(&folder);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let server = OpensslServer { child, folder };
        let connect = || UnixStream::connect(server.folder.path().join("socket")).ok();
        let socket = wait_until("the server listens", 60, connect).expect("openssl starts");
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        Ok((server, socket))
    }
}

impl Drop for OpensslServer {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Reads one record; returns its length and its data.
fn read_record(client: &mut TlsSession, mut socket: &UnixStream) -> io::Result<(usize, Vec<u8>)> {
    let mut record = vec![0; 5];
    socket.read_exact(&mut record)?;
    record.resize(records(&record)[0].end, 0);
    socket.read_exact(&mut record[5..])?;
    Ok((record.len(), open(client, &mut record)?.0))
}

#[test]
fn tickets_padding_key_updates_and_an_alert_of_openssl_are_understood() -> io::Result<()> {
    for suite in ["AES_256_GCM_SHA384", "AES_128_GCM_SHA256", "CHACHA20_POLY1305_SHA256"] {
        let options = format!("-num_tickets 3 -record_padding 1024 -ciphersuites TLS_{suite}");
        let (mut server, mut socket) = OpensslServer::start(&options)?;
        let mut input = server.child.stdin.take().expect("it is a pipe");
        let mut output = BufReader::new(server.child.stdout.take().expect("it is a pipe")).lines();
        let mut client = handshake(&socket)?;
        for _ticket in 0..3 {
            assert_eq!(read_record(&mut client, &socket)?.1, b"");
        }
        // `K` has the server ask for our KeyUpdate with its own, and `k` does not.
        let line = "x".repeat(5000);
        for (update, our_records) in [("K\n", 3), ("k\n", 2), ("K\n", 3)] {
            input.write_all(update.as_bytes())?;
            assert_eq!(read_record(&mut client, &socket)?.1, b"");
            client = handed_over(client);
            input.write_all(b"data\n")?;
            assert_eq!(read_record(&mut client, &socket)?, (5 + 1024 + 16, b"data\n".to_vec()));
            let wire = seal(&mut client, format!("{line}\n").as_bytes());
            assert_eq!(records(&wire).len(), our_records);
            socket.write_all(&wire)?;
            // The server prints messages of its own between the two records.
            let end = &line[4048..];
            assert!(output.any(|printed| printed.is_ok_and(|printed| printed.ends_with(end))));
        }
        let mut forged = seal(&mut client, b"forged");
        forged[7] ^= 1;
        socket.write_all(&forged)?;
        let error = read_record(&mut client, &socket).expect_err("the server sends an alert");
        assert_eq!(error.to_string(), "the relay has sent the TLS alert 20");
    }
    Ok(())
}

#[test]
fn with_tls_12_and_cbc_data_passes_and_a_renegotiation_ends_the_link() -> io::Result<()> {
    let (mut server, socket) = OpensslServer::start("-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA")?;
    let mut input = server.child.stdin.take().expect("it is a pipe");
    let mut client = handshake(&socket)?;
    input.write_all(b"data\n")?;
    assert_eq!(read_record(&mut client, &socket)?.1, b"data\n");
    input.write_all(b"r\n")?;
    let error = read_record(&mut client, &socket).expect_err("the server asks for a handshake");
    assert_eq!(error.to_string(), "a TLS record or message is unexpected");
    Ok(())
}

/// Our first key shares are for other groups, so the server asks for a second ClientHello.
#[test]
fn a_relay_may_ask_for_another_group() -> io::Result<()> {
    let (mut server, socket) = OpensslServer::start("-groups X25519 -num_tickets 0")?;
    let mut client = handshake(&socket)?;
    server.child.stdin.as_mut().expect("it is a pipe").write_all(b"data\n")?;
    assert_eq!(read_record(&mut client, &socket)?.1, b"data\n");
    Ok(())
}
