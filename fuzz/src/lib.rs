//! The entry points of the fuzz targets `cells` and `link`, which need only the public items of
//! their crates. `fuzz_targets/` calls them, and unit tests replay their corpora. Each entry point
//! panics when an invariant is broken.

mod cells;
mod link;

pub use self::cells::{Milestone, cells};
pub use self::link::link;
