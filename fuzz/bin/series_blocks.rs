//! Directories and statistics of series blocks from libFuzzer, within the memory that is stated for pages.

#![no_main]

#[global_allocator]
static ALLOCATOR: meridian_fuzz::CountingAllocator = meridian_fuzz::CountingAllocator;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    meridian_engine::arbitrary::series_blocks_arbitrary(bytes);
    meridian_fuzz::check_bound();
});
