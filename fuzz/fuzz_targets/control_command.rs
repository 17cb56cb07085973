//! What a controller writes to our control port.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    rustbalance_torcontrol::fuzzing::control_command(data);
});
