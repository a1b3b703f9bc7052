//! A set of watches on one connection in frames. Each watch must get exactly the model's changes, for as long as its user may read them.

use raftkv_api::{Change, WatchCursor, WatchSetCall, WatchSetPage};

use super::Call;
use crate::checkers::watches::Delivery;
use crate::prelude::*;

const PROPERTY: &str = "each watch of a set gets the changes of the model";
/// With few ids, a new watch often replaces an old one.
const IDS: u64 = 4;

#[derive(Default)]
pub struct CheckedSet {
    /// The number of calls that have succeeded.
    calls: u64,
    /// With whole keys. `from` is the first revision that the watch still needs.
    watches: BTreeMap<u64, Watch>,
    /// A poll is answered from a node's own state, which has only the writes before the last change of the set.
    acknowledged: LogIndex,
}

impl CheckedSet {
    pub fn draw_call(&self, workload: &mut Workload<'_>) -> Request {
        let mut call = WatchSetCall { number: self.calls, ..WatchSetCall::default() };
        let id = workload.random.below(IDS);
        match workload.random.below(8) {
            drawn if drawn == 0 || self.watches.len() < 2 => call.add = vec![(id, workload.watch())],
            1 => call.remove = vec![id],
            _ => call.wait = Duration::from_millis(workload.random.within(100, 800)),
        }
        Request::WatchSet(Box::new(call))
    }

    pub fn check_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        let Request::WatchSet(sent) = &call.request else { unreachable!("the set has drawn the call") };
        let call =
            &Call { acknowledged: if sent.is_poll() { self.acknowledged } else { call.acknowledged }, ..call.clone() };
        let Ok(Outcome::WatchSet { revision, page }) = answer else { return call.check(world, answer) };
        self.calls += 1;
        self.acknowledged = call.acknowledged;
        if sent.is_poll() {
            return self.on_page(world, call, page);
        }
        self.watches.retain(|id, _| !sent.remove.contains(id));
        for (id, mut watch) in sent.add.clone() {
            watch.from.get_or_insert(revision.next());
            self.watches.insert(id, watch);
        }
        call.check_allowed(world, Revision::ZERO)?;
        world.checks.linear.on_reply(call.floor, *revision, false)
    }

    fn on_page(&mut self, world: &mut World, call: &Call, page: &WatchSetPage) -> Verdict {
        let mut named = page.events.iter().flat_map(|(_, ids)| ids).chain(page.ended.iter().map(|(id, _)| id));
        // No revision of the simulator fills a page.
        let is_sound = named.all(|id| self.watches.contains_key(id))
            && !page.is_unfinished
            && page.complete <= world.checks.model.revision();
        ensure(PROPERTY, is_sound, || format!("the set {:?} got {page:?}", self.watches))?;
        for (id, mut watch) in std::mem::take(&mut self.watches) {
            let single = Call { request: WatchCursor::new(watch.clone()).request(Duration::ZERO), ..call.clone() };
            let end = page.ended.iter().find(|(ended, _)| *ended == id).map(|(_, error)| error.code);
            let changes = changes_of(page, id, &watch);
            let last = changes.last().map_or(Revision::ZERO, |change| change.revision);
            if !changes.is_empty() {
                single.check_allowed(world, last)?;
            }
            let from = watch.from.expect("each added watch has got its start");
            let next = from.max(if end.is_some() { last } else { last.max(page.complete) }.next());
            let right = world.checks.model.changes(&watch, from..next);
            ensure(PROPERTY, changes == right, || format!("{watch:?} got {changes:?}, and the model has {right:?}"))?;
            watch.from = Some(next);
            match end {
                None => drop(self.watches.insert(id, watch)),
                Some(ErrorCode::RevisionCompacted) => {
                    Delivery::new(watch).on_compacted(&world.checks.model, &world.checks.past, call.route)?
                }
                // Only a change of the rights ends the other watches.
                Some(code) => single.check(world, &Err(code))?,
            }
        }
        Ok(())
    }
}

/// An event has the previous value if any of its watches asks for it.
fn changes_of(page: &WatchSetPage, id: u64, watch: &Watch) -> Vec<Change> {
    let own = page.events.iter().filter(|(_, ids)| ids.contains(&id)).map(|(change, _)| change.clone());
    own.map(|change| {
        Change::new(change.revision, change.key, change.current, change.previous.filter(|_| watch.with_previous))
    })
    .collect()
}
