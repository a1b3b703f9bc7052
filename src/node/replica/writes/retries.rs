//! Recognises the retry of a large write whose first attempt is still in the log. Pure.
//!
//! On a narrow link, one entry can take longer than a request's timeout. A client with a session then repeats the write. With an entry
//! of its own, each retry would wait behind all earlier attempts, and none would get its reply in time. So the retry takes over the
//! place of the first attempt. The session would give both the same result.

use bytes::Bytes;
use raftkv_api::EntryTimes;
use raftkv_api::protobuf::{LARGE_WRITE_BYTES_MIN, encoded_commands};
use raftkv_base::Moment;

use crate::writes::proposal::Proposal;

/// A large write of a session that is alone in its entry.
#[derive(Debug)]
pub struct RepeatableWrite {
    /// The entry's data without its times, so with the caller, the session and the number. It shares the memory of the log.
    pub commands: Bytes,
    /// The deadline of the latest retry. Zero before the first one.
    pub retry_deadline: Moment,
}

impl RepeatableWrite {
    /// `data` is the encoded entry with these `times` and `proposals`.
    #[inline]
    pub fn new(times: EntryTimes, proposals: &[Proposal], data: &Bytes) -> Option<Box<RepeatableWrite>> {
        if data.len() < LARGE_WRITE_BYTES_MIN || !matches!(proposals, [only] if only.is_numbered()) {
            return None;
        }
        Some(Box::new(RepeatableWrite { commands: encoded_commands(times, data), retry_deadline: Moment::ZERO }))
    }
}
