//! The plaintext of an INTRODUCE2, with its extensions.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_onion::fuzzing::introduction(data);
});
