//! The messages between the members, in protobuf. They hold no keys, values or users, and are never stored.

use std::fmt;

use prost::Message;
use raftkv_base::url::Url;

/// The term of the entries that name the founders, in a new cluster and after a restore. The first leader has a later term.
pub(crate) const FIRST_TERM: u64 = 1;

/// A member, as etcd's data record it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EtcdMember {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Empty until an added member has started.
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub client_urls: Vec<String>,
    #[prost(bool, tag = "5")]
    pub is_learner: bool,
}

impl EtcdMember {
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// A founder has its name from `--initial-cluster`, and gets client URLs at its first start. It may have data even without
    /// them, as after a restore, so the takeover waits for it.
    pub fn is_founder_without_client_urls(&self) -> bool {
        self.has_started() && self.client_urls.is_empty()
    }

    /// The peer URLs that a node can dial.
    pub fn urls(&self) -> Vec<Url> {
        self.peer_urls.iter().filter_map(|url| url.parse::<Url>().ok()).filter(|url| !url.scheme.is_unix()).collect()
    }
}

impl fmt::Display for EtcdMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.has_started() { &self.name } else { "an unstarted member" };
        write!(f, "{name} ({:x} at {})", self.id, self.peer_urls.join(","))
    }
}

/// An entry of etcd's log. The log stores the position of a snapshot in the same form.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LogPosition {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LogSummary {
    /// The member knows that the entries up to this index are committed. Later ones may be committed, too.
    #[prost(uint64, tag = "1")]
    pub committed: u64,
    /// The last entry of each term, from `committed` on.
    #[prost(message, repeated, tag = "2")]
    pub term_ends: Vec<LogPosition>,
    /// The first entry that may change the member's database or its list of members.
    #[prost(uint64, optional, tag = "3")]
    pub first_unapplied: Option<u64>,
    /// The log ends with a broken record. Damage looks the same, so further entries may have followed.
    #[prost(bool, tag = "4")]
    pub is_torn: bool,
}

impl LogSummary {
    /// Whether no leader has added to the log, so that all data come from a restore.
    pub fn is_newly_restored(&self) -> bool {
        self.term_ends.last().is_some_and(|end| end.term == FIRST_TERM)
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ImageId {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub sha256: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct DatabaseSummary {
    #[prost(message, required, tag = "1")]
    pub image: ImageId,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// Covers only the keys, because each member of etcd 3.4 salts the passwords by itself.
    #[prost(uint64, tag = "3")]
    pub keys_digest: u64,
    #[prost(uint64, tag = "4")]
    pub data_bytes: u64,
    #[prost(bool, tag = "5")]
    pub has_authentication: bool,
}

/// Describes one member's files. The same files and the same instance id always give the same report.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MemberReport {
    #[prost(uint64, tag = "1")]
    pub etcd_cluster: u64,
    #[prost(uint64, tag = "2")]
    pub member: u64,
    /// The random id of the node's new directory.
    #[prost(message, required, tag = "3")]
    pub instance: WideId,
    /// As of the committed entries, ordered by id.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<EtcdMember>,
    #[prost(message, required, tag = "5")]
    pub log: LogSummary,
    #[prost(message, required, tag = "6")]
    pub database: DatabaseSummary,
}

impl MemberReport {
    pub fn sender(&self) -> Option<&EtcdMember> {
        self.members.iter().find(|member| member.id == self.member)
    }

    pub fn name(&self) -> &str {
        self.sender().map_or("a removed member", |member| &member.name)
    }

    /// The other members that must take part.
    pub fn peers(&self) -> impl Iterator<Item = &EtcdMember> {
        self.members.iter().filter(|member| member.has_started() && member.id != self.member)
    }
}

/// A member's report, and its progress.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct TakeoverStatus {
    #[prost(message, required, tag = "1")]
    pub report: MemberReport,
    #[prost(message, optional, tag = "2")]
    pub awaited_image: Option<ImageId>,
    /// The cluster whose files are durably staged.
    #[prost(message, optional, tag = "3")]
    pub staged: Option<WideId>,
    #[prost(bool, tag = "4")]
    pub is_fenced: bool,
}

/// An id of 128 bits.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct WideId {
    #[prost(fixed64, tag = "1")]
    high: u64,
    #[prost(fixed64, tag = "2")]
    low: u64,
}

impl WideId {
    pub fn new(id: u128) -> WideId {
        WideId { high: (id >> 64) as u64, low: id as u64 }
    }

    pub fn get(self) -> u128 {
        u128::from(self.high) << 64 | u128::from(self.low)
    }
}
