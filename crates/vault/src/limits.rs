//! The bounds of this crate, and the relations between them.

// Time periods and credentials.

/// Shortest time period of a network, in minutes (`hsdir_interval`, rend-spec-v3, section 2.2.1).
pub const PERIOD_MINUTES_MIN: u32 = 5;
/// Longest time period of a network, in minutes.
pub const PERIOD_MINUTES_MAX: u32 = 14_400;
/// Lifetime of the certificates in a descriptor (C tor: 54 hours).
pub const DESCRIPTOR_CERT_LIFETIME_SECONDS: u64 = 54 * 3600;
/// Time periods for which credentials can be derived at once: a year on the public network. The
/// period before the first is derived as well, and does not count.
pub const CREDENTIALS_PERIODS_MAX: u32 = 366;
/// With fewer periods than these left, a service is `degraded`: two days on the public network.
pub const CREDENTIALS_PERIODS_NEEDED: u32 = 2;
/// The default number of days before credentials expire at which warnings begin.
pub const CREDENTIALS_WARN_DAYS_DEFAULT: u64 = 14;
/// Size of a file of credentials. 366 periods of the maximum length, ten days, take 12 MB; with the
/// public network's periods of one day they take 1.2 MB.
pub const CREDENTIALS_FILE_BYTES_MAX: usize = 16 << 20;

// Keys in files and in memory.

/// Size of a key file: the largest form, PKCS#8 version 2 in PEM, has about 200 bytes.
pub const KEY_FILE_BYTES_MAX: usize = 4096;
/// Bytes of the stack that are overwritten after work with a secret key. Without this, deriving
/// four periods left six copies of a blinded key's nonce prefix in memory; with it, none
/// (`vault::tests::memory`).
pub const SECRET_STACK_BYTES: usize = 128 << 10;
/// Size of the decrypted contents of sealed files that a process hands over in an upgrade: 1.2 MB
/// for a service with a year's credentials, and 200 bytes for a service with its master key.
pub const SHARED_BYTES_MAX: usize = 128 << 20;
/// How long a process without memfd_secret(2) keeps the handed-over bytes locked in memory. The new
/// process reads and closes them right after it has read its configuration; if it takes longer than
/// this, they can be swapped.
pub(crate) const SHARED_SECONDS_MAX: u64 = 60;

// Requests for a certificate.

/// Shortest nonce of a certificate authority: 64 bits, the lowest minimum that the CA/Browser Forum
/// has ever set.
pub(crate) const CA_NONCE_BYTES_MIN: usize = 8;
/// Longest nonce of a certificate authority; HARICA's example has 14 bytes.
pub(crate) const CA_NONCE_BYTES_MAX: usize = 128;
/// Our own nonce: twice the 64 bits that the Forum recommends.
pub(crate) const APPLICANT_NONCE_BYTES: usize = 16;

// Passphrases.

/// The highest scrypt work factor that is accepted, as a power of 2: 20 takes 1 GiB.
pub const SCRYPT_LOG_MAX: u8 = 20;
/// The scrypt work factor of a new sealed file, as in `age`: 256 MiB, and a second on most
/// machines.
pub const SCRYPT_LOG_NEW: u8 = 18;
/// How often the operator may type a passphrase.
pub const PASSPHRASE_TRIES_MAX: u32 = 3;

// Client authorization.

/// A descriptor has a multiple of this many `auth-client` lines (rend-spec-v3, section 2.5.1.2).
pub const AUTH_LINES_MULTIPLE: usize = 16;
/// Authorized clients of a service: as many as fit into a descriptor of 50,000 bytes with three
/// introduction points, less one `auth-client` line for the service itself. A further one is
/// refused.
pub const CLIENTS_MAX: usize = 22 * AUTH_LINES_MULTIPLE - 1;
/// Size of a file with a client's key; the line has 70 bytes, or 127 with an address.
pub(crate) const CLIENT_FILE_BYTES_MAX: usize = 1024;

// The wiped part has to fit on the smallest stack of any of our threads, the 2 MiB of a Rust
// thread.
const _: () = assert!(SECRET_STACK_BYTES * 4 <= 2 << 20);
const _: () = assert!(SCRYPT_LOG_NEW <= SCRYPT_LOG_MAX);
