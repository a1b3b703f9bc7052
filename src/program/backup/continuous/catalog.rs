//! The names of the files of a continuous backup. Opens no file.
//!
//! ```text
//! NUMBER-CLUSTER-ID-TIME-cCHAIN-iINDEX.ENDING
//! 00000007-raftkv-1f3a9c2e-20261221T130903Z-c2-i4711.changes
//! ```
//!
//! The number counts all files of the directory, so no order depends on a clock. The time is only for people. A base includes
//! the log up to the index, and a file of changes begins after it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use raftkv_base::LogIndex;
use raftkv_clock::unix_ms;

use crate::error::ReadError;
use crate::names;
use crate::new_file::named;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartKind {
    /// `--every` has asked for this base, and `--keep` counts it.
    RegularBase,
    /// A gap or many changes have caused this base. If it counted, a burst of writes would push out the backups of many days.
    ExtraBase,
    Changes,
}

const ENDINGS: [(&str, PartKind); 3] =
    [("base", PartKind::RegularBase), ("extra-base", PartKind::ExtraBase), ("changes", PartKind::Changes)];

/// A file of a continuous backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPart {
    pub path: PathBuf,
    pub number: u64,
    /// The name of the cluster, and the first digits of its id.
    pub series: String,
    pub chain: u64,
    pub index: LogIndex,
    pub kind: PartKind,
}

impl BackupPart {
    /// `None`: the service has not made this file.
    pub fn parse(path: PathBuf) -> Option<BackupPart> {
        let (rest, ending) = path.file_name()?.to_str()?.rsplit_once('.')?;
        let (_, kind) = ENDINGS.into_iter().find(|(known, _)| *known == ending)?;
        let (number, rest) = rest.split_once('-')?;
        let (rest, index) = rest.rsplit_once("-i")?;
        let (rest, chain) = rest.rsplit_once("-c")?;
        let (series, _time) = rest.rsplit_once('-')?;
        // The bound prevents an overflow of later numbers.
        let count = |text: &str| text.parse().ok().filter(|count| *count < u64::MAX / 2);
        let (number, chain, index) = (count(number)?, count(chain)?, LogIndex(count(index)?));
        Some(BackupPart { series: series.to_string(), path, number, chain, index, kind })
    }

    pub fn name(&self) -> String {
        self.path.display().to_string()
    }

    pub fn is_base(&self) -> bool {
        self.kind != PartKind::Changes
    }

    /// 0 if the file can't be read.
    pub fn bytes(&self) -> u64 {
        self.path.metadata().map_or(0, |found| found.len())
    }

    /// `None`: the file can't be read, or the clock was set back.
    pub fn age(&self) -> Option<Duration> {
        self.path.metadata().ok()?.modified().ok()?.elapsed().ok()
    }
}

/// The files of a directory, in the order of the backup chains and then of the log.
pub struct Catalog {
    pub parts: Vec<BackupPart>,
}

impl Catalog {
    pub fn read(directory: &Path) -> io::Result<Catalog> {
        let with_path = |error| named(directory, &error);
        let mut parts = Vec::new();
        for entry in directory.read_dir().map_err(with_path)? {
            parts.extend(BackupPart::parse(entry.map_err(with_path)?.path()));
        }
        parts.sort_by_key(|part| (part.chain, part.index, part.number));
        Ok(Catalog { parts })
    }

    /// Refuses a directory without a base.
    pub fn read_backup(directory: &Path) -> Result<Catalog, ReadError> {
        let catalog = Catalog::read(directory).map_err(ReadError::Listing)?;
        if catalog.parts.iter().any(BackupPart::is_base) {
            return Ok(catalog);
        }
        Err(ReadError::NoBase { name: directory.display().to_string() })
    }

    /// The files of each backup chain, the oldest chain first.
    pub fn chains(&self) -> impl DoubleEndedIterator<Item = &[BackupPart]> {
        self.parts.chunk_by(|one, other| one.chain == other.chain)
    }

    /// The backup chains that have a base.
    pub fn restorable_chains(&self) -> impl DoubleEndedIterator<Item = &[BackupPart]> {
        self.chains().filter(|chain| chain.iter().any(BackupPart::is_base))
    }

    /// Whether the last moment of its backup chain needs `part`.
    pub fn is_at_end_of_chain(&self, part: &BackupPart) -> bool {
        let last_base = self.parts.iter().rfind(|base| base.chain == part.chain && base.is_base());
        last_base.is_some_and(|base| part == base || (!part.is_base() && part.index >= base.index))
    }

    fn regular_bases<'a>(&'a self, series: &'a str) -> impl DoubleEndedIterator<Item = &'a BackupPart> {
        self.parts.iter().filter(move |part| part.series == series && part.kind == PartKind::RegularBase)
    }

    /// The time until this cluster needs its next regular base.
    pub fn time_to_base(&self, series: &str, every: Duration) -> Duration {
        let age = self.regular_bases(series).next_back().and_then(BackupPart::age);
        age.map_or(Duration::ZERO, |age| every.saturating_sub(age))
    }

    /// The files of this cluster before the oldest of its `keep` newest regular bases. The oldest come first, so that an
    /// interrupted removal leaves no hole.
    pub fn outdated(&self, series: &str, keep: usize) -> Vec<&BackupPart> {
        let Some(oldest) = self.regular_bases(series).rev().nth(keep - 1) else { return Vec::new() };
        let is_outdated = |part: &&BackupPart| {
            let is_earlier = (part.chain, part.index) < (oldest.chain, oldest.index);
            // An idle cluster gives several bases of the same entry.
            let is_repeated = (part.chain, part.index) == (oldest.chain, oldest.index) && part.number < oldest.number;
            part.series == series && (is_earlier || is_repeated)
        };
        self.parts.iter().filter(is_outdated).collect()
    }
}

pub fn without_base(chain: &[BackupPart]) -> ReadError {
    ReadError::ChainWithoutBase { name: chain[0].name() }
}

/// Names the new files of one backup chain.
pub struct PartNamer {
    pub directory: PathBuf,
    pub series: String,
    pub chain: u64,
    last_number: u64,
}

impl PartNamer {
    pub fn for_new_chain(directory: &Path, catalog: &Catalog, series: String) -> PartNamer {
        let chain = catalog.parts.last().map_or(0, |part| part.chain) + 1;
        PartNamer::new(directory, catalog, series, chain)
    }

    pub fn new(directory: &Path, catalog: &Catalog, series: String, chain: u64) -> PartNamer {
        let last_number = catalog.parts.iter().map(|part| part.number).max().unwrap_or(0);
        PartNamer { directory: directory.to_path_buf(), series, chain, last_number }
    }

    /// Skips the numbers that `earlier` has used. Its files may be missing now, and must not join this backup chain if they return.
    pub fn skip(&mut self, earlier: &PartNamer) {
        self.chain = self.chain.max(earlier.chain + 1);
        self.last_number = self.last_number.max(earlier.last_number);
    }

    pub fn next(&mut self, kind: PartKind, index: LogIndex) -> PathBuf {
        self.last_number += 1;
        let (ending, _) = ENDINGS.into_iter().find(|(_, known)| *known == kind).expect("each kind has an ending");
        let (PartNamer { series, chain, last_number, .. }, time) = (&self, names::time(unix_ms(SystemTime::now())));
        self.directory.join(format!("{last_number:08}-{series}-{time}-c{chain}-i{index}.{ending}"))
    }
}

#[cfg(test)]
mod tests {
    use super::PartKind::{Changes, ExtraBase, RegularBase};
    use super::*;

    /// Numbers the files from 1.
    fn catalog(files: &[(&str, u64, u64, PartKind)]) -> Catalog {
        let mut catalog = Catalog { parts: Vec::new() };
        for (series, chain, index, kind) in files {
            let path =
                PartNamer::new(Path::new("d"), &catalog, series.to_string(), *chain).next(*kind, LogIndex(*index));
            catalog.parts.push(BackupPart::parse(path).unwrap());
        }
        catalog
    }

    #[test]
    fn a_name_gives_its_parts_back_and_other_names_are_ignored() {
        let BackupPart { number, series, chain, index, kind, .. } =
            catalog(&[("a-i1.b-c2-1f", 3, 9, ExtraBase)]).parts.remove(0);
        assert_eq!((number, &series[..], chain, index, kind), (1, "a-i1.b-c2-1f", 3, LogIndex(9), ExtraBase));
        for other in ["notes", "a.base", "1-a-T-c1-i2.base.4fK2pa.partial", "1-a-T-c1-ix.changes", "x-a-T-c1-i2.base"] {
            assert_eq!(BackupPart::parse(other.into()), None, "{other}");
        }
    }

    #[test]
    fn only_regular_bases_of_the_same_cluster_count_for_the_retention() {
        let catalog = catalog(&[
            ("other", 1, 5, RegularBase),
            ("a", 2, 10, RegularBase),
            ("a", 2, 10, Changes),
            ("a", 2, 20, RegularBase),
            ("a", 2, 20, Changes),
            ("a", 3, 30, ExtraBase),
            ("a", 3, 30, Changes),
            ("a", 3, 30, RegularBase),
            ("a", 3, 30, Changes),
            ("a", 3, 40, ExtraBase),
        ]);
        let outdated = |keep| catalog.outdated("a", keep).iter().map(|part| part.number).collect::<Vec<_>>();
        assert_eq!([1, 2, 3, 4].map(outdated), [vec![2, 3, 4, 5, 6, 7], vec![2, 3], vec![], vec![]]);
    }
}
