//! The admin socket's requests that begin with a line of JSON instead of HTTP. The answer is one
//! line, which is `{"error":"..."}` after a failure. The requests of an upgrade keep the connection
//! open for further messages.
//!
//! Passphrases and keys take this way, because an HTTP server would leave copies of them in its
//! buffers; this file wipes its own. The dashboard's token gives no access to a line, so it can
//! neither get a key nor make the process probe an address.

use std::io;
use std::time::Duration;

use rustbalance_types::secret::SecretBytes;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use zeroize::Zeroizing;

use super::request_line::{RemoveRequest, RequestLine, encode};
use super::upgrade::{self, Succession};
use super::{revocations, visits};
use crate::{
    AdminCommand, AdminError, AdminErrorKind, Administered, InheritedService, ProbeCommand,
    SecretText, VaultCommand, limits,
};

/// Answers a request that begins with a line of JSON.
pub(super) async fn answer(
    stream: UnixStream,
    process: &dyn Administered,
    old: &dyn Succession,
) -> io::Result<()> {
    let (mut read, mut write) = stream.into_split();
    let line = with_timeout(read_line(&mut read)).await?;
    let answer = match serde_json::from_slice(&line) {
        Ok(RequestLine::Status) => Ok(encode(process.status())),
        Ok(RequestLine::Reload) => process.ask(AdminCommand::Reload, ()).await.map(encode),
        Ok(RequestLine::Unlock { bytes }) => match read_passphrase(&mut read, Some(bytes)).await? {
            Ok(passphrase) => {
                let unlock = VaultCommand::Unlock { passphrase };
                process.ask(AdminCommand::Vault, unlock).await.map(encode)
            }
            Err(error) => Err(error),
        },
        Ok(RequestLine::Seal { bytes }) => match read_passphrase(&mut read, bytes).await? {
            Ok(passphrase) => process.ask(AdminCommand::Seal, passphrase).await.map(encode),
            Err(error) => Err(error),
        },
        Ok(RequestLine::Probe { target, client_key }) => {
            let mut client_key = client_key.then(SecretBytes::<32>::zeroed);
            if let Some(key) = &mut client_key {
                with_timeout(read.read_exact(key.expose_mut())).await?;
            }
            process.ask(AdminCommand::Probe, ProbeCommand { target, client_key }).await.map(encode)
        }
        Ok(RequestLine::AddService(request)) => {
            process.ask(AdminCommand::AddService, request).await.map(encode)
        }
        Ok(RequestLine::RemoveService(RemoveRequest { service })) => {
            process.ask(AdminCommand::RemoveService, service).await.map(|()| encode(json!({})))
        }
        Ok(RequestLine::ListServices) => {
            process.ask(AdminCommand::ListServices, ()).await.map(encode)
        }
        Ok(RequestLine::Handover { links }) => {
            return upgrade::serve_handover(BufReader::new(read), write, old, links).await;
        }
        Ok(RequestLine::InheritServices) => old.export_services(false).map(with_length),
        Ok(RequestLine::InheritBoundServices) => old.export_services(true).map(with_length),
        Ok(RequestLine::Links) => {
            let stream = read.reunite(write).map_err(io::Error::other)?;
            return old.send_links(stream.into_std()?).await;
        }
        Ok(RequestLine::Controllers) => {
            let stream = read.reunite(write).map_err(io::Error::other)?;
            old.keep_controllers_stream(stream.into_std()?);
            return Ok(());
        }
        Ok(RequestLine::Dashboard) => {
            let stream = read.reunite(write).map_err(io::Error::other)?;
            old.keep_dashboard_stream(stream.into_std()?);
            return Ok(());
        }
        Ok(RequestLine::Revocations) => {
            return revocations::serve(BufReader::new(read), write, old).await;
        }
        Ok(RequestLine::Visits) => return visits::serve(write, old).await,
        Err(error) => Err(AdminError::new(AdminErrorKind::Invalid, error)),
    };
    let text = answer.unwrap_or_else(|error| encode(json!({ "error": error.to_string() })));
    with_timeout(write.write_all(&Zeroizing::new([&text[..], b"\n"].concat()))).await?;
    write.shutdown().await
}

/// Read the first line, byte by byte: the bytes after it may be secret, and must not be buffered.
async fn read_line(read: &mut OwnedReadHalf) -> io::Result<Zeroizing<Vec<u8>>> {
    // The line may contain a master key. Allocate once: a reallocation would leave a copy behind.
    let mut line = Zeroizing::new(Vec::with_capacity(limits::ADMIN_REQUEST_BYTES_MAX));
    while line.len() < limits::ADMIN_REQUEST_BYTES_MAX {
        match read.read_u8().await {
            Ok(b'\n') => break,
            Ok(byte) => line.push(byte),
            // The line may end without a line feed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !line.is_empty() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(line)
}

/// Reads a passphrase, if its length is given. The outer error is that of the connection.
async fn read_passphrase(
    read: &mut OwnedReadHalf,
    length: Option<usize>,
) -> io::Result<Result<Option<SecretText>, AdminError>> {
    let Some(length) = length else { return Ok(Ok(None)) };
    if length > limits::ADMIN_REQUEST_BYTES_MAX {
        return Ok(Err(AdminError::new(AdminErrorKind::Invalid, "the passphrase is too long")));
    }
    let mut bytes = Zeroizing::new(vec![0; length]);
    with_timeout(read.read_exact(&mut bytes)).await?;
    Ok(match str::from_utf8(&bytes) {
        Ok(text) => Ok(Some(SecretText::new(text.to_owned()))),
        Err(_) => {
            Err(AdminError::new(AdminErrorKind::Invalid, "the passphrase is not valid UTF-8"))
        }
    })
}

/// Returns `services` as JSON, after a line that has its length.
fn with_length(services: Vec<InheritedService>) -> Zeroizing<Vec<u8>> {
    let body = encode(services);
    let head = format!("{}\n", json!({ "bytes": body.len() }));
    Zeroizing::new([head.as_bytes(), &body].concat())
}

/// Run `work` within the time limit of the admin socket.
async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(Duration::from_secs(limits::ADMIN_SECONDS_MAX), work).await?
}
