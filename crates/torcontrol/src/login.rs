//! A controller's login: answers `PROTOCOLINFO`, `AUTHCHALLENGE` and `AUTHENTICATE` (control-spec,
//! sections 3.21, 3.24 and 3.5), for `session`.
//!
//! A controller may first send `PROTOCOLINFO`, once. It then logs in in one of two ways. It sends
//! the cookie or the password in `AUTHENTICATE`. Or it sends `AUTHCHALLENGE`, and then an HMAC of
//! the cookie in `AUTHENTICATE` (the method `SAFECOOKIE`).
//!
//! Any other command before the login, and any wrong secret, closes the connection. So an HTTP
//! request that a web page sends to a loopback port fails at its first line.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use data_encoding::HEXUPPER;
use hmac::{Hmac, Mac as _};
use rand::Rng as _;
use rustbalance_types::secret::SecretBytes;
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use crate::arguments::{LoginArgument, bad_arguments, first_word, login_arguments};
use crate::info::TOR_VERSION;
use crate::password::HashedPassword;
use crate::reply::ControlReply;

/// The size of a cookie, of the server's nonce and of an HMAC.
pub const COOKIE_BYTES: usize = 32;

/// The keys of the two HMACs of `SAFECOOKIE`.
const SERVER_KEY: &[u8] = b"Tor safe cookie authentication server-to-controller hash";
const CONTROLLER_KEY: &[u8] = b"Tor safe cookie authentication controller-to-server hash";

/// The hint that tor adds to an error if a password may lack its quotes.
const HINT: &str = "If so, the standard requires that you put it in double quotes.";

/// The secret that a controller reads from a file.
pub struct ControlCookie {
    /// The file, as an absolute path.
    pub file: PathBuf,
    /// The file's contents.
    pub bytes: SecretBytes<COOKIE_BYTES>,
    /// Whether another user may know the cookie: a group can read it, or it crosses a network.
    pub is_shared: bool,
}

/// The secrets with which a controller can log in. If neither is set, every login fails.
pub struct ControlSecrets {
    /// For the methods `COOKIE` and `SAFECOOKIE`.
    pub cookie: Option<ControlCookie>,
    /// For the method `HASHEDPASSWORD`.
    pub password: Option<HashedPassword>,
}

/// The secret with which a controller has logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LoginMethod {
    /// The cookie, which proves that the controller has the rights of the process's user.
    Cookie,
    /// A cookie that other users may know, so the controller may be another user.
    SharedCookie,
    Password,
}

/// The progress of a connection's login.
#[derive(Default)]
pub(crate) struct LoginState {
    /// `Some` once the controller has logged in.
    pub(crate) method: Option<LoginMethod>,
    has_sent_protocol_info: bool,
    /// The HMAC with which the controller must answer the last `AUTHCHALLENGE`.
    expected_hmac: Option<SecretBytes<COOKIE_BYTES>>,
}

impl ControlSecrets {
    /// Returns these secrets for a connection whose peer is the process's own user, as
    /// `SO_PEERCRED` reports. For such a peer, the cookie does not count as shared.
    #[must_use]
    pub fn for_own_user(&self) -> ControlSecrets {
        let cookie = self.cookie.as_ref().map(|cookie| ControlCookie {
            file: cookie.file.clone(),
            bytes: SecretBytes::copied_from(cookie.bytes.expose()),
            is_shared: false,
        });
        ControlSecrets { cookie, password: self.password.clone() }
    }
}

impl ControlCookie {
    /// A new random cookie, which the caller writes to `file`.
    pub fn random(file: PathBuf) -> ControlCookie {
        let mut bytes = SecretBytes::zeroed();
        rand::rng().fill_bytes(bytes.expose_mut());
        ControlCookie { file, bytes, is_shared: false }
    }

    fn hmac(&self, key: &[u8], nonces: [&[u8]; 2]) -> SecretBytes<COOKIE_BYTES> {
        let mut hmac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes every key");
        hmac.update(self.bytes.expose());
        nonces.iter().for_each(|nonce| hmac.update(nonce));
        SecretBytes::copied_from(&hmac.finalize().into_bytes().into())
    }

    /// The file's path with C's escapes, for a quoted string.
    fn escaped_path(&self) -> String {
        let escape = |byte: &u8| match *byte {
            b'"' | b'\\' => format!("\\{}", char::from(*byte)),
            b' '..=b'~' => char::from(*byte).to_string(),
            _ => format!("\\{byte:03o}"),
        };
        self.file.as_os_str().as_bytes().iter().map(escape).collect()
    }
}

impl LoginState {
    /// Whether the command with this name, in upper case, is allowed now.
    pub(crate) fn allows(&self, command: &str) -> bool {
        if self.method.is_some() {
            return true;
        }
        match command {
            "AUTHENTICATE" | "QUIT" => true,
            "AUTHCHALLENGE" => self.expected_hmac.is_none(),
            "PROTOCOLINFO" => self.expected_hmac.is_none() && !self.has_sent_protocol_info,
            _ => false,
        }
    }

    pub(crate) fn protocol_info(
        &mut self,
        secrets: &ControlSecrets,
        versions: &[&str],
    ) -> ControlReply {
        self.has_sent_protocol_info = true;
        if let Some(wrong) = versions.iter().find(|version| version.parse::<u64>().is_err()) {
            let reply = ControlReply::line(513, format_args!("No such version \"{wrong}\""));
            return if self.method.is_some() { reply } else { reply.and_close() };
        }
        let cookie = secrets.cookie.as_ref();
        let mut methods = Vec::new();
        methods.extend(cookie.map(|_| "COOKIE,SAFECOOKIE"));
        methods.extend(secrets.password.as_ref().map(|_| "HASHEDPASSWORD"));
        let file = cookie.map(|cookie| format!(" COOKIEFILE=\"{}\"", cookie.escaped_path()));
        let mut reply = ControlReply::empty();
        reply.add("PROTOCOLINFO 1");
        reply.add(format_args!("AUTH METHODS={}{}", methods.join(","), file.unwrap_or_default()));
        // lnd cannot parse parentheses here, and other controllers split the text at dots.
        reply.add(format_args!("VERSION Tor=\"{TOR_VERSION}-rustbalance\""));
        reply.end(250, "OK")
    }

    /// Answer `AUTHCHALLENGE`; `text` is the rest of the line.
    pub(crate) fn challenge(
        &mut self,
        secrets: &ControlSecrets,
        text: &[u8],
    ) -> Result<ControlReply, ControlReply> {
        let refusal = |code, text| Err(ControlReply::line(code, text).and_close());
        let (method, rest) = first_word(text.trim_ascii_start());
        if method.is_empty() {
            return Err(bad_arguments("AUTHCHALLENGE", "Need at least 1 argument(s)"));
        }
        let arguments = login_arguments("AUTHCHALLENGE", rest)?;
        if !method.eq_ignore_ascii_case(b"SAFECOOKIE") {
            return refusal(513, "AUTHCHALLENGE only supports SAFECOOKIE authentication");
        }
        let Some(cookie) = &secrets.cookie else {
            return refusal(515, "Cookie authentication is disabled");
        };
        let controller_nonce = match &arguments[..] {
            [LoginArgument::Quoted(nonce) | LoginArgument::Hexadecimal(nonce)] => nonce,
            [LoginArgument::Keyword] => {
                return refusal(512, "AUTHCHALLENGE does not accept keyword arguments.");
            }
            [LoginArgument::Unreadable] => return refusal(513, "Invalid base16 client nonce"),
            _ => return refusal(512, "Wrong number of arguments for AUTHCHALLENGE"),
        };
        let server_nonce: [u8; COOKIE_BYTES] = rand::random();
        let nonces = [&controller_nonce[..], &server_nonce];
        self.expected_hmac = Some(cookie.hmac(CONTROLLER_KEY, nonces));
        let hash = HEXUPPER.encode(cookie.hmac(SERVER_KEY, nonces).expose());
        let nonce = HEXUPPER.encode(&server_nonce);
        Ok(ControlReply::line(
            250,
            format_args!("AUTHCHALLENGE SERVERHASH={hash} SERVERNONCE={nonce}"),
        ))
    }

    /// Answer `AUTHENTICATE`; `text` is the rest of the line.
    pub(crate) fn authenticate(
        &mut self,
        secrets: &ControlSecrets,
        text: &[u8],
    ) -> Result<ControlReply, ControlReply> {
        let refusal = |code, text: &str| ControlReply::line(code, text).and_close();
        let arguments = login_arguments("AUTHENTICATE", text)?;
        let (given, is_quoted) = match &arguments[..] {
            [] => (&[][..], false),
            [LoginArgument::Quoted(given)] => (&given[..], true),
            [LoginArgument::Hexadecimal(given)] => (&given[..], false),
            [LoginArgument::Keyword] => {
                return Err(refusal(512, "AUTHENTICATE does not accept keyword arguments."));
            }
            [LoginArgument::Unreadable] => {
                let text = "Invalid hexadecimal encoding.  Maybe you tried a plain text password?";
                return Err(refusal(551, &format!("{text}  {HINT}")));
            }
            _ => return Err(refusal(512, "Too many arguments to AUTHENTICATE.")),
        };
        let method = match self.expected_hmac.take() {
            Some(expected) => check_safe_cookie(&expected, given)?,
            None => check_secret(secrets, given, is_quoted)?,
        };
        let is_shared = secrets.cookie.as_ref().is_some_and(|cookie| cookie.is_shared);
        self.method = Some(match method {
            LoginMethod::Cookie if is_shared => LoginMethod::SharedCookie,
            method => method,
        });
        Ok(ControlReply::ok())
    }
}

fn login_failure(reason: &str) -> ControlReply {
    ControlReply::line(515, format_args!("Authentication failed: {reason}")).and_close()
}

/// Check the HMAC with which the controller answers an `AUTHCHALLENGE`.
fn check_safe_cookie(
    expected: &SecretBytes<COOKIE_BYTES>,
    given: &[u8],
) -> Result<LoginMethod, ControlReply> {
    if bool::from(given.ct_eq(expected.expose())) {
        Ok(LoginMethod::Cookie)
    } else if given.len() == COOKIE_BYTES {
        Err(login_failure("Safe cookie response did not match expected value."))
    } else {
        Err(login_failure("Wrong length for safe cookie response."))
    }
}

/// Check whether `given` is the cookie or the password. `is_quoted` only selects the error's text.
fn check_secret(
    secrets: &ControlSecrets,
    given: &[u8],
    is_quoted: bool,
) -> Result<LoginMethod, ControlReply> {
    const MISMATCH: &str = "Password did not match HashedControlPassword";
    let reason = match (&secrets.cookie, &secrets.password) {
        (Some(cookie), _) if given.ct_eq(cookie.bytes.expose()).into() => {
            return Ok(LoginMethod::Cookie);
        }
        (_, Some(password)) if password.matches(given) => return Ok(LoginMethod::Password),
        (Some(_), Some(_)) => format!("{MISMATCH} *or* authentication cookie."),
        (None, _) if is_quoted => format!("{MISMATCH} value from configuration"),
        (None, _) => format!(
            "{MISMATCH} value from configuration. Maybe you tried a plain text password? {HINT}"
        ),
        (Some(_), None) if given.len() == COOKIE_BYTES => {
            "Authentication cookie did not match expected value.".to_owned()
        }
        (Some(_), None) => "Wrong length on authentication cookie.".to_owned(),
    };
    Err(login_failure(&reason))
}
