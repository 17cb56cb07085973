//! Cells of fixed length, as in link protocols 4 and 5 (tor-spec, "Cell format").
//!
//! ```text
//!   circuit ID (4 bytes) | command (1 byte) | body (509 bytes)
//! ```

/// Bytes of a cell.
pub const CELL_BYTES: usize = 514;
/// Offset of the command in a cell.
pub const COMMAND_AT: usize = 4;
/// Offset of the body in a cell.
pub const BODY_AT: usize = 5;
/// Bytes of a cell's body.
pub const BODY_BYTES: usize = CELL_BYTES - BODY_AT;

/// A cell in wire format. A slice of cells can be written to a link (a connection to a relay) as
/// it is.
pub type Cell = [u8; CELL_BYTES];

/// The reason in a DESTROY cell with which a relay says that it lacks memory, sockets or CPU time.
pub(crate) const RESOURCELIMIT: u8 = 5;

/// The commands of cells.
pub mod command {
    /// Link padding, which the receiver ignores.
    pub const PADDING: u8 = 0;
    /// Carries a relay message.
    pub const RELAY: u8 = 3;
    /// Ends a circuit.
    pub const DESTROY: u8 = 4;
    /// Creates a circuit of one hop.
    pub const CREATE_FAST: u8 = 5;
    /// The answer to `CREATE_FAST`.
    pub const CREATED_FAST: u8 = 6;
    /// The first cell that each side sends on a link. It is the only variable-length cell with a
    /// command below 128.
    pub const VERSIONS: u8 = 7;
    /// Ends a link's handshake.
    pub const NETINFO: u8 = 8;
    /// Carries a relay message that may extend the circuit.
    pub const RELAY_EARLY: u8 = 9;
    /// Creates a circuit.
    pub const CREATE2: u8 = 10;
    /// The answer to `CREATE2`.
    pub const CREATED2: u8 = 11;
    /// The start of the range of commands whose cells have a variable length.
    pub const VARIABLE: u8 = 128;
    /// Carries the relay's certificates in a link's handshake.
    pub const CERTS: u8 = 129;
    /// A challenge to authenticate in a link's handshake. Only relays answer it; clients do not.
    pub const AUTH_CHALLENGE: u8 = 130;
}

/// Returns the circuit ID of a cell; the first four bytes of the cell suffice.
pub fn circuit_id(cell: &[u8]) -> u32 {
    u32::from_be_bytes([cell[0], cell[1], cell[2], cell[3]])
}

/// Returns a cell whose body is all zeros. In a DESTROY cell, that body means the reason NONE,
/// which is the reason that Tor clients send.
pub fn empty(circuit_id: u32, command: u8) -> Cell {
    let mut cell = [0; CELL_BYTES];
    cell[..COMMAND_AT].copy_from_slice(&circuit_id.to_be_bytes());
    cell[COMMAND_AT] = command;
    cell
}
