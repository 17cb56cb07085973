//! Crowds on one link: the engine's order beside equal shares, with the same visitors. Each test
//! prints its figures.
//!
//! Visitors come at random times, at a multiple of the rate that the link can serve, for 150 s.
//! Those of the second minute count, so none of them gains from the crowd's start or end.
//! `RUSTBALANCE_TEST_SEED` gives other visitors, and `RUSTBALANCE_TEST_MBIT` another link.

mod tests;
mod world;
