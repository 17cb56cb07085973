//! Cells of fixed length, as link protocols 4 and 5 have them (tor-spec, "Cell format").
//!
//! ```text
//!   circuit ID: 4 | command: 1 | body: 509
//! ```

/// Bytes of a cell.
pub const CELL_BYTES: usize = 514;
/// Where its command is.
pub const COMMAND_AT: usize = 4;
/// Where its body begins.
pub const BODY_AT: usize = 5;
/// Bytes of its body.
pub const BODY_BYTES: usize = CELL_BYTES - BODY_AT;

/// A cell as it goes over a link. A slice of cells is the link's bytes.
pub type Cell = [u8; CELL_BYTES];

/// The commands of cells.
pub mod command {
    /// Is ignored.
    pub const PADDING: u8 = 0;
    /// Carries a relay message.
    pub const RELAY: u8 = 3;
    /// Ends a circuit.
    pub const DESTROY: u8 = 4;
    /// Makes a circuit of one hop.
    pub const CREATE_FAST: u8 = 5;
    /// The answer to it.
    pub const CREATED_FAST: u8 = 6;
    /// The first cell in each direction; the one below 128 that has a length.
    pub const VERSIONS: u8 = 7;
    /// Ends a link's handshake.
    pub const NETINFO: u8 = 8;
    /// Carries a relay message that may extend the circuit.
    pub const RELAY_EARLY: u8 = 9;
    /// Makes a circuit.
    pub const CREATE2: u8 = 10;
    /// The answer to it.
    pub const CREATED2: u8 = 11;
    /// From this command on, cells have a length.
    pub const VARIABLE: u8 = 128;
    /// Has the certificates of a link's relay.
    pub const CERTS: u8 = 129;
    /// A challenge that only a relay answers.
    pub const AUTH_CHALLENGE: u8 = 130;
}

/// The circuit ID of a cell, or of its start.
pub fn circuit_id(cell: &[u8]) -> u32 {
    u32::from_be_bytes([cell[0], cell[1], cell[2], cell[3]])
}

/// A cell whose body is zero. As a DESTROY it has the reason NONE, which is what clients send.
pub fn empty(circuit_id: u32, command: u8) -> Cell {
    let mut cell = [0; CELL_BYTES];
    cell[..COMMAND_AT].copy_from_slice(&circuit_id.to_be_bytes());
    cell[COMMAND_AT] = command;
    cell
}
