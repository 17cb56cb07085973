//! Records the cells that the relay sent in a link's handshake. The transcript is kept while the
//! link is open. A process that inherits the link replays the transcript to arti, which thereby
//! verifies the link.

use std::time::{Duration, Instant, SystemTime};

use rustbalance_circuit::cell::COMMAND_AT;
use rustbalance_circuit::cell::command::{AUTH_CHALLENGE, CERTS, NETINFO, VERSIONS};
use rustbalance_runtime::time;

use crate::multiplexer::LinkCell;

/// The commands of the handshake cells that arti requires from a relay, in order.
const COMMANDS: [u8; 4] = [VERSIONS, CERTS, AUTH_CHALLENGE, NETINFO];

/// The relay's certificate and handshake cells: about 3 kB from C tor, and always below 260 kB.
#[derive(Default)]
pub(crate) struct Transcript {
    /// The TLS certificate.
    pub(crate) certificate: Vec<u8>,
    /// The handshake cells that have arrived, concatenated.
    pub(crate) cells: Vec<u8>,
    cell_count: usize,
    /// When the handshake ended, that is, when the relay's NETINFO cell arrived.
    pub(crate) ended_at: Option<Instant>,
    /// How long ago the relay has sent the cells that arrive: zero unless the link is inherited.
    pub(crate) delay: Duration,
}

impl Transcript {
    pub(crate) fn new(certificate: Vec<u8>) -> Transcript {
        Transcript { certificate, ..Transcript::default() }
    }

    /// Record a cell that is routed to arti, if it is the next expected handshake cell. Returns
    /// the present time by the relay's clock, if the cell ends the handshake and has a timestamp.
    pub(crate) fn note(&mut self, cell: LinkCell<'_>) -> Option<SystemTime> {
        if COMMANDS.get(self.cell_count) != Some(&cell.command) {
            return None;
        }
        self.cells.reserve_exact(cell.bytes.len());
        self.cells.extend_from_slice(cell.bytes);
        self.cell_count += 1;
        if cell.command != NETINFO {
            return None;
        }
        self.ended_at = time::cached_now().checked_sub(self.delay);
        let seconds = u32::from_be_bytes(*cell.bytes.get(COMMAND_AT + 1..)?.first_chunk()?);
        let sent_at = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.into());
        sent_at.checked_add(self.delay).filter(|_| seconds != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::{COMMANDS, Duration, LinkCell, SystemTime, Transcript};

    #[test]
    fn only_the_netinfo_of_the_handshake_gives_the_time_of_the_relay() {
        let times = |seconds: u32| {
            let delay = Duration::from_secs(5);
            let mut transcript = Transcript { delay, ..Transcript::default() };
            Vec::from_iter(COMMANDS.repeat(2).into_iter().filter_map(|command| {
                let bytes = [&[0, 0, 0, 0, command][..], &seconds.to_be_bytes()].concat();
                transcript.note(LinkCell { circuit: 0, command, bytes: &bytes })
            }))
        };
        assert_eq!(times(1000), [SystemTime::UNIX_EPOCH + Duration::from_secs(1005)]);
        assert!(times(0).is_empty());
    }
}
