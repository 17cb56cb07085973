//! Containers for secrets. They are wiped when dropped, and print as `[redacted]`.
//!
//! The crate `vault` uses them for keys, and the command line uses them for passphrases. They
//! cannot be cloned or compared, and [`SecretBytes`] cannot be serialized. Code that needs the
//! bytes calls [`SecretBytes::expose`], which a reviewer can search for.

use std::fmt;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

/// `N` secret bytes on the heap: moving the value leaves no copies on the stack.
pub struct SecretBytes<const N: usize>(Box<[u8; N]>);

impl<const N: usize> SecretBytes<N> {
    /// All zero, to be filled through [`SecretBytes::expose_mut`].
    pub fn zeroed() -> SecretBytes<N> {
        SecretBytes(Box::new([0; N]))
    }

    /// A copy of `bytes`; the caller wipes the original.
    pub fn copied_from(bytes: &[u8; N]) -> SecretBytes<N> {
        let mut secret = SecretBytes::zeroed();
        secret.0.copy_from_slice(bytes);
        secret
    }

    /// The bytes, to read.
    pub fn expose(&self) -> &[u8; N] {
        &self.0
    }

    /// The bytes, to fill.
    pub fn expose_mut(&mut self) -> &mut [u8; N] {
        &mut self.0
    }
}

impl<const N: usize> Drop for SecretBytes<N> {
    fn drop(&mut self) {
        self.0.as_mut_slice().zeroize();
    }
}

impl<const N: usize> fmt::Debug for SecretBytes<N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[redacted]")
    }
}

/// Read a secret until the end of the input, or until `bytes_max` bytes are read. The buffer is
/// never reallocated, so no unwiped copy stays in memory.
///
/// # Errors
/// The reader's error.
pub fn read(mut reader: impl Read, bytes_max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; bytes_max]);
    let mut length = 0;
    while length < bytes_max {
        match reader.read(&mut bytes[length..]) {
            Ok(0) => break,
            Ok(count) => length += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(length);
    Ok(bytes)
}

/// A secret text, such as a passphrase.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretText(String);

impl SecretText {
    /// Take ownership of `text`.
    pub fn new(text: String) -> SecretText {
        SecretText(text)
    }

    /// The text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl Drop for SecretText {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[redacted]")
    }
}

#[cfg(test)]
mod tests {
    use super::{SecretBytes, SecretText};

    #[test]
    fn prints_nothing_of_itself() {
        let secret = SecretBytes::copied_from(&[0xab; 4]);
        assert_eq!(format!("{secret:?}"), "[redacted]");
        assert_eq!(format!("{:?}", Some(&secret)), "Some([redacted])");
        assert_eq!(secret.expose(), &[0xab; 4]);
        assert_eq!(format!("{:?}", SecretText::new("open".to_owned())), "[redacted]");
    }
}
