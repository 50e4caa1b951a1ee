//! Arbitrary bytes as what the strong databases read from members and from the disk. The body says what must hold.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| harness::fuzzing::strong(data));
