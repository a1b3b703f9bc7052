//! Joins small writes into a *run*, and splits the answer to a run into one answer for each write.
//!
//! A run ([`WriteRun`]) passes consensus as one request, which saves most of the work for each write. The *open run* is
//! the run that the next write may still join. There are two owners of open runs:
//!
//! - An ordered connection keeps its open run in its last slot, because the run may have to wait for earlier reads.
//! - All multiplexed connections of a loop share one open run, which leaves at the end of the batch.
//!
//! The event loops run this code. It is pure.

use raftkv_api::protobuf::BorrowedWrite;
use raftkv_api::{Answer, Error, Operation, Outcome, RUN_WRITES_MAX, Request, SIMPLE_BYTES_MAX, SimpleWrite, WriteRun};
use raftkv_base::limits::{ETCD_LEVEL, RUNS_LEVEL};

/// Ordered connections make runs from this feature level on.
pub const ORDERED_LEVEL: u32 = RUNS_LEVEL;
/// Multiplexed connections make runs from this feature level on. An older leader can't read a run that holds their
/// commands.
pub const MULTIPLEXED_LEVEL: u32 = ETCD_LEVEL;

/// Says which run has taken a write.
pub enum Joined {
    /// The open run has taken the write, and its memory has grown by `added_bytes`.
    Open { added_bytes: usize },
    /// The write begins a new run, because no run was open or the open run was full. The caller makes it the open run.
    New(Box<WriteRun>),
}

/// Adds a write to the `open` run, or begins a new run with it. Gives the request back if no run may hold it, for
/// example because it is large or a read.
#[inline(always)]
pub fn join(open: Option<&mut WriteRun>, mut request: Request) -> Result<Joined, Request> {
    let description = request.describe();
    if !description.is_write() || description.memory_bytes() > SIMPLE_BYTES_MAX {
        return Err(request);
    }
    // `join_simple` encodes a put in the same way, and needs only half of the instructions.
    if let Request::Write(Operation::Put { key, value }) = &request {
        return Ok(join_simple(open, &SimpleWrite::Put { key, value }, || 0));
    }
    // Revoking a lease deletes its keys in several log entries. Later writes must wait for that, which they can't do
    // within a run.
    if request.revokes_lease() {
        return Err(request);
    }
    if let Some(run) = open {
        let bytes_before = run.cost_bytes();
        match run.push(request) {
            Ok(()) => return Ok(Joined::Open { added_bytes: run.cost_bytes() - bytes_before }),
            Err(declined) => request = declined,
        }
    }
    let mut run = WriteRun::default();
    run.push(request).map(|()| Joined::New(Box::new(run)))
}

/// Like [`join`], for a small write that still borrows its bytes from the input buffer. `writes_ahead` estimates how
/// many such writes follow.
#[inline(always)]
pub fn join_simple(
    open: Option<&mut WriteRun>,
    write: &impl BorrowedWrite,
    writes_ahead: impl Fn() -> usize,
) -> Joined {
    if let Some(run) = open {
        // The second write shows that the client pipelines. One allocation then serves the whole run.
        if run.len() == 1 {
            run.reserve(write.cost_bytes() * (writes_ahead() + 1).min(RUN_WRITES_MAX));
        }
        let bytes_before = run.cost_bytes();
        if run.push_simple(write) {
            return Joined::Open { added_bytes: run.cost_bytes() - bytes_before };
        }
    }
    let mut run = WriteRun::default();
    assert!(run.push_simple(write), "a simple request fits into an empty run");
    Joined::New(Box::new(run))
}

/// Takes the results of the single writes out of the `answer` to a run with this many `writes`. Returns `None` if the
/// run has failed as a whole. `answer` is then the error that each write gets.
#[inline]
pub fn split(answer: &mut Answer, writes: usize) -> Option<Vec<Answer>> {
    match answer {
        Ok(Outcome::Run(results)) if results.len() == writes => return Some(std::mem::take(results)),
        Ok(_) => *answer = Err(Error::unexpected_answer()),
        Err(_) => {}
    }
    None
}
