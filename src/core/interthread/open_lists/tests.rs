use super::*;

/// A list of this size fills the share.
const SHARE_BYTES: usize = ASSUMED_MEMORY_BYTES / SHARE_DIVISOR + EXEMPT_BYTES;

/// Each reference stands for a record of one byte.
impl ListPart for Vec<Arc<()>> {
    fn kept_bytes_max(&self) -> usize {
        self.len()
    }

    fn free_some(&mut self, count: &mut usize) {
        while *count > 0 && self.pop().is_some() {
            *count -= 1;
        }
    }
}

#[derive(Default)]
struct ListRig {
    lists: Arc<OpenLists>,
    record: Arc<()>,
}

impl ListRig {
    fn open(&self, records: usize, gathered_bytes: usize) -> OpenList {
        let mut list = self.lists.open();
        list.park(Box::new(vec![Arc::clone(&self.record); records]), gathered_bytes);
        list
    }

    /// The lists may keep 100 bytes.
    fn review(&self, allocated_bytes: u64, stored_bytes: u64) -> u64 {
        self.lists.review(Moment::ZERO, StoreTotals { allocated_bytes, stored_bytes }, 100)
    }
}

fn is_open(list: &OpenList) -> bool {
    list.lists.table.lock().lists.contains_key(&list.id)
}

#[test]
fn only_a_list_that_is_both_old_and_large_ends() {
    let rig = ListRig::default();
    let [small, old] = [10, 500].map(|records| rig.open(records, 0));
    assert_eq!([0, 90].map(|allocated| rig.review(allocated, 1000)), [0, 90]);
    let young = [500; 3].map(|records| rig.open(records, 0));
    assert_eq!([90, 150, 150].map(|allocated| rig.review(allocated, 1000)), [90, 150, 70]);
    assert!(is_open(&small) && !is_open(&old) && young.iter().all(is_open));
}

#[test]
fn a_list_that_starts_again_is_young() {
    let rig = ListRig::default();
    let lists = [500; 2].map(|records| rig.open(records, 0));
    rig.review(0, 0);
    lists[0].restart();
    rig.review(200, 0);
    assert_eq!(lists.each_ref().map(is_open), [true, false]);
}

#[test]
fn deleted_records_count_and_are_freed_in_steps_without_their_reader() {
    let rig = ListRig::default();
    let mut list = rig.open(500, 0);
    assert_eq!([1000, 800].map(|stored| rig.review(0, stored)), [0, 200]);
    assert!(!rig.lists.free_ended(300) && rig.lists.is_in_use());
    assert_eq!(Arc::strong_count(&rig.record), 201);
    assert!(rig.lists.free_ended(300) && !rig.lists.is_in_use());
    assert_eq!(Arc::strong_count(&rig.record), 1);
    assert_eq!(list.take::<Vec<Arc<()>>>(), None);
}

#[test]
fn lists_that_fill_the_share_grow_one_at_a_time_and_the_oldest_first() {
    let rig = ListRig::default();
    let [first, second, third] = [SHARE_BYTES; 3].map(|bytes| rig.open(1, bytes));
    assert_eq!([&first, &third, &second].map(OpenList::try_grow), [true, false, false]);
    drop(first);
    assert_eq!([&third, &second].map(OpenList::try_grow), [false, true]);
    drop(third);
    assert!(rig.open(1, 0).try_grow(), "the list outside the share holds up no other list");
}

#[test]
fn a_long_queue_has_a_short_front_and_does_not_fill_the_share() {
    let rig = ListRig::default();
    let large = [SHARE_BYTES; 2].map(|bytes| rig.open(1, bytes));
    assert!(large[0].try_grow());
    let queue = Vec::from_iter((0..=SHARE_BYTES / EXEMPT_BYTES).map(|_| rig.open(1, EXEMPT_BYTES)));
    assert!(!queue.iter().any(OpenList::try_grow));
    assert_eq!(queue.iter().position(|list| !list.is_near_front()), Some(FRONT_LISTS));
    drop(large);
    assert!(queue.iter().all(OpenList::try_grow));
}

#[test]
fn a_full_share_opens_again_when_half_of_it_is_free() {
    let rig = ListRig::default();
    let lists = [SHARE_BYTES / 5 * 2; 3].map(|bytes| rig.open(1, bytes));
    let is_full_without = |list: OpenList| {
        drop(list);
        rig.lists.is_share_full()
    };
    assert_eq!(lists.map(is_full_without), [true, false, false]);
}

#[test]
fn a_stalled_list_ends_only_if_another_list_waits() {
    let rig = ListRig::default();
    let review = |step: u32| rig.lists.review(Moment::ZERO + LIST_STALLED_MAX * step, StoreTotals::default(), 0);
    let stalled = [SHARE_BYTES, SHARE_BYTES, SMALL_LIST_BYTES].map(|bytes| rig.open(1, bytes));
    assert!(stalled[0].try_grow());
    review(0);
    review(1);
    let waiting = rig.open(1, 2 * SMALL_LIST_BYTES);
    assert!(!waiting.try_grow());
    review(1);
    assert_eq!(stalled.each_ref().map(is_open), [false, false, true]);
    assert!(is_open(&waiting) && waiting.try_grow());
}
