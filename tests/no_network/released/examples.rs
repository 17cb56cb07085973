//! The examples of each release compile as they were. `scripts/list-items` copies them and adds
//! their lines here. A copy lacks only the line `#[global_allocator]`, of which a program can have
//! one. The copies are never edited, and nothing calls them.

#![allow(warnings, reason = "the copies are not called, and later lints do not apply to them")]

#[path = "examples/0.3.0/embed_axum.rs"]
mod embed_axum_0_3_0;
#[path = "examples/0.4.0/embed_axum.rs"]
mod embed_axum_0_4_0;
#[path = "examples/17311ff/embed_axum.rs"]
mod embed_axum_17311ff;
#[path = "examples/23b8155/embed_axum.rs"]
mod embed_axum_23b8155;
#[path = "examples/9a7d4dd/embed_axum.rs"]
mod embed_axum_9a7d4dd;
#[path = "examples/ac3aea46/embed_axum.rs"]
mod embed_axum_ac3aea46;
#[path = "examples/0.4.0/embed_cluster.rs"]
mod embed_cluster_0_4_0;
#[path = "examples/0.3.0/embed_gate.rs"]
mod embed_gate_0_3_0;
#[path = "examples/0.4.0/embed_gate.rs"]
mod embed_gate_0_4_0;
#[path = "examples/ac3aea46/embed_gate.rs"]
mod embed_gate_ac3aea46;
#[path = "examples/0.3.0/embed_hello.rs"]
mod embed_hello_0_3_0;
#[path = "examples/0.4.0/embed_hello.rs"]
mod embed_hello_0_4_0;
#[path = "examples/17311ff/embed_hello.rs"]
mod embed_hello_17311ff;
#[path = "examples/9a7d4dd/embed_hello.rs"]
mod embed_hello_9a7d4dd;
#[path = "examples/ac3aea46/embed_hello.rs"]
mod embed_hello_ac3aea46;
