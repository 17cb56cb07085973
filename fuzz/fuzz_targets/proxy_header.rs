//! The PROXY header at the beginning of a connection.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_proxy::fuzzing::proxy_header(data);
});
