//! Defines what a probe visits. The command line and the admin socket parse their input into these
//! types, so both refuse the same texts.

use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;
use std::time::Duration;

use rustbalance_vault::{OnionAddress, OnionAddressError};
use serde::{Deserialize, Serialize};

use crate::limits;

/// The default port.
const HTTP_PORT: u16 = 80;

/// The service, the request and the time limit of a probe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeTarget {
    /// The service and its port.
    pub address: ProbeAddress,
    /// The path of the HTTP request; with `None` the probe ends once the stream is open.
    pub path: Option<ProbePath>,
    /// The time limit of the whole probe.
    pub seconds: u64,
}

/// An onion address with a port, written as `ADDRESS.onion[:PORT]`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ProbeAddress {
    /// The service.
    pub onion: OnionAddress,
    pub(super) port: u16,
}

/// The path of an HTTP request. It has only visible ASCII characters, so it cannot end the
/// request's line or add a header.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ProbePath(String);

/// Why a text is not a valid [`ProbeAddress`] or [`ProbePath`].
#[derive(Debug, thiserror::Error)]
pub enum ProbeTargetError {
    /// The part before the port is not an onion address.
    #[error("{0}; write ADDRESS.onion or ADDRESS.onion:PORT")]
    Address(#[from] OnionAddressError),
    /// The port is not a number, or out of range.
    #[error("write a port from 1 to 65535 after the colon")]
    Port,
    /// The path is not one that a request can carry.
    #[error(
        "write a path that begins with / and has at most {max} visible ASCII characters; a space \
         is %20",
        max = limits::CLIENT_PROBE_PATH_BYTES_MAX
    )]
    Path,
}

impl ProbeTarget {
    /// Returns the time limit, within the bounds that a probe allows.
    pub fn time_limit(&self) -> Duration {
        Duration::from_secs(self.seconds.clamp(1, limits::CLIENT_PROBE_SECONDS_MAX))
    }

    /// Returns the HTTP request, if there is a path.
    pub(super) fn http_request(&self) -> Option<String> {
        let ProbePath(path) = self.path.as_ref()?;
        let host = match self.address.port {
            HTTP_PORT => self.address.onion.to_string(),
            _ => self.address.to_string(),
        };
        Some(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"))
    }
}

impl FromStr for ProbeAddress {
    type Err = ProbeTargetError;

    fn from_str(text: &str) -> Result<ProbeAddress, ProbeTargetError> {
        let Some((onion, port)) = text.split_once(':') else {
            return Ok(ProbeAddress { onion: text.parse::<OnionAddress>()?, port: HTTP_PORT });
        };
        let onion = onion.parse::<OnionAddress>()?;
        let port = port.parse::<NonZeroU16>().map_err(|_| ProbeTargetError::Port)?;
        Ok(ProbeAddress { onion, port: port.get() })
    }
}

impl fmt::Display for ProbeAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.onion, self.port)
    }
}

impl TryFrom<String> for ProbeAddress {
    type Error = ProbeTargetError;

    fn try_from(text: String) -> Result<ProbeAddress, ProbeTargetError> {
        text.parse()
    }
}

impl From<ProbeAddress> for String {
    fn from(address: ProbeAddress) -> String {
        address.to_string()
    }
}

impl FromStr for ProbePath {
    type Err = ProbeTargetError;

    fn from_str(text: &str) -> Result<ProbePath, ProbeTargetError> {
        let is_valid = text.starts_with('/')
            && text.len() <= limits::CLIENT_PROBE_PATH_BYTES_MAX
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_valid { Ok(ProbePath(text.to_owned())) } else { Err(ProbeTargetError::Path) }
    }
}

impl TryFrom<String> for ProbePath {
    type Error = ProbeTargetError;

    fn try_from(text: String) -> Result<ProbePath, ProbeTargetError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::ProbeTarget;

    const ONION: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

    fn read(address: &str, path: &str) -> Option<ProbeTarget> {
        serde_json::from_value(json!({ "address": address, "path": path, "seconds": u64::MAX }))
            .ok()
    }

    #[test]
    fn a_request_names_the_host_and_any_port_but_80() {
        let request = |address: &str| read(address, "/a?b").and_then(|one| one.http_request());
        let expected = |host: &str| {
            Some(format!("GET /a?b HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"))
        };
        assert_eq!(request(ONION), expected(ONION));
        assert_eq!(request(&format!("{ONION}:80")), expected(ONION));
        let other_port = format!("{ONION}:8080");
        assert_eq!(request(&other_port), expected(&other_port));
    }

    #[test]
    fn the_admin_socket_gets_no_wrong_address_no_header_and_no_endless_probe() {
        for address in [format!("{ONION}:0"), format!("http://{ONION}"), "a.onion".to_owned()] {
            assert!(read(&address, "/").is_none(), "{address}");
        }
        let too_long = "/".repeat(1025);
        for path in ["", "a", "/a b", "/\r\nCookie:a", "/\u{e4}", too_long.as_str()] {
            assert!(read(ONION, path).is_none(), "{path:?}");
        }
        let target = read(ONION, "/").expect("it is valid");
        assert_eq!(target.time_limit(), Duration::from_secs(600));
        let sent = serde_json::to_value(&target).expect("it is JSON");
        assert_eq!(sent["address"], format!("{ONION}:80"));
        assert_eq!(sent["path"], "/");
    }
}
