//! OpenSSL's settings for links. They are those of C tor 0.4.9 (`tortls_openssl.c`), so the same
//! libssl with the same `openssl.cnf` sends the same ClientHello for both programs. The test
//! `observer` compares the two.
//!
//! Our record layer needs the traffic secrets of TLS 1.3, which OpenSSL gives only to its key log.

use std::io;
use std::sync::{LazyLock, OnceLock};

use data_encoding::HEXLOWER_PERMISSIVE;
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::ssl::{
    Ssl, SslContext, SslMethod, SslMode, SslOptions, SslRef, SslSessionCacheMode, SslVerifyMode,
    SslVersion,
};
use rand::RngExt as _;
use zeroize::Zeroizing;

const TLS_13_SUITES: &str =
    "TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_256_GCM_SHA384";

const TLS_12_SUITES: &str = "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:\
    ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305:\
    ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384:\
    ECDHE-ECDSA-AES256-SHA:ECDHE-ECDSA-AES128-SHA:ECDHE-RSA-AES128-SHA:ECDHE-RSA-AES256-SHA:\
    AES128-GCM-SHA256:AES256-GCM-SHA384:AES128-SHA:AES256-SHA";

/// Lists of groups, each with the oldest OpenSSL that gets it. The first that OpenSSL accepts is
/// used. In a list, `*` asks for a key share, and `?` allows the group to be missing.
const GROUPS: [(i64, &str); 3] = [
    (0x3050_0000, "?*X25519MLKEM768 / ?SecP256r1MLKEM768 / *P-256:?X25519:P-224"),
    (0, "P-256:X25519:P-224"),
    (0, "P-256:P-224"),
];

/// The key log's names of our traffic secret and of the relay's.
const SECRET_LABELS: [&str; 2] = ["CLIENT_TRAFFIC_SECRET_0", "SERVER_TRAFFIC_SECRET_0"];

/// The secrets of one connection, in the order of `SECRET_LABELS`.
type TrafficSecrets = [OnceLock<Zeroizing<Vec<u8>>>; 2];

/// Creates the connections of all links.
pub(super) struct TlsClient {
    context: SslContext,
    /// Where a connection keeps its secrets.
    secrets: Index<Ssl, TrafficSecrets>,
}

/// Sets OpenSSL up, which reads `openssl.cnf`.
///
/// # Errors
/// If OpenSSL, as it is configured, refuses the settings. No link can be opened then.
pub fn check_tls() -> io::Result<()> {
    TlsClient::get().map(drop)
}

impl TlsClient {
    /// Returns the process's client. The first call reads files.
    pub(super) fn get() -> io::Result<&'static TlsClient> {
        static CLIENT: LazyLock<Result<TlsClient, ErrorStack>> = LazyLock::new(TlsClient::new);
        CLIENT.as_ref().map_err(|error| error.clone().into())
    }

    /// Returns a connection that has not begun its handshake.
    pub(super) fn connection(&self) -> Result<Ssl, ErrorStack> {
        let mut connection = Ssl::new(&self.context)?;
        connection.set_hostname(&server_name())?;
        connection.set_ex_data(self.secrets, TrafficSecrets::default());
        connection.set_connect_state();
        Ok(connection)
    }

    /// Returns our traffic secret and the relay's, after a handshake of TLS 1.3.
    pub(super) fn secrets(&self, connection: &SslRef) -> Option<[Zeroizing<Vec<u8>>; 2]> {
        let [ours, theirs] = connection.ex_data(self.secrets)?;
        Some([ours.get()?.clone(), theirs.get()?.clone()])
    }

    fn new() -> Result<TlsClient, ErrorStack> {
        let mut builder = SslContext::builder(SslMethod::tls())?;
        builder.set_min_proto_version(Some(SslVersion::TLS1_2))?;
        builder.set_security_level(1);
        let padding = SslOptions::from_bits_retain(openssl_sys::SSL_OP_TLSEXT_PADDING);
        builder.set_options(SslOptions::NO_RENEGOTIATION | SslOptions::NO_COMPRESSION | padding);
        builder.set_mode(SslMode::RELEASE_BUFFERS);
        builder.set_session_cache_mode(SslSessionCacheMode::OFF);
        builder.set_ciphersuites(TLS_13_SUITES)?;
        builder.set_cipher_list(TLS_12_SUITES)?;
        // The library of the running process counts, which may be newer than that of the build.
        // Without any of the lists, C tor too keeps the library's own groups.
        for (version_min, groups) in GROUPS {
            if openssl::version::number() >= version_min && builder.set_groups_list(groups).is_ok()
            {
                break;
            }
        }
        // OpenSSL still checks that the certificate's key has signed the handshake. arti then
        // requires that the relay's CERTS cell names this certificate (tor-spec, "Negotiating and
        // initializing channels").
        builder.set_verify(SslVerifyMode::NONE);
        let secrets = Ssl::new_ex_index()?;
        builder.set_keylog_callback(move |connection, line| {
            connection.ex_data(secrets).and_then(|secrets| keep_secret(secrets, line));
        });
        Ok(TlsClient { context: builder.build(), secrets })
    }
}

/// Keeps the secret of a line `LABEL CLIENT_RANDOM SECRET`, if it is a traffic secret.
fn keep_secret(secrets: &TrafficSecrets, line: &str) -> Option<()> {
    let mut words = line.split(' ');
    let label = words.next()?;
    let index = SECRET_LABELS.iter().position(|known| *known == label)?;
    let secret = HEXLOWER_PERMISSIVE.decode(words.nth(1)?.as_bytes()).ok()?;
    secrets[index].set(secret.into()).ok()
}

/// Returns a name as C tor makes them up: 4 to 25 characters of base32 between `www.` and `.com`.
fn server_name() -> String {
    let mut rng = rand::rng();
    let letters = data_encoding::BASE32_NOPAD.encode(&rng.random::<[u8; 20]>()).to_lowercase();
    format!("www.{}.com", &letters[..rng.random_range(4..=25)])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::server_name;

    #[test]
    fn server_names_have_all_of_c_tors_lengths_and_letters_and_no_others() {
        let (mut lengths, mut letters): (BTreeSet<usize>, BTreeSet<char>) = Default::default();
        for name in std::iter::repeat_with(server_name).take(2000) {
            let label = name.strip_prefix("www.").and_then(|rest| rest.strip_suffix(".com"));
            let label = label.unwrap_or_else(|| panic!("{name}"));
            lengths.insert(label.len());
            letters.extend(label.chars());
        }
        assert!(lengths.into_iter().eq(4..=25));
        assert!(letters.into_iter().eq(('2'..='7').chain('a'..='z')));
    }
}
