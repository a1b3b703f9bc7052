//! `kv/range`, alone and in a transaction.
//!
//! A range alone reads pages at the revision of the first one. etcd counts the whole range, so the pages after the limit only count.

use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use raftkv_base::api::{Error, ErrorCode, Found, KeyRange, ListingRestarts, Order, Scan, ScanContent};
use raftkv_base::limits::{GATEWAY_RANGE_BYTES_MAX, HTTP_BUFFERED_BYTES_MAX};
use raftkv_base::{Instruction, InstructionResult, LeaseId, Revision, RoutineResult};

use super::super::routes::Site;
use super::error::GatewayError;
use super::message::JsonMessage;
use super::object::JsonObject;
use super::{GatewayStep, ask, history, routine_result, run};

pub struct LeasedPair {
    key: Bytes,
    found: Found,
    lease: Option<LeaseId>,
}

impl LeasedPair {
    /// Returns the pairs of a page, and its count.
    pub fn all_of(returned: InstructionResult) -> Result<(impl Iterator<Item = LeasedPair>, u64), GatewayError> {
        let InstructionResult::Page { page, leases } = returned else { return Err(GatewayError::unexpected()) };
        Ok((
            page.pairs.into_iter().zip(leases).map(|((key, found), lease)| LeasedPair { key, found, lease }),
            page.count,
        ))
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.found.cost_bytes()
    }

    fn compare(&self, other: &LeasedPair, target: SortTarget) -> Ordering {
        match target {
            SortTarget::Key => self.key.cmp(&other.key),
            SortTarget::Version => self.found.version.cmp(&other.found.version),
            SortTarget::Create => self.found.create_revision.cmp(&other.found.create_revision),
            SortTarget::Mod => self.found.mod_revision.cmp(&other.found.mod_revision),
            SortTarget::Value => self.found.value[..].cmp(&other.found.value),
        }
    }

    pub fn object(self) -> JsonObject {
        JsonObject::pair(&self.key, &self.found, self.lease)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SortTarget {
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// A request, and the pairs for its answer so far.
pub struct RangeRead {
    scan: Scan,
    at: Option<Revision>,
    limit: usize,
    sort: (SortTarget, Order),
    keys_only: bool,
    /// The least and the greatest revision of the last change, and of the creation. 0 sets no bound.
    filters: [[i64; 2]; 2],
    pairs: Vec<LeasedPair>,
    pairs_bytes: usize,
    count: u64,
}

impl RangeRead {
    pub fn parse(mut message: JsonMessage) -> Result<RangeRead, GatewayError> {
        use SortTarget::*;
        let order = message.choice(
            "sort_order",
            &[("NONE", Order::Ascending), ("ASCEND", Order::Ascending), ("DESCEND", Order::Descending)],
        )?;
        let target = message.choice(
            "sort_target",
            &[("KEY", Key), ("VERSION", Version), ("CREATE", Create), ("MOD", Mod), ("VALUE", Value)],
        )?;
        let (range, keys_only) = (message.range()?, message.flag("keys_only")?);
        let scan = match message.flag("count_only")? {
            true => Scan::count(range),
            false if keys_only && target != Value => Scan::keys(range),
            false => Scan::pairs(range),
        };
        let positive = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
        Ok(RangeRead {
            scan: if target == Key { Scan::new(scan.range, order, scan.content, scan.limit) } else { scan },
            at: positive(message.number("revision")?).map(Revision),
            limit: positive(message.number("limit")?).map_or(usize::MAX, |limit| limit as usize),
            sort: (target, order),
            keys_only,
            filters: [
                [message.number("min_mod_revision")?, message.number("max_mod_revision")?],
                [message.number("min_create_revision")?, message.number("max_create_revision")?],
            ],
            pairs: Vec::new(),
            pairs_bytes: 0,
            count: 0,
        })
    }

    /// Reads the whole range within a transaction.
    pub fn instruction(&self) -> Instruction {
        Instruction::Scan { scan: Box::new(self.scan.clone()), at: self.at }
    }

    pub fn add(&mut self, page: InstructionResult) -> Result<(), GatewayError> {
        let (pairs, count) = LeasedPair::all_of(page)?;
        self.count += count;
        for pair in pairs {
            let revisions =
                [pair.found.mod_revision, pair.found.create_revision].map(|revision| revision.0.cast_signed());
            if self.filters.iter().zip(revisions).all(|([min, max], at)| *min <= at && (*max == 0 || at <= *max)) {
                self.pairs_bytes += pair.bytes();
                self.pairs.push(pair);
            }
        }
        // One pair after the limit shows that there are more.
        if self.pairs.len() / 2 > self.limit {
            self.sort();
            self.pairs_bytes -= self.pairs.drain(self.limit + 1..).map(|pair| pair.bytes()).sum::<usize>();
        }
        if self.sort.0 == SortTarget::Key && self.pairs.len() > self.limit {
            self.scan.content = ScanContent::Count;
        }
        Ok(())
    }

    fn sort(&mut self) {
        let (target, order) = self.sort;
        self.pairs.sort_by(|one, other| {
            if order == Order::Ascending { one.compare(other, target) } else { other.compare(one, target) }
        });
    }

    pub fn answer(mut self, head: JsonObject) -> JsonObject {
        self.sort();
        let more = self.pairs.len() > self.limit;
        if self.keys_only {
            self.pairs.iter_mut().for_each(|pair| pair.found.value = Bytes::new().into());
        }
        head.list("kvs", self.pairs.into_iter().take(self.limit).map(LeasedPair::object))
            .flag("more", more)
            .number("count", self.count)
    }
}

/// A range alone. It has a share of the memory that all such ranges gather, until it is dropped.
struct PagedRange {
    read: RangeRead,
    share: GatheredShare,
    /// The current revision at the first page.
    revision: Option<Revision>,
    /// The range and the content of the first page.
    first: (KeyRange, ScanContent),
    restarts: ListingRestarts,
}

struct GatheredShare {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl GatheredShare {
    /// Returns the new total.
    fn set(&mut self, bytes: usize) -> usize {
        self.total.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Relaxed);
        self.total.fetch_add(bytes, Relaxed) + bytes
    }
}

impl Drop for GatheredShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

pub fn serve(message: JsonMessage, site: &Site) -> GatewayStep {
    let range = PagedRange::new(RangeRead::parse(message)?, site);
    run(range.page(), |first, site| match range.read.at {
        // The read goes on even if a full cluster refuses the write.
        None if first.revision < history::compacted_revision(&first) => {
            ask(history::empty_revision(), |_, _| range.read_on())
        }
        Some(at) if at < history::compacted_revision(&first).min(first.revision) => Err(history::compacted(&first)),
        _ => range.on_page(first, site),
    })
}

impl PagedRange {
    fn new(read: RangeRead, site: &Site) -> PagedRange {
        let share = GatheredShare { bytes: 0, total: site.gathered_bytes.clone() };
        PagedRange {
            first: (read.scan.range.clone(), read.scan.content),
            read,
            share,
            revision: None,
            restarts: ListingRestarts::default(),
        }
    }

    fn page(&self) -> Instruction {
        Instruction::Page { scan: Box::new(self.read.scan.clone()), at: self.read.at.or(self.revision) }
    }

    fn read_on(self) -> GatewayStep {
        ask(self.page().into(), |outcome, site| match outcome {
            Err(Error { code: ErrorCode::RevisionCompacted, .. }) if self.read.at.is_none() => self.restart(),
            other => self.on_page(routine_result(other)?, site),
        })
    }

    fn restart(mut self) -> GatewayStep {
        self.restarts.try_another()?;
        let RangeRead { scan, pairs, pairs_bytes, count, .. } = &mut self.read;
        (scan.range, scan.content) = self.first.clone();
        (*pairs, *pairs_bytes, *count, self.revision) = Default::default();
        self.read_on()
    }

    fn on_page(mut self, result: RoutineResult, site: &Site) -> GatewayStep {
        let revision = *self.revision.get_or_insert(result.revision);
        let rest =
            if let InstructionResult::Page { page, .. } = &result.returned { self.read.scan.rest(page) } else { None };
        self.read.add(result.returned)?;
        let Some(rest) = rest else { return self.read.answer(JsonObject::answer(site, revision)).respond() };
        if self.read.pairs_bytes > GATEWAY_RANGE_BYTES_MAX {
            return Err(GatewayError::invalid(format!(
                "the range has more than {GATEWAY_RANGE_BYTES_MAX} bytes; ask with a limit"
            )));
        }
        if self.share.set(self.read.pairs_bytes) > HTTP_BUFFERED_BYTES_MAX / 2 {
            return Err(
                Error::new(ErrorCode::Busy, "other large ranges take the memory of the HTTP port; try again").into()
            );
        }
        self.read.scan.range = rest.range;
        self.read_on()
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::api::Request;
    use raftkv_base::limits::LISTING_RESTARTS_MAX;

    use super::super::super::routes::HttpStep;
    use super::*;

    #[test]
    fn a_range_whose_revision_is_gone_begins_again_a_few_times() {
        let (mut site, message) =
            (Site::default(), JsonMessage::only(br#"{"key":"YQ==","range_end":"eg=="}"#).unwrap());
        let mut range = PagedRange::new(RangeRead::parse(message).unwrap(), &site);
        let first = Request::from(range.page());
        (range.read.scan, range.revision) = (Scan::count(KeyRange::between("m", "z")), Some(Revision(7)));
        let (mut step, mut requests) = (range.read_on().unwrap(), Vec::new());
        while let HttpStep::Ask(request, then) = step {
            requests.push(request);
            step = then(Err(Error::new(ErrorCode::RevisionCompacted, "")), &mut site).unwrap();
        }
        assert_eq!(requests[1..], vec![first; LISTING_RESTARTS_MAX as usize]);
    }
}
