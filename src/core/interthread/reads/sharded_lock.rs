//! A lock for one writer and several reading threads, in which the readers share no written memory.
//!
//! Each reader of an ordinary lock writes the lock's word, so the cores take that cache line from each other. Here, a thread can
//! get a *shard*: a lock of its own around a pointer to the value. The writer locks all shards and takes their pointers, so that
//! it owns the value alone. All other threads use the first lock. Without shards, this is an ordinary lock.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use raftkv_base::limits::NET_THREADS_MAX;
use triomphe::Arc;

/// Enough for the loops of both ports.
const SHARDS_MAX: usize = 2 * NET_THREADS_MAX;

thread_local! {
    static OWN_SHARD: Cell<Option<u8>> = const { Cell::new(None) };
}

/// Each shard is aligned to two cache lines, because processors fetch them in pairs. The pointer is absent only while
/// the writer holds the lock.
#[derive(Debug)]
#[repr(align(128))]
struct Shard<T>(RwLock<Option<Arc<T>>>);

#[derive(Debug)]
pub struct ShardedLock<T> {
    first: Shard<T>,
    further: OnceLock<Box<[Shard<T>]>>,
    /// The number of further shards in use. The first lock protects it.
    used: AtomicUsize,
}

/// The right to one shard.
#[derive(Debug)]
pub struct ShardKey(u8);

impl ShardKey {
    /// The calling thread reads through this shard from now on. It must read no other `ShardedLock`.
    pub fn use_on_this_thread(self) {
        OWN_SHARD.set(Some(self.0));
    }
}

impl<T: Default> Default for ShardedLock<T> {
    fn default() -> ShardedLock<T> {
        let first = Shard(RwLock::new(Some(Arc::default())));
        ShardedLock { first, further: OnceLock::new(), used: AtomicUsize::new(0) }
    }
}

impl<T> ShardedLock<T> {
    pub fn add_shard(&self) -> ShardKey {
        let first = self.first.0.write();
        let further = self.further.get_or_init(|| (0..SHARDS_MAX).map(|_| Shard(RwLock::new(None))).collect());
        let index = self.used.fetch_add(1, Ordering::Relaxed);
        further[index].0.write().clone_from(&first);
        ShardKey(u8::try_from(index).expect("there are fewer than 256 shards"))
    }

    #[inline(always)]
    pub fn read(&self) -> MappedRwLockReadGuard<'_, T> {
        let shard = match OWN_SHARD.get() {
            None => &self.first,
            Some(index) => &self.further.get().expect("the key comes from this lock")[usize::from(index)],
        };
        RwLockReadGuard::map(shard.0.read(), |value| &**value.as_ref().expect("the writer has put it back"))
    }

    #[inline]
    pub fn write(&self) -> WriteGuard<'_, T> {
        let mut guard = WriteGuard { lock: self, first: self.first.0.write(), further: Vec::new() };
        guard.take_shards();
        guard
    }
}

pub struct WriteGuard<'a, T> {
    lock: &'a ShardedLock<T>,
    first: RwLockWriteGuard<'a, Option<Arc<T>>>,
    further: Vec<RwLockWriteGuard<'a, Option<Arc<T>>>>,
}

impl<T> WriteGuard<'_, T> {
    /// Lets the waiting readers read, and locks again.
    pub fn let_readers_in(&mut self) {
        self.return_shards();
        RwLockWriteGuard::bump(&mut self.first);
        self.take_shards();
    }

    #[inline]
    fn take_shards(&mut self) {
        let Some(further) = self.lock.further.get() else { return };
        let used = &further[..self.lock.used.load(Ordering::Relaxed)];
        self.further.extend(used.iter().map(|shard| shard.0.write()));
        self.further.iter_mut().for_each(|pointer| **pointer = None);
    }

    #[inline]
    fn return_shards(&mut self) {
        while let Some(mut pointer) = self.further.pop() {
            pointer.clone_from(&self.first);
            RwLockWriteGuard::unlock_fair(pointer);
        }
    }
}

impl<T> Drop for WriteGuard<'_, T> {
    fn drop(&mut self) {
        self.return_shards();
    }
}

impl<T> Deref for WriteGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.first.as_ref().expect("the first pointer always stays")
    }
}

impl<T> DerefMut for WriteGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.first.as_mut().and_then(Arc::get_mut).expect("the guard has taken all other pointers")
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn the_readers_of_all_shards_see_only_whole_changes_and_in_their_order() {
        const CHANGES: u64 = 2_000;
        let lock = ShardedLock::<[u64; 2]>::default();
        let read_until_last = || {
            let mut seen = 0;
            while seen < CHANGES {
                let [one, other] = *lock.read();
                assert!(one == other && one >= seen, "{one} and {other} after {seen}");
                seen = one;
            }
        };
        thread::scope(|scope| {
            scope.spawn(read_until_last);
            for _ in 0..3 {
                scope.spawn(|| {
                    lock.add_shard().use_on_this_thread();
                    read_until_last();
                });
            }
            for _ in 0..CHANGES / 2 {
                let mut value = lock.write();
                for _ in 0..2 {
                    value[0] += 1;
                    value[1] += 1;
                    value.let_readers_in();
                }
            }
        });
    }

    #[test]
    fn a_reader_with_a_shard_leaves_the_first_lock_alone() {
        let lock = ShardedLock::<u8>::default();
        let key = lock.add_shard();
        thread::scope(|scope| {
            scope.spawn(|| {
                key.use_on_this_thread();
                let _value = lock.read();
                assert!(!lock.first.0.is_locked());
            });
        });
    }
}
