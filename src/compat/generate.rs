//! Re-exports that keep the paths of earlier releases under `rustbalance::generate` working.

pub use rustbalance_config::generate::{
    GenerateError, GenerateRequest, Generated, HaproxyError, generate,
};
