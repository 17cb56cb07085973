//! What a C tor daemon writes to its control port.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_ctor::fuzzing::control_reply(data);
});
