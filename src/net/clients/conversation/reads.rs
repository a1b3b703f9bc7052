//! Answers reads by lease, in batches. Pure: the caller samples the clock.
//!
//! 1. [`Conversation::read_batch`] takes the lock once, and reads. No answer leaves yet, and the requests stay where they are.
//! 2. The caller samples the clock, once.
//! 3. [`Conversation::confirm_batch`] keeps the answers if the lease has covered them. Otherwise it withdraws them, and the
//!    requests go to consensus.
//!
//! A batch begins with the connection's oldest open request:
//!
//! | the oldest request | the batch | its answers |
//! |---|---|---|
//! | is a simple get that is still in the input | the simple gets at the front of the input | go straight into the output |
//! | is a short read that has a slot | the short reads at the front of `asked` | become replies in their slots |

use bytes::{Buf, BytesMut};
use raftkv_api::{Leader, Record, Reply, Request, SIMPLE_BYTES_MAX, SimpleAction, SimpleRead, SimpleRequest};
use raftkv_base::Moment;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{TURN_CLIENT_BYTES_MAX, TURN_READ_COST_BYTES, TURN_SCANS_MAX};
use raftkv_shared::events::reply_cost_bytes;
use raftkv_shared::reads::{CallerView, Served, Unconfirmed};
use raftkv_wire::protocol::Protocol;

use super::Conversation;
use crate::clients::admission::Admission;
use crate::clients::request_queue::Asked;
use crate::limits::Memory;

/// A batch ends after this many keys, because consensus can't apply entries meanwhile.
const BATCH_KEYS_MAX: usize = 64;

/// Reads that have their answers.
#[derive(Debug, Default)]
pub struct ReadBatch {
    /// The number of gets whose answers are in the output, and their length in the input.
    gets: usize,
    input_bytes: usize,
    /// The answers to the first requests of `asked`.
    replies: Vec<Reply>,
}

/// What a confirmed batch has done.
#[derive(Debug, Default)]
pub struct ConfirmedReads {
    /// The reads that needed no slot.
    pub gets: usize,
    /// The reads whose slots hold a reply now.
    pub replies: usize,
    /// Their share of the turn, without the output.
    pub work_bytes: usize,
}

impl Conversation {
    /// Reads the next batch, if this node has published a lease. `asked`: the dispatched requests that consensus has not got
    /// yet. After `Some`, call [`Conversation::confirm_batch`] before [`Conversation::advance`].
    pub fn read_batch(
        &mut self,
        served: &Served,
        admission: &Admission,
        asked: &[Asked],
    ) -> Option<Unconfirmed<ReadBatch>> {
        let output_start = self.requests.output().len();
        let batch = match asked.first() {
            Some(first) if may_read(first) => served.read(self.caller(), |view| read_asked(view, asked))?,
            Some(_) => return None,
            None => self.read_gets(served, admission)?,
        };
        self.unconfirmed_from = Some(output_start);
        Some(batch)
    }

    /// `now` must be sampled after [`Conversation::read_batch`]. Takes the answered requests off the input and off `asked`, and
    /// shows each reply to `on_reply`. `None`: the lease has ended too early, so the answers may be out of date.
    pub fn confirm_batch(
        &mut self,
        batch: Unconfirmed<ReadBatch>,
        served: &Served,
        now: Moment,
        admission: &mut Admission,
        asked: &mut Vec<Asked>,
        mut on_reply: impl FnMut(&Request, &Reply),
    ) -> Option<ConfirmedReads> {
        let output_start = self.unconfirmed_from.take().expect("the batch comes from this conversation");
        let now = if holds(Guard::UnconfirmedReadsWithdrawn) { now } else { Moment::ZERO };
        let Some(ReadBatch { gets, input_bytes, replies }) = served.confirm(batch, now) else {
            self.requests.output().truncate(output_start);
            return None;
        };
        self.input.advance(input_bytes);
        self.units += gets as u64;
        let mut confirmed = ConfirmedReads { gets, replies: replies.len(), work_bytes: gets * TURN_READ_COST_BYTES };
        for (Asked { sequence, request, .. }, reply) in asked.drain(..replies.len()).zip(replies) {
            on_reply(&request, &reply);
            confirmed.work_bytes += work_bytes(&request, &reply);
            admission.give_back(1);
            self.requests.on_reply(sequence, reply, admission);
        }
        Some(confirmed)
    }

    fn read_gets(&mut self, served: &Served, admission: &Admission) -> Option<Unconfirmed<ReadBatch>> {
        let is_next = self.ending.is_none() && self.requests.is_idle();
        if !is_next || !admission.has_room() || admission.memory() != Memory::Free {
            return None;
        }
        let Conversation { protocol, input, requests, limits, whole_key, .. } = self;
        let first = protocol.simple(input).filter(|first| matches!(first.action, SimpleAction::Get(_)))?;
        let (out, user) = requests.output_and_user();
        let (home, bytes_target) = (user.home(), limits.encoded_bytes_target);
        served.read(user.caller(), |view| {
            let gets = Gets { protocol: &mut **protocol, input, first, out, bytes_target, view };
            let is_sampled = served.read_samples.are_wanted();
            let is_plain = home.is_none() && !is_sampled;
            match view.unguarded().filter(|_| is_plain) {
                Some(whole) => gets.answer(|key| Some(whole.get(key))),
                None if is_plain => gets.answer(
                    #[inline(always)]
                    |key| view.get(key),
                ),
                None => gets.answer(|key| {
                    let key = home.whole_key(key, whole_key);
                    if is_sampled {
                        served.read_samples.offer(key);
                    }
                    view.get(key)
                }),
            }
        })
    }
}

/// The simple reads at the front of the input.
struct Gets<'a> {
    protocol: &'a mut dyn Protocol,
    input: &'a [u8],
    first: SimpleRequest<'a>,
    out: &'a mut BytesMut,
    bytes_target: usize,
    view: &'a CallerView<'a>,
}

impl Gets<'_> {
    /// `find` is like [`CallerView::get`]. Each one gets its own loop, so a cluster without users pays for no check.
    #[inline(always)]
    fn answer<'r>(self, mut find: impl FnMut(&[u8]) -> Option<Option<&'r Record>>) -> Option<ReadBatch> {
        let Gets { protocol, input, first, out, bytes_target, view } = self;
        let (output_start, revision, leader) = (out.len(), view.revision(), view.leader);
        let (mut next, mut batch) = (Some(first), ReadBatch::default());
        while let Some(SimpleRequest { action: SimpleAction::Get(key), id, input_bytes, .. }) = next
            && batch.gets < BATCH_KEYS_MAX
            && out.len() < bytes_target
            && let Some(record) = find(key)
            && record.is_none_or(|record| record.value().len() <= SIMPLE_BYTES_MAX)
        {
            protocol.answer_simple(id, &SimpleRead { record, revision, leader }, out);
            batch.gets += 1;
            batch.input_bytes += input_bytes;
            if batch.gets == 1 {
                // The next requests and answers are probably like the first. The output would otherwise move many times.
                let gets_ahead = (input.len() - input_bytes) / input_bytes;
                let room_bytes = bytes_target.saturating_sub(out.len());
                out.reserve(room_bytes.min(gets_ahead * (out.len() - output_start)));
            }
            next = protocol.simple(&input[batch.input_bytes..]);
        }
        (batch.gets > 0).then_some(batch)
    }
}

fn may_read(asked: &Asked) -> bool {
    asked.at_once && asked.request.describe().is_short_read()
}

fn read_asked(view: &CallerView<'_>, asked: &[Asked]) -> Option<ReadBatch> {
    let replies = read_some(view, view.leader, asked.iter().take_while(|asked| may_read(asked)))?;
    Some(ReadBatch { replies, ..ReadBatch::default() })
}

/// Answers the first short reads, as many as fit one batch. `None`: consensus must answer the first one.
pub(super) fn read_some<'a>(
    view: &CallerView<'_>,
    leader: Option<&Leader>,
    reads: impl IntoIterator<Item = &'a Asked>,
) -> Option<Vec<Reply>> {
    let (mut replies, mut keys) = (Vec::new(), 0);
    for Asked { request, .. } in reads {
        let Some(reply) = view.answer(request, leader) else { break };
        replies.push(reply);
        let reads_range = request.describe().scans() || matches!(request, Request::List { .. });
        keys += if reads_range { BATCH_KEYS_MAX } else { parts(request) };
        if keys >= BATCH_KEYS_MAX {
            break;
        }
    }
    (!replies.is_empty()).then_some(replies)
}

fn parts(request: &Request) -> usize {
    request.describe().demands().map_or(1, |demands| demands.parts)
}

fn work_bytes(request: &Request, reply: &Reply) -> usize {
    if request.describe().scans() {
        reply_cost_bytes(reply).max(TURN_CLIENT_BYTES_MAX / TURN_SCANS_MAX)
    } else {
        TURN_READ_COST_BYTES * parts(request)
    }
}
