//! A directory in which the binary runs, with its configuration and its state.

use std::fmt::Display;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use crate::Answer;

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
        std::fs::create_dir_all(path.parent().expect("it is below the place")).expect("it is ours");
        write(&path, contents);
        path
    }

    /// Returns the text of a file.
    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        read(self.path(name))
    }

    /// Sets the permissions of a file or directory.
    #[track_caller]
    pub fn set_mode(&self, name: &str, mode: u32) {
        let mode = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(self.path(name), mode).expect("the file is ours");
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
    match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) => panic!("{}: {error}", path.as_ref().display()),
    }
}

/// Writes a file.
#[track_caller]
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) {
    if let Err(error) = std::fs::write(&path, contents) {
        panic!("{}: {error}", path.as_ref().display());
    }
}
