//! The library, as a program calls it, and the tests of the binary that need a crate of ours.

mod added;
mod beside;
mod directory;
mod released;
mod running;
mod vault;

use rustbalance::{Error, FullConfig, Launch, Running};

/// Writes the configuration, and starts the library with it.
fn launch(place: &kit::Place, config: kit::Config) -> Result<Running, Error> {
    let config = FullConfig::load(&place.configure(config.instances(1)));
    Launch::new_full(config.expect("the file is right")).spawn(drop)
}
