//! Joins small writes into runs, and splits the answer to a run again. Pure. [`WriteRun`] describes runs.
//!
//! The *open run* is the one that the next write may join. An ordered connection keeps it in its last slot, because the run may have
//! to wait for earlier reads. All multiplexed connections share one open run, which leaves at the end of the batch.

use raftkv_api::protobuf::BorrowedWrite;
use raftkv_api::{Answer, Error, Operation, Outcome, RUN_WRITES_MAX, Request, SIMPLE_BYTES_MAX, SimpleWrite, WriteRun};
use raftkv_base::limits::{ETCD_LEVEL, RUNS_LEVEL};

/// Ordered connections make runs from this feature level on.
pub const ORDERED_LEVEL: u32 = RUNS_LEVEL;
/// The same for multiplexed connections. An older leader can't read a run that holds their commands.
pub const MULTIPLEXED_LEVEL: u32 = ETCD_LEVEL;

/// The run that has taken a write.
pub enum Joined {
    /// The open run, whose memory has grown by this amount.
    Open { added_bytes: usize },
    /// A new run, which replaces the open one.
    New(Box<WriteRun>),
}

/// Returns the request if no run can hold it.
#[inline(always)]
pub fn join(open: Option<&mut WriteRun>, mut request: Request) -> Result<Joined, Request> {
    let description = request.describe();
    if !description.is_write() || description.memory_bytes() > SIMPLE_BYTES_MAX {
        return Err(request);
    }
    // The simple form has the same encoding, and needs half of the instructions.
    if let Request::Write(Operation::Put { key, value }) = &request {
        return Ok(join_simple(open, &SimpleWrite::Put { key, value }, || 0));
    }
    // Its answer may take long, and the later writes of a run could not wait for it.
    if request.ends_lease() {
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

/// Like [`join`], for a write that borrows from the input. `writes_ahead` guesses how many such writes come next.
#[inline(always)]
pub fn join_simple(
    open: Option<&mut WriteRun>,
    write: &impl BorrowedWrite,
    writes_ahead: impl Fn() -> usize,
) -> Joined {
    if let Some(run) = open {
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

/// Takes one result for each of the `writes` out of the answer to their run. `None`: `answer` is now an error for each write.
#[inline]
pub fn split(answer: &mut Answer, writes: usize) -> Option<Vec<Answer>> {
    match answer {
        Ok(Outcome::Run(results)) if results.len() == writes => return Some(std::mem::take(results)),
        Ok(_) => *answer = Err(Error::unexpected_answer()),
        Err(_) => {}
    }
    None
}
