//! Makes libnghttp2 use mimalloc, the program's allocator. The library allocates four times for each call of gRPC, so
//! the speed of the allocator matters.
//!
//! These functions call mimalloc directly. Rust's allocator interface needs the size of each freed block, and C's
//! `free` does not pass it.

#![allow(unsafe_code)]
#![allow(unexpected_cfgs, reason = "cargo-fuzz sets `fuzzing`")]

use std::ffi::c_void;
use std::ptr;

use libmimalloc_sys::{mi_free, mi_malloc, mi_realloc, mi_zalloc};
use libnghttp2_sys::nghttp2_mem;

/// Returns `None` in a build for fuzzing. The library then uses the system's allocator, which the address sanitizer
/// checks.
pub fn functions() -> Option<nghttp2_mem> {
    cfg!(not(fuzzing)).then_some(nghttp2_mem {
        mem_user_data: ptr::null_mut(),
        malloc: Some(malloc),
        free: Some(free),
        calloc: Some(calloc),
        realloc: Some(realloc),
    })
}

unsafe extern "C" fn malloc(bytes: usize, _: *mut c_void) -> *mut c_void {
    // SAFETY: any size is valid.
    unsafe { mi_malloc(bytes) }
}

unsafe extern "C" fn calloc(count: usize, bytes: usize, _: *mut c_void) -> *mut c_void {
    // SAFETY: any size is valid. After an overflow, the allocation fails.
    unsafe { mi_zalloc(count.saturating_mul(bytes)) }
}

unsafe extern "C" fn realloc(block: *mut c_void, bytes: usize, _: *mut c_void) -> *mut c_void {
    // SAFETY: the library passes null, or a live block from these functions.
    unsafe { mi_realloc(block, bytes) }
}

unsafe extern "C" fn free(block: *mut c_void, _: *mut c_void) {
    // SAFETY: the library passes null, or a live block from these functions.
    unsafe { mi_free(block) }
}
