//! A backend's answer to an HTTP health check.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_proxy::fuzzing::health_answer(data);
});
