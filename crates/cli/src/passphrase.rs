//! Reads the passphrases of sealed (encrypted) key files, either from the terminal without echo or
//! from a file descriptor. A passphrase is never in an argument, in the environment or in the log.

use std::fs::File;
use std::io::IsTerminal as _;
use std::os::fd::RawFd;
use std::path::Path;

use rustbalance_types::secret::{self, SecretText};
use rustbalance_vault::config::Unlock;
use rustbalance_vault::error::SealedError;
use rustbalance_vault::sealed::Passphrase;
use rustbalance_vault::unlock::Unlocker;
use zeroize::Zeroizing;

use crate::errors::Context as _;
use crate::limits::KEY_FILE_BYTES_MAX;

/// Returns an unlocker that opens sealed files as `unlock` specifies. It reads the passphrase from
/// `fd` if given, and otherwise prompts on the terminal.
pub(crate) fn unlocker(unlock: &Unlock, fd: Option<RawFd>) -> anyhow::Result<Unlocker> {
    match fd {
        // There is no prompt after a wrong passphrase: a program that passes `fd` cannot answer.
        Some(fd) => Ok(Unlocker::new(unlock.clone()).with_passphrase(from_fd(fd)?)),
        None => Ok(prompting_unlocker(unlock)),
    }
}

/// Returns an unlocker that opens sealed files as `unlock` says, and may prompt on the terminal.
pub(crate) fn prompting_unlocker(unlock: &Unlock) -> Unlocker {
    Unlocker::new(unlock.clone()).with_prompt(prompt_for_file)
}

/// Prompts for the passphrase of the sealed file at `path`.
fn prompt_for_file(path: &Path) -> Result<Passphrase, SealedError> {
    let typed = read_hidden(&format!("Passphrase of {}: ", path.display()))?;
    Passphrase::from_bytes(typed.as_bytes())
}

/// Prompts twice for a new passphrase, and fails if the two entries differ.
pub(crate) fn ask_new() -> anyhow::Result<Passphrase> {
    Ok(Passphrase::from_bytes(ask_new_text()?.expose().as_bytes())?)
}

/// Like [`ask_new`], but returns text that can be sent to the running service.
pub(crate) fn ask_new_text() -> anyhow::Result<SecretText> {
    let first = read_hidden("New passphrase: ")?;
    let second = read_hidden("Once more: ")?;
    anyhow::ensure!(*first == *second, "the passphrases differ; nothing was written");
    Ok(SecretText::new(first.as_str().to_owned()))
}

/// Prompts on the terminal, and reads a line without echo.
pub(crate) fn read_hidden(prompt: &str) -> Result<Zeroizing<String>, SealedError> {
    rpassword::prompt_password(prompt).map(Zeroizing::new).map_err(|_| SealedError::NoTerminal)
}

/// Reads a passphrase from an inherited file descriptor, up to end of file.
pub(crate) fn from_fd(fd: RawFd) -> anyhow::Result<Passphrase> {
    Passphrase::from_bytes(&read_and_close(fd)?).with_context(|| format!("--passphrase-fd {fd}"))
}

/// Like [`from_fd`], but returns text that can be sent to the running service.
pub(crate) fn text_from_fd(fd: RawFd) -> anyhow::Result<SecretText> {
    let bytes = read_and_close(fd)?;
    let text = std::str::from_utf8(&bytes).ok().filter(|text| !text.trim_end().is_empty());
    let text =
        text.ok_or(SealedError::NoPassphrase).with_context(|| format!("--passphrase-fd {fd}"))?;
    Ok(SecretText::new(text.to_owned()))
}

/// Reads a file descriptor to its end, and closes it so that no child process inherits it.
fn read_and_close(fd: RawFd) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let failed = || format!("--passphrase-fd: cannot read the descriptor {fd}");
    let file = File::open(format!("/proc/self/fd/{fd}")).with_context(failed)?;
    if file.is_terminal() {
        eprintln!("Type the passphrase, which will be shown, and press Enter and then Ctrl-D.");
    }
    let bytes = secret::read(file, KEY_FILE_BYTES_MAX + 1).with_context(failed)?;
    anyhow::ensure!(
        bytes.len() <= KEY_FILE_BYTES_MAX,
        "--passphrase-fd {fd}: the passphrase has more than {KEY_FILE_BYTES_MAX} bytes"
    );
    if fd > 2 {
        // The descriptor is unusable afterwards even if `close` fails.
        let _ = nix::unistd::close(fd);
    }
    Ok(bytes)
}
