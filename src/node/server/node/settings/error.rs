//! Why settings can't work. The error keeps the settings and their values as data, because its readers know the settings by
//! different names: an operator as the options of a front end, and a programmer as fields.
//!
//! Each wording is one sentence with the values and the way out.

use std::time::Duration;

use raftkv_base::limits::{CLUSTER_MEMBERS_MAX, NET_THREADS_MAX};
use raftkv_base::{NodeId, NodeOption, OptionNames, Worded};
use raftkv_disk::OpenError;

/// A setting, with the names that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `None`: only a program can cause an error with this setting, because the option has a narrower range or does not exist.
    pub option: Option<NodeOption>,
    pub field: &'static str,
}

impl Setting {
    const ID: Setting = Setting::new(NodeOption::Id, "id");
    const PEER: Setting = Setting::new(NodeOption::Peer, "peer");
    const ELECTION_TIMEOUT_MIN: Setting = Setting::new(NodeOption::ElectionTimeoutMinMs, "election_timeout_min");
    pub(super) const ELECTION_TIMEOUT_MAX: Setting =
        Setting::new(NodeOption::ElectionTimeoutMaxMs, "election_timeout_max");
    const HEARTBEAT: Setting = Setting::new(NodeOption::HeartbeatMs, "heartbeat");
    pub(super) const LEASE_PROMISE: Setting = Setting::new(NodeOption::LeasePromiseMs, "leases.promise");
    pub(super) const LEASE_DRIFT: Setting = Setting::new(NodeOption::LeaseDriftPercent, "leases.drift_percent");

    const fn new(option: NodeOption, field: &'static str) -> Setting {
        Setting { option: Some(option), field }
    }
}

impl From<&'static str> for Setting {
    fn from(field: &'static str) -> Setting {
        Setting { option: None, field }
    }
}

/// The value of a setting, or one of its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingValue {
    Time(Duration),
    Number(u64),
}

impl From<Duration> for SettingValue {
    fn from(time: Duration) -> SettingValue {
        SettingValue::Time(time)
    }
}

impl From<u64> for SettingValue {
    fn from(number: u64) -> SettingValue {
        SettingValue::Number(number)
    }
}

impl From<u32> for SettingValue {
    fn from(number: u32) -> SettingValue {
        SettingValue::Number(number.into())
    }
}

impl From<usize> for SettingValue {
    fn from(number: usize) -> SettingValue {
        SettingValue::Number(number as u64)
    }
}

/// An entry of [`Settings::peers`](super::Settings::peers).
type Peer = (NodeId, String);

/// Why settings can't work. `Display` names the options of `raftkv node`.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.worded(OptionNames::OF_NODE))]
pub enum SettingsError {
    OutOfRange { setting: Setting, value: SettingValue, least: SettingValue, most: SettingValue },
    TooSmall { setting: Setting, value: SettingValue, least: SettingValue },
    ElectionTimeoutsWithoutRange { min: Duration, max: Duration },
    ElectionTimeoutTooShort { min: Duration, least: Duration },
    HeartbeatOutOfRange { heartbeat: Duration, least: Duration, election_timeout_min: Duration },
    PromiseOutOfRange { promise: Duration, heartbeat: Duration, election_timeout_min: Duration },
    TooManyMembers { count: usize },
    PeerHasOwnId(Peer),
    PeerHasOwnAddress(Peer),
    PeersShareId(Peer, Peer),
    PeersShareAddress(Peer, Peer),
    NetThreads(usize),
    SegmentSize(#[source] OpenError),
}

impl Worded for SettingsError {
    fn worded(&self, names: OptionNames) -> String {
        Wording::Options(names).sentence(self)
    }
}

impl SettingsError {
    /// The sentence for a program that has filled in the settings.
    pub fn with_field_names(&self) -> String {
        Wording::Fields.sentence(self)
    }

    /// The options whose values have caused the error.
    pub fn options(&self) -> Vec<NodeOption> {
        use NodeOption::{
            Advertise, ElectionTimeoutMaxMs, ElectionTimeoutMinMs, HeartbeatMs, Id, LeasePromiseMs, Peer,
        };
        match self {
            SettingsError::OutOfRange { setting, .. } | SettingsError::TooSmall { setting, .. } => {
                Vec::from_iter(setting.option)
            }
            SettingsError::ElectionTimeoutsWithoutRange { .. } => vec![ElectionTimeoutMinMs, ElectionTimeoutMaxMs],
            SettingsError::ElectionTimeoutTooShort { .. } => vec![ElectionTimeoutMinMs],
            SettingsError::HeartbeatOutOfRange { .. } => vec![HeartbeatMs, ElectionTimeoutMinMs],
            SettingsError::PromiseOutOfRange { .. } => vec![LeasePromiseMs, HeartbeatMs, ElectionTimeoutMinMs],
            SettingsError::PeerHasOwnId(_) => vec![Peer, Id],
            SettingsError::PeerHasOwnAddress(_) => vec![Peer, Advertise, NodeOption::Listen],
            SettingsError::TooManyMembers { .. }
            | SettingsError::PeersShareId(..)
            | SettingsError::PeersShareAddress(..) => vec![Peer],
            SettingsError::NetThreads(_) => vec![NodeOption::NetThreads],
            SettingsError::SegmentSize(_) => vec![NodeOption::SegmentMib],
        }
    }
}

#[derive(Clone, Copy)]
enum Wording {
    /// As in `--heartbeat-ms 50`.
    Options(OptionNames),
    /// As in `heartbeat 50ms`.
    Fields,
}

impl Wording {
    fn sentence(self, error: &SettingsError) -> String {
        match error {
            SettingsError::OutOfRange { setting, value, least, most } => {
                let given = self.setting(*setting, *value);
                format!("{given} is out of range; use {} to {}", self.value(*least), self.value(*most))
            }
            SettingsError::TooSmall { setting, value, least } => {
                format!("{} is too small; use {} or more", self.setting(*setting, *value), self.value(*least))
            }
            SettingsError::ElectionTimeoutsWithoutRange { min, max } => format!(
                "{} must be less than {}: each node draws a random time between them, and equal times would tie \
                 every election",
                self.setting(Setting::ELECTION_TIMEOUT_MIN, *min),
                self.setting(Setting::ELECTION_TIMEOUT_MAX, *max)
            ),
            SettingsError::ElectionTimeoutTooShort { min, least } => format!(
                "{} must be at least {}, so that two heartbeats have room in it",
                self.setting(Setting::ELECTION_TIMEOUT_MIN, *min),
                self.value(*least)
            ),
            SettingsError::HeartbeatOutOfRange { heartbeat, least, election_timeout_min } => format!(
                "{} must be {} to {} (half of {}), so that one lost heartbeat starts no election",
                self.setting(Setting::HEARTBEAT, *heartbeat),
                self.value(*least),
                self.value(*election_timeout_min / 2),
                self.setting(Setting::ELECTION_TIMEOUT_MIN, *election_timeout_min),
            ),
            SettingsError::PromiseOutOfRange { promise, heartbeat, election_timeout_min } => format!(
                "{} must be more than {}, which renews it, and less than {}, so that it ends before the other nodes \
                 replace a lost leader",
                self.setting(Setting::LEASE_PROMISE, *promise),
                self.setting(Setting::HEARTBEAT, *heartbeat),
                self.setting(Setting::ELECTION_TIMEOUT_MIN, *election_timeout_min),
            ),
            SettingsError::TooManyMembers { count } => {
                format!("{count} members, the limit is {CLUSTER_MEMBERS_MAX}; {}", self.fewer_peers())
            }
            SettingsError::PeerHasOwnId(peer) => {
                let own = self.name(Setting::ID);
                format!("{} has this node's own id ({own} {}); name only the others", self.peer(peer), peer.0)
            }
            SettingsError::PeerHasOwnAddress(peer) => {
                format!("{} has this node's own address; each member needs its own", self.peer(peer))
            }
            SettingsError::PeersShareId(one, other) => {
                format!("{} and {} have the same id; ids are unique", self.peer(one), self.peer(other))
            }
            SettingsError::PeersShareAddress(one, other) => {
                format!("{} and {} have the same address; one is wrong", self.peer(one), self.peer(other))
            }
            SettingsError::NetThreads(count) => format!("net_threads is {count}; use 1 to {NET_THREADS_MAX}"),
            SettingsError::SegmentSize(source) => format!("segment_bytes: {source}"),
        }
    }

    fn name(self, setting: Setting) -> String {
        match (self, setting.option) {
            (Wording::Options(names), Some(option)) => names.name(option),
            _ => setting.field.to_string(),
        }
    }

    /// The options take times in milliseconds.
    fn value(self, value: impl Into<SettingValue>) -> String {
        match (self, value.into()) {
            (_, SettingValue::Number(number)) => number.to_string(),
            (Wording::Options(_), SettingValue::Time(time)) => time.as_millis().to_string(),
            (Wording::Fields, SettingValue::Time(time)) => format!("{time:?}"),
        }
    }

    fn setting(self, setting: Setting, value: impl Into<SettingValue>) -> String {
        format!("{} {}", self.name(setting), self.value(value))
    }

    fn peer(self, (id, address): &Peer) -> String {
        format!("{} {id}={address}", self.name(Setting::PEER))
    }

    fn fewer_peers(self) -> String {
        match self {
            Wording::Options(names) => format!("name fewer with {}", names.name(NodeOption::Peer)),
            Wording::Fields => "name fewer peers".to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reader_gets_its_own_names_and_units() {
        let [min, least] = [1, 2].map(Duration::from_millis);
        let error = SettingsError::ElectionTimeoutTooShort { min, least };
        let in_capitals = OptionNames::new(|option| option.long().to_uppercase());
        for (said, start) in [
            (error.to_string(), "--election-timeout-min-ms 1 must be at least 2,"),
            (error.worded(in_capitals), "ELECTION-TIMEOUT-MIN-MS 1 must be at least 2,"),
            (error.with_field_names(), "election_timeout_min 1ms must be at least 2ms,"),
        ] {
            assert!(said.starts_with(start), "{said}");
        }
    }
}
