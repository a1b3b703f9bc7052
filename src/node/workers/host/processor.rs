//! The processor quota, and the time for which it has stopped this process. Reads the files of the control groups, so only
//! Linux has these figures. The background and monitor threads read them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::control_groups::{GroupFolders, group_folders};
use super::kernel_files::read_text;

/// A quota with a short period stops the process often, but briefly. A wait for a larger batch would cost more than such stops.
const LONG_STOP_MIN: Duration = Duration::from_millis(5);

/// The files that count the stops of this process's control groups.
#[derive(Debug, Default)]
pub struct QuotaFiles {
    /// `cpu.stat` of each group. It counts only the stops by that group's quota, and a container sees no group above its own.
    of_groups: Vec<PathBuf>,
    /// `cpu.stat.local` of the innermost group with the controller. It counts the stops by all quotas, from Linux 6.6 on.
    local: Option<PathBuf>,
}

impl QuotaFiles {
    pub fn find() -> QuotaFiles {
        QuotaFiles::in_folders(&group_folders("cpu", &read))
    }

    fn in_folders(folders: &[PathBuf]) -> QuotaFiles {
        let files = |name: &'static str| folders.iter().map(move |folder| folder.join(name));
        QuotaFiles {
            of_groups: files("cpu.stat").filter(|file| file.exists()).collect(),
            local: files("cpu.stat.local").find(|file| locally_throttled(file).is_some()),
        }
    }

    /// The sum since the groups were made. `None`: no visible group has had a quota, and no other quota has stopped the process.
    pub fn throttled(&self) -> Option<Duration> {
        let local = self.local.as_deref().and_then(locally_throttled).filter(|time| !time.is_zero());
        local.or_else(|| {
            let times = self.of_groups.iter().filter_map(|file| throttled_in(&read(file)?));
            times.reduce(Duration::saturating_add)
        })
    }
}

fn locally_throttled(file: &Path) -> Option<Duration> {
    figure_in(&read(file)?, "throttled_usec ").map(Duration::from_micros)
}

/// Follows the smallest quota of this process's control groups, also when the process moves to another group.
#[derive(Debug, Default)]
pub struct ProcessorQuota {
    folders: GroupFolders,
    /// The file `cpu.stat` of the group with that quota.
    stat_file: Option<PathBuf>,
    /// The totals in that file at the last reading.
    throttled: Option<Throttling>,
}

impl ProcessorQuota {
    /// `None`: no group has a quota.
    pub fn read_millicores(&mut self) -> Option<u32> {
        let folders = self.folders.current("cpu", &read);
        let smallest =
            folders.iter().filter_map(|folder| Some((millicores_in(|file| read(&folder.join(file)))?, folder))).min();
        let stat_file = smallest.map(|(_, folder)| folder.join("cpu.stat"));
        if stat_file != self.stat_file {
            self.stat_file = stat_file;
            self.throttled = None;
        }
        smallest.map(|(millicores, _)| millicores)
    }

    /// The time for which the quota has stopped its group since the last call, if these stops were long. Without a quota, this
    /// method reads no file.
    pub fn read_long_stops(&mut self) -> Option<Duration> {
        let totals = Throttling::parse(&read(self.stat_file.as_ref()?)?)?;
        totals.long_stops_since(self.throttled.replace(totals)?)
    }
}

/// The running totals of a group's stops.
#[derive(Clone, Copy, Debug)]
struct Throttling {
    stops: u64,
    time: Duration,
}

impl Throttling {
    fn parse(text: &str) -> Option<Throttling> {
        Some(Throttling { stops: figure_in(text, "nr_throttled ")?, time: throttled_in(text)? })
    }

    fn long_stops_since(self, earlier: Throttling) -> Option<Duration> {
        let stops = u32::try_from(self.stops.checked_sub(earlier.stops)?).ok()?;
        self.time.checked_sub(earlier.time).filter(|time| *time >= LONG_STOP_MIN * stops.max(1))
    }
}

fn figure_in(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

fn read(path: &Path) -> Option<String> {
    read_text(path).ok()
}

/// A group without a quota has `max` in version 2 of control groups, and -1 in version 1.
fn millicores_in(read: impl Fn(&str) -> Option<String>) -> Option<u32> {
    let text = read("cpu.max").or_else(|| Some(read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?))?;
    let mut numbers = text.split_ascii_whitespace().map_while(|word| word.parse::<u64>().ok());
    let quota_us = numbers.next()?;
    let period_us = numbers.next()?;
    u32::try_from(quota_us.saturating_mul(1000).checked_div(period_us)?).ok()
}

/// Version 1 of control groups counts nanoseconds, and version 2 microseconds.
fn throttled_in(text: &str) -> Option<Duration> {
    let figure = |name| figure_in(text, name);
    figure("nr_periods ").filter(|periods| *periods > 0)?;
    figure("throttled_usec ").map(Duration::from_micros).or(figure("throttled_time ").map(Duration::from_nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_is_read_in_both_versions() {
        let of = |files: &[(&str, &str)]| {
            millicores_in(|wanted| files.iter().find(|(name, _)| *name == wanted).map(|(_, text)| format!("{text}\n")))
        };
        assert_eq!(of(&[("cpu.max", "10000 50000")]), Some(200));
        assert_eq!(of(&[("cpu.max", "max 100000")]), None);
        assert_eq!(of(&[("cpu.cfs_quota_us", "150000"), ("cpu.cfs_period_us", "100000")]), Some(1500));
        assert_eq!(of(&[("cpu.cfs_quota_us", "-1"), ("cpu.cfs_period_us", "100000")]), None);
    }

    #[test]
    fn only_long_stops_are_reported() {
        let totals = |stops: u64, ms: u64| {
            Throttling::parse(&format!("nr_periods 99\nnr_throttled {stops}\nthrottled_usec {}\n", ms * 1000)).unwrap()
        };
        assert_eq!(totals(12, 560).long_stops_since(totals(10, 500)), Some(Duration::from_millis(60)));
        assert_eq!(totals(40, 560).long_stops_since(totals(10, 500)), None);
        assert_eq!(totals(1, 60).long_stops_since(totals(10, 500)), None, "the group is new");
    }

    #[test]
    fn both_versions_are_read_and_a_group_without_a_quota_has_no_figure() {
        let time = Some(Duration::from_millis(7));
        assert_eq!(throttled_in("nr_periods 9\nnr_throttled 1\nthrottled_time 7000000\n"), time);
        assert_eq!(throttled_in("usage_usec 5\nnr_periods 9\nnr_throttled 1\nthrottled_usec 7000\n"), time);
        assert_eq!(throttled_in("nr_periods 0\nnr_throttled 0\nthrottled_time 0\n"), None);
        assert_eq!(throttled_in("usage_usec 5\n"), None);
    }

    #[test]
    fn the_stops_by_a_quota_above_the_container_count_once() {
        let container = tempfile::tempdir().unwrap();
        let folders = [container.path().join("service"), container.path().to_path_buf()];
        std::fs::create_dir(&folders[0]).unwrap();
        let throttled_ms_with = |file: &str, text: &str| {
            std::fs::write(container.path().join(file), text).unwrap();
            QuotaFiles::in_folders(&folders).throttled().map(|time| time.as_millis())
        };
        assert_eq!(throttled_ms_with("cpu.stat.local", "throttled_usec 0\n"), None);
        assert_eq!(throttled_ms_with("cpu.stat", "nr_periods 9\nthrottled_usec 2000\n"), Some(2));
        assert_eq!(throttled_ms_with("cpu.stat.local", "throttled_usec 7000\n"), Some(7));
        assert_eq!(throttled_ms_with("service/cpu.stat.local", ""), Some(7), "this group lacks the controller");
        assert_eq!(throttled_ms_with("service/cpu.stat.local", "throttled_usec 5000\n"), Some(5));
    }
}
