//! The wal thread. A *persist* is a request of consensus to make entries, a term or a vote durable. The thread takes
//! all persists from its inbox, and makes them durable with one write and one fsync. It then sends the messages that
//! have waited for them, such as acknowledgements and votes, and informs consensus.
//!
//! During an fsync, the next batch collects in the inbox, so group commit needs no timer. The thread makes no
//! decisions.
//!
//! A failed write or fsync ends the node. The thread never retries an fsync, because the state of the disk is unknown
//! after a failure.
//!
//! A full disk does not end the node. The thread informs consensus before the free space runs out, and a persist
//! without enough space waits in this thread. A full disk can even refuse an overwrite, if the file system needs new
//! space for it. The thread then repeats this write once a second. Until the write succeeds, the thread writes and
//! acknowledges nothing else.

use std::sync::Arc;

use raftkv_base::{Moment, PersistSeq, Space, Stage, Step};
use raftkv_disk::{PreparedSegment, SyncTimer, Wal, WalError};
use raftkv_interthread::events::ToNet;
use raftkv_metrics::Stages;
use raftkv_raft::{DiskEvent, Persist};
use raftkv_threads::{Inbox, TimeSlice, WokenBy};

use super::background::BackgroundEvent;
use super::consensus::ConsensusEvent;
use super::end::{End, ShutdownHandle};
use crate::event_sink::{Channels, EventSink};

/// The inbox of the wal thread.
pub enum WalEvent {
    /// Persists in order. The reply is `ConsensusEvent::Persisted`.
    Persist { persists: Vec<Persist> },
    /// A new segment that is already filled with zeros.
    SegmentPrepared { segment: PreparedSegment },
    /// The background thread can't create a segment at the moment.
    NoSpace,
    /// Remove this prepared segment, because a snapshot needs its space.
    RemovePrepared { sequence: u64 },
    /// Repeat the write that the full disk refused.
    WriteAgain,
    /// Write both term slots again, because one of them is damaged on the disk.
    RewriteSlots,
    /// Make all earlier persists durable, then end.
    Stop,
    /// End at once, as if killed.
    Abandon,
}

/// The state of the thread without its inbox.
pub struct WalWork {
    wal: Wal,
    /// The persists that are not durable yet, in their order.
    persists: Vec<Persist>,
    /// A buffer for the messages to the peers. It keeps its memory between turns.
    net: Vec<ToNet>,
    /// The free space, as last reported to consensus.
    space: Space,
    slots_are_damaged: bool,
    write_state: WriteState,
    is_stopping: bool,
    /// Returns zero in a node that does not measure.
    clock: fn() -> Moment,
}

/// Whether the full disk has refused a write. `persists` is the number of persists that this write makes durable.
///
/// | state | event | next state |
/// |---|---|---|
/// | `Ready` | the full disk refuses a write | `Refused` |
/// | `Refused` | `WriteAgain`, `SegmentPrepared` or `Stop` | `RetryDue` |
/// | `RetryDue` | [`WalWork::persist`] repeats the write | `Ready`, or `Refused` again |
#[derive(Clone, Copy)]
enum WriteState {
    Ready,
    Refused { persists: usize },
    RetryDue { persists: usize },
}

impl WalWork {
    pub fn new(wal: Wal) -> WalWork {
        WalWork {
            wal,
            persists: Vec::new(),
            net: Vec::new(),
            space: Space::Plenty,
            slots_are_damaged: false,
            write_state: WriteState::Ready,
            is_stopping: false,
            clock: || Moment::ZERO,
        }
    }

    /// Measures each fsync.
    pub fn measured(mut self, stages: Option<Arc<Stages>>) -> WalWork {
        if let Some(stages) = stages {
            let clock = stages.clock();
            self.clock = clock;
            let report = Box::new(move |now, took| {
                stages.record(Stage::Fsync, now, took, 1);
                stages.fsyncs.record(took);
                stages.recorder.on_fsync(now - took, now);
            });
            self.wal.time_syncs(SyncTimer { clock, report });
        }
        self
    }

    /// Call this before the thread sleeps. It reports the free space, and asks for a new segment if none is ready.
    pub fn before_sleep(&mut self, outbox: &mut impl EventSink) {
        self.report_space(outbox);
        if let Some(job) = self.wal.wants_segment() {
            outbox.to_background(BackgroundEvent::PrepareSegment(job));
        }
    }

    /// Takes an event from the inbox. Returns false if the thread must end at once, as if killed.
    #[must_use]
    pub fn take(&mut self, event: WalEvent) -> bool {
        match event {
            WalEvent::Persist { persists } => self.persists.extend(persists),
            WalEvent::SegmentPrepared { segment } => {
                self.wal.add_segment(segment);
                self.schedule_retry(); // the new segment shows that there is space
            }
            WalEvent::NoSpace => {} // `before_sleep` reports it to consensus
            WalEvent::RemovePrepared { sequence } => self.wal.remove_prepared(sequence),
            WalEvent::WriteAgain => self.schedule_retry(),
            WalEvent::RewriteSlots => self.slots_are_damaged = true,
            WalEvent::Stop => {
                self.schedule_retry();
                self.is_stopping = true;
            }
            WalEvent::Abandon => return false,
        }
        true
    }

    /// The persists that are not durable yet.
    pub fn persists(&self) -> &[Persist] {
        &self.persists
    }

    /// Whether a write waits for free space.
    fn is_interrupted(&self) -> bool {
        !matches!(self.write_state, WriteState::Ready)
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    fn report_space(&mut self, outbox: &mut impl EventSink) {
        let space = self.wal.space();
        if space != self.space {
            self.space = space;
            outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::Space(space)));
        }
    }

    fn schedule_retry(&mut self) {
        if let WriteState::Refused { persists } = self.write_state {
            self.write_state = WriteState::RetryDue { persists };
        }
    }

    /// Step 5: makes the queued persists durable, as far as the disk has space for them. Then it sends their messages
    /// and informs consensus. If the full disk has refused an earlier write, that write must succeed first.
    pub fn persist(&mut self, outbox: &mut impl EventSink) -> Result<(), WalError> {
        if let WriteState::RetryDue { persists } = self.write_state {
            self.write_state = WriteState::Ready;
            let written = self.wal.resume();
            if self.check_write(written, persists, outbox)? {
                outbox.to_background(BackgroundEvent::WriteResumed);
                self.acknowledge(persists, outbox);
            }
        }
        if self.is_interrupted() {
            return Ok(());
        }
        if std::mem::take(&mut self.slots_are_damaged) {
            let written = self.wal.rewrite_slots();
            if !self.check_write(written, 0, outbox)? {
                return Ok(());
            }
        }
        // A persist that installs a snapshot splits the batch. Otherwise the loop writes only once.
        while !self.persists.is_empty() && !self.is_interrupted() {
            let fitting = self.wal.fitting(&self.persists)?;
            if fitting == 0 {
                break;
            }
            let written = self.wal.persist(&self.persists[..fitting]);
            if self.check_write(written, fitting, outbox)? {
                self.acknowledge(fitting, outbox);
            }
        }
        Ok(())
    }

    /// Returns whether a write has succeeded. If the full disk has refused it, the first `persists` of the queue wait
    /// for the retry. Each other error ends the node.
    fn check_write(
        &mut self,
        written: Result<(), WalError>,
        persists: usize,
        outbox: &mut impl EventSink,
    ) -> Result<bool, WalError> {
        let error = match written {
            Ok(()) => return Ok(true),
            Err(WalError::DiskFull(error)) => error,
            Err(fatal) => return Err(fatal),
        };
        self.write_state = WriteState::Refused { persists };
        self.report_space(outbox);
        outbox.to_background(BackgroundEvent::WriteInterrupted { error });
        Ok(false)
    }

    /// Sends the messages of the first `count` persists, which are durable, and informs consensus.
    fn acknowledge(&mut self, count: usize, outbox: &mut impl EventSink) {
        let durable = &self.persists[..count];
        let Some(last) = durable.last() else { return };
        let seq: PersistSeq = last.seq;
        // The trace shows the steps of a put, so it leaves out a persist with only a term or a vote.
        if let Some(entry) = durable.iter().rev().find_map(|persist| persist.entries.last()) {
            Step::Persisted.pass(format_args!("up to entry {}", entry.index));
        }
        for message in Persist::promises(self.persists.drain(..count)) {
            self.net.push(ToNet::Send { message });
        }
        if !self.net.is_empty() {
            outbox.to_net(&mut self.net);
        }
        if let Some(snapshot) = self.wal.take_installed() {
            outbox.to_background(BackgroundEvent::Installed(snapshot));
        }
        // Consensus sends further persists when it learns that these are durable. So it must learn the free space
        // first.
        self.report_space(outbox);
        outbox.to_consensus(ConsensusEvent::Persisted { seq, at: (self.clock)() });
        if self.wal.take_given_up() {
            outbox.to_background(BackgroundEvent::RetryRepair);
        }
    }
}

/// The thread's struct with its channels.
pub struct WalLoop {
    pub work: WalWork,
    pub inbox: Inbox<WalEvent>,
    pub outbox: Channels,
    pub shutdown: ShutdownHandle,
}

impl WalLoop {
    pub fn run(mut self) {
        let mut time_slice = TimeSlice::default();
        while !self.work.is_stopping() {
            time_slice.update();
            self.work.before_sleep(&mut self.outbox);
            if self.inbox.wait(WokenBy::AllEvents, None).is_err() {
                return;
            }
            for event in self.inbox.drain() {
                if !self.work.take(event) {
                    return;
                }
            }
            if let Err(error) = self.work.persist(&mut self.outbox) {
                return self.shutdown.end(End::Io(format!("the log can't be written: {error}")));
            }
        }
        if self.work.is_interrupted() {
            log::warn!("the disk is still full: it lacks the writes that were not acknowledged");
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{Entry, EntryKind, HardState, LogIndex, Term};
    use raftkv_disk::{DiskOperation, MemoryDisk, WalSettings};
    use raftkv_raft::{Body, Message};
    use raftkv_replica::testing::{instance, node};

    use super::*;

    /// Records the events for the other threads as words.
    #[derive(Default)]
    struct Told(Vec<String>);

    impl EventSink for Told {
        fn to_consensus(&mut self, event: ConsensusEvent) {
            match event {
                ConsensusEvent::Persisted { seq, .. } => self.0.push(format!("persisted {}", seq.0)),
                ConsensusEvent::FromDisk(DiskEvent::Space(space)) => self.0.push(format!("{space:?}")),
                other => panic!("{other:?}"),
            }
        }
        fn to_wal(&mut self, _: WalEvent) {}
        fn to_background(&mut self, event: BackgroundEvent) {
            match event {
                BackgroundEvent::WriteInterrupted { .. } => self.0.push("interrupted".to_string()),
                BackgroundEvent::WriteResumed => self.0.push("resumed".to_string()),
                _ => {}
            }
        }
        fn to_net(&mut self, events: &mut Vec<ToNet>) {
            for event in events.drain(..) {
                let ToNet::Send { message: Message { term, body: Body::AppendAccepted { matched, .. }, .. } } = event
                else {
                    panic!("{event:?}")
                };
                self.0.push(format!("accepted {matched} in term {term}"));
            }
        }
    }

    /// A persist with a term, and with an entry if `index` is given.
    fn persist(seq: u64, term: u64, index: Option<u64>) -> WalEvent {
        let (term, kind, data) = (Term(term), EntryKind::Commands, vec![7; 3000]);
        let entry = |index| Entry { index: LogIndex(index), term, kind, data: data.into() };
        let (seq, entries) = (PersistSeq(seq), index.map(entry).into_iter().collect());
        let hard_state = Some(HardState { term, vote: None });
        WalEvent::Persist {
            persists: vec![Persist { seq, install: None, cut_from: None, hard_state, entries, messages: Vec::new() }],
        }
    }

    fn turn(work: &mut WalWork, event: WalEvent) -> Vec<String> {
        let mut told = Told::default();
        assert!(work.take(event));
        work.persist(&mut told).expect("a full disk ends nothing");
        told.0
    }

    #[test]
    fn one_fsync_sends_one_acknowledgement_for_each_term() {
        let settings = WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() };
        let mut work = WalWork::new(Wal::open(MemoryDisk::new().attach(), settings, None).unwrap().wal);
        for (index, term) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            assert!(work.take(persist(index, term, Some(index))));
            let body = Body::AppendAccepted { matched: LogIndex(index), round: 0 };
            let message = Message { from: node(1), to: node(2), instance: instance(1), term: Term(term), body };
            work.persists.last_mut().unwrap().messages.push(message);
        }
        assert_eq!(turn(&mut work, WalEvent::NoSpace), ["accepted 2 in term 1", "accepted 4 in term 2", "persisted 4"]);
    }

    #[test]
    fn a_refused_write_is_repeated_in_time_and_later_persists_wait_for_it() {
        let disk = MemoryDisk::new();
        let settings = WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() };
        let mut work = WalWork::new(raftkv_disk::Wal::open(disk.attach(), settings.clone(), None).unwrap().wal);
        assert_eq!(turn(&mut work, persist(1, 1, Some(1))), ["persisted 1"]);
        disk.refuse_writes(1, 2, 512);
        assert_eq!(turn(&mut work, persist(2, 1, Some(2))), ["Exhausted", "interrupted"]);
        let written = disk.performed(DiskOperation::Write);
        assert_eq!(turn(&mut work, persist(3, 2, None)), [""; 0]);
        assert_eq!(disk.performed(DiskOperation::Write), written, "it does not try again with each event");
        assert_eq!(turn(&mut work, WalEvent::WriteAgain), ["interrupted"]);
        assert_eq!(turn(&mut work, WalEvent::WriteAgain), ["resumed", "Low", "persisted 2", "persisted 3"]);

        disk.refuse_writes(1, 9, 0);
        assert_eq!(turn(&mut work, persist(4, 2, Some(3))), ["Exhausted", "interrupted"]);
        assert_eq!(turn(&mut work, WalEvent::Stop), ["interrupted"]);
        assert!(work.is_stopping() && work.is_interrupted());
        disk.kill();
        let found = raftkv_disk::Wal::open(disk.attach(), settings, None).unwrap().recovered;
        assert_eq!((found.log.last_index, found.hard_state.term), (LogIndex(2), Term(2)));
    }
}
