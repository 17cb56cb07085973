//! Decides whether a key file is safe from other users although its permissions are too open.
//!
//! `file::read` first checks the permissions of the file and of every directory above it. If they
//! fail, it calls [`inspect`] and [`decide`] to learn whether the file is a secret that a platform
//! has mounted: systemd, Kubernetes or Docker. If it is not, the error about the permissions is
//! reported.
//!
//! Platforms mount secrets with permissions that would be wrong on a disk: 0444 or 0644, in a
//! directory of mode 1777. There the container, or the systemd unit's own mount, keeps other users
//! out. The rule for each platform requires a file system in memory, and a path that only root and
//! this user can change. A file on a disk that others can read is never accepted.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::{fmt, io};

use nix::sys::statfs::{FsType, TMPFS_MAGIC, fstatfs, statfs};
use rustbalance_types::{mounts, trusted_group};

/// `RAMFS_MAGIC` of linux/magic.h.
const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);

/// Where Docker and Podman put secrets.
pub(crate) const DOCKER_SECRETS: &str = "/run/secrets";

/// The write permission bits of group and others.
const OTHERS_WRITE: u32 = 0o022;

/// The sticky bit. In a directory that has it, only a file's owner may replace the file.
const STICKY: u32 = 0o1000;

/// The mechanism that keeps other users from reading a key file and from replacing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileProtection {
    /// The permissions of the file, and those of every directory above it.
    Permissions,
    /// systemd: a credential of this unit, below `$CREDENTIALS_DIRECTORY`, in memory.
    SystemdCredential,
    /// Kubernetes: a secret's volume, which is a tmpfs of its own in this container, or a part of
    /// one (`subPath`).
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
    /// Whether it is a regular file, not a directory or a link.
    pub(crate) is_file: bool,
    pub(crate) owner: u32,
    pub(crate) group: u32,
    /// Its permission bits, with the sticky bit.
    pub(crate) mode: u32,
    /// The device number of the file system that it is on.
    pub(crate) device: u64,
    /// Whether that file system is a tmpfs or a ramfs.
    pub(crate) in_memory: bool,
}

/// The volume of a Kubernetes secret. Its root has two symbolic links, `NAME -> ..data/NAME` and
/// `..data -> ..TIME`, where `..TIME` is a directory that is named after a timestamp.
#[derive(Clone, Debug)]
pub(crate) struct Volume {
    /// The volume's mount point.
    pub(crate) root: Inode,
    /// The parent directory of the mount point.
    pub(crate) above: Inode,
    /// The owners of the two symbolic links.
    pub(crate) link_owners: [u32; 2],
    /// The directories from `..TIME` down to the file.
    pub(crate) inside: Vec<Inode>,
}

/// Everything that [`decide`] needs to know about a key file and its path.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    /// The effective user ID of this process.
    pub(crate) our_user: u32,
    /// The effective group ID of this process.
    pub(crate) our_group: u32,
    /// The key file itself, after all symbolic links are resolved.
    pub(crate) file: Inode,
    /// The directory that contains `file`.
    pub(crate) directory: Inode,
    /// Whether `directory` is systemd's `$CREDENTIALS_DIRECTORY`.
    pub(crate) is_credential: bool,
    /// The device number of `/run`. Set only if `directory` is `/run/secrets`.
    pub(crate) run_device: Option<u64>,
    /// The Kubernetes volume, if the path leads through the symbolic links of one.
    pub(crate) volume: Option<Volume>,
    /// Whether the file's mount is a part of a Kubernetes volume, as `subPath` makes it.
    pub(crate) is_sub_path: bool,
    /// Whether every directory above `directory` (or above the volume's root, if there is a volume)
    /// belongs to root or this user, and others can change none of them.
    pub(crate) ancestors_are_safe: bool,
}

/// Returns the platform that protects the file. Does no I/O.
///
/// # Errors
/// `Err(Some(rule))` if the file resembles a platform's secret but breaks that platform's rule.
/// `rule` is a text for an error message. `Err(None)` if the file resembles no platform's secret.
pub(crate) fn decide(facts: &Facts) -> Result<FileProtection, Option<&'static str>> {
    let trusted = |owner: u32| owner == 0 || owner == facts.our_user;
    let is_write_protected = |inode: &Inode| trusted(inode.owner) && inode.mode & OTHERS_WRITE == 0;
    // Whether others can neither replace nor remove the files in a directory.
    let protects_entries = |directory: &Inode| {
        is_write_protected(directory) || (trusted(directory.owner) && directory.mode & STICKY != 0)
    };
    let file = &facts.file;
    let is_file_safe = file.is_file && is_write_protected(file) && facts.ancestors_are_safe;

    if facts.is_credential {
        // systemd gives the unit's user access through an access control list. The group's
        // permission bits then show the mask of that list, so they may be set.
        let is_group_safe = file.mode & 0o070 == 0 || [0, facts.our_group].contains(&file.group);
        let excludes_others = file.mode & 0o007 == 0 && facts.directory.mode & 0o007 == 0;
        let is_private = is_write_protected(&facts.directory) && is_group_safe && excludes_others;
        return if is_file_safe && is_private && file.in_memory && facts.directory.in_memory {
            Ok(FileProtection::SystemdCredential)
        } else {
            Err(Some("a credential of systemd is in memory, and others have no rights to it"))
        };
    }
    if let Some(volume) = &facts.volume {
        let is_own_mount = volume.root.device != volume.above.device && volume.root.in_memory;
        let links_are_trusted = volume.link_owners.into_iter().all(trusted);
        let is_inside_safe =
            volume.inside.iter().all(is_write_protected) && file.device == volume.root.device;
        return if is_file_safe
            && is_own_mount
            && protects_entries(&volume.root)
            && links_are_trusted
            && is_inside_safe
            && file.in_memory
        {
            Ok(FileProtection::KubernetesSecret)
        } else {
            Err(Some("a Kubernetes secret is on a tmpfs of its own that only root changes"))
        };
    }
    if facts.is_sub_path {
        return if is_file_safe && file.in_memory && protects_entries(&facts.directory) {
            Ok(FileProtection::KubernetesSecret)
        } else {
            Err(Some("a Kubernetes secret is on a tmpfs, at a path that only root changes"))
        };
    }
    if let Some(run_device) = facts.run_device {
        let is_own_mount = file.device != run_device && file.in_memory;
        return if is_file_safe && is_own_mount && protects_entries(&facts.directory) {
            Ok(FileProtection::DockerSecret)
        } else {
            Err(Some("a secret of Docker is on a tmpfs of its own that only root changes"))
        };
    }
    Err(None)
}

/// Gather the facts about `path`, which is open as `file`. `credentials_dir` is systemd's
/// `$CREDENTIALS_DIRECTORY`.
///
/// # Errors
/// A system call has failed.
pub(crate) fn inspect(
    path: &Path,
    file: &File,
    metadata: &Metadata,
    credentials_dir: Option<&Path>,
) -> io::Result<Facts> {
    let path = std::path::absolute(path)?;
    let real = path.canonicalize()?;
    let directory = parent(&real);
    let volume = kubernetes_volume(&path, &real)?;
    let secret_root = volume.as_ref().map_or(&directory, |(root, _)| root).clone();
    let our_user = nix::unistd::geteuid().as_raw();
    let credentials_dir = credentials_dir.and_then(|dir| dir.canonicalize().ok());
    let run_device = if directory == Path::new(DOCKER_SECRETS) {
        Some(Path::new("/run").metadata()?.dev())
    } else {
        None
    };
    Ok(Facts {
        our_user,
        our_group: nix::unistd::getegid().as_raw(),
        file: Inode::new(metadata, is_in_memory(fstatfs(file)?.filesystem_type())),
        directory: Inode::at(&directory)?,
        is_credential: credentials_dir.is_some_and(|dir| dir == directory),
        run_device,
        volume: volume.map(|(_, volume)| volume),
        is_sub_path: mounts::root_of(&real).is_some_and(|root| is_in_time_directory(&root)),
        ancestors_are_safe: ancestors_are_safe(&secret_root, our_user)?,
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

    /// Returns the properties of the inode at `path`, which must contain no symbolic links.
    fn at(path: &Path) -> io::Result<Inode> {
        Ok(Inode::new(&path.metadata()?, is_in_memory(statfs(path)?.filesystem_type())))
    }
}

/// Whether a file system keeps everything in memory.
fn is_in_memory(kind: FsType) -> bool {
    [TMPFS_MAGIC, RAMFS_MAGIC].contains(&kind)
}

/// Whether `path`, from the root of its file system, leads into the `..TIME` of a [`Volume`].
fn is_in_time_directory(path: &str) -> bool {
    path.strip_prefix("/..").is_some_and(|time| time.starts_with(|c: char| c.is_ascii_digit()))
}

/// The directory that a path is in; for `/`, itself.
fn parent(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).to_owned()
}

/// Whether every directory above `directory` belongs to root or to the user `our_user`, and either
/// has the sticky bit or cannot be written by others. The trusted group does not count as others.
fn ancestors_are_safe(directory: &Path, our_user: u32) -> io::Result<bool> {
    for above in directory.ancestors().skip(1) {
        let metadata = above.metadata()?;
        let trusted = [0, our_user].contains(&metadata.uid()) || trusted_group::has(&metadata);
        let mode = trusted_group::untrusted_mode(&metadata);
        let is_safe = trusted && (mode & OTHERS_WRITE == 0 || mode & STICKY != 0);
        if !is_safe && !trusted_group::is_volume(above) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// If `path` leads through the volume of a Kubernetes secret, returns the path of the volume's
/// root, and the volume. `real` is `path` with all symbolic links resolved.
fn kubernetes_volume(path: &Path, real: &Path) -> io::Result<Option<(PathBuf, Volume)>> {
    for link in path.ancestors() {
        let (Some(name), Ok(target)) = (link.file_name(), link.read_link()) else { continue };
        if target != Path::new("..data").join(name) {
            continue;
        }
        let root = parent(link).canonicalize()?;
        let data = root.join("..data");
        let Ok(time_dir) = data.read_link() else { continue };
        let is_one_name =
            matches!(time_dir.components().collect::<Vec<_>>()[..], [Component::Normal(_)]);
        let dir = root.join(&time_dir);
        if !is_one_name || !time_dir.to_string_lossy().starts_with("..") || !real.starts_with(&dir)
        {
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
