//! The releases of raftkv, and the hold of an upgrade.
//!
//! A member with a *hold* names a release. It then counts with that release's feature level when the leader chooses the cluster's
//! level. So the cluster writes nothing that this release can't read, and each node can return to it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use raftkv_base::NodeId;
use raftkv_base::limits::{
    DATA_FORMAT_VERSION_MIN, LEVEL_FLOOR, PEER_PROTOCOL_LEVEL, PEER_PROTOCOL_LEVEL_MIN, SNAPSHOTS_LEVEL, data_format_of,
};

/// The variable that sets a hold. Messages name it, because it also works for a node that runs as etcd.
pub const HOLD_VARIABLE: &str = "RAFTKV_NODE_COMPATIBLE_WITH";

/// Each release, with the highest feature level that it knows. The last one is this program. A new version adds a row.
pub const RELEASES: [(Release, u32); 9] = [
    (Release::new(0, 1, 0), 3),
    (Release::new(0, 2, 0), 8),
    (Release::new(0, 3, 0), 13),
    (Release::new(0, 3, 1), 16),
    (Release::new(0, 3, 2), 19),
    (Release::new(0, 3, 3), 20),
    (Release::new(0, 3, 4), 20),
    (Release::new(0, 3, 5), 21),
    (Release::new(0, 4, 0), 22),
];

/// The version of a release. A peer may name a later one than this program knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

impl Release {
    pub const fn new(major: u32, minor: u32, patch: u32) -> Release {
        Release { major, minor, patch }
    }

    /// The oldest release that opens a data directory of this format.
    pub fn oldest_reader_of(format: u32) -> Release {
        // The first format is older than the entries that announce a level.
        let first_level = (SNAPSHOTS_LEVEL..=PEER_PROTOCOL_LEVEL).find(|level| data_format_of(*level) >= format);
        Release::oldest_with_level(if format <= DATA_FORMAT_VERSION_MIN { 0 } else { first_level.unwrap_or(u32::MAX) })
    }

    /// The oldest release that knows this feature level.
    pub fn oldest_with_level(level: u32) -> Release {
        RELEASES.iter().find(|(_, known)| *known >= level).map_or(Release::this_program(), |(release, _)| *release)
    }

    /// The oldest release that may run beside this program.
    #[doc(hidden)]
    pub fn oldest_peer() -> Release {
        Release::oldest_with_level(PEER_PROTOCOL_LEVEL_MIN)
    }

    pub fn this_program() -> Release {
        let [.., (newest, _)] = RELEASES;
        newest
    }
}

impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// A member's demand that the cluster stays readable for a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpgradeHold {
    pub release: Release,
    /// The highest feature level to which the member agrees.
    pub level: u32,
}

impl UpgradeHold {
    /// The hold of a node whose directory has this format.
    ///
    /// The directory may be past the release already. The node then agrees to the level that its data have, because an older
    /// peer would otherwise take it for a program that can't read the log.
    pub fn on_directory(self, format: u32) -> UpgradeHold {
        // Several levels may share a format, and the directory proves only the first of them.
        let stored = (self.level..=PEER_PROTOCOL_LEVEL).find(|level| data_format_of(*level) >= format);
        UpgradeHold { level: stored.unwrap_or(self.level), ..self }
    }
}

impl FromStr for UpgradeHold {
    type Err = String;

    fn from_str(text: &str) -> Result<UpgradeHold, String> {
        let version = text.trim().trim_prefix(['v', 'V']);
        match RELEASES.iter().find(|(release, _)| release.to_string() == version) {
            Some(&(release, level)) if level >= LEVEL_FLOOR => Ok(UpgradeHold { release, level }),
            _ => {
                let known = RELEASES.iter().filter(|(_, level)| *level >= LEVEL_FLOOR);
                let names: Vec<String> = known.map(|(release, _)| release.to_string()).collect();
                Err(format!(
                    "this program can't stay compatible with that version; remove the hold, or name one of {}. If other members \
                     have this hold, remove it there first; see raftkv manual upgrades#from-034-or-older",
                    names.join(", ")
                ))
            }
        }
    }
}

/// Says that a hold at `held` comes too late. `None`: that release can still read the data.
pub fn why_hold_has_no_effect(held: Release, oldest_reader: Release) -> Option<String> {
    (oldest_reader > held).then(|| {
        format!(
            "{HOLD_VARIABLE}={held} has no effect for a return to that version, because the data already need raftkv \
             {oldest_reader} or later; set it to {oldest_reader} to keep that way back, or remove it"
        )
    })
}

/// The releases to which a cluster can return, according to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compatibility {
    /// The oldest release that can read this node's data.
    pub oldest_reader: Release,
    /// The members with a hold, by ascending id. A member that is down is listed with its last announcement.
    pub holds: Vec<(NodeId, Release)>,
}

impl Compatibility {
    /// The held releases in ascending order, each with the members that name it.
    pub fn holders_by_release(&self) -> Vec<(Release, Vec<NodeId>)> {
        let mut holders = BTreeMap::<Release, Vec<NodeId>>::new();
        for (node, release) in &self.holds {
            holders.entry(*release).or_default().push(*node);
        }
        holders.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::VERSION;

    use super::*;

    #[test]
    fn this_version_is_listed_with_its_feature_level() {
        let [.., (newest, level)] = RELEASES;
        assert_eq!(
            (newest.to_string().as_str(), level),
            (VERSION, PEER_PROTOCOL_LEVEL),
            "add this version to RELEASES"
        );
        assert!(RELEASES.is_sorted_by(|earlier, later| earlier.0 < later.0 && earlier.1 <= later.1));
    }

    #[test]
    fn a_hold_names_a_known_release_at_the_floor_or_above() {
        for (text, level) in [("0.3.3", 20), ("v0.3.4", 20), (" V0.3.5\r", 21), ("0.4.0", 22)] {
            assert_eq!(text.parse::<UpgradeHold>().map(|hold| hold.level), Ok(level), "{text}");
        }
        for text in ["0.3.2", "0.3.1", "0.3.0", "0.3", "0.3.05", "0.3.5.1", "9.0.0", "on", ""] {
            assert!(text.parse::<UpgradeHold>().unwrap_err().contains("one of 0.3.3, 0.3.4, 0.3.5, 0.4.0"), "{text}");
        }
    }

    #[test]
    fn a_hold_agrees_to_the_level_that_the_directory_has_already() {
        let hold: UpgradeHold = "0.3.4".parse().unwrap();
        assert_eq!([2, 17, 18, 19, 20].map(|format| hold.on_directory(format).level), [20, 20, 20, 21, 22]);
        for (release, level) in RELEASES.into_iter().filter(|(_, level)| *level >= LEVEL_FLOOR) {
            assert_eq!(UpgradeHold { release, level }.on_directory(data_format_of(level)).level, level);
        }
    }

    #[test]
    fn the_oldest_reader_of_a_format_is_the_release_that_has_added_it() {
        let readers = [2, 3, 11, 14, 15, 17, 18].map(|format| Release::oldest_reader_of(format).to_string());
        assert_eq!(readers, ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.3.2", "0.3.2", "0.3.3"]);
    }
}
