//! Tokens of 32 random bytes, and the files that hold the admin token and the metrics token.
//!
//! `admin.token` opens everything, `metrics.token` only `/metrics`. Both are made at the first
//! start with `[admin] listen`, for our own user alone (mode 0600), and stay until they are
//! removed. `rustbalance admin token` prints them.

use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rand::RngExt as _;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::whole_file;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// The file of the token that opens everything, below the state directory.
pub const ADMIN_TOKEN: &str = "admin.token";

/// The file of the token that opens only `/metrics`, below the state directory.
pub const METRICS_TOKEN: &str = "metrics.token";

/// Bytes of a token: more than can be guessed.
const BYTES: usize = 32;

/// Why a token's file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The file does not exist.
    #[error(
        "there is no {path} yet: it is made when RustBalance starts with `listen` under [admin]"
    )]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// A system call failed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// Other users have access to the file.
    #[error(
        "{path} is open to other users (mode {mode:03o}); remove it, and the next start makes a \
         new token"
    )]
    Open {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file holds no token.
    #[error("{path} holds no token; remove it, and the next start makes a new one")]
    Malformed {
        /// The file.
        path: PathBuf,
    },
}

/// A secret of 32 random bytes. Its text has 43 characters that need no quotes, in a URL either.
#[derive(Debug)]
pub struct Token(SecretBytes<BYTES>);

impl Token {
    /// A new random token.
    pub fn random() -> Token {
        let mut bytes = SecretBytes::zeroed();
        rand::rng().fill(bytes.expose_mut().as_mut_slice());
        Token(bytes)
    }

    /// Parse a token's text; `None` where the text is malformed.
    pub fn parse(text: &str) -> Option<Token> {
        let mut bytes = SecretBytes::zeroed();
        let length = URL_SAFE_NO_PAD.decode_slice(text, bytes.expose_mut()).ok()?;
        (length == BYTES).then_some(Token(bytes))
    }

    /// The token's text, which is just as secret.
    pub fn text(&self) -> Zeroizing<String> {
        Zeroizing::new(URL_SAFE_NO_PAD.encode(self.0.expose()))
    }

    /// Whether the tokens are equal, in constant time.
    pub fn is(&self, other: &Token) -> bool {
        self.0.expose().ct_eq(other.0.expose()).into()
    }

    /// Read a token from its file.
    pub fn load(path: &Path) -> Result<Token, TokenError> {
        let failed = |source| TokenError::Io { action: "read", path: path.to_owned(), source };
        let file = match rustbalance_types::bounded_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(TokenError::Missing { path: path.to_owned() });
            }
            opened => opened.map_err(failed)?,
        };
        let mode = file.metadata().map_err(failed)?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(TokenError::Open { path: path.to_owned(), mode });
        }
        let mut text = Zeroizing::new(String::new());
        file.take(2 * BYTES as u64).read_to_string(&mut text).map_err(failed)?;
        Token::parse(text.trim()).ok_or_else(|| TokenError::Malformed { path: path.to_owned() })
    }

    /// Read a token from its file, which is made first where it is missing.
    pub fn load_or_make(path: &Path) -> Result<Token, TokenError> {
        match Token::load(path) {
            Err(TokenError::Missing { .. }) => {}
            found => return found,
        }
        let token = Token::random();
        let text = Zeroizing::new(format!("{}\n", *token.text()));
        whole_file::replace(path, text.as_bytes()).map_err(|source| {
            let path = path.to_owned();
            TokenError::Io { action: "make", path, source }
        })?;
        Ok(token)
    }
}

/// The dashboard's name on its own machine, which browsers take for a loopback address. Cookies
/// know hosts and no ports: at `127.0.0.1` a browser would show the login to every application.
pub const LOCAL_NAME: &str = "rustbalance.localhost";

/// The URL at which a browser on this machine logs in.
pub fn local_url(address: SocketAddr, token: &Token) -> Zeroizing<String> {
    let ip = address.ip();
    match ip.is_loopback() || ip.is_unspecified() {
        true => login_url(&format!("{LOCAL_NAME}:{}", address.port()), token),
        false => login_url(&address.to_string(), token),
    }
}

/// The URL that logs a browser in at a host. The token stands behind the `#`, which browsers do not
/// send: it gets into no log and no `Referer`.
pub fn login_url(host: &str, token: &Token) -> Zeroizing<String> {
    Zeroizing::new(format!("http://{host}/#token={}", *token.text()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::{ADMIN_TOKEN, Token, TokenError, local_url};

    #[test]
    fn a_token_is_made_once_for_our_user_alone_and_read_from_then_on() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join(ADMIN_TOKEN);
        assert!(matches!(Token::load(&path), Err(TokenError::Missing { .. })));
        let made = Token::load_or_make(&path).expect("the directory is ours");
        let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(made.is(&Token::load_or_make(&path).expect("it is there")));
        assert_eq!(std::fs::read_dir(directory.path()).expect("ours").count(), 1);
        let text = std::fs::read_to_string(&path).expect("it is there");
        assert_eq!(text.trim(), &**made.text());
        assert!(!format!("{made:?}").contains(text.trim()), "it prints nothing of itself");
    }

    #[test]
    fn a_file_that_others_read_or_that_holds_something_else_is_refused() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join(ADMIN_TOKEN);
        Token::load_or_make(&path).expect("the directory is ours");
        let mode = |mode| {
            let permissions = std::fs::Permissions::from_mode(mode);
            std::fs::set_permissions(&path, permissions).expect("it is ours");
        };
        mode(0o640);
        assert!(matches!(Token::load_or_make(&path), Err(TokenError::Open { mode: 0o640, .. })));
        mode(0o600);
        for text in ["", "secret", &"A".repeat(42), &"A".repeat(100)] {
            std::fs::write(&path, text).expect("it is ours");
            assert!(matches!(Token::load_or_make(&path), Err(TokenError::Malformed { .. })));
        }
    }

    #[test]
    fn the_text_of_a_token_is_that_token_and_no_other() {
        let (one, other) = (Token::random(), Token::random());
        assert!(Token::parse(&one.text()).expect("its text").is(&one));
        assert!(!one.is(&other));
        let address = "0.0.0.0:9180".parse().expect("an address");
        let url = local_url(address, &one);
        assert_eq!(*url, format!("http://rustbalance.localhost:9180/#token={}", *one.text()));
    }
}
