//! Term and vote (Raft's currentTerm and votedFor): two slots in the file `term`, overwritten in place.
//!
//! ```text
//! slot A at 0, slot B at 4096, each 512 bytes in a block of its own, big-endian; the rest is zero:
//!   0                    8            12            20         28         32            508
//!   | magic "raftkvTV"    | version u32 | counter u64 | term u64 | vote u32 | zero ...    | crc32 u32 |
//!                                        of writes                 0: nobody               of all before
//! ```
//!
//! A write puts the same content into slot A and syncs it, then into slot B and syncs it. Only then does the node act
//! on the content. So one slot is intact at any moment, and later damage to one slot loses nothing. Recovery takes the
//! intact slot with the higher counter. If neither slot is intact, the node refuses to start. If it began again with
//! term 0, it could vote twice in one term.
//!
//! A write that the full disk refused can leave a part of itself in its slot. The next write then goes to the same
//! slot, with the same content, because the other slot may be the only intact one.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::LOG_FORMAT_VERSION;
use raftkv_base::{HardState, NodeId, Term};

use super::scan::MisplacedBatches;
use super::sector::{BLOCK_BYTES, SECTOR_BYTES, SectorLocation, be_u32, be_u64, is_zero};
use super::window::read_around_damage;
use crate::disk::{Disk, DiskFile, replace_small};
use crate::error::{Damage, OpenError};

pub(crate) const TERM_FILE: &str = "term";

const MAGIC: &[u8; 8] = b"raftkvTV";
const USED_BYTES: usize = 32;
const CHECKSUM: usize = SECTOR_BYTES - 4;
const FILE_BYTES: u64 = 2 * BLOCK_BYTES;
/// A location that is in no segment.
const NO_LOCATION: SectorLocation = SectorLocation { segment: 0, offset: 0 };
const SLOT_OFFSETS: [u64; 2] = [0, BLOCK_BYTES];
/// The highest counter that is accepted, so that no later write makes it overflow.
const COUNTER_MAX: u64 = u64::MAX / 2;

/// The open term file.
pub(crate) struct TermSlots {
    file: Arc<dyn DiskFile>,
    content: Content,
    /// The slots that do not hold the content yet, in the order in which they are written.
    unwritten: VecDeque<usize>,
}

/// The content of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Content {
    counter: u64,
    state: HardState,
}

/// The slots as recovery read them. Nothing on disk has changed yet.
pub(crate) struct SlotsFound {
    file: Arc<dyn DiskFile>,
    content: Content,
    /// The slot to rewrite first: the one that lacks the content, if any does.
    first: usize,
    pub warning: Option<String>,
    /// The blocks of damaged slots.
    bad: Vec<Vec<u8>>,
}

impl TermSlots {
    /// Creates the file for a node that has never voted.
    pub fn create(disk: &dyn Disk) -> io::Result<TermSlots> {
        let content = Content { counter: 1, state: HardState::default() };
        let slot = encode(content);
        replace_small(disk, TERM_FILE, &[&slot[..], &slot[..]].concat())?;
        Ok(TermSlots { file: disk.open(TERM_FILE)?, content, unwritten: VecDeque::new() })
    }

    /// Durable once [`TermSlots::write`] has returned.
    pub fn state(&self) -> HardState {
        self.content.state
    }

    /// Sets the content that [`TermSlots::write`] writes next.
    pub fn set(&mut self, state: HardState) {
        self.content = Content { counter: self.content.counter + 1, state };
        self.queue_both(0);
    }

    /// Call this after a slot was found damaged. [`TermSlots::write`] then writes both again. The damaged one comes
    /// first, so that the only intact copy is never being overwritten.
    pub fn renew(&mut self) -> io::Result<()> {
        let is_intact = decode(&read_block(&*self.file, 0)?).is_ok_and(|slot| slot == Ok(self.content));
        self.queue_both(usize::from(is_intact));
        Ok(())
    }

    fn queue_both(&mut self, first: usize) {
        assert!(self.unwritten.is_empty(), "a slot whose write was refused is written before anything else");
        self.unwritten.extend([first, 1 - first]);
    }

    /// Makes the content durable in the slots that lack it. After an error that
    /// [`may_write_again`](crate::disk::may_write_again) allows, the next call goes on with the same slot.
    pub fn write(&mut self) -> io::Result<()> {
        while let Some(slot) = self.unwritten.front() {
            self.file.write_at(SLOT_OFFSETS[*slot], &encode(self.content))?;
            self.file.sync_data()?;
            self.unwritten.pop_front();
        }
        Ok(())
    }

    /// Whether both slots are intact and equal. They can also look damaged because the wal is writing them.
    pub fn are_intact(disk: &dyn Disk) -> Result<bool, OpenError> {
        let file = disk.open(TERM_FILE)?;
        let [a, b] = [decode(&read_block(&*file, 0)?)?, decode(&read_block(&*file, 1)?)?];
        Ok(a.is_ok() && a == b)
    }
}

impl SlotsFound {
    /// Reads the slots; `None` if there is no term file.
    pub fn read(disk: &dyn Disk) -> Result<Option<SlotsFound>, OpenError> {
        if !disk.list("")?.iter().any(|name| name == TERM_FILE) {
            return Ok(None);
        }
        let file = disk.open(TERM_FILE)?;
        let length = file.len()?;
        if length != FILE_BYTES {
            return Err(Damage::new(TERM_FILE, format!("it has {length} bytes instead of {FILE_BYTES}")).into());
        }
        let blocks = [read_block(&*file, 0)?, read_block(&*file, 1)?];
        let [a, b] = [decode(&blocks[0])?, decode(&blocks[1])?];
        let intact = [a.is_ok(), b.is_ok()];
        let (content, first, warning) = choose(a, b)?;
        let bad = blocks.into_iter().zip(intact).filter_map(|(block, intact)| (!intact).then_some(block)).collect();
        Ok(Some(SlotsFound { file, content, first, warning, bad }))
    }

    /// Notes the batches that were written here by mistake.
    pub fn note_claims(&self, claims: &mut MisplacedBatches) {
        self.bad.iter().for_each(|block| claims.note_all(block, NO_LOCATION));
    }

    pub fn state(&self) -> HardState {
        self.content.state
    }

    /// The damaged slot, if there is one.
    pub fn damage(&self) -> Option<Damage> {
        let what = "one of two copies of term and vote fails its checksum or can't be read; the other one is sound";
        (!self.bad.is_empty()).then(|| Damage::at(TERM_FILE, SLOT_OFFSETS[self.first], what))
    }

    /// Writes both slots again, because their content may exist only in the page cache. The slot that lacks the content
    /// comes first, so that the only intact copy is never being overwritten.
    pub fn make_durable(self) -> io::Result<TermSlots> {
        let mut slots = TermSlots { file: self.file, content: self.content, unwritten: VecDeque::new() };
        slots.queue_both(self.first);
        slots.write()?;
        Ok(slots)
    }
}

/// Returns a whole block. For a shorter write, the kernel would have to read the rest first.
fn encode(content: Content) -> Vec<u8> {
    let mut slot = Vec::with_capacity(BLOCK_BYTES as usize);
    slot.extend_from_slice(MAGIC);
    slot.extend_from_slice(&LOG_FORMAT_VERSION.to_be_bytes());
    slot.extend_from_slice(&content.counter.to_be_bytes());
    slot.extend_from_slice(&content.state.term.0.to_be_bytes());
    slot.extend_from_slice(&content.state.vote.map_or(0, NodeId::get).to_be_bytes());
    slot.resize(CHECKSUM, 0);
    let checksum = crc32fast::hash(&slot);
    slot.extend_from_slice(&checksum.to_be_bytes());
    slot.resize(BLOCK_BYTES as usize, 0);
    slot
}

fn read_block(file: &dyn DiskFile, which: usize) -> io::Result<Vec<u8>> {
    let mut block = vec![0; BLOCK_BYTES as usize];
    read_around_damage(file, SLOT_OFFSETS[which], &mut block)?;
    Ok(block)
}

/// The inner `Err` says what is wrong with a damaged slot.
fn decode(block: &[u8]) -> Result<Result<Content, String>, OpenError> {
    let slot = &block[..SECTOR_BYTES];
    let is_whole = be_u32(slot, CHECKSUM) == crc32fast::hash(&slot[..CHECKSUM]) || mutant(Guard::SlotChecked);
    if &slot[..8] != MAGIC || !is_whole {
        return Ok(Err("it fails its checksum or can't be read".into()));
    }
    let version = be_u32(slot, 8);
    if version != LOG_FORMAT_VERSION {
        return Err(OpenError::Configuration(format!(
            "the term file has format version {version}, and this program knows {LOG_FORMAT_VERSION}; start the \
             version of raftkv that wrote it"
        )));
    }
    if !is_zero(&slot[USED_BYTES..CHECKSUM]) {
        return Ok(Err("it has bytes that are not zero where nothing should be".into()));
    }
    let counter = be_u64(slot, 12);
    if counter > COUNTER_MAX {
        return Ok(Err(format!("its write counter is {counter}, which no node can reach")));
    }
    let state = HardState { term: Term(be_u64(slot, 20)), vote: NodeId::new(be_u32(slot, 28)) };
    Ok(Ok(Content { counter, state }))
}

/// Forgets the term and the vote if both slots are damaged.
#[cfg(feature = "mutants")]
fn mutant_reset_damaged_slots(slots: [Result<Content, String>; 2]) -> [Result<Content, String>; 2] {
    if !mutant(Guard::BadSlotsStop) || slots.iter().any(Result::is_ok) {
        return slots;
    }
    [Content { counter: 1, state: HardState::default() }; 2].map(Ok)
}

/// Returns the valid content, the slot to rewrite first, and a warning for the operator.
fn choose(
    a: Result<Content, String>,
    b: Result<Content, String>,
) -> Result<(Content, usize, Option<String>), OpenError> {
    #[cfg(feature = "mutants")]
    let [a, b] = mutant_reset_damaged_slots([a, b]);
    let warn = |slot: &str, what: &str| Some(format!("slot {slot} of the term file was rewritten: {what}"));
    match (a, b) {
        (Ok(a), Ok(b)) if a == b => Ok((a, 0, None)),
        (Ok(a), Ok(b)) => {
            let (newer, older, first) = if a.counter > b.counter { (a, b, 1) } else { (b, a, 0) };
            if newer.counter == older.counter || newer.state.term < older.state.term {
                let what = format!(
                    "its slots contradict each other (write {} says term {}, write {} says term {})",
                    a.counter, a.state.term, b.counter, b.state.term
                );
                return Err(Damage::at(TERM_FILE, 0, what).into());
            }
            Ok((newer, first, None))
        }
        (Ok(a), Err(what)) => Ok((a, 1, warn("B", &what))),
        (Err(what), Ok(b)) => Ok((b, 0, warn("A", &what))),
        (Err(a), Err(_)) => {
            let what = format!("neither slot is sound ({a}), so it is not known in which term this node voted");
            Err(Damage::at(TERM_FILE, 0, what).into())
        }
    }
}
