//! The target for libFuzzer. `jepsen/fuzz/run` builds and runs it.
#![no_main]
#![expect(unsafe_code, reason = "libFuzzer calls a C function")]

/// A panic aborts the process, which libFuzzer reports.
#[unsafe(export_name = "LLVMFuzzerTestOneInput")]
unsafe extern "C" fn receive(frame: *const u8, bytes: usize) -> i32 {
    // SAFETY: libFuzzer passes a buffer of that length, also for an empty input.
    jepsen_fuzz::receive(unsafe { std::slice::from_raw_parts(frame, bytes) });
    0
}
