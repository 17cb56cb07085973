//! Opens the control port's socket and writes its authentication cookie file, at a normal start or
//! in an upgrade. An upgrade never leaves the address unbound, so no other local user can bind it
//! and collect controllers' passwords. Both files get `[control] group` each time.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, fchown, lchown};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat};
use nix::unistd::{AccessFlags, access, getegid, geteuid};
use rustbalance_config::{ControlAddress, ControlConfig, FullConfig};
use rustbalance_runtime::listen::{advice, bind, bound_socket};
use rustbalance_torcontrol::limits::CONTROL_CONNECTIONS_MAX;
use rustbalance_torcontrol::{COOKIE_BYTES, ControlCookie, ControlSecrets};
use rustbalance_types::no_follow;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::socket_file::{self, SocketFile};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

/// The `listen` backlog.
const BACKLOG: u16 = CONTROL_CONNECTIONS_MAX as u16;

/// A controller's connection.
pub(crate) trait ControllerStream: AsyncRead + AsyncWrite + AsFd + Send + Unpin {
    /// Whether the kernel says that the controller runs as this process's user.
    fn is_own_user(&self) -> bool;
}

impl ControllerStream for TcpStream {
    fn is_own_user(&self) -> bool {
        false
    }
}

impl ControllerStream for UnixStream {
    fn is_own_user(&self) -> bool {
        self.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw())
    }
}

/// Register a connection that the old process of an upgrade has passed. The socket is non-blocking
/// already.
pub(crate) fn from_socket(socket: OwnedFd) -> io::Result<Box<dyn ControllerStream>> {
    let stream = std::os::unix::net::UnixStream::from(socket);
    // `local_addr` fails for a socket of another family.
    Ok(match stream.local_addr() {
        Ok(_) => Box::new(UnixStream::from_std(stream)?),
        Err(_) => Box::new(TcpStream::from_std(OwnedFd::from(stream).into())?),
    })
}

/// The control port's listening socket.
pub(crate) enum ControlListener {
    Tcp(TcpListener),
    Unix { listener: UnixListener, _file: SocketFile },
}

/// Why the control port cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlPortError {
    #[error("[control] listen: cannot listen at {}: {}; {}, or write another", .0, .1, advice(.1))]
    Listen(ControlAddress, #[source] io::Error),
    #[error("[control] cookie_file: cannot write {0}: {1}; write another path")]
    Cookie(String, #[source] io::Error),
    #[error(
        "[control] group: cannot give a file to the group {0}: {1}; add RustBalance's user to the \
         group, allow `SystemCallFilter=@chown` in its systemd unit, and restart; or write \"auto\""
    )]
    Group(u32, #[source] io::Error),
}

impl ControlListener {
    /// Open the port as `keys`, the `[control]` table of the configuration, says. With
    /// `is_upgrade`, the other process of an upgrade may still be bound to the address, and that
    /// process's cookie stays valid.
    pub(crate) fn open(
        address: &ControlAddress,
        keys: &ControlConfig,
        is_upgrade: bool,
    ) -> Result<(ControlListener, ControlSecrets), ControlPortError> {
        let listener = match address {
            ControlAddress::Tcp(address) => listen_tcp(*address, is_upgrade),
            ControlAddress::Unix(path) => listen_unix(path, keys.group, is_upgrade),
        };
        let listener =
            listener.map_err(|error| ControlPortError::Listen(address.clone(), error))?;
        // Write the cookie only after the bind: if the address is in use, the cookie file may
        // belong to the program that listens there.
        let is_shared = keys.group.is_some()
            || matches!(address, ControlAddress::Tcp(address) if !address.ip().is_loopback());
        let mut secrets = ControlSecrets { cookie: None, password: keys.password.clone() };
        if let Some(file) = &keys.cookie_file {
            let cookie = ensure_cookie(file, keys.group, is_upgrade)
                .map_err(|error| cookie_error(file, error))?;
            secrets.cookie = Some(ControlCookie { is_shared, ..cookie });
        }
        Ok((listener, secrets))
    }

    pub(crate) async fn accept(&self) -> io::Result<Box<dyn ControllerStream>> {
        Ok(match self {
            ControlListener::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // A failure to set `TCP_NODELAY` only delays replies.
                let _ = stream.set_nodelay(true);
                Box::new(stream)
            }
            ControlListener::Unix { listener, .. } => Box::new(listener.accept().await?.0),
        })
    }
}

/// Check that the port can be opened, as far as that is possible without writing a file or
/// connecting to a socket. With `is_upgrade`, an address that is in use is not an error.
pub(crate) fn check(config: &FullConfig, is_upgrade: bool) -> Result<(), ControlPortError> {
    let keys = &config.control;
    let Some(address) = &keys.listen else { return Ok(()) };
    if let Some(group) = keys.group.filter(|group| *group != getegid().as_raw()) {
        // Try `chown` on an unbound socket. That needs the same rights as on a file, and writes
        // nothing.
        let tried = UnixDatagram::unbound().and_then(|socket| fchown(socket, None, Some(group)));
        tried.map_err(|error| ControlPortError::Group(group, error))?;
    }
    // The state directory need not exist yet: the start creates it.
    let check_parent = |path: &Path| match path.parent() {
        Some(parent) if parent != config.state_dir => Ok(access(parent, AccessFlags::W_OK)?),
        _ => Ok(()),
    };
    let checked = match address {
        ControlAddress::Tcp(address) => bound_socket(*address).map(drop),
        ControlAddress::Unix(path) => check_parent(path).and_then(|()| {
            let is_in_use = has_socket(path)? && socket_file::is_listened_on(path);
            if is_in_use { Err(io::ErrorKind::AddrInUse.into()) } else { Ok(()) }
        }),
    };
    if let Err(error) = checked
        && !(is_upgrade && error.kind() == io::ErrorKind::AddrInUse)
    {
        return Err(ControlPortError::Listen(address.clone(), error));
    }
    let Some(file) = &keys.cookie_file else { return Ok(()) };
    let checked = check_parent(file).and_then(|()| check_cookie_file(file));
    checked.map_err(|error| cookie_error(file, error))
}

fn listen_tcp(address: SocketAddr, is_upgrade: bool) -> io::Result<ControlListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // Two sockets of the same user can share an address if both have `SO_REUSEPORT` at the second
    // bind. A normal start sets the option only after its bind: so it fails if the address is in
    // use, but a later upgrade can bind.
    socket.set_reuseport(is_upgrade)?;
    bind(&(&socket).into(), address)?;
    socket.set_reuseport(true)?;
    socket.listen(BACKLOG.into()).map(ControlListener::Tcp)
}

fn listen_unix(path: &Path, group: Option<u32>, is_upgrade: bool) -> io::Result<ControlListener> {
    let listen_at = |path: &Path| {
        let (socket, file) = SocketFile::bind(path)?;
        share(path, group, 0o660)?;
        socket.listen(BACKLOG.into())?;
        socket.set_nonblocking(true)?;
        io::Result::Ok((UnixListener::from_std(socket.into())?, file))
    };
    if has_socket(path)? {
        if !is_upgrade && socket_file::is_in_use(path)? {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        // Bind a temporary path and rename it, so that a socket exists at all times. If the
        // temporary path is too long for a socket, remove the old file and bind again.
        let temporary = path.with_added_extension(std::process::id().to_string());
        if let Ok((listener, file)) = listen_at(&temporary) {
            return Ok(ControlListener::Unix { listener, _file: file.move_to(path)? });
        }
        std::fs::remove_file(path)?;
    }
    listen_at(path).map(|(listener, file)| ControlListener::Unix { listener, _file: file })
}

/// Whether a socket is at the path; any other file is an error.
fn has_socket(path: &Path) -> io::Result<bool> {
    match socket_file::is_socket(path)? {
        Some(false) => Err(io::Error::other("the file is no socket")),
        found => Ok(found.is_some()),
    }
}

/// Set the group and the mode of a file that this process has just made. Does nothing if `group` is
/// `None`. Follows no symbolic link, since the group may be able to write to the directory.
fn share(path: &Path, group: Option<u32>, mode: u32) -> io::Result<()> {
    let Some(group) = group else { return Ok(()) };
    // The systemd unit forbids chown(2), which the process's own group does not need.
    if path.symlink_metadata()?.gid() != group {
        lchown(path, None, Some(group))?;
    }
    Ok(fchmodat(AT_FDCWD, path, Mode::from_bits_truncate(mode), FchmodatFlags::NoFollowSymlink)?)
}

/// Write a new cookie, or in an upgrade keep the other process's cookie.
fn ensure_cookie(file: &Path, group: Option<u32>, is_upgrade: bool) -> io::Result<ControlCookie> {
    check_cookie_file(file)?;
    let mut cookie = ControlCookie::random(file.to_owned());
    if is_upgrade && let Some(bytes) = read_private_cookie(file, group) {
        cookie.bytes = bytes;
        return Ok(cookie);
    }
    // Write a temporary file and rename it, so that a controller never finds a cookie file that is
    // incomplete or unreadable.
    let new = file.with_added_extension("new");
    let written = no_follow::create(&new, 0o600)?.write_all(cookie.bytes.expose());
    let shared = written.and_then(|()| share(&new, group, 0o640));
    shared.and_then(|()| std::fs::rename(&new, file)).inspect_err(|_| {
        // The first error is the one to report.
        let _ = std::fs::remove_file(&new);
    })?;
    Ok(cookie)
}

/// Read the cookie from a file. Returns `None` unless this user alone can write the file, and
/// exactly this user and `group` can read it.
///
/// A change of the group therefore leads to a new cookie. With the old cookie, the old process
/// would treat a member of the new group as its own user.
fn read_private_cookie(path: &Path, group: Option<u32>) -> Option<SecretBytes<COOKIE_BYTES>> {
    let mut file = no_follow::options().read(true).open(path).ok()?;
    let metadata = file.metadata().ok()?;
    let has_readers = match group {
        Some(group) => metadata.gid() == group && metadata.mode() & 0o077 == 0o040,
        None => metadata.mode() & 0o077 == 0,
    };
    let is_private = metadata.uid() == geteuid().as_raw() && has_readers;
    let mut bytes = SecretBytes::zeroed();
    (is_private && file.read_exact(bytes.expose_mut()).is_ok()).then_some(bytes)
}

/// Check that the file is missing, empty or of a cookie's size, so that a mistyped path cannot
/// overwrite a key file.
fn check_cookie_file(file: &Path) -> io::Result<()> {
    match file.symlink_metadata() {
        Ok(found) if found.is_file() && [0, COOKIE_BYTES as u64].contains(&found.len()) => Ok(()),
        Ok(_) => Err(io::Error::other("the file is no cookie")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn cookie_error(file: &Path, error: io::Error) -> ControlPortError {
    ControlPortError::Cookie(file.display().to_string(), error)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use rustbalance_config::{ControlAddress, ControlConfig};

    use super::ControlListener;

    #[tokio::test]
    async fn only_an_upgrade_shares_the_address_and_keeps_a_private_cookie() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("cookie");
        let keys = ControlConfig { cookie_file: Some(file.clone()), ..ControlConfig::default() };
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let tcp = ControlAddress::Tcp(free.expect("loopback has room"));
        for address in [tcp, ControlAddress::Unix(directory.path().join("control"))] {
            let open = |is_upgrade| {
                let (listener, secrets) =
                    ControlListener::open(&address, &keys, is_upgrade).ok()?;
                let cookie = secrets.cookie.expect("the keys name a file").bytes.expose().to_vec();
                assert_eq!(std::fs::read(&file).expect("the cookie is written"), cookie);
                Some((listener, cookie))
            };
            let earlier = std::fs::read(&file).ok();
            let (old, cookie) = open(false).expect("the address is free");
            assert_ne!(Some(&cookie), earlier.as_ref());
            assert!(open(false).is_none());
            let (new, kept) = open(true).expect("an upgrade shares the address");
            assert_eq!(kept, cookie);
            drop(old);
            match &address {
                ControlAddress::Tcp(address) => std::net::TcpStream::connect(address).map(drop),
                ControlAddress::Unix(path) => {
                    std::os::unix::net::UnixStream::connect(path).map(drop)
                }
            }
            .expect("the new process listens");
            new.accept().await.expect("the connection waits");
            let readable = std::fs::Permissions::from_mode(0o644);
            std::fs::set_permissions(&file, readable).expect("the file is ours");
            assert_ne!(open(true).expect("an upgrade shares the address").1, cookie);
        }
    }

    #[tokio::test]
    async fn an_upgrade_gives_both_files_to_the_group_and_replaces_a_cookie_whose_readers_change() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [socket, file] = ["control", "cookie"].map(|name| directory.path().join(name));
        let address = ControlAddress::Unix(socket.clone());
        let upgrade = |group: Option<u32>| {
            let keys = ControlConfig {
                cookie_file: Some(file.clone()),
                group,
                ..ControlConfig::default()
            };
            let opened = ControlListener::open(&address, &keys, true);
            let (_listener, secrets) = opened.expect("an upgrade shares the address");
            assert_eq!(secrets.cookie.expect("the keys name a file").is_shared, group.is_some());
            let mode = |path: &std::path::PathBuf| {
                path.metadata().expect("the file is made").permissions().mode() & 0o777
            };
            let expected = if group.is_some() { [0o660, 0o640] } else { [0o600; 2] };
            assert_eq!([&socket, &file].map(mode), expected);
            std::fs::read(&file).expect("the cookie is written")
        };
        let group = Some(nix::unistd::getegid().as_raw());
        let [private, cookie] = [upgrade(None), upgrade(group)];
        assert_ne!(cookie, private);
        assert_eq!(upgrade(group), cookie);
        assert_ne!(upgrade(None), cookie);
    }
}
