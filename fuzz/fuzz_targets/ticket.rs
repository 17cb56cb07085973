//! Tickets of a cluster: their text, and their contents with a valid signature.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_cluster::fuzzing::ticket(data);
});
