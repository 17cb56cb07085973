//! The examples of the last release, and the calls that its manual shows, compile as they were. A
//! copy lacks only the line `#[global_allocator]`, of which a program can have one. The copies are
//! replaced at each release, and nothing calls them.

#![allow(warnings, reason = "the copies are not called, and later lints do not apply to them")]

mod embed_axum;
mod embed_cluster;
mod embed_gate;
mod embed_hello;
mod manual;
