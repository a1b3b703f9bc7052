//! Changes to a `Vec` that leave little unused capacity. Most keys of a store are in lists that rarely change.

use std::ops::Range;

/// Free slots that a full list gets when it grows.
pub const SPARE_SLOTS: usize = 4;

pub fn insert<T>(list: &mut Vec<T>, at: usize, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(SPARE_SLOTS);
    }
    list.insert(at, item);
}

pub fn remove<T>(list: &mut Vec<T>, at: usize) -> T {
    let item = list.remove(at);
    if list.capacity() - list.len() > 2 * SPARE_SLOTS {
        renew(list, list.len() + SPARE_SLOTS);
    }
    item
}

pub fn remove_range<T>(list: &mut Vec<T>, range: Range<usize>) -> impl Iterator<Item = T> + use<T> {
    let mut rest = Vec::with_capacity(list.len() - range.len());
    rest.extend(list.drain(..range.start));
    rest.extend(list.drain(range.len()..));
    std::mem::replace(list, rest).into_iter()
}

pub fn split_off<T>(list: &mut Vec<T>, cut: usize) -> Vec<T> {
    let behind = list.split_off(cut);
    renew(list, cut);
    behind
}

/// Moves the items to new memory. `shrink_to` is not enough: the program's allocator (mimalloc) then keeps the old
/// memory, unless half of it is unused.
fn renew<T>(list: &mut Vec<T>, capacity: usize) {
    let mut renewed = Vec::with_capacity(capacity);
    renewed.append(list);
    *list = renewed;
}

pub fn append<T>(list: &mut Vec<T>, more: Vec<T>) {
    list.reserve_exact(more.len());
    list.extend(more);
}
