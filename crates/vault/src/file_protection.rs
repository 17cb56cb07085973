//! What protects a key file from other users: the permissions of the file and its path, or a known
//! platform.
//!
//! ```text
//!   permissions of the whole way (fs-mistrust) --no--> a platform's rule --no--> the first's error
//!                     | yes                                  | yes
//!                     v                                      v
//!                 Permissions           SystemdCredential, KubernetesSecret, DockerSecret
//! ```
//!
//! Platforms mount secrets with permissions that would be wrong on a disk: 0444, 0644, in a
//! directory of mode 1777. There the container, or the unit's own mount, keeps other users out.
//! Each rule requires a file system in memory and a path that only root and we can change. A file
//! on a disk that others can read is never taken. [`decide`] makes the whole decision, from facts
//! alone.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::{fmt, io};

use nix::sys::statfs::{FsType, TMPFS_MAGIC, fstatfs, statfs};

/// `RAMFS_MAGIC` of linux/magic.h.
const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);

/// Where Docker and Podman put secrets.
const DOCKER_SECRETS: &str = "/run/secrets";

/// Permission bits with which group and others write.
const OTHERS_WRITE: u32 = 0o022;

/// Only the owner of a file may replace it in its directory.
const STICKY: u32 = 0o1000;

/// What keeps other users from reading a key file and from replacing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileProtection {
    /// Its own permissions, and those of every directory on the way to it.
    Permissions,
    /// systemd: a credential of this unit, below `$CREDENTIALS_DIRECTORY`, in memory.
    SystemdCredential,
    /// Kubernetes: a secret's volume, which is a tmpfs of its own in this container.
    KubernetesSecret,
    /// Docker or Podman: a secret below `/run/secrets`, on a tmpfs of this container.
    DockerSecret,
}

impl fmt::Display for FileProtection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            FileProtection::Permissions => "its permissions and those of every directory above it",
            FileProtection::SystemdCredential => "systemd: a credential of this unit, in memory",
            FileProtection::KubernetesSecret => {
                "Kubernetes: a secret's volume, a tmpfs of this container"
            }
            FileProtection::DockerSecret => {
                "Docker: a secret in /run/secrets, on a tmpfs of this container"
            }
        })
    }
}

/// The properties of a file or a directory that the rules use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inode {
    /// A regular file, not a directory or a link.
    pub(crate) is_file: bool,
    pub(crate) owner: u32,
    pub(crate) group: u32,
    /// Its permission bits, with the sticky bit.
    pub(crate) mode: u32,
    /// The file system that it is on.
    pub(crate) device: u64,
    /// Whether that file system is a tmpfs or a ramfs.
    pub(crate) in_memory: bool,
}

/// The volume of a Kubernetes secret: `NAME -> ..data/NAME`, and `..data -> ..TIME`.
#[derive(Clone, Debug)]
pub(crate) struct Volume {
    pub(crate) root: Inode,
    /// The directory that it is mounted in.
    pub(crate) above: Inode,
    pub(crate) link_owners: [u32; 2],
    /// The directories from `..TIME` down to the file.
    pub(crate) inside: Vec<Inode>,
}

#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) us: u32,
    pub(crate) our_group: u32,
    /// The file at the end of all links.
    pub(crate) file: Inode,
    pub(crate) directory: Inode,
    /// That directory is `$CREDENTIALS_DIRECTORY`.
    pub(crate) is_credential: bool,
    /// The file system of `/run`, if that directory is `/run/secrets`.
    pub(crate) run_device: Option<u64>,
    /// The volume, if the path leads through the links of one.
    pub(crate) volume: Option<Volume>,
    /// Whether every directory above the secret's own belongs to root or us, and others can change
    /// none of them.
    pub(crate) way_is_ours: bool,
}

/// Which platform guards the file, if any.
///
/// # Errors
/// A clause on the requirement that the closest platform's secret does not meet; `None` where the
/// file resembles no platform's secret.
pub(crate) fn decide(facts: &Facts) -> Result<FileProtection, Option<&'static str>> {
    let trusted = |owner: u32| owner == 0 || owner == facts.us;
    let closed = |node: &Inode| trusted(node.owner) && node.mode & OTHERS_WRITE == 0;
    let kept = |node: &Inode| closed(node) || (trusted(node.owner) && node.mode & STICKY != 0);
    let file = &facts.file;
    let usable = file.is_file && closed(file) && facts.way_is_ours;

    if facts.is_credential {
        // The group's bits are the mask of an access control list, by which systemd gives access to
        // the unit's user.
        let group = file.mode & 0o070 == 0 || [0, facts.our_group].contains(&file.group);
        let private = file.mode & 0o007 == 0 && facts.directory.mode & 0o007 == 0;
        let unit = closed(&facts.directory) && group && private;
        return if usable && unit && file.in_memory && facts.directory.in_memory {
            Ok(FileProtection::SystemdCredential)
        } else {
            Err(Some("a credential of systemd is in memory, and others have no rights to it"))
        };
    }
    if let Some(volume) = &facts.volume {
        let mount = volume.root.device != volume.above.device && volume.root.in_memory;
        let links = volume.link_owners.into_iter().all(trusted);
        let inside = volume.inside.iter().all(closed) && file.device == volume.root.device;
        return if usable && mount && kept(&volume.root) && links && inside && file.in_memory {
            Ok(FileProtection::KubernetesSecret)
        } else {
            Err(Some("a Kubernetes secret is on a tmpfs of its own that only root changes"))
        };
    }
    if let Some(run) = facts.run_device {
        let mount = file.device != run && file.in_memory;
        return if usable && mount && kept(&facts.directory) {
            Ok(FileProtection::DockerSecret)
        } else {
            Err(Some("a secret of Docker is on a tmpfs of its own that only root changes"))
        };
    }
    Err(None)
}

/// Gather the facts about `path`, which is open as `file`. `credentials`: `$CREDENTIALS_DIRECTORY`.
///
/// # Errors
/// The system's answer.
pub(crate) fn inspect(
    path: &Path,
    file: &File,
    metadata: &Metadata,
    credentials: Option<&Path>,
) -> io::Result<Facts> {
    let path = std::path::absolute(path)?;
    let real = path.canonicalize()?;
    let directory = parent(&real);
    let volume = volume(&path, &real)?;
    let secret = match &volume {
        Some((root, _)) => root.clone(),
        None => directory.clone(),
    };
    let us = nix::unistd::geteuid().as_raw();
    let credentials = credentials.and_then(|credentials| credentials.canonicalize().ok());
    let run_device = match directory == Path::new(DOCKER_SECRETS) {
        true => Some(Path::new("/run").metadata()?.dev()),
        false => None,
    };
    Ok(Facts {
        us,
        our_group: nix::unistd::getegid().as_raw(),
        file: Inode::new(metadata, is_in_memory(fstatfs(file)?.filesystem_type())),
        directory: Inode::at(&directory)?,
        is_credential: credentials.is_some_and(|credentials| credentials == directory),
        run_device,
        volume: volume.map(|(_, volume)| volume),
        way_is_ours: is_ours(&secret, us)?,
    })
}

impl Inode {
    fn new(metadata: &Metadata, in_memory: bool) -> Inode {
        Inode {
            is_file: metadata.is_file(),
            owner: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode() & 0o7777,
            device: metadata.dev(),
            in_memory,
        }
    }

    /// The node at a path that has no links in it.
    fn at(path: &Path) -> io::Result<Inode> {
        Ok(Inode::new(&path.metadata()?, is_in_memory(statfs(path)?.filesystem_type())))
    }
}

/// Whether a file system keeps everything in memory.
fn is_in_memory(kind: FsType) -> bool {
    [TMPFS_MAGIC, RAMFS_MAGIC].contains(&kind)
}

/// The directory that a path is in; for `/`, itself.
fn parent(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).to_owned()
}

/// Whether every directory above `directory` belongs to root or us, and others can write to none of
/// them, or only to one with a sticky bit.
fn is_ours(directory: &Path, us: u32) -> io::Result<bool> {
    for above in directory.ancestors().skip(1) {
        let metadata = above.metadata()?;
        let trusted = [0, us].contains(&metadata.uid());
        if !trusted || (metadata.mode() & OTHERS_WRITE != 0 && metadata.mode() & STICKY == 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The volume of a Kubernetes secret and its root, if `path` leads through one.
fn volume(path: &Path, real: &Path) -> io::Result<Option<(PathBuf, Volume)>> {
    for link in path.ancestors() {
        let (Some(name), Ok(target)) = (link.file_name(), link.read_link()) else { continue };
        if target != Path::new("..data").join(name) {
            continue;
        }
        let root = parent(link).canonicalize()?;
        let data = root.join("..data");
        let Ok(time) = data.read_link() else { continue };
        let one = matches!(time.components().collect::<Vec<_>>()[..], [Component::Normal(_)]);
        let dir = root.join(&time);
        if !one || !time.to_string_lossy().starts_with("..") || !real.starts_with(&dir) {
            continue;
        }
        let inside = real.ancestors().skip(1).take_while(|above| above.starts_with(&dir));
        let volume = Volume {
            root: Inode::at(&root)?,
            above: Inode::at(&parent(&root))?,
            link_owners: [link.symlink_metadata()?.uid(), data.symlink_metadata()?.uid()],
            inside: inside.map(Inode::at).collect::<Result<_, _>>()?,
        };
        return Ok(Some((root, volume)));
    }
    Ok(None)
}
