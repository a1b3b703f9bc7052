//! The resources that this process uses, for the standard metrics of Prometheus. Only Linux has the figures from `/proc`.

use std::fs;
use std::sync::OnceLock;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};

use super::kernel_files::read_text;
use super::memory::kibibytes;

/// Linux reports times in this unit on all current architectures, whatever the kernel's own tick is.
const TICK_MS: u64 = 10;
const DESCRIPTORS: &str = "/proc/self/fd";

/// Since Linux 6.2, the size of the folder is that count. A listing takes milliseconds with thousands of connections.
pub fn open_descriptors() -> Option<u64> {
    match fs::metadata(DESCRIPTORS).ok()?.len() {
        // The listing has a descriptor of its own.
        0 => Some((fs::read_dir(DESCRIPTORS).ok()?.count() as u64).saturating_sub(1)),
        count => Some(count),
    }
}

/// `u64::MAX` stands for no limit.
pub fn descriptors_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

pub fn virtual_bytes() -> Option<u64> {
    kibibytes(&read_text("/proc/self/status").ok()?, "VmSize:")
}

/// `u64::MAX` stands for no limit.
pub fn virtual_bytes_max() -> u64 {
    getrlimit(Resource::As).current.unwrap_or(u64::MAX)
}

/// The Unix time of the start. It is read once, because alerts take any change for a restart, and the kernel's boot time moves
/// when the clock is set.
pub fn start_time() -> Option<Duration> {
    static START: OnceLock<Option<Duration>> = OnceLock::new();
    let read = || start_time_in(&read_text("/proc/stat").ok()?, &read_text("/proc/self/stat").ok()?);
    *START.get_or_init(read)
}

/// The ticks since the boot are field 22 of the process. Field 2 is its name in parentheses, which may hold any character.
fn start_time_in(of_system: &str, of_process: &str) -> Option<Duration> {
    let boot_s = of_system.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    let (_, after_name) = of_process.rsplit_once(')')?;
    let ticks: u64 = after_name.split_whitespace().nth(22 - 3)?.parse().ok()?;
    Some(Duration::from_secs(boot_s) + Duration::from_millis(ticks * TICK_MS))
}

/// The received and the sent bytes of IP in the network namespace of this process. Linux does not count them for each process.
pub fn network_bytes() -> Option<(u64, u64)> {
    network_bytes_in(&read_text("/proc/self/net/netstat").ok()?)
}

/// Each group of figures has a line of names, and then a line of values.
fn network_bytes_in(text: &str) -> Option<(u64, u64)> {
    let mut lines = text.lines().filter(|line| line.starts_with("IpExt:"));
    let figures = lines.next()?.split(' ').zip(lines.next()?.split(' '));
    let value_of = |sought| figures.clone().find(|(name, _)| *name == sought)?.1.parse().ok();
    Some((value_of("InOctets")?, value_of("OutOctets")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_follows_a_name_with_spaces_and_parentheses() {
        let of_process = "7 (a) b (c) S 1 7 7 0 -1 4194304 90 0 0 0 3 1 0 0 20 0 9 0 250 8192 100";
        let start = start_time_in("cpu 1 2\nbtime 1000\n", of_process);
        assert_eq!(start, Some(Duration::from_millis(1_002_500)));
    }

    #[test]
    fn the_traffic_is_found_by_its_names() {
        let text = "TcpExt: InOctets\nTcpExt: 1\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 2 30 40\n";
        assert_eq!(network_bytes_in(text), Some((30, 40)));
    }
}
