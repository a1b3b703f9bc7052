//! A node ends no working link only to dial the same address again. That would lose the messages in flight for nothing.
//!
//! After a fault of the link, the node pauses. So a dial at the same moment shows that the node has chosen to close it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Verdict, ensure};
use crate::plan::SECOND;
use crate::world::Time;

#[derive(Default)]
pub struct Reconnections {
    /// The links that were closed at one moment, by slot and address. If there are several, their peers may have swapped addresses.
    closed: Vec<(usize, Option<Arc<str>>)>,
    closed_at: Time,
    /// When the loop in each slot has got its last two lists of members. If it takes both in one turn, the second one may need a link
    /// that the first one has closed.
    member_lists: BTreeMap<usize, [Time; 2]>,
}

impl Reconnections {
    /// `address` is `None` if the link did not work.
    pub fn on_closed(&mut self, now: Time, at: usize, address: Option<Arc<str>>) {
        if std::mem::replace(&mut self.closed_at, now) != now {
            self.closed.clear();
        }
        self.closed.push((at, address));
    }

    pub fn on_new_members(&mut self, now: Time, at: usize) {
        let times = self.member_lists.entry(at).or_default();
        *times = [times[1], now];
    }

    pub fn on_dial(&self, now: Time, at: usize, address: &Arc<str>) -> Verdict {
        let had_one_list = self.member_lists.get(&at).is_none_or(|[before, last]| before + SECOND / 20 < *last);
        let is_needless = had_one_list && self.closed_at == now && self.closed == [(at, Some(Arc::clone(address)))];
        ensure("a working link is not closed only to dial it again", !is_needless, || {
            format!("the node in slot {} has closed its link to {address}", at + 1)
        })
    }
}
