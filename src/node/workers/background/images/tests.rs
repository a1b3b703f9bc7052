//! The lifecycle of images, under a clock that the tests move.

use raftkv_api::{Command, Operation};
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{EntryId, Term};
use raftkv_interthread::events::ToNet;
use raftkv_kv::Store;
use raftkv_replica::jobs::ImageFormat;
use raftkv_replica::testing::members;

use raftkv_replica::jobs::StateCopy;

use super::*;
use crate::background::BackgroundEvent;
use crate::wal::WalEvent;

/// The replies, each with the number of its request.
#[derive(Default)]
struct Replies(Vec<(u64, Result<Outcome, Error>)>);

impl EventSink for Replies {
    fn to_consensus(&mut self, event: ConsensusEvent) {
        if let ConsensusEvent::Replied { request, result } = event {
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
    replies: Replies,
    now: Moment,
    requests: u64,
}

const LAST: LogIndex = LogIndex(9);
const HOUR: Duration = Duration::from_secs(3600);

impl Rig {
    /// Returns the reply to the last request, if there is one.
    fn reply(&mut self) -> Option<Result<ImageChunk, ErrorCode>> {
        self.images.step(self.now, Pace::AtOnce, 0, &mut self.replies);
        let (_, result) = self.replies.0.extract_if(.., |(request, _)| *request == self.requests).next()?;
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
            store.apply(&Command { operations: [operation].into(), ..Command::default() });
        }
        let (records, last) = (store.freeze(), EntryId { index: LAST, term: Term(1) });
        let members = (LogIndex(1), members().into());
        let state = StateCopy { records, last, level: SNAPSHOTS_LEVEL, cluster_time_ms: 0, members };
        let start = ImageStart {
            format: ImageFormat::Chunks { prefix: prefix.into() },
            state,
            data_bytes: store.view().bytes(),
        };
        self.requests += 1;
        self.images.begin(self.now, self.requests, start, &mut self.replies);
        self.reply().expect("it is answered at once")
    }

    fn ask(&mut self, image: u64, chunk: u32) -> (Option<(LogIndex, Revision)>, Result<ImageChunk, ErrorCode>) {
        self.requests += 1;
        let stored = self.images.on_request(self.now, self.requests, (image, chunk), &mut self.replies);
        (stored, self.reply().expect("it is answered at once"))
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
    // The reply was lost.
    let (stored, done) = rig.ask(image, 3);
    assert_eq!((stored, done.unwrap().data.len()), (None, 0), "one backup is noted once");
    assert_eq!(rig.images.due_at(), None, "nothing is left");
}

#[test]
fn a_part_of_the_data_is_no_backup() {
    let mut rig = Rig::default();
    let first = rig.begin("b/").unwrap();
    assert_eq!((first.keys, first.bytes), (3, 0), "the size is unknown");
    assert_eq!([1, 2].map(|chunk| rig.ask(first.image, chunk).1.unwrap().is_last), [false, true]);
    assert_eq!(rig.ask(first.image, 3).0, None);
}

#[test]
fn the_image_that_has_been_idle_longest_gives_way_but_no_image_in_use() {
    let mut rig = Rig::default();
    let mut images = Vec::new();
    for _ in 0..IMAGES_MAX {
        rig.now = rig.now + Duration::from_millis(1);
        images.push(rig.begin("").unwrap().image);
    }
    assert_eq!(rig.begin(""), Err(ErrorCode::Busy));
    rig.now = rig.now + IDLE_MIN;
    assert!(rig.ask(images[0], 1).1.is_ok());
    assert!(rig.begin("").is_ok());
    assert_eq!(rig.images.take_unneeded().count(), 2, "the refused state, and that of the idle image");
    assert_eq!(rig.ask(images[1], 1).1, Err(ErrorCode::NoSnapshot));
    for image in [images[0], images[2], images[3]] {
        assert!(rig.ask(image, 1).1.is_ok());
    }
}

#[test]
fn a_reader_that_pauses_keeps_its_image_while_a_slot_is_free() {
    let mut rig = Rig::default();
    let image = rig.begin("").unwrap().image;
    rig.now = rig.now + HOUR;
    assert!(rig.begin("").is_ok());
    assert!(rig.ask(image, 1).1.is_ok());
}

#[test]
fn a_released_image_is_freed_at_once_and_is_no_backup() {
    let mut rig = Rig::default();
    for chunks in [0, 1, 2] {
        let image = rig.begin("").unwrap().image;
        assert!((1..=chunks).all(|chunk| rig.ask(image, chunk).1.is_ok()));
        let (stored, done) = rig.ask(image, ImageChunk::RELEASE);
        assert!(stored.is_none() && done.is_ok() && rig.images.held.is_empty());
        assert_eq!(rig.images.take_unneeded().count(), 1);
    }
}

/// A backup service reads its file back from the disk before it confirms the image.
#[test]
fn a_complete_image_can_be_confirmed_late() {
    let mut rig = Rig::default();
    let image = rig.begin("").unwrap().image;
    assert!(rig.ask(image, 1).1.is_ok() && rig.ask(image, 2).1.unwrap().is_last);
    rig.now = rig.now + HOUR;
    assert_eq!(rig.images.due_at(), None, "nothing is to be done");
    assert_eq!(rig.ask(image, 3).0, Some((LAST, Revision(3))));
}

#[test]
fn a_complete_but_unconfirmed_image_frees_its_slot_for_another_image() {
    let mut rig = Rig::default();
    for _ in 0..2 * IMAGES_MAX {
        let image = rig.begin("").unwrap().image;
        assert!(rig.ask(image, 1).1.is_ok() && rig.ask(image, 2).1.unwrap().is_last);
    }
}

#[test]
fn a_request_that_is_repeated_before_its_reply_replaces_the_earlier_one() {
    let mut rig = Rig::default();
    let image = rig.begin("").unwrap().image;
    for request in [10, 11] {
        rig.images.on_request(rig.now, request, (image, 1), &mut rig.replies);
    }
    rig.images.step(rig.now, Pace::AtOnce, 0, &mut rig.replies);
    let replies: Vec<_> = rig.replies.0.iter().map(|(request, result)| (*request, result.is_ok())).collect();
    assert_eq!(replies, [(10, false), (11, true)]);
}

/// The backup may be wrong, although its bytes are those that the node has sent.
#[test]
fn a_client_that_confirms_an_image_of_a_wrong_state_gets_an_error() {
    let mut rig = Rig::default();
    let image = rig.begin("").unwrap().image;
    assert!(rig.ask(image, 1).1.is_ok() && rig.ask(image, 2).1.unwrap().is_last);
    rig.images.on_memory(true, &mut rig.replies);
    rig.images.on_wrong_state(LAST.prev(), &mut rig.replies);
    assert_eq!(rig.images.on_request(rig.now, 10, (image, 3), &mut rig.replies), None);
    let [(10, Err(error))] = &rig.replies.0[..] else { panic!("{:?}", rig.replies.0) };
    assert!(error.code == ErrorCode::NoSnapshot && error.message.contains("is damaged"), "{error}");
}

#[test]
fn scarce_memory_and_a_wrong_state_end_images_at_once() {
    let mut rig = Rig::default();
    let image = rig.begin("").unwrap().image;
    rig.images.on_request(rig.now, 10, (image, 1), &mut rig.replies);
    rig.images.on_wrong_state(LAST, &mut rig.replies);
    assert!(rig.replies.0.is_empty(), "the state was right up to its last entry");
    rig.images.on_wrong_state(LAST.prev(), &mut rig.replies);
    let (10, Err(error)) = &rig.replies.0[0] else { panic!("{:?}", rig.replies.0) };
    assert!(error.code == ErrorCode::NoSnapshot && error.message.contains("damaged"), "{error}");
    let image = rig.begin("").unwrap().image;
    rig.images.on_memory(true, &mut rig.replies);
    assert_eq!(rig.ask(image, 1).1, Err(ErrorCode::NoSnapshot));
    assert_eq!(rig.begin(""), Err(ErrorCode::Busy));
    assert_eq!(rig.images.take_unneeded().count(), 3);
    rig.images.on_memory(false, &mut rig.replies);
    assert!(rig.begin("").is_ok());
}

#[test]
fn an_idle_image_leaves_the_progress_and_later_gives_way_if_copies_are_costly() {
    let mut rig = Rig::default();
    let image = rig.begin("").unwrap().image;
    assert_eq!([rig.now, rig.now + PAUSED_AFTER].map(|now| rig.images.percent(now).is_some()), [true, false]);
    rig.images.give_up_abandoned(rig.now + ABANDONED_AFTER / 2, &mut rig.replies);
    assert!(rig.ask(image, 0).1.is_ok());
    rig.images.give_up_abandoned(rig.now + ABANDONED_AFTER, &mut rig.replies);
    assert_eq!(rig.ask(image, 0).1.unwrap_err(), ErrorCode::NoSnapshot);
    assert_eq!(rig.images.take_unneeded().count(), 1);
}
