//! The entry of the fuzz target for files of master keys, of credentials and of clients' keys.
//!
//! Called by `fuzz/` and by the test that replays its corpus. The entry panics when an invariant is
//! broken, and returns whether the input was accepted. It opens no file, and unseals nothing.

use std::fmt::Display;

use digest::Digest as _;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use crate::client_keys::{ClientKey, parse_private};
use crate::limits::CREDENTIALS_PERIODS_MAX;
use crate::{Credentials, KeyFormat, MasterKey, PublicPeriod, format};

/// Fuzz entry: passes `data` to every parser of key files.
pub fn key_file(data: &[u8]) -> bool {
    // A file of credentials ends with a digest, which a forger can compute. So `data` is also tried
    // with a valid digest appended.
    let with_digest = [data, &Sha3_256::digest(data)].concat();
    master_key(data) | credentials(data) | credentials(&with_digest) | client_key(data)
}

/// Returns the parsed value, if any. Asserts that an error message has no control characters.
fn accepted<T>(read: Result<T, impl Display>) -> Option<T> {
    let message = read.as_ref().err().map(ToString::to_string).unwrap_or_default();
    assert!(!message.contains(char::is_control), "{message:?}");
    read.ok()
}

/// Checks that a master key in any format can be written in tor's format, and is then read as the
/// same key.
fn master_key(data: &[u8]) -> bool {
    let mut files = Vec::new();
    if let Some((secret, form)) = accepted(format::parse(data)) {
        let file = format::write_tor(&secret);
        assert!(form != KeyFormat::Tor || *file == data);
        assert!(!format::is_sealed(data));
        files.push(file);
    }
    files.extend(accepted(format::parse_seed(data)).as_ref().map(format::write_tor));
    if let Some(key) = accepted(crate::control_port::parse(data)) {
        assert!(crate::control_port::has_key(data));
        files.push(key.to_tor_file_bytes());
    }
    files
        .extend(accepted(crate::import::parse(data, None)).map(|(key, _)| key.to_tor_file_bytes()));
    assert!(format::sealed_version(data).is_none() || format::is_sealed(data));
    for file in &files {
        let key = MasterKey::from_tor_file_bytes(file).expect("an imported key can be loaded");
        assert!(key.to_tor_file_bytes() == *file);
    }
    !files.is_empty()
}

/// Checks that accepted credentials cover a bounded number of time periods (their window), that
/// each of these periods can be used, and that they are written back byte for byte.
fn credentials(data: &[u8]) -> bool {
    let read = Credentials::from_bytes(Zeroizing::new(data.to_vec()));
    let Some(credentials) = accepted(read) else { return false };
    let window = credentials.window();
    assert!(window.last_number() - window.first_number() <= u64::from(CREDENTIALS_PERIODS_MAX));
    for period in window.periods() {
        let public = PublicPeriod::of(credentials.onion_address(), period);
        let period = credentials.period(public.expect("the address was checked"));
        // Forged signatures may be wrong, so an error is allowed here.
        accepted(period.expect("the period is in the window").certificate(window.until()));
    }
    let excerpt = credentials.excerpt(window).ok().flatten().expect("the window is the file's own");
    assert!(excerpt.as_bytes() == data, "the file is not written as it was read");
    true
}

/// Checks that a client's key is parsed back from the line that we write for it.
fn client_key(data: &[u8]) -> bool {
    let public = accepted(String::from_utf8_lossy(data).parse::<ClientKey>());
    if let Some(key) = public {
        assert_eq!(key.to_string().parse(), Ok(key));
    }
    let private = parse_private(data);
    if let Some(secret) = &private {
        let line = format!("address:{}", ClientKey(**secret));
        assert!(parse_private(line.as_bytes()) == private);
        assert!(line.parse::<ClientKey>().is_err(), "a private key passes for a public one");
    }
    public.is_some() || private.is_some()
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use tor_hscrypto::time::TimePeriod;

    use super::{ClientKey, Credentials, MasterKey, Zeroizing, format, parse_private};
    use crate::Window;

    #[test]
    fn the_corpus_of_key_files_breaks_no_invariant() {
        rustbalance_types::testing::replay_corpus("key_file", super::key_file);
    }

    #[test]
    fn a_label_of_a_pem_file_is_escaped_in_the_error() {
        for label in ["\u{1b}[2J", "\u{1b}[2J PRIVATE KEY"] {
            let text = format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
            let error = MasterKey::from_pem(&text).expect_err("the text has no key").to_string();
            assert!(error.contains(r"its label is `\u{1b}[2J"), "{error:?}");
        }
    }

    /// A generator whose seed is printed.
    fn seeded() -> SmallRng {
        let seed = rand::random();
        println!("seed {seed}");
        SmallRng::seed_from_u64(seed)
    }

    /// A seed as a file in tor's form.
    fn tor_file(seed: &[u8; 32]) -> Zeroizing<Vec<u8>> {
        format::write_tor(&format::expand(seed))
    }

    #[test]
    fn any_master_key_is_the_same_in_every_form() {
        let mut random = seeded();
        for _ in 0..100 {
            let seed: [u8; 32] = random.random();
            let file = tor_file(&seed);
            // RFC 8410, section 7.
            let head = b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
            let body = STANDARD.encode([&head[..], &seed].concat());
            let pem = format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n");
            for key in [MasterKey::from_tor_file_bytes(&file), MasterKey::from_pem(&pem)] {
                assert_eq!(key.expect("the input is valid").to_tor_file_bytes(), file);
            }
            {
                let line = format!("ED25519-V3:{}", STANDARD.encode(&file[32..]));
                let key = crate::control_port::parse(line.as_bytes());
                assert_eq!(key.expect("the input is valid").to_tor_file_bytes(), file);
            }
        }
    }

    #[test]
    fn any_credentials_are_read_as_they_were_written() {
        let mut random = seeded();
        for _ in 0..20 {
            let master = MasterKey::from_tor_file_bytes(&tor_file(&random.random()));
            let master = master.expect("the input is valid");
            let (minutes, number) = (random.random_range(5..=1440), random.random_range(1..99_999));
            let first =
                TimePeriod::from_parts(minutes, number, random.random_range(0..minutes * 60));
            let window =
                Window::starting(first, random.random_range(1..4)).expect("the count is in range");
            let written = Credentials::derive(&master, window).expect("the key can be blinded");
            let read = Credentials::from_bytes(Zeroizing::new(written.as_bytes().to_vec()));
            let read = read.expect("the input is valid");
            assert_eq!((read.onion_address(), read.window()), (master.onion_address(), window));
            assert!(super::credentials(written.as_bytes()));
        }
    }

    #[test]
    fn any_key_of_a_client_is_read_as_it_was_written() {
        let mut random = seeded();
        for _ in 0..200 {
            let key = ClientKey(random.random());
            assert_eq!(format!("{key}\n").parse(), Ok(key));
            let private = format!("{}:{key}\n", "a".repeat(56));
            assert_eq!(parse_private(private.as_bytes()).as_deref(), Some(&key.0));
        }
    }
}
