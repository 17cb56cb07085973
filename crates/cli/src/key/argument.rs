//! Recognizes a key that was given on the command line in place of its file. Any other error
//! message would print that argument, so `main` asks here before it prints or runs anything.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use rustbalance_vault::import::resembles_key;

/// The error message for such an argument.
pub(crate) const REFUSAL: &str = "an argument looks like a key: other users can read a key on the \
    command line, and the shell's history keeps it; give a file with the key, or to `key import` \
    give - and the key on standard input; if it is a file's name, write ./ before it";

/// Whether a key stands in place of a path, in the arguments of any subcommand.
pub(crate) fn is_among_paths(matches: &ArgMatches) -> bool {
    let paths_of = |id: &clap::Id| matches.try_get_many::<PathBuf>(id.as_str()).ok().flatten();
    matches.ids().filter_map(paths_of).flatten().any(|path| is_key(path))
        || matches.subcommand().is_some_and(|(_, matches)| is_among_paths(matches))
}

/// Whether clap's `error` quotes a key.
pub(crate) fn is_quoted_by(error: &clap::Error) -> bool {
    error.context().any(|(_, quoted)| is_key(Path::new(&quoted.to_string())))
}

/// A path can be valid base64 too. It counts as a path if it, or a directory in it, exists.
fn is_key(argument: &Path) -> bool {
    let exists = |path: &Path| path.file_name().is_some() && path.symlink_metadata().is_ok();
    resembles_key(argument.as_os_str().as_encoded_bytes()) && !argument.ancestors().any(exists)
}
