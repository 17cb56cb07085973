//! The record layer against `openssl s_server`: C tor's relays use the same library.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustbalance_types::testing::wait_until;

use super::{TlsSession, handed_over, handshake, open, records, seal, write_certificate};

/// Ends the server when a test fails.
struct OpensslServer(Child);

impl Drop for OpensslServer {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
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
        let folder = tempfile::tempdir()?;
        write_certificate(folder.path());
        let arguments = format!(
            "s_server -unix socket -naccept 1 -key key.pem -cert certificate.pem -num_tickets 3 \
             -record_padding 1024 -ciphersuites TLS_{suite}"
        );
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ')).current_dir(&folder);
        let mut server =
            OpensslServer(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let mut input = server.0.stdin.take().expect("it is a pipe");
        let mut output = BufReader::new(server.0.stdout.take().expect("it is a pipe")).lines();
        let connect = || UnixStream::connect(folder.path().join("socket")).ok();
        let mut socket = wait_until("the server listens", 60, connect).expect("openssl starts");
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut client = handshake(&socket)?;
        for _ticket in 0..3 {
            assert_eq!(read_record(&mut client, &socket)?.1, b"");
        }
        // `K` has the server ask for our KeyUpdate with its own, and `k` does not.
        let line = "x".repeat(20_000);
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
            let end = &line[16_384..];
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
