//! Any cells of relays and clients, into a circuit engine whose caller does anything.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_fuzz::cells(data);
});
