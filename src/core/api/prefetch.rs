//! A hint to the processor to load memory that the program will read soon.
//!
//! Only this module of the crate uses `unsafe`. It becomes unnecessary when the standard library's own hint
//! (`std::hint::prefetch_read`) is stable. A program can notice a prefetch only by the time that it saves.

/// Most processors load this many bytes into their cache at once.
pub const CACHE_LINE_BYTES: usize = 64;

/// Whether [`prefetch`] does anything on this platform.
pub const IS_KNOWN: bool = cfg!(target_arch = "x86_64");

/// Loads the `bytes` from `address` on into the cache, without waiting for them. Any address is allowed. If `address` is in
/// the middle of a cache line, the last line may be left out. On a platform without a known instruction, this function
/// does nothing.
#[inline]
pub fn prefetch<T>(address: *const T, bytes: usize) {
    for offset in (0..bytes).step_by(CACHE_LINE_BYTES) {
        prefetch_line(address.cast::<u8>().wrapping_add(offset));
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
#[allow(unsafe_code)]
fn prefetch_line(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: a hint faults at no address and changes nothing that a program can see.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn prefetch_line(_: *const u8) {}
