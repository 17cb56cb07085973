//! Any bytes of a relay and of arti, and any cells of engines, into a link's multiplexer.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_fuzz::link(data);
});
