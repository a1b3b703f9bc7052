//! Images of the state for clients, for example for a backup. Runs on the background thread.
//!
//! An image is a frozen copy of the state. The thread makes a chunk when a client asks for it, and writes nothing to
//! the disk. While clients write, it pauses between two chunks, as it does between two steps of a snapshot.
//!
//! ```text
//! begin --first chunk--> held --next chunk--> ... --last chunk--> the copy is freed --confirmation--> forgotten
//!                          | a release, a new image that needs the slot, scarce or wasted memory, or a wrong state
//!                          +--> forgotten
//! ```
//!
//! A copy costs memory for each key that changes while the copy exists. So the number of images has a limit, and a
//! client releases an image that it no longer reads. Time alone ends no image: a reader may pause, connect again, or
//! take minutes to store the data. When a new image needs a slot, the image that has been idle longest gives way. An
//! image that has been idle for `ABANDONED_AFTER` also gives way if the copies take much memory.

mod encoder;

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Error, ErrorCode, ImageChunk, Outcome};
use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_clock::{instant, step_time};
use raftkv_disk::{Pace, SnapshotAbout};
use raftkv_kv::Frozen;
use raftkv_replica::jobs::{FrozenState, ImageStart};

use self::encoder::ImageEncoder;
use super::log_activity::{JobUrgency, LogObserver};
use super::snapshot_pace::PAUSE_FACTOR;
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::limits::IMAGES_MAX;

/// An incomplete image gives way only after this time without a request. Otherwise one reader too many would end an
/// image between two chunks, and the readers would displace each other in turn.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// After this time without a request, the reader has probably been killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
/// After this time without a request, an image no longer counts as a backup in progress.
const PAUSED_AFTER: Duration = Duration::from_secs(30);

const DAMAGED: &str = "the state of this node is damaged, and so may be the image; ask another node";

#[derive(Debug, Default)]
pub struct Images {
    held: Vec<HeldImage>,
    /// The number of the last image.
    last: u64,
    /// The last images that clients have stored. A client repeats its confirmation if the reply was lost.
    stored: VecDeque<u64>,
    /// The last images that this node has given up, each with the reason. A client may ask for them later.
    given_up: VecDeque<(u64, &'static str)>,
    /// The states that no image needs any more, for the caller to free.
    unneeded: Vec<Frozen>,
    memory_is_scarce: bool,
    /// The earliest time for the next chunk of any image.
    due_at: Moment,
    log: LogObserver,
}

#[derive(Debug)]
struct HeldImage {
    number: u64,
    about: SnapshotAbout,
    has_all_keys: bool,
    /// An estimate of the size of all chunks.
    bytes: u64,
    /// `None`: the last chunk was made.
    chunks: Option<ImageEncoder>,
    /// The last chunk that was made. The client may ask for it again.
    made: Option<ImageChunk>,
    /// The request that waits for the next chunk.
    asked: Option<u64>,
    /// The time of the last request, or of its reply.
    asked_at: Moment,
}

/// The size of all chunks with the records of a state that takes `data_bytes` of memory. A record takes 32 bytes less
/// in a chunk, and the allocator has rounded up its size.
fn estimate(data_bytes: u64, records: u64) -> u64 {
    data_bytes.saturating_sub(32 * records) / 100 * 95
}

fn reply(request: u64, result: Result<ImageChunk, Error>, outbox: &mut impl EventSink) {
    let result = result.map(|chunk| Outcome::ImageChunk(Box::new(chunk)));
    outbox.to_consensus(ConsensusEvent::Replied { request, result });
}

/// The reply to the last request for an image.
fn without_data(image: u64, chunk: u32) -> ImageChunk {
    let mut done = ImageChunk::default();
    done.image = image;
    done.chunk = chunk;
    done.is_last = true;
    done
}

fn refuse(request: u64, code: ErrorCode, why: impl Into<String>, outbox: &mut impl EventSink) {
    reply(request, Err(Error::new(code, why)), outbox);
}

impl Images {
    /// The first number is random. So a client never goes on with another image after a restart of the node.
    pub fn numbered_after(last: u64) -> Images {
        Images { last, ..Images::default() }
    }

    pub fn due_at(&self) -> Option<Moment> {
        self.held.iter().any(|image| image.asked.is_some()).then_some(self.due_at)
    }

    /// See [`raftkv_api::OperationProgress::backup`].
    pub fn percent(&self, now: Moment) -> Option<u32> {
        let percent = |image: &HeldImage| Some(image.chunks.as_ref()?.percent(&image.about));
        self.held
            .iter()
            .filter(|image| image.has_all_keys && now < image.asked_at + PAUSED_AFTER)
            .filter_map(percent)
            .min()
    }

    /// Begins an image, whose first chunk is the reply to `request`.
    pub fn begin(&mut self, now: Moment, request: u64, start: ImageStart, outbox: &mut impl EventSink) {
        let ImageStart { format, state, data_bytes } = start;
        if self.held.len() >= IMAGES_MAX && !self.memory_is_scarce {
            self.free_slot(now, outbox);
        }
        let refusal = if self.memory_is_scarce {
            Some("the memory of this node is nearly full, so it begins no image; ask another node".to_string())
        } else if self.held.len() >= IMAGES_MAX {
            Some(format!(
                "clients are reading {IMAGES_MAX} images from this node, which is the limit; try again, or ask another \
                 node"
            ))
        } else {
            None
        };
        if let Some(why) = refusal {
            self.unneeded.push(state.records);
            return refuse(request, ErrorCode::Busy, why, outbox);
        }
        let FrozenState { about, records } = state.describe();
        self.last += 1;
        let has_all_keys = format.prefix().is_empty();
        self.held.push(HeldImage {
            number: self.last,
            has_all_keys,
            bytes: if has_all_keys { estimate(data_bytes, about.records) } else { 0 },
            chunks: Some(ImageEncoder::new(format, &about, records)),
            about,
            made: None,
            asked: Some(request),
            asked_at: now,
        });
    }

    /// A client asks for a chunk. If the request says instead that the client has stored a whole image with all keys,
    /// returns the last entry in the image, and its revision.
    pub fn on_request(
        &mut self,
        now: Moment,
        request: u64,
        (number, chunk): (u64, u32),
        outbox: &mut impl EventSink,
    ) -> Option<(LogIndex, Revision)> {
        let Some(at) = self.held.iter().position(|image| image.number == number) else {
            if self.stored.contains(&number) {
                reply(request, Ok(without_data(number, chunk)), outbox);
                return None;
            }
            let why = match self.given_up.iter().find(|(given_up, _)| *given_up == number) {
                Some((_, why)) => why.to_string(),
                None => format!(
                    "this node has no image {number}: an idle image gives way to a new one, and all images end when the \
                     node restarts; begin another one"
                ),
            };
            refuse(request, ErrorCode::NoSnapshot, why, outbox);
            return None;
        };
        if chunk == ImageChunk::RELEASE {
            self.forget("the client has released the image; begin another one", outbox, |image| image.number == number);
            reply(request, Ok(without_data(number, chunk)), outbox);
            return None;
        }
        let image = &mut self.held[at];
        image.asked_at = now;
        let next = image.next();
        match &image.made {
            Some(made) if made.chunk == chunk => reply(request, Ok(made.clone()), outbox),
            Some(made) if made.is_last && chunk == next => {
                let mut done = made.clone();
                done.chunk = chunk;
                done.data = Bytes::new();

                let HeldImage { about, has_all_keys, .. } = self.held.swap_remove(at);
                if self.stored.len() >= IMAGES_MAX {
                    self.stored.pop_front();
                }
                self.stored.push_back(number);
                reply(request, Ok(done), outbox);
                return has_all_keys.then_some((about.last.index, about.revision));
            }
            _ if chunk == next => {
                // After a broken connection, the client asks again.
                if let Some(earlier) = image.asked.replace(request) {
                    refuse(earlier, ErrorCode::Busy, "a later request for the same chunk replaces this one", outbox);
                }
            }
            _ => {
                let why = format!("the next chunk of image {number} is {next}, not {chunk}; ask for chunks in order");
                refuse(request, ErrorCode::BadArguments, why, outbox);
            }
        }
        None
    }

    /// Makes the next chunk that a client waits for. `log_bytes` grows while clients write.
    pub fn step(&mut self, now: Moment, pace: Pace, log_bytes: u64, outbox: &mut impl EventSink) {
        if now < self.due_at {
            return;
        }
        let asked = self.held.iter_mut().filter(|image| image.asked.is_some());
        let Some(image) = asked.min_by_key(|image| image.asked_at) else { return };
        let begun = instant();
        let Ok(made) = image.make() else {
            let number = image.number;
            return self.forget(DAMAGED, outbox, |image| image.number == number);
        };
        if made.is_last {
            self.unneeded.extend(image.chunks.take().map(ImageEncoder::into_state));
        }
        if let Some(request) = image.asked.take() {
            reply(request, Ok(made.clone()), outbox);
        }
        image.made = Some(made);
        image.asked_at = now;
        let may_hurry = self.log.lets_hurry(now, log_bytes, JobUrgency::Awaited);
        self.due_at = now + pace.interval(step_time(begun), if may_hurry { 1 } else { PAUSE_FACTOR });
    }

    /// While the memory is scarce, the node holds no copies.
    pub fn on_memory(&mut self, is_scarce: bool, outbox: &mut impl EventSink) {
        self.memory_is_scarce = is_scarce;
        if is_scarce {
            let why = "the memory of this node is nearly full, so it has given up the image; ask another node";
            self.forget(why, outbox, |image| image.chunks.is_some());
        }
    }

    /// The copies take much memory.
    pub fn give_up_abandoned(&mut self, now: Moment, outbox: &mut impl EventSink) {
        const { assert!(ABANDONED_AFTER.as_secs() == 10 * 60, "the message names the time") };
        let why =
            "the image was idle for 10 minutes, and took much memory, so this node has given it up; begin another one";
        self.forget(why, outbox, |image| image.chunks.is_some() && image.asked_at + ABANDONED_AFTER <= now);
    }

    /// The state is wrong, and so may be the images that include entries after `right_until`.
    pub fn on_wrong_state(&mut self, right_until: LogIndex, outbox: &mut impl EventSink) {
        self.forget(DAMAGED, outbox, |image| image.about.last.index > right_until);
    }

    /// Forgets the image that has been idle longest, if any image is idle.
    fn free_slot(&mut self, now: Moment, outbox: &mut impl EventSink) {
        let idle = self.held.iter().filter(|image| image.is_idle(now));
        let Some(oldest) = idle.min_by_key(|image| image.asked_at).map(|image| image.number) else { return };
        let why = "the image was idle, and this node needed its place for a new one; begin another one";
        self.forget(why, outbox, |image| image.number == oldest);
    }

    /// Forgets images. Their clients learn the reason, now or with their next requests.
    fn forget(&mut self, why: &'static str, outbox: &mut impl EventSink, is_over: impl Fn(&HeldImage) -> bool) {
        for image in self.held.extract_if(.., |image| is_over(image)) {
            if let Some(request) = image.asked {
                refuse(request, ErrorCode::NoSnapshot, why, outbox);
            }
            self.given_up.truncate(IMAGES_MAX - 1);
            self.given_up.push_front((image.number, why));
            self.unneeded.extend(image.chunks.map(ImageEncoder::into_state));
        }
    }

    /// The states to free.
    pub fn take_unneeded(&mut self) -> impl Iterator<Item = Frozen> {
        self.unneeded.drain(..)
    }
}

impl HeldImage {
    /// A complete image is idle at once, because some clients neither confirm nor release it.
    fn is_idle(&self, now: Moment) -> bool {
        self.asked.is_none() && (self.chunks.is_none() || self.asked_at + IDLE_MIN <= now)
    }

    /// The number of the next chunk.
    fn next(&self) -> u32 {
        self.made.as_ref().map_or(0, |made| made.chunk + 1)
    }

    fn make(&mut self) -> io::Result<ImageChunk> {
        let chunk = self.next();
        let chunks = self.chunks.as_mut().expect("a request after the last chunk is a confirmation");
        let data = chunks.next(&self.about)?;
        let SnapshotAbout { last, revision, records: keys, .. } = self.about;
        let (image, is_last, index, bytes) = (self.number, chunks.is_complete(), last.index, self.bytes);
        let mut made = ImageChunk::default();
        made.image = image;
        made.chunk = chunk;
        made.data = data;
        made.is_last = is_last;
        made.index = index;
        made.revision = revision;
        made.keys = keys;
        made.bytes = chunks.total_bytes().unwrap_or(bytes);
        Ok(made)
    }
}

#[cfg(test)]
mod tests;
