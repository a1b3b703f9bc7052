//! A node ends no working link only to dial the same address again. That would lose the messages in flight for nothing.
//!
//! After a fault of the link, the node pauses. So a dial at the same moment shows that the node has chosen to close it.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_base::NodeId;

use super::{Verdict, ensure};
use crate::plan::SECOND;
use crate::world::Time;

#[derive(Default)]
pub struct Reconnections {
    /// By slot and peer: the last dialed address, and when a link that was up has last closed.
    links: BTreeMap<(usize, NodeId), (Arc<str>, Time)>,
    /// When the loop in each slot has got its last two lists of members. If it takes both in one turn, the second one may need a link
    /// that the first one has closed.
    member_lists: BTreeMap<usize, [Time; 2]>,
}

impl Reconnections {
    pub fn on_closed(&mut self, now: Time, at: usize, peer: NodeId) {
        self.links.entry((at, peer)).or_default().1 = now;
    }

    pub fn on_new_members(&mut self, now: Time, at: usize) {
        let times = self.member_lists.entry(at).or_default();
        *times = [times[1], now];
    }

    pub fn on_dial(&mut self, now: Time, at: usize, peer: NodeId, address: Arc<str>) -> Verdict {
        let had_one_list = self.member_lists.get(&at).is_none_or(|[before, last]| before + SECOND / 20 < *last);
        let before = self.links.insert((at, peer), (address.clone(), 0));
        let is_needless = had_one_list && before == Some((address.clone(), now));
        ensure("a working link is not closed only to dial it again", !is_needless, || {
            format!("the node in slot {} has closed its link to {address}", at + 1)
        })
    }
}
