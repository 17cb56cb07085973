//! A torrc, and the configuration that is made of it.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_cli::fuzzing::torrc(data);
});
