//! The commands that seal, lock, unlock and wipe this process's keys. Each function blocks.

use rustbalance_admin::{
    AdminError, AdminErrorKind, SealAnswer, SecretText, VaultAnswer, VaultCommand,
};
use rustbalance_vault::sealed::Passphrase;

use crate::keys::vault::{Vault, VaultError};
use crate::recorder::Recorder;

pub(super) fn seal(
    vault: &Vault,
    recorder: &Recorder,
    passphrase: Option<SecretText>,
) -> Result<SealAnswer, AdminError> {
    let answer = vault.seal(parse(passphrase)?.as_ref());
    recorder.write_or_warn();
    answer
}

pub(super) fn command(vault: &Vault, command: VaultCommand) -> Result<VaultAnswer, AdminError> {
    let mut answer = VaultAnswer::default();
    match command {
        VaultCommand::Lock { all } => answer.services = vault.lock(all, vault.added_keys())?,
        VaultCommand::Unlock { passphrase } => match vault.unlock(parse(passphrase)?.as_ref()) {
            Err(VaultError::WantsPassphrase(_)) => answer.wants_passphrase = true,
            // The command may be repeated.
            Err(error @ VaultError::NothingLocked) => {
                answer.services = vault.opened_files().ok_or(error)?;
            }
            opened => answer.services = opened?,
        },
        VaultCommand::Wipe => answer.files = vault.wipe(vault.added_keys())?,
    }
    Ok(answer)
}

fn parse(passphrase: Option<SecretText>) -> Result<Option<Passphrase>, AdminError> {
    let parsed = passphrase.map(|text| Passphrase::from_bytes(text.expose().as_bytes()));
    parsed.transpose().map_err(|error| AdminError::new(AdminErrorKind::Invalid, error))
}

impl From<VaultError> for AdminError {
    fn from(error: VaultError) -> AdminError {
        let kind = match error {
            VaultError::HandingOver | VaultError::LockedMeanwhile => AdminErrorKind::Busy,
            VaultError::TooManyTries => AdminErrorKind::NotYet,
            VaultError::Left(_) => AdminErrorKind::NotStored,
            _ => AdminErrorKind::Key,
        };
        AdminError::new(kind, error)
    }
}
