//! Decodes an input of the target `cells` into steps.
//!
//! ```text
//!   operation | a | b                    or, for an operation that takes data:
//!   operation | a | b | length | data
//! ```
//!
//! The first byte is an index into [`OPERATIONS`], modulo its length. A change of that list
//! invalidates the corpus.

/// One step of an input. It acts on the circuit that was last created or selected.
pub(super) struct FuzzStep<'a> {
    pub(super) operation: FuzzOperation,
    pub(super) a: u8,
    pub(super) b: u8,
    pub(super) data: &'a [u8],
}

/// What a step does, by the party that acts.
#[derive(Clone, Copy)]
pub(super) enum FuzzOperation {
    Driver(DriverCall),
    Circuit(CircuitCall),
    Stream(StreamCall),
    Relay(RelayAction),
    Client(ClientAction),
}

/// A call that concerns the whole engine.
#[derive(Clone, Copy)]
pub(super) enum DriverCall {
    /// Passes the cells that were made since the last such call, as one batch.
    Receive,
    /// Takes at most `a` cells.
    Transmit,
    /// Lets `a << b` microseconds pass.
    Wait,
    Trim,
    /// Selects the circuit `a`.
    Select,
    /// Begins a circuit with the handshake `a`.
    Create,
    /// Builds a circuit of honest relays. `b` gives their number, and each two bits of `a` a
    /// handshake.
    Build,
}

/// A call for the selected circuit.
#[derive(Clone, Copy)]
pub(super) enum CircuitCall {
    /// With the handshake `a`.
    Extend,
    /// Joins a client, which has congestion control if `a` is even.
    Join,
    Establish,
    Close,
}

/// A call for the stream `a`, with a buffer of `b * b + 1` bytes.
#[derive(Clone, Copy)]
pub(super) enum StreamCall {
    Accept,
    Read,
    Write,
    WriteShared,
    End,
}

/// A relay makes a cell. In a message, `a` counts relays from the last one.
#[derive(Clone, Copy)]
pub(super) enum RelayAction {
    Answer,
    /// An authentic reply, with the data as its extensions.
    AnswerWithExtensions,
    /// A reply whose byte `a` is XORed with `b`, or which ends there if `b` is 0.
    AnswerWrongly,
    /// A message with the command `b`.
    Message,
    /// An authentic cell whose body begins with the data.
    Body,
    /// A cell with the command `b`, without a layer.
    LinkCell,
    /// XORs `b` into a byte of the last cell that was made, which `a` selects.
    Damage,
}

/// The client makes cells. The low bits of `a` are the stream ID.
#[derive(Clone, Copy)]
pub(super) enum ClientAction {
    /// A message with the command `b`.
    Message,
    /// A cell with a right digest, whose body begins with the data.
    Body,
    Begin,
    /// `b` cells, whose length the high bits of `a` give.
    Data,
    /// With the rate `b`.
    Xon,
    /// At most `b` SENDMEs that are due.
    Acknowledge,
}

/// Each operation, and whether it takes data.
const OPERATIONS: [(FuzzOperation, bool); 29] = {
    use FuzzOperation::{Circuit, Client, Driver, Relay, Stream};
    [
        (Driver(DriverCall::Receive), false),
        (Driver(DriverCall::Transmit), false),
        (Driver(DriverCall::Wait), false),
        (Driver(DriverCall::Trim), false),
        (Driver(DriverCall::Select), false),
        (Driver(DriverCall::Create), false),
        (Driver(DriverCall::Build), false),
        (Circuit(CircuitCall::Extend), false),
        (Circuit(CircuitCall::Join), false),
        (Circuit(CircuitCall::Establish), false),
        (Circuit(CircuitCall::Close), false),
        (Stream(StreamCall::Accept), false),
        (Stream(StreamCall::Read), false),
        (Stream(StreamCall::Write), false),
        (Stream(StreamCall::WriteShared), false),
        (Stream(StreamCall::End), false),
        (Relay(RelayAction::Answer), false),
        (Relay(RelayAction::AnswerWithExtensions), true),
        (Relay(RelayAction::AnswerWrongly), false),
        (Relay(RelayAction::Message), true),
        (Relay(RelayAction::Body), true),
        (Relay(RelayAction::LinkCell), true),
        (Relay(RelayAction::Damage), false),
        (Client(ClientAction::Message), true),
        (Client(ClientAction::Body), true),
        (Client(ClientAction::Begin), false),
        (Client(ClientAction::Data), false),
        (Client(ClientAction::Xon), false),
        (Client(ClientAction::Acknowledge), false),
    ]
};

impl<'a> FuzzStep<'a> {
    /// Takes the next step from the start of `input`.
    pub(super) fn take(input: &mut &'a [u8]) -> Option<Self> {
        let &[index, a, b] = input.split_off(..3)? else { return None };
        let (operation, takes_data) = OPERATIONS[usize::from(index) % OPERATIONS.len()];
        let length = if takes_data { *input.split_off_first()? } else { 0 };
        let data = input.split_off(..input.len().min(length.into()))?;
        Some(Self { operation, a, b, data })
    }
}
