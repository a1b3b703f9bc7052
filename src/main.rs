//! The program `raftkv`. Its code is in the crate `raftkv-cli`. This file adds the allocator, the commit, and the settings of the process.

#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
mod name_services;

use std::process::ExitCode;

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
