//! A directory in which the binary runs, with its configuration and its state.

use std::fmt::Display;
use std::fs::{DirBuilder, Metadata, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::Context as _;

use crate::{Answer, or_panic};

/// A directory that only its owner can use. It is removed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Place(Arc<tempfile::TempDir>);

/// A command's arguments: a list, or a line that is split at its spaces.
pub trait Words {
    /// Returns the arguments.
    fn words(&self) -> Vec<&str>;
}

impl Default for Place {
    fn default() -> Place {
        Place::new()
    }
}

impl Place {
    /// Makes an empty one.
    pub fn new() -> Place {
        Place::below(&std::env::temp_dir())
    }

    /// Makes an empty one in `parent`.
    pub fn below(parent: &Path) -> Place {
        Place(Arc::new(rustbalance_lab::private_dir_in(parent)))
    }

    /// Returns a path in it.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a path in it as a string, for an argument or a configuration.
    pub fn name(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    /// Writes a file, and makes its directories. Returns its path.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        on_file(path.parent().expect("a place has a parent"), |path| std::fs::create_dir_all(path));
        write(&path, contents);
        path
    }

    /// Returns the text of a file.
    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        read(self.path(name))
    }

    /// As [`Place::write`], but only the owner can use the file and its new directories.
    pub fn write_private(&self, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
        self.directory(name.rsplit_once('/').map_or("", |(directory, _)| directory));
        let path = self.write(name, contents);
        self.set_mode(name, 0o600);
        path
    }

    /// Makes a directory that only the owner can use, unless it exists.
    #[track_caller]
    pub fn directory(&self, name: &str) {
        self.on(name, |path| DirBuilder::new().recursive(true).mode(0o700).create(path));
    }

    /// Makes a symbolic link to `target`.
    #[track_caller]
    pub fn link(&self, target: impl AsRef<Path>, name: &str) {
        self.on(name, |path| std::os::unix::fs::symlink(target, path));
    }

    /// Removes a file, a link, or a whole directory.
    #[track_caller]
    pub fn remove(&self, name: &str) {
        self.on(name, |path| std::fs::remove_file(path).or_else(|_| std::fs::remove_dir_all(path)));
    }

    /// Returns whether a file exists.
    pub fn has(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    /// Returns the contents of a file.
    #[track_caller]
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        self.on(name, |path| std::fs::read(path))
    }

    /// Returns the metadata of a file, or of a link's target.
    #[track_caller]
    pub fn metadata(&self, name: &str) -> Metadata {
        self.on(name, Path::metadata)
    }

    /// Returns the permissions of a file or directory.
    #[track_caller]
    pub fn mode(&self, name: &str) -> u32 {
        self.metadata(name).permissions().mode() & 0o7777
    }

    /// Sets the permissions of a file or directory.
    #[track_caller]
    pub fn set_mode(&self, name: &str, mode: u32) {
        self.on(name, |path| std::fs::set_permissions(path, Permissions::from_mode(mode)));
    }

    /// Writes `rustbalance.toml`, from a [`Config`](crate::Config) or a text. Returns its path.
    pub fn configure(&self, config: impl Display) -> PathBuf {
        self.write("rustbalance.toml", config.to_string())
    }

    /// Returns a command of the binary that runs here.
    pub fn command(&self, arguments: impl Words) -> Command {
        let mut command = Command::new(crate::binary());
        self.enter(&mut command).args(arguments.words());
        command
    }

    /// Has a command run here, with this as its home and without input.
    pub fn enter<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command.current_dir(self.0.path()).env("HOME", self.0.path()).stdin(Stdio::null());
        command.env_remove("XDG_STATE_HOME").env_remove("RUSTBALANCE_LOG")
    }

    /// Runs the binary to its end.
    #[track_caller]
    pub fn rustbalance(&self, arguments: impl Words) -> Answer {
        Answer::of(&mut self.command(arguments))
    }

    /// As [`Place::rustbalance`], with `--config rustbalance.toml`.
    #[track_caller]
    pub fn run(&self, arguments: impl Words) -> Answer {
        Answer::of(self.command(arguments).args(["--config", "rustbalance.toml"]))
    }

    /// Runs a script that has to succeed, in which `$0` is the binary. Returns its output.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        Answer::of(self.enter(Command::new("sh").args(["-ec", script, crate::binary()]))).ok()
    }

    /// Makes a master key, and returns its address.
    #[track_caller]
    pub fn new_key(&self, name: &str) -> String {
        self.rustbalance(["key", "new", name]).ok().trim().to_owned()
    }

    #[track_caller]
    fn on<T>(&self, name: &str, act: impl FnOnce(&Path) -> std::io::Result<T>) -> T {
        on_file(&self.path(name), act)
    }
}

impl Words for str {
    fn words(&self) -> Vec<&str> {
        self.split_whitespace().collect()
    }
}

impl Words for String {
    fn words(&self) -> Vec<&str> {
        self.as_str().words()
    }
}

impl<S: AsRef<str>> Words for [S] {
    fn words(&self) -> Vec<&str> {
        self.iter().map(AsRef::as_ref).collect()
    }
}

impl<S: AsRef<str>, const N: usize> Words for [S; N] {
    fn words(&self) -> Vec<&str> {
        self.as_slice().words()
    }
}

impl<S: AsRef<str>> Words for Vec<S> {
    fn words(&self) -> Vec<&str> {
        self.as_slice().words()
    }
}

impl<W: Words + ?Sized> Words for &W {
    fn words(&self) -> Vec<&str> {
        (**self).words()
    }
}

/// Returns the text of a file.
#[track_caller]
pub fn read(path: impl AsRef<Path>) -> String {
    on_file(path.as_ref(), |path| std::fs::read_to_string(path))
}

/// Writes a file.
#[track_caller]
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) {
    on_file(path.as_ref(), |path| std::fs::write(path, contents));
}

#[track_caller]
fn on_file<T>(path: &Path, act: impl FnOnce(&Path) -> std::io::Result<T>) -> T {
    or_panic(act(path).with_context(|| path.display().to_string()))
}
