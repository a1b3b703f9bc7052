//! Waits until the end of the last turn no longer disturbs the disk. Two effects would otherwise stall the next system:
//!
//! - The file system frees the last turn's files with its next commit.
//! - A virtual machine with a balloon device returns freed memory to its host (*free page reporting*). After a large process
//!   has ended, that can stall the disk several times for 0.2 s. These stalls are no steal time.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// Linux reports free pages in passes, with pauses of 2 s between them.
const QUIET_MIN: Duration = Duration::from_secs(3);
/// Each pass reports at least a sixteenth of the free pages.
const ALL_PASSES: Duration = Duration::from_secs(32);
const STALL_MIN: Duration = Duration::from_millis(20);
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// A disk that still stalls after this time is slow by itself, and is measured as it is.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Gigabytes take many passes, and not each pass stalls the disk. So a quiet disk does not show that the last pass has ended.
pub fn wait_after_large_processes() {
    std::thread::sleep(ALL_PASSES);
}

pub fn wait(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()?;
    let file = tempfile::tempfile_in(directory)?;
    let waited = probe_until_quiet(|| {
        let begun = Instant::now();
        file.write_all_at(&[1], 0)?;
        file.sync_data()?;
        std::thread::sleep(PROBE_INTERVAL);
        Ok(begun.elapsed())
    })?;
    if waited >= WAIT_MAX {
        eprintln!("    the idle disk still stalls after {} s", WAIT_MAX.as_secs());
    }
    Ok(())
}

/// `probe` returns its own duration. Returns the duration of all probes.
fn probe_until_quiet(mut probe: impl FnMut() -> io::Result<Duration>) -> io::Result<Duration> {
    let mut waited = Duration::ZERO;
    let mut quiet_at = QUIET_MIN;
    while waited < quiet_at.min(WAIT_MAX) {
        let duration = probe()?;
        waited += duration;
        if duration >= STALL_MIN {
            quiet_at = waited + QUIET_MIN;
        }
    }
    Ok(waited)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A probe takes 10 ms, and a stalled probe 200 ms.
    fn waited_ms(is_stalled: impl Fn(u32) -> bool) -> u128 {
        let mut probes = (0..).map(|number| Duration::from_millis(if is_stalled(number) { 200 } else { 10 }));
        probe_until_quiet(|| Ok(probes.next().unwrap())).unwrap().as_millis()
    }

    #[test]
    fn each_stall_begins_the_wait_again_up_to_a_limit() {
        assert_eq!(waited_ms(|_| false), 3000);
        assert_eq!(waited_ms(|number| number == 200), 2000 + 200 + 3000);
        assert_eq!(waited_ms(|_| true), 30_000);
    }
}
