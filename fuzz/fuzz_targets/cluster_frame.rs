//! Frames between the nodes of a cluster, and the texts that travel in frames.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_cluster::fuzzing::cluster_frame(data);
    rustbalance_onion::fuzzing::referral(data);
    rustbalance_onion::fuzzing::point_text(data);
});
