//! Tokens of 32 random bytes, and the files that hold the admin token and the metrics token.
//!
//! The HTTP server authenticates requests with these tokens. `admin.token` grants access to the
//! dashboard, the API and the metrics; `metrics.token` grants access only to `/metrics`. Both files
//! are created, with mode 0600, when the process first starts with `[admin] listen` set. A token
//! stays the same until its file is removed. `rustbalance admin token` prints the tokens.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rand::RngExt as _;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::{trusted_group, whole_file};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// The name of the admin token's file in the state directory.
pub const ADMIN_TOKEN: &str = "admin.token";

/// The name of the metrics token's file in the state directory.
pub const METRICS_TOKEN: &str = "metrics.token";

/// The length of a token: too long to be guessed.
const TOKEN_BYTES: usize = 32;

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
        /// The file's permission bits.
        mode: u32,
    },
    /// The file holds no token.
    #[error("{path} holds no token; remove it, and the next start makes a new one")]
    Malformed {
        /// The file.
        path: PathBuf,
    },
}

/// A secret of 32 random bytes. Its text form is 43 characters of URL-safe base64, which need no
/// quoting or escaping.
#[derive(Debug)]
pub struct Token(SecretBytes<TOKEN_BYTES>);

impl Token {
    /// Returns a new random token.
    pub fn random() -> Token {
        let mut bytes = SecretBytes::zeroed();
        rand::rng().fill(bytes.expose_mut().as_mut_slice());
        Token(bytes)
    }

    /// Parse a token's text; returns `None` if the text is malformed.
    pub fn parse(text: &str) -> Option<Token> {
        let mut bytes = SecretBytes::zeroed();
        let length = URL_SAFE_NO_PAD.decode_slice(text, bytes.expose_mut()).ok()?;
        (length == TOKEN_BYTES).then_some(Token(bytes))
    }

    /// Returns the token's text form, which must be kept secret too.
    pub fn text(&self) -> Zeroizing<String> {
        Zeroizing::new(URL_SAFE_NO_PAD.encode(self.0.expose()))
    }

    /// Whether the tokens are equal. The comparison takes constant time.
    pub fn is(&self, other: &Token) -> bool {
        self.0.expose().ct_eq(other.0.expose()).into()
    }

    /// Read a token from its file.
    pub fn load(path: &Path) -> Result<Token, TokenError> {
        Token::load_checking_mode(path, 0o077)
    }

    /// Read the token of `[admin] metrics_token_file`. The file's group may read it, because
    /// systemd's credentials and Kubernetes' secrets have such a mode.
    pub fn load_shared(path: &Path) -> Result<Token, TokenError> {
        Token::load_checking_mode(path, 0o027)
    }

    /// Read a token from its file, unless the file has one of the permission bits `refused_bits`.
    fn load_checking_mode(path: &Path, refused_bits: u32) -> Result<Token, TokenError> {
        let failed = |source| TokenError::Io { action: "read", path: path.to_owned(), source };
        let file = match rustbalance_types::bounded_file::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(TokenError::Missing { path: path.to_owned() });
            }
            opened => opened.map_err(failed)?,
        };
        let metadata = file.metadata().map_err(failed)?;
        if trusted_group::untrusted_mode(&metadata) & refused_bits != 0 {
            let mode = metadata.permissions().mode() & 0o777;
            return Err(TokenError::Open { path: path.to_owned(), mode });
        }
        let mut text = Zeroizing::new(String::new());
        file.take(2 * TOKEN_BYTES as u64).read_to_string(&mut text).map_err(failed)?;
        Token::parse(text.trim()).ok_or_else(|| TokenError::Malformed { path: path.to_owned() })
    }

    /// Read a token from its file. If the file is missing, create it with a new random token.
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

/// The host name under which a browser on this machine opens the dashboard. Browsers resolve it to
/// a loopback address. A cookie is bound to a host, not to a port: with the host `127.0.0.1`, the
/// browser would send the login cookie to every other web application on that address.
pub(crate) const LOCAL_NAME: &str = "rustbalance.localhost";

/// Returns the login URL for a browser on this machine. `address` is the listening address.
pub fn local_url(address: SocketAddr, token: &Token) -> Zeroizing<String> {
    let ip = address.ip();
    // Browsers resolve the name to these two addresses, and to no other loopback address.
    if ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST || ip.is_unspecified() {
        login_url(&format!("{LOCAL_NAME}:{}", address.port()), token)
    } else {
        login_url(&address.to_string(), token)
    }
}

/// Returns the URL that logs a browser in to the dashboard at `host`. The token is in the URL's
/// fragment, which browsers do not send, so the token appears in no log and no `Referer` header.
/// The login page's script copies the token into the login form.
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
        assert!(Token::load_shared(&path).is_ok());
        mode(0o644);
        assert!(matches!(Token::load_shared(&path), Err(TokenError::Open { .. })));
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
        let url = local_url("127.0.0.2:9180".parse().expect("an address"), &one);
        assert!(url.starts_with("http://127.0.0.2:9180/#"));
    }
}
