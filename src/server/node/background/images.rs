//! Images of the state for clients, for example for a backup. Runs on the background thread.
//!
//! An image is a frozen copy of the state. The thread makes a chunk when a client asks for it, and writes nothing to
//! the disk. While clients write, it rests between two chunks, as it does between two steps of a snapshot.
//!
//! ```text
//! begin --first chunk--> held --next chunk--> ... --last chunk--> the copy is freed --confirmation--> forgotten
//!                          | no request for a while, scarce memory, or a wrong state
//!                          +--> forgotten
//! ```
//!
//! A copy costs memory for each key that changes while the copy exists. So the number of images has a limit, and an
//! image is forgotten as soon as possible. An image without its copy costs nothing. It waits for the confirmation until
//! another image needs its place, because a client may take minutes to store much data and to read it back.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_base::api::{Error, ErrorCode, ImageChunk, Outcome};
use raftkv_base::limits::{IMAGE_IDLE_MAX, IMAGES_MAX};
use raftkv_base::{LogIndex, Moment, Revision};
use raftkv_disk::{ChunkMaker, Pace, SnapshotAbout};
use raftkv_kv::Frozen;

use super::snapshotting::{FrozenState, RESTS};
use crate::node::consensus::ConsensusEvent;
use crate::node::exits::Exits;

/// Longest rest between two chunks.
const REST_MAX: Duration = Duration::from_secs(1);

/// Everything that an image needs at its beginning.
#[derive(Debug)]
pub struct ImageStart {
    /// The image has only keys with this prefix.
    pub prefix: Bytes,
    pub state: FrozenState,
    /// See [`View::bytes`](raftkv_kv::View::bytes).
    pub data_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Images {
    held: Vec<HeldImage>,
    /// The number of the last image.
    last: u64,
    /// The last images that clients have stored. A client repeats its confirmation if the answer was lost.
    stored: VecDeque<u64>,
    /// The last images that this node has given up, each with the reason. A client may ask for them later.
    given_up: VecDeque<(u64, &'static str)>,
    /// The states that no image needs any more, for the caller to free.
    unneeded: Vec<Frozen>,
    memory_is_scarce: bool,
    /// The earliest time for the next chunk of any image.
    due_at: Moment,
    /// The size of the log at the last chunk.
    log_bytes: u64,
}

#[derive(Debug)]
struct HeldImage {
    number: u64,
    about: SnapshotAbout,
    has_all_keys: bool,
    /// An estimate of the size of all chunks.
    bytes: u64,
    /// `None`: the last chunk was made.
    chunks: Option<ChunkMaker>,
    /// The last chunk that was made. The client may ask for it again.
    made: Option<ImageChunk>,
    /// The request that waits for the next chunk.
    asked: Option<u64>,
    /// The time of the last request.
    asked_at: Moment,
}

/// The size of all chunks with the records of a state that takes `data_bytes` of memory. A record takes 32 bytes less
/// in a chunk, and the allocator has rounded up its size.
fn estimate(data_bytes: u64, records: u64) -> u64 {
    data_bytes.saturating_sub(32 * records) / 100 * 95
}

/// The rest after a chunk that was begun at this time. If the process was stopped meanwhile, for example with its virtual
/// machine, the chunk seems to have taken long, and the node would give no image for minutes.
fn rest_after(begun: Instant, pace: Pace, rests: u32) -> Duration {
    pace.interval(begun, rests).min(REST_MAX)
}

fn answer(request: u64, result: Result<ImageChunk, Error>, exits: &mut impl Exits) {
    let result = result.map(|chunk| Outcome::ImageChunk(Box::new(chunk)));
    exits.to_consensus(ConsensusEvent::Answered { request, result });
}

fn refuse(request: u64, code: ErrorCode, why: impl Into<String>, exits: &mut impl Exits) {
    answer(request, Err(Error::new(code, why)), exits);
}

impl Images {
    /// The first number is random. So a client never goes on with another image after a restart of the node.
    pub fn numbered_after(last: u64) -> Images {
        Images { last, ..Images::default() }
    }

    pub fn due_at(&self) -> Option<Moment> {
        let due = |image: &HeldImage| match image.asked {
            Some(_) => Some(self.due_at),
            None => image.chunks.is_some().then(|| image.asked_at + IMAGE_IDLE_MAX),
        };
        self.held.iter().filter_map(due).min()
    }

    /// Begins an image, whose first chunk is the answer to `request`.
    pub fn begin(&mut self, now: Moment, request: u64, start: ImageStart, exits: &mut impl Exits) {
        let ImageStart { prefix, state: FrozenState { about, records }, data_bytes } = start;
        self.forget_idle(now, exits);
        // Some clients never confirm an image, such as an export. A complete image costs no memory, so it makes room.
        let complete = self.held.iter().enumerate().filter(|(_, image)| image.chunks.is_none());
        let oldest = complete.min_by_key(|(_, image)| image.asked_at).map(|(at, _)| at);
        if let Some(oldest) = oldest.filter(|_| self.held.len() >= IMAGES_MAX) {
            self.held.swap_remove(oldest);
        }
        let refusal = if self.memory_is_scarce {
            Some("the memory of this node is nearly full, so it begins no image; ask another node".to_string())
        } else if self.held.len() >= IMAGES_MAX {
            let idle = IMAGE_IDLE_MAX.as_secs();
            Some(format!(
                "clients are reading {IMAGES_MAX} images from this node, which is the limit; try again, or ask another \
                 node; an image without requests ends after {idle} s"
            ))
        } else {
            None
        };
        if let Some(why) = refusal {
            self.unneeded.push(records);
            return refuse(request, ErrorCode::Busy, why, exits);
        }
        self.last += 1;
        let has_all_keys = prefix.is_empty();
        self.held.push(HeldImage {
            number: self.last,
            has_all_keys,
            bytes: if has_all_keys { estimate(data_bytes, about.records) } else { 0 },
            about,
            chunks: Some(ChunkMaker::with_prefix(records, prefix)),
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
        exits: &mut impl Exits,
    ) -> Option<(LogIndex, Revision)> {
        let Some(at) = self.held.iter().position(|image| image.number == number) else {
            if self.stored.contains(&number) {
                let mut done = ImageChunk::default();
                done.image = number;
                done.chunk = chunk;
                done.is_last = true;
                answer(request, Ok(done), exits);
                return None;
            }
            let why = match self.given_up.iter().find(|(given_up, _)| *given_up == number) {
                Some((_, why)) => why.to_string(),
                None => format!(
                    "this node has no image {number}: an image ends after {} s without a request, and when the node \
                     restarts; begin another one",
                    IMAGE_IDLE_MAX.as_secs()
                ),
            };
            refuse(request, ErrorCode::NoSnapshot, why, exits);
            return None;
        };
        let image = &mut self.held[at];
        image.asked_at = now;
        let next = image.next();
        match &image.made {
            Some(made) if made.chunk == chunk => answer(request, Ok(made.clone()), exits),
            Some(made) if made.is_last && chunk == next => {
                let mut done = made.clone();
                done.chunk = chunk;
                done.data = Bytes::new();

                let HeldImage { about, has_all_keys, .. } = self.held.swap_remove(at);
                if self.stored.len() >= IMAGES_MAX {
                    self.stored.pop_front();
                }
                self.stored.push_back(number);
                answer(request, Ok(done), exits);
                return has_all_keys.then_some((about.last.index, about.revision));
            }
            _ if chunk == next => {
                // After a broken connection, the client asks again.
                if let Some(earlier) = image.asked.replace(request) {
                    refuse(earlier, ErrorCode::Busy, "a later request for the same chunk replaces this one", exits);
                }
            }
            _ => {
                let why = format!("the next chunk of image {number} is {next}, not {chunk}; ask for chunks in order");
                refuse(request, ErrorCode::BadArguments, why, exits);
            }
        }
        None
    }

    /// Makes the next chunk that a client waits for, and forgets images without requests. `log_bytes` grows while
    /// clients write.
    pub fn step(&mut self, now: Moment, pace: Pace, log_bytes: u64, exits: &mut impl Exits) {
        self.forget_idle(now, exits);
        if now < self.due_at {
            return;
        }
        let asked = self.held.iter_mut().filter(|image| image.asked.is_some());
        let Some(image) = asked.min_by_key(|image| image.asked_at) else { return };
        let begun = Instant::now();
        let made = image.make();
        if made.is_last {
            self.unneeded.extend(image.chunks.take().map(ChunkMaker::into_state));
        }
        if let Some(request) = image.asked.take() {
            answer(request, Ok(made.clone()), exits);
        }
        image.made = Some(made);
        let is_idle = std::mem::replace(&mut self.log_bytes, log_bytes) == log_bytes;
        self.due_at = now + rest_after(begun, pace, if is_idle { 1 } else { RESTS });
    }

    /// While the memory is scarce, the node holds no copies.
    pub fn on_memory(&mut self, is_scarce: bool, exits: &mut impl Exits) {
        self.memory_is_scarce = is_scarce;
        if is_scarce {
            let why = "the memory of this node is nearly full, so it has given up the image; ask another node";
            self.forget(why, exits, |image| image.chunks.is_some());
        }
    }

    /// The state is wrong, and so may be the images that include entries after `right_until`.
    pub fn on_wrong_state(&mut self, right_until: LogIndex, exits: &mut impl Exits) {
        let why = "the state of this node is damaged, and so may be the image; ask another node";
        self.forget(why, exits, |image| image.about.last.index > right_until);
    }

    fn forget_idle(&mut self, now: Moment, exits: &mut impl Exits) {
        let is_idle = |image: &HeldImage| image.asked.is_none() && image.asked_at + IMAGE_IDLE_MAX <= now;
        self.forget("", exits, |image| image.chunks.is_some() && is_idle(image));
    }

    /// Forgets images. Their clients learn the reason, now or with their next requests. Without a reason, nobody waits.
    fn forget(&mut self, why: &'static str, exits: &mut impl Exits, is_over: impl Fn(&HeldImage) -> bool) {
        for image in self.held.extract_if(.., |image| is_over(image)) {
            if let Some(request) = image.asked {
                refuse(request, ErrorCode::NoSnapshot, why, exits);
            }
            if !why.is_empty() {
                self.given_up.truncate(IMAGES_MAX - 1);
                self.given_up.push_front((image.number, why));
            }
            self.unneeded.extend(image.chunks.map(ChunkMaker::into_state));
        }
    }

    /// The states to free.
    pub fn take_unneeded(&mut self) -> impl Iterator<Item = Frozen> {
        self.unneeded.drain(..)
    }
}

impl HeldImage {
    /// The number of the next chunk.
    fn next(&self) -> u32 {
        self.made.as_ref().map_or(0, |made| made.chunk + 1)
    }

    fn make(&mut self) -> ImageChunk {
        let chunk = self.next();
        let chunks = self.chunks.as_mut().expect("a request after the last chunk is a confirmation");
        let data = chunks.next(&self.about).into();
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
        made.bytes = bytes;
        made
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::SNAPSHOTS_LEVEL;
    use raftkv_base::{Command, EntryId, Operation, Term};
    use raftkv_kv::Store;
    use smallvec::smallvec;

    use super::*;
    use crate::net::ToNet;
    use crate::node::background::BackgroundEvent;
    use crate::node::replica::testing::members;
    use crate::node::wal::WalEvent;

    /// The answers, each with the number of its request.
    #[derive(Default)]
    struct Answers(Vec<(u64, Result<Outcome, Error>)>);

    impl Exits for Answers {
        fn to_consensus(&mut self, event: ConsensusEvent) {
            if let ConsensusEvent::Answered { request, result } = event {
                self.0.push((request, result));
            }
        }
        fn to_wal(&mut self, _: WalEvent) {}
        fn to_background(&mut self, _: BackgroundEvent) {}
        fn to_net(&mut self, _: &mut Vec<ToNet>) {}
    }

    /// Images, and a clock that moves only with the test.
    #[derive(Default)]
    struct Rig {
        images: Images,
        answers: Answers,
        now: Moment,
        requests: u64,
    }

    const LAST: LogIndex = LogIndex(9);

    impl Rig {
        /// Returns the answer to the last request, if there is one.
        fn answer(&mut self) -> Option<Result<ImageChunk, ErrorCode>> {
            self.images.step(self.now, Pace::AtOnce, 0, &mut self.answers);
            let (_, result) = self.answers.0.extract_if(.., |(request, _)| *request == self.requests).next()?;
            Some(match result {
                Ok(Outcome::ImageChunk(chunk)) => Ok(*chunk),
                Ok(other) => panic!("{other:?}"),
                Err(error) => Err(error.code),
            })
        }

        fn begin(&mut self, prefix: &'static str) -> Result<ImageChunk, ErrorCode> {
            let mut store = Store::new();
            for key in ["a", "b/1", "b/2"] {
                let operation = Operation::Put { key: key.into(), value: "v".into() };
                store.apply(&Command { operations: smallvec![operation], ..Command::default() });
            }
            let (records, last) = (store.freeze(), EntryId { index: LAST, term: Term(1) });
            let about = SnapshotAbout::of(&records, last, SNAPSHOTS_LEVEL, 0, (LogIndex(1), members().into()));
            let state = FrozenState { about, records };
            let start = ImageStart { prefix: prefix.into(), state, data_bytes: store.view().bytes() };
            self.requests += 1;
            self.images.begin(self.now, self.requests, start, &mut self.answers);
            self.answer().expect("it is answered at once")
        }

        fn ask(&mut self, image: u64, chunk: u32) -> (Option<(LogIndex, Revision)>, Result<ImageChunk, ErrorCode>) {
            self.requests += 1;
            let stored = self.images.on_request(self.now, self.requests, (image, chunk), &mut self.answers);
            (stored, self.answer().expect("it is answered at once"))
        }
    }

    #[test]
    fn the_chunks_come_in_order_each_as_often_as_it_is_asked_for_until_the_client_has_stored_them() {
        let mut rig = Rig::default();
        let first = rig.begin("").unwrap();
        assert_eq!((first.chunk, first.is_last, first.index, first.keys), (0, false, LAST, 3));
        assert!(first.bytes > 0);
        let image = first.image;
        assert_eq!(rig.ask(image, 0).1, Ok(first));
        assert_eq!(rig.ask(image, 2).1, Err(ErrorCode::BadArguments));
        let records = rig.ask(image, 1).1.unwrap();
        assert_eq!(rig.ask(image, 1).1, Ok(records));
        assert_eq!(rig.images.take_unneeded().count(), 0);
        let end = rig.ask(image, 2).1.unwrap();
        assert!(end.is_last);
        assert_eq!(rig.images.take_unneeded().count(), 1, "the state is of no more use");
        assert_eq!(rig.ask(image, 2).1, Ok(end));
        assert_eq!(rig.ask(image, 1).1, Err(ErrorCode::BadArguments));
        let (stored, done) = rig.ask(image, 3);
        assert_eq!((stored, done.unwrap().data.len()), (Some((LAST, Revision(3))), 0));
        // The answer was lost.
        let (stored, done) = rig.ask(image, 3);
        assert_eq!((stored, done.unwrap().data.len()), (None, 0), "one backup is noted once");
        assert_eq!(rig.images.due_at(), None, "nothing is left");
    }

    #[test]
    fn a_part_of_the_data_is_no_backup() {
        let mut rig = Rig::default();
        let first = rig.begin("b/").unwrap();
        assert_eq!((first.keys, first.bytes), (3, 0), "the size is unknown");
        assert!(rig.ask(first.image, 1).1.is_ok() && rig.ask(first.image, 2).1.unwrap().is_last);
        assert_eq!(rig.ask(first.image, 3).0, None);
    }

    #[test]
    fn an_image_without_requests_makes_room_for_another_one() {
        let mut rig = Rig::default();
        let images: Vec<u64> = (0..IMAGES_MAX).map(|_| rig.begin("").unwrap().image).collect();
        assert_eq!(rig.begin(""), Err(ErrorCode::Busy));
        rig.now = rig.now + IMAGE_IDLE_MAX - Duration::from_secs(1);
        assert!(rig.ask(images[0], 1).1.is_ok());
        rig.now = rig.now + Duration::from_secs(1);
        assert_eq!(rig.images.due_at(), Some(rig.now));
        assert!(rig.begin("").is_ok());
        assert_eq!(rig.ask(images[1], 1).1, Err(ErrorCode::NoSnapshot));
        assert!(rig.ask(images[0], 2).1.is_ok(), "this one is in use");
        let (refused, idle, complete) = (1, IMAGES_MAX - 1, 1);
        assert_eq!(rig.images.take_unneeded().count(), refused + idle + complete);
    }

    #[test]
    fn a_node_gives_the_next_chunk_soon_after_it_was_stopped() {
        let begun = Instant::now().checked_sub(Duration::from_secs(10)).expect("the machine runs for longer");
        assert_eq!(rest_after(begun, Pace::WithRests, RESTS), REST_MAX);
    }

    /// A backup service reads its file back from the disk before it confirms the image.
    #[test]
    fn a_complete_image_can_be_confirmed_late() {
        let mut rig = Rig::default();
        let image = rig.begin("").unwrap().image;
        assert!(rig.ask(image, 1).1.is_ok() && rig.ask(image, 2).1.unwrap().is_last);
        rig.now = rig.now + 10 * IMAGE_IDLE_MAX;
        assert_eq!(rig.images.due_at(), None, "nothing is to be done");
        assert_eq!(rig.ask(image, 3).0, Some((LAST, Revision(3))));
    }

    #[test]
    fn a_complete_image_that_nobody_confirms_makes_room_for_another_one() {
        let mut rig = Rig::default();
        for _ in 0..2 * IMAGES_MAX {
            let image = rig.begin("").unwrap().image;
            assert!(rig.ask(image, 1).1.is_ok() && rig.ask(image, 2).1.unwrap().is_last);
        }
    }

    #[test]
    fn a_request_that_is_repeated_before_its_answer_replaces_the_earlier_one() {
        let mut rig = Rig::default();
        let image = rig.begin("").unwrap().image;
        for request in [10, 11] {
            rig.images.on_request(rig.now, request, (image, 1), &mut rig.answers);
        }
        rig.images.step(rig.now, Pace::AtOnce, 0, &mut rig.answers);
        let answers: Vec<_> = rig.answers.0.iter().map(|(request, result)| (*request, result.is_ok())).collect();
        assert_eq!(answers, [(10, false), (11, true)]);
    }

    /// The backup may be wrong, although its bytes are those that the node has sent.
    #[test]
    fn who_confirms_an_image_of_a_wrong_state_learns_that() {
        let mut rig = Rig::default();
        let image = rig.begin("").unwrap().image;
        assert!(rig.ask(image, 1).1.is_ok() && rig.ask(image, 2).1.unwrap().is_last);
        rig.images.on_memory(true, &mut rig.answers);
        rig.images.on_wrong_state(LAST.prev(), &mut rig.answers);
        assert_eq!(rig.images.on_request(rig.now, 10, (image, 3), &mut rig.answers), None);
        let [(10, Err(error))] = &rig.answers.0[..] else { panic!("{:?}", rig.answers.0) };
        assert!(error.code == ErrorCode::NoSnapshot && error.message.contains("is damaged"), "{error}");
    }

    #[test]
    fn scarce_memory_and_a_wrong_state_end_images_at_once() {
        let mut rig = Rig::default();
        let image = rig.begin("").unwrap().image;
        rig.images.on_request(rig.now, 10, (image, 1), &mut rig.answers);
        rig.images.on_wrong_state(LAST, &mut rig.answers);
        assert!(rig.answers.0.is_empty(), "the state was right up to its last entry");
        rig.images.on_wrong_state(LAST.prev(), &mut rig.answers);
        let (10, Err(error)) = &rig.answers.0[0] else { panic!("{:?}", rig.answers.0) };
        assert!(error.code == ErrorCode::NoSnapshot && error.message.contains("damaged"), "{error}");
        let image = rig.begin("").unwrap().image;
        rig.images.on_memory(true, &mut rig.answers);
        assert_eq!(rig.ask(image, 1).1, Err(ErrorCode::NoSnapshot));
        assert_eq!(rig.begin(""), Err(ErrorCode::Busy));
        assert_eq!(rig.images.take_unneeded().count(), 3);
        rig.images.on_memory(false, &mut rig.answers);
        assert!(rig.begin("").is_ok());
    }
}
