//! Files of master keys, of credentials and of clients' keys.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_vault::fuzzing::key_file(data);
});
