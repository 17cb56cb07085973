//! The bounds of the vault, and the relations between them.
//!
//! *Credentials* are derived from the master key, and let a node publish for some time periods
//! without it. A *sealed* file is a key file that is encrypted with `age`.

// Time periods and credentials.

/// Shortest time period of a network, in minutes (`hsdir_interval`, rend-spec-v3, section 2.2.1).
pub const PERIOD_MINUTES_MIN: u32 = 5;
/// Longest time period of a network, in minutes.
pub const PERIOD_MINUTES_MAX: u32 = 14_400;
/// Lifetime of the certificates in a descriptor (C tor: 54 hours).
pub const DESCRIPTOR_CERT_LIFETIME_SECONDS: u64 = 54 * 3600;
/// The most time periods for which credentials can be derived at once: a year on the public
/// network. The file also covers one earlier period, which this limit does not count.
pub const CREDENTIALS_PERIODS_MAX: u32 = 366;
/// A service is `degraded` if its credentials cover fewer remaining periods than this, which is two
/// days on the public network.
pub(crate) const CREDENTIALS_PERIODS_NEEDED: u32 = 2;
/// By default, warnings begin this many days before credentials expire.
pub const CREDENTIALS_WARN_DAYS_DEFAULT: u64 = 14;
/// Maximum size of a file of credentials. 366 periods of the maximum length, ten days, take 12 MB;
/// with the public network's periods of one day they take 1.2 MB.
pub const CREDENTIALS_FILE_BYTES_MAX: usize = 16 << 20;

// Keys in files and in memory.

/// Maximum size of a key file, sealed or not, and of a file of identities. The largest plain
/// format, PKCS#8 version 2 in PEM, has about 200 bytes. A post-quantum identity's file has 2 kB.
pub const KEY_FILE_BYTES_MAX: usize = 64 << 10;
/// The most bytes that sealing may add to a file. Each post-quantum recipient adds 1.6 kB.
#[cfg(feature = "sealed")]
pub(crate) const SEALING_BYTES_MAX: usize = KEY_FILE_BYTES_MAX - 1024;
/// Bytes of the stack that are overwritten after work with a secret key. A test that derives the
/// credentials of four periods finds no copy of a blinded key's nonce prefix in memory
/// (`vault::tests::memory`). Without the overwriting it finds six.
pub(crate) const SECRET_STACK_BYTES: usize = 128 << 10;
/// Maximum size of the decrypted keys that a process exports to another process. They take 1.2 MB
/// for a service with a year's credentials, and 200 bytes for a service with its master key.
pub(crate) const SHARED_BYTES_MAX: usize = 128 << 20;
/// Decrypted keys are exported in an in-memory file. Without memfd_secret(2), the exporting process
/// keeps that file out of swap (mlock(2)) for this long. The importing process reads the keys right
/// after its configuration. If that takes longer, the keys can be swapped out.
pub(crate) const SHARED_SECONDS_MAX: u64 = 60;

// Requests for a certificate.

/// Shortest nonce of a certificate authority: 64 bits, the lowest minimum that the CA/Browser Forum
/// has ever set.
pub(crate) const CA_NONCE_BYTES_MIN: usize = 8;
/// Longest nonce of a certificate authority; HARICA's example has 14 bytes.
pub(crate) const CA_NONCE_BYTES_MAX: usize = 128;
/// Size of the nonce that we add as the applicant: twice the 64 bits that the Forum recommends.
pub(crate) const APPLICANT_NONCE_BYTES: usize = 16;

// Passphrases.

/// The highest scrypt work factor that is accepted, as a power of 2: 20 takes 1 GiB.
pub const SCRYPT_LOG_MAX: u8 = 20;
/// The scrypt work factor of a new sealed file, as in `age`: 256 MiB, and a second on most
/// machines.
pub const SCRYPT_LOG_NEW: u8 = 18;
/// The fewest visible characters of a passphrase to which a file is sealed.
#[cfg(feature = "sealed")]
#[cfg(feature = "sealed")]
pub(crate) const PASSPHRASE_CHARS_MIN: usize = 8;
/// The memory that has to be free beside scrypt's, for the clients that are served meanwhile.
pub(crate) const SCRYPT_SPARE_BYTES: u64 = 32 << 20;
/// How many attempts the operator has to type the right passphrase.
pub(crate) const PASSPHRASE_TRIES_MAX: u32 = 3;

// Client authorization.

/// A descriptor has a multiple of this many `auth-client` lines (rend-spec-v3, section 2.5.1.2).
pub const AUTH_LINES_MULTIPLE: usize = 16;
/// The most authorized clients of a service: as many as fit into a descriptor of 50,000 bytes with
/// three introduction points, less one `auth-client` line for the service itself. A further client
/// is refused.
pub const CLIENTS_MAX: usize = 22 * AUTH_LINES_MULTIPLE - 1;
/// How many removals of one client's name a node remembers. A node that has missed a removal would
/// have to remove and add that name this often to outweigh it.
pub(crate) const CLIENT_REMOVALS_MAX: usize = 16;
/// The stamp of a client's removal is above the one before it by a random amount up to this.
pub(crate) const CLIENT_REMOVAL_SPREAD_MS: u64 = 60_000;
/// Maximum size of a file with a client's key. The key's line has 70 bytes, or 127 with an onion
/// address.
pub(crate) const CLIENT_FILE_BYTES_MAX: usize = 1024;

// The part of the stack that is overwritten has to fit on the smallest stack of any of our threads,
// the 2 MiB of a Rust thread.
const _: () = assert!(SECRET_STACK_BYTES * 4 <= 2 << 20);
const _: () = assert!(SCRYPT_LOG_NEW <= SCRYPT_LOG_MAX);
