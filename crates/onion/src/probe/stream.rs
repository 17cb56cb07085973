//! The last steps of a probe: opens a stream to the service's port, sends an HTTP request, and
//! waits for the first byte of the answer. The rest of the answer is not read.

use futures::FutureExt as _;
use rustbalance_tor::circuits::OutgoingCircuit;
use rustbalance_types::probe_report::ProbeStepKind;
use rustbalance_types::stream::OnionStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::target::ProbeTarget;
use crate::client::steps::{StepError, StepFailure, StepLog, StepResult, failed};

/// The bytes of an HTTP answer up to the end of its status.
const STATUS_BYTES: usize = "HTTP/1.1 200".len();

/// Opens the stream and, if the target has a path, sends the request. Returns the HTTP status, if
/// there is one.
pub(super) async fn request(
    log: &StepLog,
    circuit: &OutgoingCircuit,
    target: &ProbeTarget,
) -> Result<Option<u16>, StepFailure> {
    let opening = open(circuit, target.address.port).boxed_local();
    let stream = log.run(ProbeStepKind::Stream, None, opening).await?;
    let Some(request) = target.http_request() else { return Ok(None) };
    log.run(ProbeStepKind::FirstByte, None, first_byte(stream, request).boxed_local()).await
}

pub(super) async fn open(circuit: &OutgoingCircuit, port: u16) -> StepResult<OnionStream> {
    Ok((circuit.begin(port).await?, format!("open to port {port}")))
}

async fn first_byte(mut stream: OnionStream, request: String) -> StepResult<Option<u16>> {
    stream.write.write_all(request.as_bytes()).await.map_err(failed)?;
    let mut start = [0_u8; STATUS_BYTES];
    let length = stream.read.read(&mut start).await.map_err(failed)?;
    if length == 0 {
        return Err(StepError::StreamEnded);
    }
    let status = http_status(&start[..length]);
    let detail = match status {
        Some(status) => format!("HTTP status {status}"),
        None => "received".to_owned(),
    };
    Ok((status, detail))
}

/// Returns the status in the first bytes of an HTTP answer.
fn http_status(start: &[u8]) -> Option<u16> {
    let digits = start.strip_prefix(b"HTTP/1.")?.get(2..5)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::http_status;

    #[test]
    fn only_an_http_answer_has_a_status() {
        assert_eq!(http_status(b"HTTP/1.1 200"), Some(200));
        assert_eq!(http_status(b"HTTP/1.0 503"), Some(503));
        assert_eq!(http_status(b"HTTP/1.1 2"), None);
        assert_eq!(http_status(b"SSH-2.0-Open"), None);
    }
}
