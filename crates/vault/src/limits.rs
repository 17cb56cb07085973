//! The bounds of this crate, and the relations between them.

// Time periods and credentials.

/// Shortest time period of a network, in minutes (`hsdir_interval`, rend-spec-v3, section 2.2.1).
pub const PERIOD_MINUTES_MIN: u32 = 5;
/// Longest time period of a network, in minutes.
pub const PERIOD_MINUTES_MAX: u32 = 14_400;
/// Lifetime of the certificates in a descriptor (C tor: 54 hours).
pub const DESCRIPTOR_CERT_LIFETIME_SECONDS: u64 = 54 * 3600;
/// Time periods that credentials can be derived for at once: a year on the public network, and the
/// one before the first is added.
pub const CREDENTIALS_PERIODS_MAX: u32 = 366;
/// With fewer periods than these left, a service is `degraded`: two days on the public network.
pub const CREDENTIALS_PERIODS_NEEDED: u32 = 2;
/// Days before the end of credentials from which on the operator is told, unless configured.
pub const CREDENTIALS_WARN_DAYS_DEFAULT: u64 = 14;
/// A file of credentials: 366 periods of ten days, the longest that there can be, have 12 MB. Those
/// of the public network's periods, a day each, have 1.2 MB.
pub const CREDENTIALS_FILE_BYTES_MAX: usize = 16 << 20;

// Keys in files and in memory.

/// A key file: the largest form, PKCS#8 version 2 in PEM, has about 200 bytes.
pub const KEY_FILE_BYTES_MAX: usize = 4096;
/// Stack that is overwritten after work with a secret key. Without it, six copies of a blinded
/// key's nonce prefix were left after four periods; with it, none (`vault::tests::memory`).
pub const SECRET_STACK_BYTES: usize = 128 << 10;
/// What a process hands over of sealed files that it has open: 1.2 MB for a service with the
/// credentials of a year, and 200 bytes for one with its master key.
pub const SHARED_BYTES_MAX: usize = 128 << 20;
/// How long a process without memfd_secret(2) keeps those bytes locked in memory. A new process
/// reads and closes them right after its configuration; if it has not by then, they can be swapped.
pub(crate) const SHARED_SECONDS_MAX: u64 = 60;

// Requests for a certificate.

/// Shortest nonce of a certificate authority: 64 bits, the least that the CA/Browser Forum has had.
pub(crate) const CA_NONCE_BYTES_MIN: usize = 8;
/// Longest nonce of a certificate authority; HARICA's example has 14 bytes.
pub(crate) const CA_NONCE_BYTES_MAX: usize = 128;
/// Our own nonce: twice the 64 bits that the Forum recommends.
pub(crate) const APPLICANT_NONCE_BYTES: usize = 16;

// Passphrases.

/// Work for a passphrase that is accepted, as a power of 2: scrypt takes 1 GiB for 20.
pub const SCRYPT_LOG_MAX: u8 = 20;
/// Work for a new sealed file, as `age` has it: 256 MiB, and a second on most machines.
pub const SCRYPT_LOG_NEW: u8 = 18;
/// How often the operator may type a passphrase.
pub const PASSPHRASE_TRIES_MAX: u32 = 3;

// Client authorization.

/// A descriptor has a multiple of so many `auth-client` lines (rend-spec-v3, section 2.5.1.2).
pub const AUTH_LINES_MULTIPLE: usize = 16;
/// Authorized clients of a service: with the service's own line, as many as fit into 50,000 bytes
/// beside three introduction points. A further one is refused.
pub const CLIENTS_MAX: usize = 22 * AUTH_LINES_MULTIPLE - 1;
/// A file with the key of a client; the line has 70 bytes, or 127 with an address.
pub(crate) const CLIENT_FILE_BYTES_MAX: usize = 1024;

// The wiped part has to fit on the smallest stack of any of our threads, the 2 MiB of a Rust
// thread.
const _: () = assert!(SECRET_STACK_BYTES * 4 <= 2 << 20);
const _: () = assert!(SCRYPT_LOG_NEW <= SCRYPT_LOG_MAX);
