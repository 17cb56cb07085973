//! Descriptors of a hostile author, with valid signatures.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_onion::fuzzing::descriptor(data);
});
