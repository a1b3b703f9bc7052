//! The events of the audit log, and the way out of the consensus thread. The program writes the file.
//!
//! An event names keys, but never a value, a password, a hash or a token. `raftkv manual formats` lists the events.

use std::fmt::Debug;

use bytes::Bytes;
use raftkv_base::LogIndex;

/// Takes the events of a node.
pub trait AuditSink: Debug + Send + Sync {
    /// The consensus thread calls this, so it must not wait for a disk.
    fn record(&self, events: Vec<AuditEvent>);
    /// The number of events so far that have not reached the file.
    fn dropped(&self) -> u64;
    /// The last entry of the cluster's log that the file was known to name at the start, or zero.
    fn last_index(&self) -> LogIndex;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditScope {
    #[default]
    Nothing,
    /// Logins, refusals, backups, and changes of users and members.
    Access,
    AccessAndWrites,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    pub time: EventTime,
    pub event: &'static str,
    /// `None`: the client has no user.
    pub user: Option<String>,
    pub details: Vec<(&'static str, Detail)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventTime {
    /// The sink reads its clock.
    Now,
    /// The date of the event's log entry.
    UnixMs(u64),
    /// The entry is old, and has no date.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Detail {
    Text(String),
    Texts(Vec<String>),
    Number(u64),
    /// A key or a prefix, which need not be text.
    Key(Bytes),
}

impl AuditEvent {
    pub fn new(event: &'static str, user: Option<&str>) -> AuditEvent {
        AuditEvent { time: EventTime::Now, event, user: user.map(str::to_string), details: Vec::new() }
    }

    pub fn with(self, name: &'static str, detail: impl Into<Detail>) -> AuditEvent {
        self.with_some(name, Some(detail))
    }

    pub fn with_some(mut self, name: &'static str, detail: Option<impl Into<Detail>>) -> AuditEvent {
        self.details.extend(detail.map(|detail| (name, detail.into())));
        self
    }

    /// An estimate of its memory.
    pub fn held_bytes(&self) -> usize {
        let of_detail = |(_, detail): &(_, Detail)| match detail {
            Detail::Text(text) => text.len(),
            Detail::Texts(texts) => texts.iter().map(|text| size_of::<String>() + text.len()).sum(),
            Detail::Number(_) => 0,
            Detail::Key(key) => key.len(),
        };
        let own_bytes = size_of::<AuditEvent>() + self.details.capacity() * size_of::<(&str, Detail)>();
        own_bytes + self.user.as_ref().map_or(0, String::len) + self.details.iter().map(of_detail).sum::<usize>()
    }
}

impl From<&str> for Detail {
    fn from(text: &str) -> Detail {
        Detail::Text(text.to_string())
    }
}

impl From<String> for Detail {
    fn from(text: String) -> Detail {
        Detail::Text(text)
    }
}

impl From<u64> for Detail {
    fn from(number: u64) -> Detail {
        Detail::Number(number)
    }
}

impl From<Bytes> for Detail {
    fn from(key: Bytes) -> Detail {
        Detail::Key(key)
    }
}
