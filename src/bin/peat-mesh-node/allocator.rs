//! The allocator of the program, and of the nodes of the bench. The library leaves that choice to its user.
//!
//! mimalloc needs less CPU than glibc, and reuses what one thread has freed for the others. It asks the kernel for the size of a page,
//! so one build for ARM64 runs with pages of 4, 16 and 64 KiB.

use std::ffi::c_long;

use mimalloc::MiMalloc;
use mimalloc::sys::{
    mi_option_arena_purge_immediate_size, mi_option_page_full_retain, mi_option_purge_delay,
};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// How long freed memory stays with the process, in milliseconds. With the default of a second, the peaks of large documents
/// add up towards the memory limit of a pod.
const PURGE_DELAY_MS: c_long = 10;
/// Larger blocks go back to the kernel at once, in KiB. Otherwise, a growing list would keep each of its earlier copies.
const PURGE_AT_ONCE_KIB: c_long = 1024;
/// How many full pages of each size a thread keeps for itself, instead of leaving them to all threads. With the default of 2, a
/// hub needs about 4 MB more after a crash.
const FULL_PAGES_COUNT: c_long = 0;

/// Must be called before the first thread starts.
pub(crate) fn configure() {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    mimalloc::option_set(mi_option_arena_purge_immediate_size, PURGE_AT_ONCE_KIB);
    mimalloc::option_set(mi_option_page_full_retain, FULL_PAGES_COUNT);
}
