//! The program `raftkv`. Its code is in the crate `raftkv-cli`. This file adds the allocator and the commit.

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
    raftkv::cli::main(std::env::args_os(), raftkv_commit::commit!())
}
