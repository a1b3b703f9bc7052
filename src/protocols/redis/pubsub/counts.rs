//! The numbers of subscribers that nodes tell each other, for `PUBLISH` and `PUBSUB`. No delivery depends on them.
//!
//! A node with subscribers sends one [`CountReport`] on each link in each *round*. The reports on a new link list all topics, page by
//! page. Later reports have only the changes. A link keeps its order and loses nothing, so the receiver needs no acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_base::NodeId;
use raftkv_wire::subscribers::{CountReport, PAGE_BYTES_MAX, Topic, TopicKind};

use super::channels::PATTERNS_MAX;
use crate::glob::{Glob, GlobMatcher};

/// The changes that wait for a round. Reached: each link begins again with the list of all topics.
const CHANGED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The topics of one peer. Reached: its further topics don't count.
const PEER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The report of a new pattern may come before that of the pattern which has freed its capacity.
const PEER_PATTERNS_MAX: usize = 2 * PATTERNS_MAX;
/// A peer's subscribers don't count after so many rounds without a report.
const SILENT_ROUNDS_MAX: u32 = 30;

/// Takes no topic that it does not return.
pub(super) fn page_of(mut topics: impl Iterator<Item = Topic>) -> Vec<Topic> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while bytes < PAGE_BYTES_MAX
        && let Some(topic) = topics.next()
    {
        bytes += topic.bytes();
        page.push(topic);
    }
    page
}

/// How far one link is with the list of all topics. The default is a new link.
#[derive(Debug, Default)]
pub struct CountCursor {
    pub(super) after: Option<Topic>,
    pub(super) is_complete: bool,
}

/// The topics of this node whose numbers the peers don't know yet.
#[derive(Debug, Default)]
pub(super) struct ChangedTopics {
    topics: BTreeSet<Topic>,
    bytes: usize,
    has_overflowed: bool,
}

impl ChangedTopics {
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && !self.has_overflowed
    }

    pub fn add(&mut self, topic: Topic) {
        let bytes = topic.bytes();
        if self.bytes + bytes > CHANGED_BYTES_MAX {
            *self = ChangedTopics { has_overflowed: true, ..ChangedTopics::default() };
        } else if self.topics.insert(topic) {
            self.bytes += bytes;
        }
    }

    /// `None`: some changes are lost.
    pub fn take_page(&mut self) -> Option<Vec<Topic>> {
        if std::mem::take(&mut self.has_overflowed) {
            return None;
        }
        let page = page_of(std::iter::from_fn(|| self.topics.pop_first()));
        self.bytes -= page.iter().map(Topic::bytes).sum::<usize>();
        Some(page)
    }
}

/// The subscribers of one peer with one key prefix.
#[derive(Debug, Default)]
pub(super) struct PrefixCounts {
    channels: BTreeMap<Bytes, u32>,
    patterns: BTreeMap<Bytes, (Box<GlobMatcher>, u32)>,
}

impl PrefixCounts {
    pub fn channels(&self) -> impl Iterator<Item = &Bytes> {
        self.channels.keys()
    }

    pub fn patterns(&self) -> impl Iterator<Item = &Bytes> {
        self.patterns.keys()
    }

    pub fn by_name(&self, channel: &[u8]) -> usize {
        self.channels.get(channel).map_or(0, |count| *count as usize)
    }

    pub fn by_patterns(&self, channel: &[u8]) -> usize {
        self.patterns.values().filter(|(matcher, _)| matcher.matches(channel)).map(|(_, count)| *count as usize).sum()
    }
}

#[derive(Debug, Default)]
struct PeerTable {
    by_prefix: BTreeMap<Bytes, PrefixCounts>,
    bytes: usize,
    patterns: usize,
    silent_rounds: u32,
}

impl PeerTable {
    fn remove(&mut self, topic: &Topic) {
        let Some(counts) = self.by_prefix.get_mut(&topic.key_prefix) else { return };
        let was_known = match topic.kind {
            TopicKind::Channel => counts.channels.remove(&topic.name).is_some(),
            TopicKind::Pattern => counts.patterns.remove(&topic.name).is_some(),
        };
        if was_known {
            self.bytes -= topic.bytes();
            self.patterns -= usize::from(topic.kind == TopicKind::Pattern);
        }
        if counts.channels.is_empty() && counts.patterns.is_empty() {
            self.by_prefix.remove(&topic.key_prefix);
        }
    }

    fn set(&mut self, topic: Topic, count: u32) {
        self.remove(&topic);
        let bytes = self.bytes + topic.bytes();
        if count == 0 || bytes > PEER_BYTES_MAX {
            return;
        }
        let Topic { key_prefix, kind, name } = topic;
        if kind == TopicKind::Pattern {
            let Some(glob) = Glob::new(&name).ok().filter(|_| self.patterns < PEER_PATTERNS_MAX) else { return };
            self.by_prefix.entry(key_prefix).or_default().patterns.insert(name, (Box::new(glob.matcher()), count));
            self.patterns += 1;
        } else {
            self.by_prefix.entry(key_prefix).or_default().channels.insert(name, count);
        }
        self.bytes = bytes;
    }
}

/// The subscribers at the other nodes.
#[derive(Debug, Default)]
pub struct PeerCounts(BTreeMap<NodeId, PeerTable>);

impl PeerCounts {
    pub fn on_report(&mut self, from: NodeId, report: CountReport) {
        let mut table = self.0.remove(&from).filter(|_| !report.is_first).unwrap_or_default();
        table.silent_rounds = 0;
        report.counts.into_iter().for_each(|(topic, count)| table.set(topic, count));
        if !table.by_prefix.is_empty() {
            self.0.insert(from, table);
        }
    }

    /// The link from `peer` is new. A restarted peer without subscribers sends no report.
    pub fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// A silent peer keeps its table, because its link may go on with changes.
    pub fn on_round(&mut self, is_connected: impl Fn(NodeId) -> bool) {
        self.0.retain(|peer, _| is_connected(*peer));
        self.0.values_mut().for_each(|table| table.silent_rounds = table.silent_rounds.saturating_add(1));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn live(&self) -> impl Iterator<Item = &PeerTable> {
        self.0.values().filter(|table| table.silent_rounds <= SILENT_ROUNDS_MAX)
    }

    pub(super) fn of_prefix(&self, key_prefix: &[u8]) -> impl Iterator<Item = &PrefixCounts> {
        self.live().filter_map(move |table| table.by_prefix.get(key_prefix))
    }

    /// The counts of each key prefix of `channel`, with the rest of the name.
    pub(super) fn above<'n>(&self, channel: &'n [u8]) -> impl Iterator<Item = (&PrefixCounts, &'n [u8])> {
        let all = self.live().flat_map(|table| &table.by_prefix);
        all.filter_map(move |(key_prefix, counts)| Some((counts, channel.strip_prefix(&key_prefix[..])?)))
    }

    pub(super) fn work_bytes(&self, channel: &[u8]) -> usize {
        self.live().map(|table| table.by_prefix.len() + table.patterns * channel.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use raftkv_wire::subscribers::TOPIC_OVERHEAD_BYTES;
    use raftkv_wire::testing::FROM;

    use super::*;
    use crate::pubsub::channels::{Channels, Subscriber};

    #[derive(Default)]
    struct Pair {
        sender: Channels,
        cursor: CountCursor,
        receiver: Channels,
    }

    impl Pair {
        fn run(&mut self, rounds: usize) {
            for _ in 0..rounds {
                let changes = self.sender.take_changes();
                if let Some(report) = self.sender.report(&changes, &mut self.cursor) {
                    self.receiver.peers_mut().on_report(FROM, CountReport::decode(&report.encode()).unwrap());
                }
            }
        }
    }

    fn subscriber(key_prefix: &'static str) -> Subscriber {
        Subscriber { user: String::new(), key_prefix: key_prefix.into() }
    }

    fn long_name(number: usize) -> Bytes {
        format!("{number:04000}").into()
    }

    #[test]
    fn a_new_link_gets_all_topics_in_pages_and_the_rounds_end_with_the_last_subscriber() {
        let mut pair = Pair::default();
        let kinds = [("", TopicKind::Channel), ("", TopicKind::Pattern), ("home/", TopicKind::Channel)];
        let topics = || {
            kinds
                .into_iter()
                .flat_map(|(key_prefix, kind)| (0..300).map(move |at| (subscriber(key_prefix), kind, long_name(at))))
        };
        topics().for_each(|(subscriber, kind, name)| pair.sender.add(1, &subscriber, kind, &name));
        pair.run(4);
        pair = Pair { sender: pair.sender, ..Pair::default() };
        pair.run(4);
        assert_eq!(pair.receiver.patterns_of(b""), 300);
        assert_eq!(["", "home/"].map(|key_prefix| pair.receiver.channels_of(key_prefix.as_bytes()).count()), [300; 2]);
        assert_eq!(pair.receiver.receivers(&long_name(299)), 2);
        topics().for_each(|(subscriber, kind, name)| pair.sender.remove(1, &subscriber, kind, &name));
        pair.run(4);
        assert!(!pair.sender.needs_rounds() && !pair.receiver.needs_rounds());
    }

    #[test]
    fn a_silent_peer_stops_counting_until_its_next_report() {
        let mut pair = Pair::default();
        pair.sender.add(1, &subscriber(""), TopicKind::Channel, &"c".into());
        pair.run(2);
        (0..=SILENT_ROUNDS_MAX).for_each(|_| pair.receiver.peers_mut().on_round(|_| true));
        assert_eq!(pair.receiver.receivers(b"c"), 0);
        pair.run(1);
        assert_eq!(pair.receiver.receivers(b"c"), 1);
    }

    #[test]
    fn too_many_changes_begin_the_list_again_and_a_peer_has_bounded_memory() {
        let mut pair = Pair::default();
        pair.sender.add(1, &subscriber(""), TopicKind::Channel, &"c".into());
        pair.run(2);
        pair.sender.remove(1, &subscriber(""), TopicKind::Channel, &"c".into());
        (0..9000).for_each(|at| pair.sender.add(1, &subscriber(""), TopicKind::Channel, &long_name(at)));
        pair.run(40);
        assert_eq!(pair.receiver.receivers(b"c"), 0);
        assert_eq!(pair.receiver.channels_of(b"").count(), PEER_BYTES_MAX / (4000 + TOPIC_OVERHEAD_BYTES));
    }
}
