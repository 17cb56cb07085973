//! The library, as a program calls it, and the tests of the binary that need a crate of ours.

mod released;
mod running;
