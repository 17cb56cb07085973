//! The ways in which a handshake with a relay fails.

/// Why a handshake failed. Each reason ends the circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The relay's onion key, or the ephemeral key in its reply, gives a shared secret of zero.
    #[error("a key of the relay has small order")]
    WeakKey,
    /// The reply or its extensions have a wrong length.
    #[error("the relay's reply is malformed")]
    Malformed,
    /// The reply's MAC is wrong: it does not prove that the holder of the onion key has answered
    /// this request.
    #[error("the relay's reply is not authentic")]
    NotAuthentic,
    /// The reply has an extension that was not asked for, or has one twice.
    #[error("the relay's reply has an extension that was not requested")]
    UnrequestedExtension,
    /// Congestion control was asked for, and the reply does not grant it.
    #[error("the relay did not grant congestion control")]
    NoCongestionControl,
    /// The relay's `sendme_inc` is zero, or differs from the consensus value by more than one.
    #[error("the relay's sendme_inc does not fit the consensus")]
    SendmeIncrement,
}
