//! The service's half of a client's handshake (hs-ntor). The core that decrypts the INTRODUCE2
//! begins it, and the core that builds the circuit completes it.

use rustbalance_tor::engine::{CipherBackend, EncryptedIntroduction, Introduced, IntroductionKeys};
use tor_bytes::SecretBuf;
use tor_cell::relaycell::msg::Introduce2;
use tor_hscrypto::Subcredential;
use tor_proto::client::circuit::handshake::KeyGenerator;
use zeroize::Zeroizing;

use crate::intro_point::PointKeys;

/// The size of the keys of the *virtual hop*, the encryption layer that service and client share.
/// They are a digest seed and a cipher key for each direction (32 bytes each; rend-spec-v3, section
/// 4.2), and 20 bytes by which tor-proto identifies the circuit.
pub(crate) const HOP_KEY_BYTES: usize = 4 * 32 + 20;

/// Bytes of the handshake reply in RENDEZVOUS1: our public key, and the MAC that proves that we
/// know the service's key.
pub(crate) const ANSWER_BYTES: usize = 2 * 32;

/// Our half of a client's handshake (hs-ntor).
pub(crate) enum ClientHandshake {
    /// The INTRODUCE2 is decrypted, but the reply is not computed yet. That waits until the
    /// client's circuit is built, because under a flood most clients never get a circuit.
    Introduced(Box<Introduced>),
    /// Another node has completed the handshake, and has sent the hop keys and the reply.
    Answered(HopKeys, Vec<u8>),
}

/// The finished keys of the virtual hop, in the form that tor-proto accepts.
pub(crate) struct HopKeys(pub(crate) SecretBuf);

impl KeyGenerator for HopKeys {
    fn expand(self, length: usize) -> tor_proto::Result<SecretBuf> {
        (self.0.len() == length).then_some(self.0).ok_or(tor_proto::Error::InvalidKDFOutputLength)
    }
}

impl ClientHandshake {
    /// Decrypts several INTRODUCE2, each with the keys of the introduction point that it came
    /// through. Returns each handshake with the client's plaintext, or `None` for a message that
    /// none of the subcredentials decrypts.
    pub(crate) fn receive_all(
        subcredentials: &[Subcredential],
        messages: &[(&PointKeys, &Introduce2)],
    ) -> Vec<Option<(ClientHandshake, Vec<u8>)>> {
        let secrets = messages.iter().map(|(point, _)| point.ntor.secret().as_ref().to_bytes());
        let secrets = Zeroizing::new(Vec::from_iter(secrets));
        let auth_keys =
            Vec::from_iter(messages.iter().map(|(point, _)| point.session_id().to_bytes()));
        let encrypted = messages.iter().enumerate().map(|(index, (point, message))| {
            let public = point.ntor.public().as_bytes();
            EncryptedIntroduction {
                point: IntroductionKeys {
                    auth_key: &auth_keys[index],
                    secret: &secrets[index],
                    public,
                },
                header: message.encoded_header(),
                encrypted: message.encrypted_body(),
            }
        });
        let subcredentials = Vec::from_iter(subcredentials.iter().map(AsRef::as_ref));
        let decrypted = Introduced::decrypt_all(
            CipherBackend::detect(),
            &subcredentials,
            &Vec::from_iter(encrypted),
        );
        let to_handshake = |(client, plaintext)| (ClientHandshake::Introduced(client), plaintext);
        decrypted.into_iter().map(|message| message.map(to_handshake)).collect()
    }

    /// Completes the handshake. Returns the keys of the virtual hop ([`HOP_KEY_BYTES`]) and the
    /// reply for RENDEZVOUS1 ([`ANSWER_BYTES`]).
    pub(crate) fn into_parts(self) -> Option<(SecretBuf, Vec<u8>)> {
        match self {
            ClientHandshake::Answered(keys, answer) => Some((keys.0, answer)),
            ClientHandshake::Introduced(client) => {
                let mut keys = SecretBuf::from(vec![0; HOP_KEY_BYTES]);
                let answer =
                    client.answer(CipherBackend::detect(), &mut rand::rng(), keys.as_mut())?;
                Some((keys, answer.to_vec()))
            }
        }
    }

    /// Rebuilds a handshake from the result of [`Self::into_parts`] on another node.
    pub(crate) fn from_parts(keys: &[u8], answer: &[u8]) -> ClientHandshake {
        ClientHandshake::Answered(HopKeys(keys.to_vec().into()), answer.to_vec())
    }
}

#[cfg(test)]
pub(crate) mod tests;
