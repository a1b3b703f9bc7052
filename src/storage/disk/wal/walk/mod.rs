//! Reads the log batch by batch, and reports for each batch what it held and what is left of it. Recovery walks the
//! whole log before the node uses any of it. The scrub walks the durable log while the node runs. A walk changes
//! nothing on disk.
//!
//! A damaged batch is *identified* once the walk knows its entries, its end, and the start of the process that wrote
//! it. The first sector of the batch says all of that. The first sector of the next batch repeats it. So a damaged
//! batch is identified unless both sectors are lost.
//!
//! The walk then keeps the entries in intact sectors, and reports the others as lost, by index and term. If batch *b* is
//! not whole, the walk looks for the next batch whose first sector is intact:
//!
//! | next intact first sector | *b*'s first sector | result |
//! |---|---|---|
//! | of *b* itself, in the next segment | - | the bytes before the next segment belong to no batch |
//! | of *b* + 1 | any | *b* is what the header of *b* + 1 says |
//! | of a later batch | intact | *b* is what its own header says |
//! | of a later batch | lost | refused: the content of at least one batch is unknown |
//! | none, and `scan` finds nothing or a torn write | any | the log ends before *b* |
//! | none, and `scan` finds damage | intact | *b* is what its own header says |
//! | none, and `scan` finds damage | lost | the log ends before *b*, but may have continued: its end is uncertain |
//!
//! Damage in a segment that provably never held a batch (`unused`) does not count in this table.

mod unused;

use std::io;
use std::sync::Arc;

use self::unused::UnusedSegments;
use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::wal::map::{BatchLocation, LogOrigin};
use crate::wal::record::BatchSummary;
use crate::wal::salvage::Salvaged;
use crate::wal::scan::{
    Corruption, Head, IntactBatch, MisplacedBatches, Survey, TailState, Torn, read_batch, read_head, read_payload,
    rest_is_zero,
};
use crate::wal::sector::{SectorLocation, SectorTag};
use crate::wal::segment::{SEGMENT_HEADER_BYTES, Segment, segment_name};
use crate::wal::window::{Window, read_around_damage};

/// A batch, whole or damaged.
pub(crate) struct WalkedBatch {
    pub location: BatchLocation,
    pub written: BatchSummary,
    pub previous: Option<BatchSummary>,
    /// One for each record, in order.
    pub records: Vec<Salvaged>,
    pub is_whole: bool,
}

pub(crate) enum WalkStep {
    Batch(WalkedBatch),
    End(LogEnd),
}

/// How a log ends.
#[derive(Debug)]
pub(crate) enum LogEnd {
    /// Only zeros follow the last batch.
    Clean,
    /// An unfinished write follows the last batch.
    Torn { location: SectorLocation, torn: Torn },
    /// Damage follows the last batch, and may have been more of the log.
    Uncertain(Corruption),
}

pub(crate) struct Walk {
    disk: Arc<dyn Disk>,
    /// The sequence number of the last segment that may hold a batch.
    last: u64,
    /// The segment that is being read; `None` before the first read.
    window: Option<Window>,
    /// Where the next batch is expected.
    at: SectorLocation,
    /// The number of the next batch.
    pub batch: u64,
    pub previous: Option<BatchSummary>,
    /// The highest incarnation so far.
    pub incarnation: u32,
    pub claims: MisplacedBatches,
    /// Segments whose header is damaged.
    pub headers: Vec<Segment>,
    /// Bytes that belong to no batch. They follow a segment's last batch although the log continues in the next segment, or
    /// lie in an unused segment. They extend from the given location to the segment's end.
    pub stray_bytes: Vec<(Segment, Corruption)>,
    /// The last batch to read, if it is known. The walk reads nothing after it.
    limit: Option<(BatchLocation, BatchSummary)>,
}

impl Walk {
    /// `last` is the sequence number of the last segment. `limit` is the last batch to read. Without a limit, the walk
    /// looks for the log's end.
    pub fn new(
        disk: Arc<dyn Disk>,
        origin: LogOrigin,
        last: u64,
        limit: Option<(BatchLocation, BatchSummary)>,
    ) -> Walk {
        Walk {
            disk,
            last: limit.map_or(last, |(location, _)| location.segment),
            window: None,
            at: segment_start(origin.segment),
            batch: origin.batch,
            previous: origin.previous,
            incarnation: origin.previous.map_or(0, |previous| previous.incarnation),
            claims: MisplacedBatches::default(),
            headers: Vec::new(),
            stray_bytes: Vec::new(),
            limit,
        }
    }

    /// Goes on at a later location, because the segments before it are gone.
    pub fn skip_to(&mut self, origin: LogOrigin) {
        self.window = None;
        self.at = segment_start(origin.segment);
        (self.batch, self.previous) = (origin.batch, origin.previous);
        self.incarnation = origin.previous.map_or(0, |previous| previous.incarnation);
    }

    /// Goes on after damage that ended the walk, with the next batch whose first sector is intact. The entries in between are
    /// unknown. Returns false if no such batch comes before the next segment that does not open.
    pub fn skip_damage(&mut self) -> Result<bool, OpenError> {
        let mut survey = Survey::new(self.at, self.batch, 0, None);
        let found = match self.look_ahead(&mut survey, self.at) {
            Err(OpenError::Damaged(_)) => None,
            found => found?,
        };
        let Some(Head { location, tag, header }) = found else { return Ok(false) };
        let window = self.open(location.segment)?;
        if location.segment != self.at.segment {
            self.note_header(&window.segment)?;
        }
        (self.window, self.at) = (Some(window), location);
        (self.batch, self.previous) = (tag.batch, header.previous);
        self.incarnation = header.previous.map_or(0, |previous| previous.incarnation);
        Ok(true)
    }

    /// Where the next batch is expected.
    pub fn at(&self) -> SectorLocation {
        self.at
    }

    pub fn next(&mut self) -> Result<WalkStep, OpenError> {
        if self.limit.is_some_and(|(location, _)| self.batch > location.batch) {
            return Ok(WalkStep::End(LogEnd::Clean));
        }
        let (expected, offset) = (self.batch, self.at.offset);
        if let Some(batch) = read_batch(self.window()?, offset, expected)? {
            return self.whole(batch);
        }
        let mut origin = self.at;
        if self.at.segment < self.last && rest_is_zero(self.window()?, offset)? {
            // The log continues in the next segment, unless this batch has disappeared without a trace.
            origin = segment_start(self.at.segment + 1);
            let mut window = self.open(origin.segment)?;
            if let Some(batch) = read_batch(&mut window, origin.offset, expected)? {
                self.move_to(window)?;
                return self.whole(batch);
            }
        }
        self.not_whole(origin)
    }

    /// Decides by the table above. `origin` is the location of the expected batch if it is the log's last one.
    fn not_whole(&mut self, origin: SectorLocation) -> Result<WalkStep, OpenError> {
        let own = self.own_head(origin)?;
        let mut survey = Survey::new(origin, self.batch, self.incarnation, own);
        let claims_before = self.claims.clone();
        let next = match self.look_ahead(&mut survey, origin)? {
            Some(head) => {
                Some(NextBatch { location: head.location, batch: head.tag.batch, previous: head.header.previous })
            }
            None => self.limit.map(|(location, written)| NextBatch {
                location: SectorLocation { segment: location.segment, offset: location.offset + location.extent },
                batch: location.batch + 1,
                previous: Some(written),
            }),
        };
        if next.is_none() && survey.has_corruption() && self.exclude_unused()? {
            self.claims = claims_before;
            return self.next();
        }
        let own =
            own.map(|head| (head.location, BatchSummary { run: head.header.run, incarnation: head.tag.incarnation }));
        match (next, own) {
            (Some(next), _) if next.batch == self.batch => self.skip_stray_bytes(&next, survey.tail_state()),
            (Some(next), own) if next.batch == self.batch + 1 => self.identified_by(&next, own),
            (Some(_), Some((location, written))) => self.damaged(location, written),
            (Some(next), None) => Err(self.unidentified(&next)),
            (None, own) => match (survey.tail_state(), own) {
                (TailState::Nothing, _) => Ok(WalkStep::End(LogEnd::Clean)),
                (TailState::Torn(torn), _) => {
                    #[cfg(feature = "mutants")]
                    crate::mutants::refuse_torn_tail(origin)?;
                    Ok(WalkStep::End(LogEnd::Torn { location: origin, torn }))
                }
                (TailState::Damaged(_), Some((location, written))) => self.damaged(location, written),
                (TailState::Damaged(corruption), None) => Ok(WalkStep::End(LogEnd::Uncertain(corruption))),
            },
        }
    }

    /// Lets the walk end before the unused segments, if one of them is damaged. Returns whether that is the case.
    fn exclude_unused(&mut self) -> Result<bool, OpenError> {
        // The next start has a higher incarnation than the last batch, and the start after a torn write a higher one again.
        let expected = SectorTag { batch: self.batch, incarnation: self.incarnation.saturating_add(2) };
        let Some(unused) = UnusedSegments::find(&*self.disk, self.at, self.last, expected)? else { return Ok(false) };
        self.last = unused.first - 1;
        self.stray_bytes.extend(unused.damaged);
        Ok(true)
    }

    /// Returns the first sector of the expected batch at `location`, if it is intact and agrees with the batches before it.
    fn own_head(&mut self, location: SectorLocation) -> Result<Option<Head>, OpenError> {
        let mut window = self.open(location.segment)?;
        let head = read_head(&mut window, location.offset)?;
        Ok(head.filter(|head| {
            head.tag.batch == self.batch
                && head.tag.incarnation >= self.incarnation
                && head.header.previous == self.previous
        }))
    }

    fn look_ahead(&mut self, survey: &mut Survey, origin: SectorLocation) -> Result<Option<Head>, OpenError> {
        for sequence in origin.segment..=self.last {
            let mut window = self.open(sequence)?;
            let offset = if sequence == origin.segment { origin.offset } else { SEGMENT_HEADER_BYTES };
            if let Some(head) = survey.advance(&mut window, offset, &mut self.claims)? {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }

    /// The expected batch begins the next segment. The bytes here belong to no batch.
    fn skip_stray_bytes(&mut self, next: &NextBatch, tail_state: TailState) -> Result<WalkStep, OpenError> {
        if next.location != segment_start(self.at.segment + 1) {
            let what = format!("batch {} is here, but should begin where the batch before it ends", next.batch);
            return Err(Damage::at(segment_name(next.location.segment), next.location.offset, what).into());
        }
        let corruption = match tail_state {
            TailState::Damaged(corruption) => corruption,
            _ => Corruption { location: self.at, what: "a part of a batch lies after the segment's last batch".into() },
        };
        let segment = self.window()?.segment.clone();
        self.stray_bytes.push((segment, corruption));
        let window = self.open(next.location.segment)?;
        self.move_to(window)?;
        self.next()
    }

    /// The header of the next batch describes the expected one, but not its location. The batch's own first sector gives
    /// the location, if that sector is intact and agrees. Otherwise the batch was written to the first segment that had
    /// space for it.
    fn identified_by(
        &mut self,
        next: &NextBatch,
        own: Option<(SectorLocation, BatchSummary)>,
    ) -> Result<WalkStep, OpenError> {
        let contradiction = |what: &str| {
            let what = format!("batch {} {what}", next.batch);
            Err(Damage::at(segment_name(next.location.segment), next.location.offset, what).into())
        };
        let Some(written) = next.previous.filter(|written| written.incarnation >= self.incarnation) else {
            return contradiction("describes the batch before it in a way that is impossible");
        };
        let remaining_bytes = self.window()?.segment.bytes - self.at.offset;
        let extent = written.run.extent();
        let location = match own {
            Some((location, own)) if own == written => location,
            _ if extent <= remaining_bytes => self.at,
            _ => segment_start(self.at.segment + 1),
        };
        let behind = SectorLocation { offset: location.offset + extent, ..location };
        if next.location != behind && next.location != segment_start(location.segment + 1) {
            return contradiction("does not begin where the batch before it ends");
        }
        self.damaged(location, written)
    }

    fn unidentified(&self, next: &NextBatch) -> OpenError {
        let SectorLocation { segment, offset } = next.location;
        let (first, last) = (self.batch, next.batch - 1);
        let what = format!(
            "batches {first} to {last} are so damaged that their entries are unknown; the next sound batch, {}, is in \
             {} at byte {offset}",
            next.batch,
            segment_name(segment)
        );
        Damage::at(segment_name(self.at.segment), self.at.offset, what).into()
    }

    // ---- going on --------------------------------------------------------------------------------------------

    fn whole(&mut self, batch: IntactBatch) -> Result<WalkStep, OpenError> {
        let IntactBatch { tag, header, records } = batch;
        let refused = |what: String| Err(Damage::at(segment_name(self.at.segment), self.at.offset, what).into());
        if tag.incarnation < self.incarnation {
            return refused(format!("incarnation {} follows incarnation {}", tag.incarnation, self.incarnation));
        }
        if header.previous != self.previous {
            return refused(format!("batch {} does not continue the batch before it", tag.batch));
        }
        let written = BatchSummary { run: header.run, incarnation: tag.incarnation };
        let records = records.into_iter().map(Salvaged::Intact).collect();
        Ok(WalkStep::Batch(self.advance(written, records, true)))
    }

    /// Takes the remains of the expected batch, whose content and location are known.
    fn damaged(&mut self, location: SectorLocation, written: BatchSummary) -> Result<WalkStep, OpenError> {
        if location != self.at {
            let window = self.open(location.segment)?;
            self.move_to(window)?;
        }
        let tag = SectorTag { incarnation: written.incarnation, batch: self.batch };
        let Some((payload, _)) = read_payload(self.window()?, location.offset, &written.run, tag)? else {
            let what = format!("batch {} would pass the segment's end", self.batch);
            return Err(Damage::at(segment_name(location.segment), location.offset, what).into());
        };
        let records = payload.salvage(&written.run);
        Ok(WalkStep::Batch(self.advance(written, records, false)))
    }

    fn advance(&mut self, written: BatchSummary, records: Vec<Salvaged>, is_whole: bool) -> WalkedBatch {
        let extent = written.run.extent();
        let location = BatchLocation { segment: self.at.segment, offset: self.at.offset, batch: self.batch, extent };
        let previous = self.previous.replace(written);
        self.at.offset += extent;
        self.batch += 1;
        self.incarnation = written.incarnation;
        WalkedBatch { location, written, previous, records, is_whole }
    }

    fn move_to(&mut self, window: Window) -> io::Result<()> {
        self.at = segment_start(window.segment.sequence);
        self.note_header(&window.segment)?;
        self.window = Some(window);
        Ok(())
    }

    fn window(&mut self) -> Result<&mut Window, OpenError> {
        if self.window.is_none() {
            let window = self.open(self.at.segment)?;
            self.note_header(&window.segment)?;
            self.window = Some(window);
        }
        Ok(self.window.as_mut().expect("opened just above"))
    }

    fn open(&self, sequence: u64) -> Result<Window, OpenError> {
        let segment = Segment::open(&*self.disk, sequence)?;
        let end = match self.limit {
            Some((location, _)) if location.segment == sequence => location.offset + location.extent,
            _ => segment.bytes,
        };
        Ok(Window::new(segment, end))
    }

    /// Notes a damaged header. Recovery also calls this for the segments after the log's end, so that each is reported
    /// once.
    pub fn note_header(&mut self, segment: &Segment) -> io::Result<()> {
        if segment.header_damage.is_some() {
            let mut header = vec![0; SEGMENT_HEADER_BYTES as usize];
            read_around_damage(&*segment.file, 0, &mut header)?;
            self.claims.note_all(&header, SectorLocation { segment: segment.sequence, offset: 0 });
            self.headers.push(segment.clone());
        }
        Ok(())
    }
}

/// The facts that the walk needs about the next batch with an intact first sector.
struct NextBatch {
    location: SectorLocation,
    batch: u64,
    previous: Option<BatchSummary>,
}

fn segment_start(sequence: u64) -> SectorLocation {
    SectorLocation { segment: sequence, offset: SEGMENT_HEADER_BYTES }
}
