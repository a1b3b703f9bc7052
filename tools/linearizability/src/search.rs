//! Looks for an order of one partition's operations that explains their answers. This is Wing and Gong's depth-first
//! search, with Lowe's memory of tried configurations. An operation can come next only if it was invoked before the
//! first answer among the remaining operations. The operation with that answer is the *blocker*. The following rules
//! keep the search small, and miss no order:
//!
//! - **A read that fits is placed immediately.** It changes nothing, so every order of the remaining operations is
//!   still possible after it.
//! - **Open writes are placed only to make an answer fit**, right before the operation that needs them. Every other
//!   order can be changed into such an order. An open write can move to a later position, past all operations that fit
//!   without it. An open write that is overwritten before it is seen can be left out.
//! - **Only operations that the blocker depends on are tried**: the operations on its key, the pages that can come next
//!   and cover that key, and the operations on all keys of these pages. All other operations commute with them (a
//!   persistent set; Godefroid: "Partial-order methods for the verification of concurrent systems", 1996).
//! - **A configuration is skipped if an easier one was tried.** The easier one has the same writes placed and the same
//!   state. It has placed at least the same reads, and has used no other open writes. It could have taken every order
//!   that this one can take, and no order was found from there.
//! - **Values that no remaining get finds count as one value.** A delete that needs its key to exist uses an open put
//!   of such a value, if there is one, because no other operation needs that put.
//!
//! If only some answers have a revision, a first search keeps the writes in the order of their revisions. Any order that it
//! finds is valid. If it finds none, the complete search decides.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

use crate::Limits;
use crate::history::{History, Operation, Record};
use crate::model::{ABSENT, Kind, Page, Partition, SearchStep, UNREAD, Value};
use crate::violation::{Stuck, Violation};
use crate::window::{Packed, Window};

/// Number of operations that are shown from the end of the longest order.
const LAST_SHOWN: usize = 12;

/// Places all operations of the partition, or reports why that is not possible. `steps` is the count of all partitions.
pub fn run(history: &History, partition: &Partition, limits: Limits, steps: &mut u64) -> Result<(), Violation> {
    if let Some(revisions) = partial_revisions(history, partition) {
        let mut guided_steps = *steps;
        if let End::Found = (Search { revisions, ..Search::new(partition, limits) }).run(&mut guided_steps) {
            *steps = guided_steps;
            return Ok(());
        }
    }
    let mut search = Search::new(partition, limits);
    let end = search.run(steps);
    let mut stuck = || Box::new(search.stuck(history));
    match end {
        End::Found => Ok(()),
        End::None => Err(Violation::NotLinearizable(stuck())),
        End::Limit(limit) => Err(Violation::Undecided { limit, stuck: stuck() }),
    }
}

/// The revision of each write, if only some steps have one. With all of them, the ranks already lead the way.
fn partial_revisions(history: &History, partition: &Partition) -> Option<Vec<Option<u64>>> {
    let revision = |step: &SearchStep| history.records()[step.record].revision;
    let known = partition.steps.iter().filter_map(revision).count();
    let of_writes = partition.steps.iter().map(|step| revision(step).filter(|_| step.kind.is_write()));
    (0 < known && known < partition.steps.len()).then(|| of_writes.collect())
}

enum End {
    Found,
    None,
    Limit(String),
}

/// The next move of the search.
#[derive(Clone, Copy, Debug)]
enum Move {
    Place(usize),
    /// An open write takes effect, so that `step` can come next. `step` may need further open writes.
    Enable {
        open: usize,
        step: usize,
    },
}

/// One change by a move, so that it can be taken back.
#[derive(Clone, Copy, Debug)]
enum Change {
    Placed(usize),
    Used(usize),
    Held { key: usize, before: Value },
}

/// A configuration that the search has entered, with its possible moves and the next one to try.
struct Frame {
    moves: Vec<Move>,
    next: usize,
    /// Length of the trail before this configuration.
    trail: usize,
}

/// A tried configuration. Its writes and its state are the key in `Search::tried`.
struct Tried {
    reads: Packed,
    used: Packed,
}

struct Search<'a> {
    partition: &'a Partition,
    limits: Limits,
    /// Writes with a revision are placed only in the order of their revisions. Empty: the search tries all orders.
    revisions: Vec<Option<u64>>,
    /// The steps that are not placed yet, as a linked ring in the order of invocation. The last index is the ring's
    /// head.
    after: Vec<usize>,
    before: Vec<usize>,
    writes: Window,
    reads: Window,
    used: Window,
    state: Vec<Value>,
    gets_left: Vec<u32>,
    placed: usize,
    trail: Vec<Change>,
    frames: Vec<Frame>,
    tried: HashMap<Box<[u64]>, Vec<Tried>>,
    tried_bytes: usize,
    name: Vec<u64>,
    /// The trail with the most placed operations, their number, and the length of the part that the current trail
    /// shares.
    longest_trail: Vec<Change>,
    longest: usize,
    longest_shared: usize,
}

impl<'a> Search<'a> {
    fn new(partition: &'a Partition, limits: Limits) -> Search<'a> {
        let head = partition.steps.len();
        Search {
            partition,
            limits,
            revisions: Vec::new(),
            after: (1..=head).chain([0]).collect(),
            before: [head].into_iter().chain(0..head).collect(),
            writes: Window::new(partition.writes),
            reads: Window::new(partition.reads),
            used: Window::new(partition.open.len()),
            state: vec![ABSENT; partition.keys.len()],
            gets_left: partition.gets_of_value.clone(),
            placed: 0,
            trail: Vec::new(),
            frames: Vec::new(),
            tried: HashMap::new(),
            tried_bytes: 0,
            name: Vec::new(),
            longest_trail: Vec::new(),
            longest: 0,
            longest_shared: 0,
        }
    }

    fn run(&mut self, steps: &mut u64) -> End {
        self.enter(None, steps);
        while self.placed < self.partition.steps.len() {
            if *steps > self.limits.steps_max {
                return End::Limit(format!("more than {} steps were tried", self.limits.steps_max));
            }
            if self.tried_bytes > self.limits.memory_bytes_max {
                return End::Limit(format!("the search needs more than {} bytes", self.limits.memory_bytes_max));
            }
            let Some(frame) = self.frames.last_mut() else { return End::None };
            let Some(next) = frame.moves.get(frame.next).copied() else {
                let trail = frame.trail;
                self.frames.pop();
                self.keep_longest();
                self.take_back(trail);
                continue;
            };
            frame.next += 1;
            self.enter(Some(next), steps);
        }
        End::Found
    }

    /// Makes a move, places all reads that then fit, and finds the next moves.
    fn enter(&mut self, by: Option<Move>, steps: &mut u64) {
        let trail = self.trail.len();
        let moves = match by {
            Some(Move::Enable { open, step }) => {
                *steps += 1;
                self.make_use(open);
                self.moves_to(step)
            }
            by => {
                if let Some(Move::Place(step)) = by {
                    *steps += 1;
                    self.place(step);
                }
                *steps += self.place_reads();
                if self.was_tried() { Vec::new() } else { self.moves() }
            }
        };
        self.frames.push(Frame { moves, next: 0, trail });
    }

    // ---- the state and its changes -------------------------------------------------------------------------

    fn hold(&mut self, key: usize, value: Value) {
        self.trail.push(Change::Held { key, before: self.state[key] });
        self.state[key] = value;
    }

    fn make_use(&mut self, open: usize) {
        self.used.insert(open);
        self.trail.push(Change::Used(open));
        self.hold(self.partition.open[open].key, self.partition.open[open].value);
    }

    fn place(&mut self, at: usize) {
        let step = &self.partition.steps[at];
        (self.after[self.before[at]], self.before[self.after[at]]) = (self.after[at], self.before[at]);
        self.placed += 1;
        self.trail.push(Change::Placed(at));
        if step.kind.is_write() { &mut self.writes } else { &mut self.reads }.insert(step.ordinal);
        match step.kind {
            Kind::Put { key, value } => self.hold(key, value),
            Kind::Delete { key } => self.hold(key, ABSENT),
            Kind::Get { value, .. } => self.gets_left[value] -= 1,
            Kind::Absent { .. } | Kind::List(_) => {}
        }
    }

    fn keep_longest(&mut self) {
        if self.placed > self.longest {
            self.longest = self.placed;
            self.longest_trail.truncate(self.longest_shared);
            self.longest_trail.extend_from_slice(&self.trail[self.longest_shared..]);
            self.longest_shared = self.trail.len();
        }
    }

    fn take_back(&mut self, trail: usize) {
        self.longest_shared = self.longest_shared.min(trail);
        while self.trail.len() > trail {
            match self.trail.pop() {
                Some(Change::Held { key, before }) => self.state[key] = before,
                Some(Change::Used(open)) => self.used.remove(open),
                Some(Change::Placed(at)) => self.take_back_step(at),
                None => {}
            }
        }
    }

    fn take_back_step(&mut self, at: usize) {
        let step = &self.partition.steps[at];
        // Its neighbours are those of the time when it was placed, since all later changes were taken back before.
        (self.after[self.before[at]], self.before[self.after[at]]) = (at, at);
        self.placed -= 1;
        if step.kind.is_write() { &mut self.writes } else { &mut self.reads }.remove(step.ordinal);
        if let Kind::Get { value, .. } = step.kind {
            self.gets_left[value] += 1;
        }
    }

    // ---- what may come next --------------------------------------------------------------------------------

    /// Calls `visit` with each step that may come next, in the order of invocation. Returns the blocker.
    fn candidates(&self, mut visit: impl FnMut(usize)) -> Option<usize> {
        let head = self.partition.steps.len();
        let (mut at, mut blocker) = (self.after[head], None);
        let mut until_ns = u64::MAX;
        // Steps are in the order of invocation. Once a step was invoked after an answer, all later steps were, too, and
        // none of them has an earlier answer.
        while at != head && self.partition.steps[at].invoked_ns <= until_ns {
            let step = &self.partition.steps[at];
            if step.completed_ns < until_ns {
                (until_ns, blocker) = (step.completed_ns, Some(at));
            }
            at = self.after[at];
        }
        let mut at = self.after[head];
        while at != head && self.partition.steps[at].invoked_ns <= until_ns {
            visit(at);
            at = self.after[at];
        }
        blocker
    }

    /// Places the reads that fit, and returns their number.
    fn place_reads(&mut self) -> u64 {
        let (mut count, mut fitting) = (0, Vec::new());
        loop {
            fitting.clear();
            self.candidates(|at| {
                let step = &self.partition.steps[at];
                if !step.kind.is_write() && self.fits(&step.kind) {
                    fitting.push(at);
                }
            });
            if fitting.is_empty() {
                return count;
            }
            count += fitting.len() as u64;
            fitting.iter().for_each(|at| self.place(*at));
        }
    }

    fn fits(&self, kind: &Kind) -> bool {
        match kind {
            Kind::Put { .. } => true,
            Kind::Delete { key } => self.state[*key] != ABSENT,
            Kind::Absent { key } => self.state[*key] == ABSENT,
            Kind::Get { key, value } => self.state[*key] == *value,
            Kind::List(page) => {
                let is_there = |key: usize| self.state[key] != ABSENT;
                page.present.iter().all(|key| is_there(*key))
                    && !page.absent().any(is_there)
                    && page.rest.clone().is_none_or(|mut rest| rest.any(is_there))
            }
        }
    }

    fn moves(&self) -> Vec<Move> {
        let mut candidates = Vec::new();
        let Some(blocker) = self.candidates(|at| candidates.push(at)) else { return Vec::new() };
        self.keep_dependent(blocker, &mut candidates);
        let revision = |at: &usize| self.revisions.get(*at).copied().flatten();
        let lowest = candidates.iter().filter_map(revision).min();
        candidates.retain(|at| revision(at).is_none() || revision(at) == lowest);
        candidates.sort_by_key(|at| (self.partition.steps[*at].rank, *at));
        candidates.iter().flat_map(|at| self.moves_to(*at)).collect()
    }

    /// Removes the steps that commute with everything that the blocker depends on.
    fn keep_dependent(&self, blocker: usize, candidates: &mut Vec<usize>) {
        if self.partition.keys.len() == 1 {
            return;
        }
        let kind = |at: usize| &self.partition.steps[at].kind;
        let mut dependent = vec![false; self.partition.keys.len()];
        kind(blocker).keys().for_each(|key| dependent[key] = true);
        let mut pages: Vec<usize> = candidates.clone();
        pages.retain(|at| matches!(kind(*at), Kind::List(_)));
        loop {
            let count = pages.len();
            pages.retain(|at| {
                let depends = kind(*at).keys().any(|key| dependent[key]);
                if depends {
                    kind(*at).keys().for_each(|key| dependent[key] = true);
                }
                !depends
            });
            if pages.len() == count {
                break;
            }
        }
        candidates.retain(|at| kind(*at).keys().any(|key| dependent[key]));
    }

    /// The step itself if it fits, or else the open writes that bring it closer to fitting.
    fn moves_to(&self, at: usize) -> Vec<Move> {
        let kind = &self.partition.steps[at].kind;
        if self.fits(kind) {
            return vec![Move::Place(at)];
        }
        let opens = match kind {
            Kind::Put { .. } => Vec::new(),
            Kind::Delete { key } => {
                let mut puts = self.open_puts(*key);
                puts.truncate(if puts.first().is_some_and(|put| self.value_of(*put) == UNREAD) {
                    1
                } else {
                    puts.len()
                });
                puts
            }
            Kind::Absent { key } => self.open_of(*key, ABSENT).into_iter().collect(),
            Kind::Get { key, value } => self.open_of(*key, *value).into_iter().collect(),
            Kind::List(page) => self.open_for_page(page),
        };
        opens.into_iter().map(|open| Move::Enable { open, step: at }).collect()
    }

    /// The open writes that correct the first key whose state differs from the page.
    fn open_for_page(&self, page: &Page) -> Vec<usize> {
        if let Some(key) = page.present.iter().find(|key| self.state[**key] == ABSENT) {
            return self.open_puts(*key);
        }
        if let Some(key) = page.absent().find(|key| self.state[*key] != ABSENT) {
            return self.open_of(key, ABSENT).into_iter().collect();
        }
        page.rest.clone().into_iter().flatten().flat_map(|key| self.open_puts(key)).collect()
    }

    /// The value after an open write, or `UNREAD` if no remaining get finds that value.
    fn value_of(&self, open: usize) -> Value {
        self.told_apart(self.partition.open[open].value)
    }

    fn told_apart(&self, value: Value) -> Value {
        if value == ABSENT || self.gets_left[value] > 0 { value } else { UNREAD }
    }

    /// The unused open writes of a key that may take effect now, in the order of invocation.
    fn open_now(&self, key: usize) -> impl Iterator<Item = usize> {
        let until_ns = self.candidates(|_| ()).map_or(u64::MAX, |at| self.partition.steps[at].completed_ns);
        let open = &self.partition.open;
        let invoked = self.partition.open_of_key[key].iter().take_while(move |at| open[**at].invoked_ns <= until_ns);
        invoked.copied().filter(|at| !self.used.contains(*at))
    }

    /// The first open write with this value. Open writes with the same value have the same effect, so one is enough.
    fn open_of(&self, key: usize, value: Value) -> Option<usize> {
        self.open_now(key).find(|at| self.partition.open[*at].value == value)
    }

    /// One open put for each value that remaining gets can tell apart. Values that no get finds come first.
    fn open_puts(&self, key: usize) -> Vec<usize> {
        let mut puts: Vec<(Value, usize)> =
            self.open_now(key).map(|at| (self.value_of(at), at)).filter(|(value, _)| *value != ABSENT).collect();
        puts.sort_unstable();
        puts.dedup_by_key(|(value, _)| *value);
        puts.into_iter().map(|(_, at)| at).collect()
    }

    // ---- memory --------------------------------------------------------------------------------------------

    /// Returns whether this configuration or an easier one was tried before. If not, remembers this one.
    fn was_tried(&mut self) -> bool {
        let mut name = std::mem::take(&mut self.name);
        name.clear();
        self.writes.write(&mut name);
        name.extend(self.state.iter().map(|value| self.told_apart(*value) as u64));
        let (reads, used) = (&self.reads, &self.used);
        let known = self.tried.get_mut(&name[..]);
        let is_easier = |tried: &Tried| tried.reads.covers(reads) && tried.used.is_within(used);
        if known.as_ref().is_some_and(|known| known.iter().any(is_easier)) {
            self.name = name;
            return true;
        }
        let tried = Tried { reads: reads.pack(), used: used.pack() };
        self.tried_bytes += tried.reads.bytes() + tried.used.bytes();
        match known {
            Some(known) => known.push(tried),
            None => {
                self.tried_bytes += size_of_val(&name[..]) + 64;
                self.tried.insert(name[..].into(), vec![tried]);
            }
        }
        self.name = name;
        false
    }

    // ---- the report of a failure ---------------------------------------------------------------------------

    /// Restores the longest order, and describes what stops it.
    fn stuck(&mut self, history: &History) -> Stuck {
        self.keep_longest();
        self.take_back(0);
        let mut order = Vec::new();
        for change in std::mem::take(&mut self.longest_trail) {
            match change {
                Change::Placed(at) => {
                    self.place(at);
                    order.push(self.partition.steps[at].record);
                }
                Change::Used(open) => {
                    self.make_use(open);
                    order.push(self.partition.open[open].record);
                }
                Change::Held { .. } => {}
            }
        }
        let records = |at: &[usize]| -> Vec<Record> { at.iter().map(|at| history.records()[*at].clone()).collect() };
        let mut next = Vec::new();
        let blocker = self.candidates(|at| next.push(at));
        next.sort_by_key(|at| self.partition.steps[*at].completed_ns);
        let until_ns = blocker.map_or(0, |at| self.partition.steps[at].completed_ns);
        let open = self.partition.open.iter().enumerate();
        let open: Vec<usize> = open
            .filter(|(at, open)| open.invoked_ns <= until_ns && !self.used.contains(*at))
            .map(|(_, open)| open.record)
            .collect();
        Stuck {
            keys: self.partition.keys.clone(),
            placed: self.placed,
            operations: self.partition.steps.len(),
            state: state(&records(&order)),
            last: records(&order[order.len().saturating_sub(LAST_SHOWN)..]),
            next: records(&next.iter().map(|at| self.partition.steps[*at].record).collect::<Vec<_>>()),
            open: records(&open),
        }
    }
}

/// The store's content after these writes.
fn state(order: &[Record]) -> Vec<(Bytes, Bytes)> {
    let mut state = BTreeMap::new();
    for record in order {
        match &record.operation {
            Operation::Put { key, value } => _ = state.insert(key.clone(), value.clone()),
            Operation::Delete { key } => _ = state.remove(key),
            Operation::Get { .. } | Operation::List { .. } => {}
        }
    }
    state.into_iter().collect()
}
