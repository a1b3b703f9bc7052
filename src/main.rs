//! The program `raftkv`. Its code is in the crate `raftkv-cli`. This file adds the allocator, the commit, and the settings of the process.

#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod name_services;

use std::ffi::{c_int, c_long};
use std::process::ExitCode;
use std::sync::OnceLock;

use raftkv::cli::PurgeMode;

/// Requests are allocated on one thread and freed on another. With mimalloc, writes need 0.86 to 0.9 times the
/// processor time of glibc's allocator, and reads 0.75 to 1.0 times. But a node under that load has 113 MB resident
/// instead of 75 MB. mimalloc asks for huge pages; `main` turns them off.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The first access to a huge page clears 2 MiB. On a virtual machine, this stalls the thread for milliseconds.
    // Without huge pages, the p99 of 64 writing clients falls to 0.59 times. An error only means that the kernel has no
    // huge pages.
    #[cfg(target_os = "linux")]
    if rustix::thread::transparent_huge_pages_are_disabled() != Ok(true)
        && rustix::thread::disable_transparent_huge_pages(true).is_ok()
    {
        raftkv::cli::allow_huge_pages_in_commands();
    }
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    name_services::use_built_in_name_services();
    raftkv::cli::set_allocator_purge(purge_allocator);
    raftkv::cli::set_allocator_mode_switch(set_purge_mode);
    raftkv::cli::main(std::env::args_os(), raftkv_git_hash::commit!())
}

/// Returns the empty pages of all threads to the system.
#[allow(unsafe_code)]
fn purge_allocator() {
    // SAFETY: The declaration is that of <mimalloc.h>, and any thread may call the function at any time.
    unsafe extern "C" {
        safe fn mi_collect(force: bool);
    }
    mi_collect(true);
}

#[allow(unsafe_code)]
fn set_purge_mode(mode: PurgeMode) {
    /// `mi_option_purge_delay`, in versions 2 and 3.
    const PURGE_DELAY: c_int = 15;
    /// Without any delay, the faults of reused pages would cost a flood of large values 1.7 times the processor time.
    const PROMPT_DELAY_MS: c_long = 20;
    static USUAL_DELAY_MS: OnceLock<c_long> = OnceLock::new();
    // SAFETY: The declarations are those of <mimalloc.h>. The option is one word, and other threads may see either value.
    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
        safe fn mi_option_set(option: c_int, value: c_long);
    }
    let usual_ms = *USUAL_DELAY_MS.get_or_init(|| mi_option_get(PURGE_DELAY));
    mi_option_set(PURGE_DELAY, if mode == PurgeMode::Prompt { PROMPT_DELAY_MS } else { usual_ms });
}
