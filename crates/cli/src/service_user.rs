//! The rule for root: before a command opens anything in a state directory, it becomes the user who
//! controls that directory, for good.
//!
//! The service's user can put a link or a socket at any name there. With only that user's rights, a
//! command reaches nothing that the service could not reach, and its new files need no `chown`.
//! A command that needs root afterwards does that part in a child: [`ServiceUser::run`].

#![expect(unsafe_code, reason = "fork(2)")]

mod child_input;
mod private_directory;

use std::collections::BTreeSet;
use std::ffi::CString;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail, ensure};
use nix::sys::wait::waitpid;
use nix::unistd::{
    ForkResult, Gid, Uid, User, fork, geteuid, getgrouplist, setgroups, setresgid, setresuid,
};
use rustbalance_types::shell;
use rustbalance_types::state_dir::{SYSTEM_STATE_DIR, StateDir, StateDirError};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::child_input::ChildInput;
use crate::errors::Context as _;
use crate::limits::{CHILD_ANSWER_BYTES_MAX, PATH_LINKS_MAX};
use crate::process;

/// Linux's overflow group, `nogroup`. It replaces root's group as that of a state directory.
const NO_GROUP: u32 = 65534;

/// The user with whose rights a command works in a state directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServiceUser {
    /// The command's own user: it is not root, or the service runs as root too.
    Current,
    /// The owner and the group of `state_dir`.
    Other { uid: Uid, gid: Gid, state_dir: PathBuf },
}

impl ServiceUser {
    /// Returns the user for `state_dir`, without opening that directory.
    ///
    /// # Errors
    /// For root: the directory is missing, or a user other than its owner could redirect the path.
    pub(crate) fn of(state_dir: &Path) -> anyhow::Result<ServiceUser> {
        if !geteuid().is_root() {
            return Ok(ServiceUser::Current);
        }
        let shown = state_dir.display();
        let directory = state_dir.metadata().map_err(|error| {
            anyhow!(
                "cannot find {shown}: {error}; make it for the service's user, as in `install -d \
                 -m 700 -o rustbalance -g rustbalance {}`",
                shell::path(state_dir)
            )
        })?;
        let uid = Uid::from_raw(directory.uid());
        let is_shared = uid.is_root() && directory.mode() & 0o022 != 0;
        ensure!(
            !is_shared && path_owners(state_dir)?.iter().all(|owner| *owner == directory.uid()),
            "a user other than its owner controls {shown}; run this as the service's user"
        );
        if uid.is_root() {
            return Ok(ServiceUser::Current);
        }
        let gid = if directory.gid() == 0 { NO_GROUP } else { directory.gid() };
        Ok(ServiceUser::Other { uid, gid: Gid::from_raw(gid), state_dir: state_dir.to_owned() })
    }

    /// Returns the owner of `state_dir` if root cannot use the directory itself. In every other
    /// case the command stays as it is, and its own checks report any problem.
    pub(crate) fn needed_for(state_dir: &Path) -> ServiceUser {
        let is_refused = || matches!(StateDir::check(state_dir), Err(StateDirError::Owner { .. }));
        match ServiceUser::of(state_dir) {
            Ok(owner @ ServiceUser::Other { .. }) if is_refused() => owner,
            _ => ServiceUser::Current,
        }
    }

    /// Returns the user who reads or makes a key file for root: the owner of the state directory in
    /// which the file is, or the package's user if that user alone controls the path.
    pub(crate) fn of_key_file(path: &Path) -> ServiceUser {
        let find = || {
            let path = std::path::absolute(path).ok()?;
            let directory = path.parent().filter(|directory| directory.join("format").exists());
            let user = ServiceUser::needed_for(directory.unwrap_or(Path::new(SYSTEM_STATE_DIR)));
            let ServiceUser::Other { uid, .. } = user else { return None };
            let existing = path.ancestors().find(|step| step.exists())?;
            (path_owners(existing).ok()? == [uid.as_raw()].into()).then_some(user)
        };
        find().unwrap_or(ServiceUser::Current)
    }

    /// Returns the user who could redirect `path`, which exists and may lie anywhere. The user of
    /// `state_dir` comes before any other, and also stands for those who share a directory.
    ///
    /// # Errors
    /// For root: the path is missing, or several other users control it.
    pub(crate) fn in_control_of(path: &Path, state_dir: &Path) -> anyhow::Result<ServiceUser> {
        if !geteuid().is_root() {
            return Ok(ServiceUser::Current);
        }
        let owners = path_owners(path)?;
        if let Ok(service @ ServiceUser::Other { uid, .. }) = ServiceUser::of(state_dir) {
            // In a sticky directory, nobody can replace another user's file.
            let is_shared = |step: &Path| {
                step.metadata().is_ok_and(|found| {
                    found.is_dir() && found.mode() & 0o022 != 0 && found.mode() & 0o1000 == 0
                })
            };
            if owners.contains(&uid.as_raw())
                || path.ancestors().any(is_shared)
                || path.canonicalize()?.ancestors().any(is_shared)
            {
                return Ok(service);
            }
        }
        ensure!(owners.len() <= 1, "several users control it; run this as the service's user");
        let Some(uid) = owners.first().copied().map(Uid::from_raw) else {
            return Ok(ServiceUser::Current);
        };
        let user = User::from_uid(uid).ok().flatten();
        let gid = user.map_or(Gid::from_raw(NO_GROUP), |user| user.gid);
        Ok(ServiceUser::Other { uid, gid, state_dir: state_dir.to_owned() })
    }

    /// Makes this process that user, with the groups that systemd gives it. There is no way back.
    pub(crate) fn enter(&self) -> anyhow::Result<()> {
        let ServiceUser::Other { uid, gid, ref state_dir } = *self else { return Ok(()) };
        private_directory::open_way(state_dir, uid)?;
        let name = User::from_uid(uid).ok().flatten().and_then(|user| CString::new(user.name).ok());
        let groups = name.and_then(|name| getgrouplist(&name, gid).ok()).unwrap_or_default();
        setgroups(&groups)
            .and_then(|()| setresgid(gid, gid, gid))
            .and_then(|()| setresuid(uid, uid, uid))
            .with_context(|| format!("cannot become the service's user (uid {uid})"))?;
        // A change of user resets the flag that keeps that user from tracing this process.
        Ok(process::no_core_dumps()?)
    }

    /// Runs `work` as that user, in a child process if it is another user, and returns its result.
    /// The service may have chosen that result: root must check it before it writes it to a file.
    ///
    /// The child lacks the pages of this process's keys. So `work` can capture nothing, and gets
    /// only `input`, whose type cannot lead to those pages.
    pub(crate) fn run<I: ChildInput, T: Serialize + DeserializeOwned>(
        &self,
        input: I,
        work: fn(I) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        if *self == ServiceUser::Current {
            return work(input);
        }
        let threads = std::fs::read_dir("/proc/self/task").context("cannot read /proc")?.count();
        ensure!(threads == 1, "this program has threads; run it as the service's user");
        let (reader, writer) = io::pipe()?;
        // The child would print buffered output again. A closed output is no reason to stop.
        let _ = io::stdout().flush();
        // SAFETY: this process has one thread, as checked above, so the child inherits no lock that
        // another thread holds, and may call any function.
        let ForkResult::Parent { child } = unsafe { fork() }? else {
            drop(reader);
            let result = self.enter().and_then(|()| work(input)).map_err(|error| error.to_string());
            std::process::exit(serde_json::to_writer(writer, &result).is_err().into());
        };
        drop(writer);
        let answer: serde_json::Result<Result<T, String>> =
            serde_json::from_reader(io::BufReader::new(reader.take(CHILD_ANSWER_BYTES_MAX)));
        let end = waitpid(child, None);
        match answer {
            Ok(result) => result.map_err(anyhow::Error::msg),
            Err(_) => bail!("the command's child process has ended early: {:?}", end?),
        }
    }
}

/// Returns the users, other than root, who own `path` or a directory or link on the way to it.
pub(crate) fn path_owners(path: &Path) -> anyhow::Result<BTreeSet<u32>> {
    let mut owners = BTreeSet::new();
    let mut links = BTreeSet::new();
    let mut pending = vec![std::path::absolute(path)?];
    while let Some(path) = pending.pop() {
        // With a trailing slash, `symlink_metadata` would follow the last link.
        for step in path.components().as_path().ancestors() {
            let found = step.symlink_metadata().with_context(|| step.display().to_string())?;
            owners.insert(found.uid());
            if found.is_symlink() && links.insert(step.to_owned()) {
                ensure!(links.len() <= PATH_LINKS_MAX, "{}: too many links", path.display());
                pending.push(step.with_file_name(step.read_link()?));
            }
        }
    }
    owners.remove(&0);
    Ok(owners)
}
