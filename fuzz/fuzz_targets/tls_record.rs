//! TLS 1.3 records of a relay, authentic or not, in any cutting.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_link::fuzzing::tls_record(data);
});
