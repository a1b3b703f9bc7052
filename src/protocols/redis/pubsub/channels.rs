//! The subscriptions at one node, and the receivers of each notification.
//!
//! A subscription gets the *key prefix* of its client, as a key does: see `commands::databases`. Two kinds of names get
//! the node's own notifications.
//! The names that begin with `__key` get the changes of keys. Sentinel's channels get the changes of the leader.
//! They get no published message: a client connects to the address in such an event, and sends its password there.
//!
//! The numbers for `PUBLISH` and `PUBSUB` include the subscribers of the peers: see `counts`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::{Bytes, BytesMut};
use raftkv_interthread::subscribers::{Interest, Notification};
use raftkv_wire::subscribers::{CountReport, Topic, TopicKind};

use super::counts::{ChangedTopics, CountCursor, PeerCounts, PrefixCounts, page_of};
use crate::commands::databases::database_of;
use crate::commands::sentinel::{failover_events, is_misspelled_event, is_sentinel_event, matches_sentinel_event};
use crate::glob::{Glob, GlobMatcher};
use crate::resp::value::{RespVersion, write_bulk};

const KEY_EVENTS: &[u8] = b"__key";
/// Each message is compared with each pattern of its key prefix, in one step. With the longest channel, that can take 25 ms.
pub const PATTERNS_MAX: usize = 1024;
/// One user must leave capacity for the others.
pub const USER_PATTERNS_MAX: usize = 256;

/// One notification for one subscription.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    pub pattern: Option<&'a Bytes>,
    matcher: Option<&'a GlobMatcher>,
    pub channel: &'a [u8],
    pub message: &'a [u8],
}

impl Delivery<'_> {
    /// Encodes the message for a subscriber that speaks this `version` of RESP.
    pub fn write(&self, version: RespVersion, out: &mut BytesMut) {
        out.extend_from_slice(if version == RespVersion::Three { b">" } else { b"*" });
        match self.pattern {
            Some(pattern) => {
                out.extend_from_slice(b"4\r\n$8\r\npmessage\r\n");
                write_bulk(pattern, out);
            }
            None => out.extend_from_slice(b"3\r\n$7\r\nmessage\r\n"),
        }
        write_bulk(self.channel, out);
        write_bulk(self.message, out);
    }

    /// The subscription has needed no right, so a missing right only leaves this notification out.
    pub fn is_filtered(&self) -> bool {
        is_open_to_all(self.pattern.map_or(self.channel, |pattern| pattern), self.matcher)
    }
}

/// Whether each user may subscribe to `name`, because it gets the node's own notifications. A pattern comes with its `matcher`.
pub fn is_open_to_all(name: &[u8], matcher: Option<&GlobMatcher>) -> bool {
    is_for_keys(name)
        || is_sentinel_event(name)
        || is_misspelled_event(name)
        || matcher.is_some_and(matches_sentinel_event)
}

fn is_for_keys(name: &[u8]) -> bool {
    name.starts_with(KEY_EVENTS)
}

/// The user and the whole key prefix at the time of a subscription.
#[derive(Clone, Debug)]
pub(crate) struct Subscriber {
    pub user: String,
    pub key_prefix: Bytes,
}

/// The subscriptions with one key prefix. Each has its connections.
#[derive(Debug, Default)]
struct PrefixSubscriptions {
    channels: BTreeMap<Bytes, BTreeSet<u64>>,
    patterns: BTreeMap<Bytes, (Box<GlobMatcher>, BTreeSet<u64>)>,
}

impl PrefixSubscriptions {
    /// The names after `last`, or all names. The channels come first.
    fn names_after(&self, last: Option<&Topic>) -> impl Iterator<Item = (TopicKind, &Bytes)> {
        let bounds =
            |kind| (last.filter(|last| last.kind == kind).map_or(Unbounded, |last| Excluded(&last.name)), Unbounded);
        let has_channels_left = last.is_none_or(|last| last.kind == TopicKind::Channel);
        let channels =
            self.channels.range::<Bytes, _>(bounds(TopicKind::Channel)).take_while(move |_| has_channels_left);
        let patterns = self.patterns.range::<Bytes, _>(bounds(TopicKind::Pattern));
        channels.map(|(name, _)| (TopicKind::Channel, name)).chain(patterns.map(|(name, _)| (TopicKind::Pattern, name)))
    }

    fn deliver(
        &self,
        channel: &[u8],
        message: &[u8],
        is_wanted: fn(&[u8]) -> bool,
        to: &mut impl FnMut(u64, &Delivery<'_>),
    ) {
        let delivery = Delivery { pattern: None, matcher: None, channel, message };
        self.channels.get(channel).into_iter().flatten().for_each(|connection| to(*connection, &delivery));
        for (pattern, (matcher, connections)) in &self.patterns {
            if is_wanted(pattern) && matcher.matches(channel) {
                let delivery = Delivery { pattern: Some(pattern), matcher: Some(matcher), ..delivery };
                connections.iter().for_each(|connection| to(*connection, &delivery));
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct Channels {
    by_prefix: BTreeMap<Bytes, PrefixSubscriptions>,
    patterns: usize,
    /// For each user: the number of its connections with each pattern.
    of_users: BTreeMap<String, BTreeMap<Bytes, usize>>,
    /// The subscriptions of all connections: to the changes of keys, and to messages.
    for_keys: usize,
    for_messages: usize,
    changed: ChangedTopics,
    peers: PeerCounts,
}

impl Channels {
    pub fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    pub fn wants_keys(&self) -> bool {
        self.for_keys > 0
    }

    pub fn wants_messages(&self) -> bool {
        self.for_messages > 0
    }

    /// Whether a connection of `user` may subscribe to `patterns`. An empty name stands for no user.
    pub(crate) fn has_capacity_for(&self, user: &str, key_prefix: &[u8], patterns: &[Bytes]) -> bool {
        let (of_prefix, of_user) = (self.by_prefix.get(key_prefix), self.of_users.get(user));
        let new = patterns.iter().filter(|name| of_prefix.is_none_or(|own| !own.patterns.contains_key(*name)));
        let new_for_user = patterns.iter().filter(|name| of_user.is_none_or(|own| !own.contains_key(*name)));
        self.patterns + new.count() <= PATTERNS_MAX
            && (user.is_empty() || of_user.map_or(0, BTreeMap::len) + new_for_user.count() <= USER_PATTERNS_MAX)
    }

    /// An upper bound for the bytes that the search for the receivers of one name compares.
    pub fn work_bytes(&self, name: &[u8]) -> usize {
        self.by_prefix.len() + self.patterns * name.len()
    }

    /// The same for [`Channels::receivers`].
    pub fn counting_bytes(&self, channel: &[u8]) -> usize {
        self.work_bytes(channel) + self.peers.work_bytes(channel)
    }

    pub fn peers_mut(&mut self) -> &mut PeerCounts {
        &mut self.peers
    }

    /// Whether this node has numbers to report, or must notice the silence of a peer.
    pub fn needs_rounds(&self) -> bool {
        !(self.is_empty() && self.changed.is_empty() && self.peers.is_empty())
    }

    /// The part of this round's reports that all links share.
    pub fn take_changes(&mut self) -> CountReport {
        let page = self.changed.take_page();
        CountReport {
            is_first: page.is_none(),
            counts: page.into_iter().flatten().map(|topic| self.counted(topic)).collect(),
        }
    }

    /// This round's report for the link with `cursor`. An empty report shows that this node's subscribers still count.
    pub fn report(&self, changes: &CountReport, cursor: &mut CountCursor) -> Option<CountReport> {
        if changes.is_first {
            *cursor = CountCursor::default();
        }
        let mut report = changes.clone();
        if !cursor.is_complete {
            report.is_first = cursor.after.is_none();
            let page = self.page_after(cursor.after.as_ref());
            *cursor = CountCursor { after: page.last().cloned(), is_complete: page.is_empty() };
            report.counts.extend(page.into_iter().map(|topic| self.counted(topic)));
        }
        (!self.is_empty() || report != CountReport::default()).then_some(report)
    }

    fn page_after(&self, last: Option<&Topic>) -> Vec<Topic> {
        let first_prefix = last.map(|last| last.key_prefix.clone()).unwrap_or_default();
        page_of(self.by_prefix.range(first_prefix..).flat_map(|(key_prefix, own)| {
            let names = own.names_after(last.filter(|last| last.key_prefix == key_prefix));
            names.map(|(kind, name)| Topic { key_prefix: key_prefix.clone(), kind, name: name.clone() })
        }))
    }

    fn counted(&self, topic: Topic) -> (Topic, u32) {
        let connections = self.by_prefix.get(&topic.key_prefix).and_then(|own| match topic.kind {
            TopicKind::Channel => own.channels.get(&topic.name),
            TopicKind::Pattern => own.patterns.get(&topic.name).map(|(_, connections)| connections),
        });
        (topic, connections.map_or(0, BTreeSet::len) as u32)
    }

    fn counter_of(&mut self, name: &[u8]) -> Option<&mut usize> {
        (!is_sentinel_event(name)).then_some(if is_for_keys(name) {
            &mut self.for_keys
        } else {
            &mut self.for_messages
        })
    }

    /// The connection does not have this subscription yet. A pattern has been checked.
    pub(crate) fn add(
        &mut self,
        connection: u64,
        Subscriber { user, key_prefix }: &Subscriber,
        kind: TopicKind,
        name: &Bytes,
    ) {
        self.counter_of(name).into_iter().for_each(|count| *count += 1);
        self.changed.add(Topic { key_prefix: key_prefix.clone(), kind, name: name.clone() });
        if kind == TopicKind::Pattern {
            *self.of_users.entry(user.clone()).or_default().entry(name.clone()).or_default() += 1;
        }
        let subscriptions = self.by_prefix.entry(key_prefix.clone()).or_default();
        let connections = match kind {
            TopicKind::Channel => subscriptions.channels.entry(name.clone()).or_default(),
            TopicKind::Pattern => {
                let new = || {
                    self.patterns += 1;
                    (Box::new(Glob::new(name).expect("it has been checked").matcher()), BTreeSet::new())
                };
                &mut subscriptions.patterns.entry(name.clone()).or_insert_with(new).1
            }
        };
        connections.insert(connection);
    }

    /// The reverse of [`Channels::add`].
    pub(crate) fn remove(
        &mut self,
        connection: u64,
        Subscriber { user, key_prefix }: &Subscriber,
        kind: TopicKind,
        name: &Bytes,
    ) {
        self.counter_of(name).into_iter().for_each(|count| *count -= 1);
        self.changed.add(Topic { key_prefix: key_prefix.clone(), kind, name: name.clone() });
        if kind == TopicKind::Pattern {
            self.forget_pattern_of(user, name);
        }
        let PrefixSubscriptions { channels, patterns } =
            self.by_prefix.get_mut(key_prefix).expect("it has the subscription");
        let was_last = |connections: &mut BTreeSet<u64>| connections.remove(&connection) && connections.is_empty();
        if kind == TopicKind::Channel && channels.get_mut(name).is_some_and(was_last) {
            channels.remove(name);
        } else if kind == TopicKind::Pattern
            && patterns.get_mut(name).is_some_and(|(_, connections)| was_last(connections))
        {
            patterns.remove(name);
            self.patterns -= 1;
        }
        if channels.is_empty() && patterns.is_empty() {
            self.by_prefix.remove(key_prefix);
        }
    }

    fn forget_pattern_of(&mut self, user: &str, pattern: &Bytes) {
        let own = self.of_users.get_mut(user).expect("the user has the pattern");
        let connections = own.get_mut(pattern).expect("the user has the pattern");
        *connections -= 1;
        if *connections == 0 {
            own.remove(pattern);
        }
        if own.is_empty() {
            self.of_users.remove(user);
        }
    }

    /// A channel comes once for each node that has it.
    pub(crate) fn channels_of(&self, key_prefix: &[u8]) -> impl Iterator<Item = &Bytes> {
        let own = self.by_prefix.get(key_prefix).into_iter().flat_map(|own| own.channels.keys());
        own.chain(self.peers.of_prefix(key_prefix).flat_map(PrefixCounts::channels))
    }

    pub(crate) fn subscribers_of(&self, key_prefix: &[u8], channel: &[u8]) -> usize {
        let own = self.by_prefix.get(key_prefix).and_then(|own| own.channels.get(channel)).map_or(0, BTreeSet::len);
        own + self.peers.of_prefix(key_prefix).map(|counts| counts.by_name(channel)).sum::<usize>()
    }

    pub(crate) fn patterns_of(&self, key_prefix: &[u8]) -> usize {
        let own = self.by_prefix.get(key_prefix).into_iter().flat_map(|own| own.patterns.keys());
        BTreeSet::from_iter(own.chain(self.peers.of_prefix(key_prefix).flat_map(PrefixCounts::patterns))).len()
    }

    /// The notifications that consensus must send for these subscriptions.
    pub(crate) fn interest(&self) -> Interest {
        Interest {
            has_subscribers: !self.is_empty(),
            wants_messages: self.wants_messages(),
            wants_keys: self.wants_keys(),
            needs_rounds: self.needs_rounds(),
        }
    }

    /// The connections that must end after `notification`. The same one may come several times.
    pub fn lost_by(&self, notification: &Notification) -> Vec<u64> {
        let is_lost = match notification {
            Notification::Gap => |name: &Bytes| !is_sentinel_event(name),
            Notification::GapInKeys => |name: &Bytes| is_for_keys(name),
            Notification::Message { .. } | Notification::Key { .. } | Notification::Leader(_) => return Vec::new(),
        };
        let all = self.by_prefix.values().flat_map(|PrefixSubscriptions { channels, patterns }| {
            channels.iter().chain(patterns.iter().map(|(name, (_, connections))| (name, connections)))
        });
        all.filter(|(name, _)| is_lost(name)).flat_map(|(_, connections)| connections).copied().collect()
    }

    pub fn receivers(&self, channel: &[u8]) -> usize {
        let of_peers = self.peers.above(channel).filter(|(_, name)| !is_sentinel_event(name));
        let mut count = of_peers.map(|(counts, name)| counts.by_name(name) + counts.by_patterns(name)).sum();
        self.deliver_message(channel, &[], &mut |_, _| count += 1);
        count
    }

    /// Like [`Channels::receivers`], without the work for patterns.
    pub fn receivers_by_name(&self, channel: &[u8]) -> usize {
        let own = self.above(channel).filter_map(|(own, name)| own.channels.get(name)).map(BTreeSet::len);
        own.chain(self.peers.above(channel).map(|(counts, name)| counts.by_name(name))).sum()
    }

    /// Calls `to` with the connection of each subscription that gets `notification`.
    pub fn deliver(&self, notification: &Notification, to: &mut impl FnMut(u64, &Delivery<'_>)) {
        match notification {
            Notification::Message { channel, message } => self.deliver_message(channel, message, to),
            Notification::Key { key, event } => {
                for (subscriptions, key) in self.above(key) {
                    let Some((database, key)) = database_of(key) else { continue };
                    let [space, kind] =
                        ["space", "event"].map(|view| format!("__key{view}@{database}__:").into_bytes());
                    subscriptions.deliver(&[&space, key].concat(), event.as_bytes(), is_for_keys, to);
                    subscriptions.deliver(&[&kind, event.as_bytes()].concat(), key, is_for_keys, to);
                }
            }
            Notification::Leader(change) => {
                for (channel, text) in failover_events(change) {
                    self.by_prefix.values().for_each(|own| own.deliver(channel, text.as_bytes(), |_| true, to));
                }
            }
            Notification::Gap | Notification::GapInKeys => {}
        }
    }

    fn deliver_message(&self, channel: &[u8], message: &[u8], to: &mut impl FnMut(u64, &Delivery<'_>)) {
        for (subscriptions, channel) in self.above(channel).filter(|(_, channel)| !is_sentinel_event(channel)) {
            subscriptions.deliver(channel, message, |_| true, to);
        }
    }

    /// The subscriptions of each key prefix of `name`, with the rest of the name.
    fn above<'n>(&self, name: &'n [u8]) -> impl Iterator<Item = (&PrefixSubscriptions, &'n [u8])> {
        self.by_prefix
            .iter()
            .filter_map(move |(key_prefix, subscriptions)| Some((subscriptions, name.strip_prefix(&key_prefix[..])?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_spares_only_the_subscribers_of_sentinels_real_channels() {
        let mut channels = Channels::default();
        let subscriptions = channels.by_prefix.entry(Bytes::new()).or_default();
        for (connection, name) in [(1, "+failover-end"), (2, "failover-end"), (3, "news")] {
            subscriptions.channels.insert(name.into(), [connection].into());
        }
        assert_eq!(channels.lost_by(&Notification::Gap), [2, 3]);
    }
}
