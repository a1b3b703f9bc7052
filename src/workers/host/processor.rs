//! The time for which a processor quota has stopped this process. Reads the files of the control groups, so only Linux has
//! this figure. The background thread reads it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::memory::group_folders;

/// The files `cpu.stat` of this process's control groups, and of the groups above them.
#[derive(Debug, Default)]
pub struct QuotaFiles(Vec<PathBuf>);

impl QuotaFiles {
    pub fn find() -> QuotaFiles {
        let folders = group_folders("cpu", &|path| fs::read_to_string(path).ok());
        QuotaFiles(folders.into_iter().map(|folder| folder.join("cpu.stat")).filter(|file| file.exists()).collect())
    }

    /// The sum since the groups were made. `None`: no group has had a quota.
    pub fn throttled(&self) -> Option<Duration> {
        let times = self.0.iter().filter_map(|file| throttled_in(&fs::read_to_string(file).ok()?));
        times.reduce(Duration::saturating_add)
    }
}

/// Version 1 of control groups counts nanoseconds, and version 2 microseconds.
fn throttled_in(text: &str) -> Option<Duration> {
    let figure = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
    figure("nr_periods ").filter(|periods| *periods > 0)?;
    figure("throttled_usec ").map(Duration::from_micros).or(figure("throttled_time ").map(Duration::from_nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_read_and_a_group_without_a_quota_has_no_figure() {
        let time = Some(Duration::from_millis(7));
        assert_eq!(throttled_in("nr_periods 9\nnr_throttled 1\nthrottled_time 7000000\n"), time);
        assert_eq!(throttled_in("usage_usec 5\nnr_periods 9\nnr_throttled 1\nthrottled_usec 7000\n"), time);
        assert_eq!(throttled_in("nr_periods 0\nnr_throttled 0\nthrottled_time 0\n"), None);
        assert_eq!(throttled_in("usage_usec 5\n"), None);
    }
}
