//! The reasons for which this node refuses keys that another node has sent.

use std::path::PathBuf;

use rustbalance_proxy::listener::ListenerError;
use rustbalance_vault::{CredentialsError, KeyError, KeyFormatError};

use crate::change_lock::ChangeError;
use crate::keys::vault::VaultError;
use crate::make_error::MakeError;

/// Why received keys were not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotTaken {
    #[error("the other node sent an invalid key: {0}")]
    Master(#[from] KeyFormatError),
    #[error("the other node sent invalid credentials: {0}")]
    Credentials(#[from] CredentialsError),
    /// The existing key file at this path belongs to another onion address.
    #[error("{file} has the keys of another onion address", file = .0.display())]
    OtherKey(PathBuf),
    #[error("this node serves the service under another onion address")]
    OtherAddress,
    /// The received keys belong to another service of this node, which has this name.
    #[error("service {0:?} has this onion address already")]
    SameAddress(String),
    #[error("the other node's credentials expire no later than this node's")]
    NoLaterExpiry,
    /// The operator has locked this node's keys.
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("cannot keep the credentials: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Change(#[from] ChangeError),
    #[error(transparent)]
    Service(#[from] MakeError),
    #[error(transparent)]
    Listener(#[from] ListenerError),
}
