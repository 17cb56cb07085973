//! Re-exports that keep the paths of earlier releases under `rustbalance::vault` working. In
//! `A as B`, `A` is the current name and `B` the released one.

pub use rustbalance_vault::{
    Credentials, CredentialsError, Ending, FileProtection as Guard, KeyError, KeyFormat,
    KeyFormatError, KeysKind, Locked, MasterKey, NoCredentials, OnionAddress, OnionAddressError,
    PeriodCredentials, Protection, PublicPeriod, ServiceKeys, SignError, Window,
};

pub mod address {
    pub use rustbalance_vault::address::{OnionAddress, OnionAddressError};
}

pub mod config {
    pub use rustbalance_vault::config::Unlock;
}

pub mod credentials {
    pub use rustbalance_vault::credentials::{Credentials, NoCredentials, Window};
}

pub mod error {
    pub use rustbalance_vault::error::{CredentialsError, KeyError, KeyFormatError, SealedError};
}

pub mod file {
    pub use rustbalance_vault::file::{
        create_new, make_directory, read, sealed_address_file, wipe,
    };
}

pub mod guard {
    pub use rustbalance_vault::FileProtection as Guard;
}

pub mod key {
    pub use rustbalance_vault::key::MasterKey;
}

pub mod memory {
    pub use rustbalance_vault::memory::{Protection, SecretMemory, protection};
}

pub mod period {
    pub use rustbalance_vault::period::{PeriodCredentials, PublicPeriod, SignError};
}

pub mod sealed {
    pub use rustbalance_vault::sealed::{Opener, Passphrase, SealTo, seal};
}

pub mod service {
    pub use rustbalance_vault::service::{Ending, KeysKind, Locked, ServiceKeys, days_left};
}

#[cfg(feature = "cluster")]
pub mod transfer {
    pub use rustbalance_vault::transfer::{ReceiverKey, TransferError, TransferPurpose, seal};
}

pub mod unlock {
    pub use rustbalance_vault::unlock::{Found, KeySource, Prompt, Unlocker};
}
