//! A dispatcher admits the writes of a connection in their order. It lets the greedy client and the other clients take turns, however
//! many connections each side has. The other clients share one address.

use raftkv_interthread::events::{LoopId, Origin, ReplyAddress, RequestClass};

use crate::client::greedy::GREEDY_ADDRESS;
use crate::prelude::*;

const ORDER: &str = "the writes of a connection are admitted in their order";
const FAIRNESS: &str = "no client starves another";

/// A fair queue's virtual time lags by a round, so one side may have this many turns in a row.
const TURNS_MAX: usize = 8;
/// The cost of the largest write of a client: a transaction that scans.
const WRITE_COST_BYTES_MAX: usize = 64 * 1024;

/// The ordered connections of one process. Its times count the admitted writes of a loop.
#[derive(Default)]
pub struct Shares {
    /// `None`: the costs of writes differ too much for a count.
    overtaking_max: Option<usize>,
    /// The sequence of each write that has not been admitted, and the time since which it waits.
    waiting: BTreeMap<ReplyAddress, VecDeque<(u64, usize)>>,
    loops: BTreeMap<LoopId, AdmittedWrites>,
}

#[derive(Default)]
struct AdmittedWrites {
    /// The sender of each admitted write.
    callers: Vec<Caller>,
    /// The time of the last write of the other clients, and of the greedy client.
    last_at: [usize; 2],
}

impl Shares {
    pub fn new(work_bytes_min: usize) -> Shares {
        Shares { overtaking_max: Some(TURNS_MAX * WRITE_COST_BYTES_MAX.div_ceil(work_bytes_min)), ..Shares::default() }
    }

    pub fn on_submitted(&mut self, address: ReplyAddress, sequence: u64) {
        let now = self.loops.entry(address.loop_id()).or_default().callers.len();
        self.waiting.entry(address).or_default().push_back((sequence, now));
    }

    pub fn on_write_admitted(&mut self, origin: &Origin) -> Verdict {
        let Some(waiting) = self.waiting.get_mut(&origin.address) else { return Ok(()) };
        // A stopping node may have refused the earlier writes. Otherwise their admission fails this check.
        waiting.retain(|(sequence, _)| *sequence >= origin.sequence);
        let Some((_, since)) = waiting.pop_front().filter(|(sequence, _)| *sequence == origin.sequence) else {
            return Err(Violation { property: ORDER, what: format!("a later write has overtaken {origin:?}") });
        };
        let admitted = self.loops.entry(origin.address.loop_id()).or_default();
        if let Some((_, next_since)) = waiting.front_mut() {
            *next_since = admitted.callers.len();
        }
        if origin.charge.class != RequestClass::Writes {
            return Ok(());
        }
        let side = usize::from(origin.requester.address() == GREEDY_ADDRESS);
        // Each user has a share of its own, so the writes of different users don't add up.
        let mut others = admitted.callers[since.max(admitted.last_at[side])..].to_vec();
        others.sort();
        let overtaking = others.chunk_by(Caller::eq).map(<[Caller]>::len).max().unwrap_or(0);
        admitted.callers.push(origin.requester.caller);
        admitted.last_at[side] = admitted.callers.len();
        ensure(FAIRNESS, self.overtaking_max.is_none_or(|most| overtaking <= most), || {
            format!("another address had {overtaking} writes in a row admitted while {origin:?} waited")
        })
    }
}
