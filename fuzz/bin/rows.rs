//! Rows of the wire and the log from libFuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(
    // Panics that Arrow raises and `decode_rows` catches are rejections; those that nobody catches still end the run.
    init: std::panic::set_hook(Box::new(|_| ())),
    |bytes: &[u8]| meridian_engine::arbitrary::rows_arbitrary(bytes)
);
