//! The names that the service gives to its backups: `CLUSTER-ID-TIME-rREVISION.backup`, for example
//! `raftkv-1f3a9c2e-20261221T130903Z-r4711.backup`. In a listing, the backups of each cluster stand in the order of their
//! times.
//!
//! The id tells clusters of the same name apart. Without it, the backups of a new and empty cluster would replace those of
//! the cluster that was lost.

use std::io;
use std::path::{Path, PathBuf};

use raftkv_base::ClusterId;

use crate::download::Download;

const ENDING: &str = ".backup";
const ENCRYPTED_ENDING: &str = ".backup.encrypted";

/// The prefix that the names of all backups of one cluster share.
pub fn series(download: &Download) -> String {
    series_of(&download.head().cluster_name, download.cluster)
}

fn series_of(cluster_name: &str, id: ClusterId) -> String {
    // A name that begins with `-` would look like an option, and one that begins with `.` would be hidden.
    let plain = |(at, c): (usize, char)| {
        let is_plain = c.is_ascii_alphanumeric() || (at > 0 && matches!(c, '-' | '.'));
        if is_plain { c } else { '_' }
    };
    format!("{}-{:08x}", cluster_name.chars().enumerate().map(plain).collect::<String>(), id.0 >> 96)
}

pub fn name(series: &str, download: &Download, is_encrypted: bool) -> String {
    let ending = if is_encrypted { ENCRYPTED_ENDING } else { ENDING };
    format!("{series}-{}-r{}{ending}", time(download.head().taken_ms), download.revision())
}

/// The parts of such a name: the series, the time and the revision. `None`: the service has not made this file.
pub fn parts(name: &str) -> Option<(&str, &str, u64)> {
    let name = name.strip_suffix(ENCRYPTED_ENDING).or_else(|| name.strip_suffix(ENDING))?;
    let (rest, revision) = name.rsplit_once("-r")?;
    let (series, taken) = rest.rsplit_once('-')?;
    let is_time = taken.len() == time(0).len() && taken.ends_with('Z') && taken.as_bytes()[8] == b'T';
    is_time.then_some((series, taken, revision.parse().ok()?))
}

/// The files in `directory` that have the ending of a backup, also under a name that a person has chosen. They are sorted by name.
pub fn backups_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in directory.read_dir()? {
        let entry = entry?;
        if [ENDING, ENCRYPTED_ENDING].iter().any(|ending| entry.file_name().to_string_lossy().ends_with(ending)) {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// The backups of the series that are no longer wanted. Never returns `new`.
///
/// The revision counts before the time, because it never falls. A clock that was ahead for a day has given late times to some
/// backups. They must not push out newer backups.
pub fn outdated(names: Vec<String>, series: &str, new: &str, keep: usize) -> Vec<String> {
    let age = |name: &str| {
        parts(name).filter(|(of, ..)| *of == series).map(|(_, time, revision)| (revision, time.to_string()))
    };
    let older = names.into_iter().filter(|name| name != new);
    let mut older: Vec<_> = older.filter_map(|name| Some((age(&name)?, name))).collect();
    older.sort();
    older.truncate((older.len() + 1).saturating_sub(keep));
    older.into_iter().map(|(_, name)| name).collect()
}

/// `20261221T130903Z`, from the Unix time in milliseconds. File names on some systems have no colons.
pub fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(jiff::Timestamp::MAX).strftime("%Y%m%dT%H%M%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_plain_and_gives_its_parts_back() {
        let id = ClusterId(0x1f3a_9c2e << 96 | 7);
        assert_eq!(time(951_782_400_999), "20000229T000000Z");
        assert_eq!(series_of("my-cluster.2", id), "my-cluster.2-1f3a9c2e");
        assert_eq!(series_of("-../a ü", id), "_.._a__-1f3a9c2e");
        assert_eq!(
            parts("a-r1-b-1f3a9c2e-20261221T130903Z-r4711.backup"),
            Some(("a-r1-b-1f3a9c2e", "20261221T130903Z", 4711))
        );
        assert!(parts("a-1f3a9c2e-20261221T130903Z-r4711.backup.encrypted").is_some());
        for other in
            ["a.backup", "a-r1.backup", "a-20261221-r1.backup", "a-20261221T130903Z-r1", "ü-20261221T13090ü-r1.backup"]
        {
            assert_eq!(parts(other), None, "{other}");
        }
    }

    #[test]
    fn only_the_oldest_backups_of_the_same_cluster_are_outdated() {
        let names = |times: &[&str]| -> Vec<String> {
            let of = |time: &&str| format!("a-1-202612{time}T000000Z-r7.backup");
            times.iter().map(of).chain(["notes".into(), "b-1-20200101T000000Z-r7.backup".into()]).collect()
        };
        let outdated = |keep, new: &str| outdated(names(&["03", "01", "02", "04"]), "a-1", &names(&[new])[0], keep);
        assert_eq!(outdated(2, "04"), names(&["01", "02"])[..2]);
        assert_eq!(outdated(4, "04"), Vec::<String>::new());
        assert_eq!(outdated(9, "04"), Vec::<String>::new());
        assert_eq!(outdated(1, "01"), names(&["02", "03", "04"])[..3], "the clock was set back");
    }

    #[test]
    fn a_backup_from_a_day_when_the_clock_was_ahead_is_as_old_as_its_revision() {
        let backups = [(2026, 7), (2036, 9), (2026, 10), (2026, 11)];
        let made = backups.map(|(year, revision)| format!("a-1-{year}1221T000000Z-r{revision}.backup"));
        assert_eq!(outdated(made.to_vec(), "a-1", &made[3], 2), made[..2]);
    }
}
