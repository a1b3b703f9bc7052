//! Loads the newest snapshot on another thread, while the caller reads the log. Changes nothing on disk.
//!
//! A load with a budget stops before the history, because only the log shows which part of it is trimmed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::error::OpenError;
use crate::snapshot::{Loading, LoadingStep};

/// Advances `loading` until `work` returns. The caller does the remaining steps, so it can report their progress, and an error
/// in the log does not wait for them.
///
/// `None`: there is no load to continue. After damage, a new load meets that damage again. An exceeded budget stays an error,
/// because a new load would begin while the memory of this one is still resident.
pub(super) fn load_during<T>(
    loading: Option<Loading>,
    work: impl FnOnce() -> T,
) -> (Option<Result<LoadingStep, OpenError>>, T) {
    let must_stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let loader = loading.and_then(|loading| {
            let load = || load_until(loading, || must_stop.load(Ordering::Relaxed));
            thread::Builder::new().name("load".into()).spawn_scoped(scope, load).ok()
        });
        let result = work();
        must_stop.store(true, Ordering::Relaxed);
        (loader.and_then(|loader| loader.join().expect("a load does not panic")), result)
    })
}

fn load_until(mut loading: Loading, must_stop: impl Fn() -> bool) -> Option<Result<LoadingStep, OpenError>> {
    loop {
        match loading.step() {
            Ok(LoadingStep::More(more)) if !must_stop() && !more.awaits_trim() => loading = *more,
            Err(OpenError::Damaged(_) | OpenError::Io(_)) => return None,
            step => return Some(step),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Operation;
    use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
    use raftkv_base::{ClusterId, EntryId, LogIndex, Members};
    use raftkv_kv::Store;

    use super::*;
    use crate::{BLOCK_BYTES, ChunkMaker, MemoryDisk, SnapshotAbout};

    /// Begins to load 1,000 keys from a file that lacks its last `missing_bytes`.
    fn begin(missing_bytes: usize) -> Loading {
        let mut store = Store::new();
        store.on_level(PEER_PROTOCOL_LEVEL);
        for key in 0..1000 {
            store.apply(&Operation::Put { key: key.to_string().into(), value: vec![1; 1024].into() }.into());
        }
        let state = store.freeze();
        let members = (LogIndex(1), Members::new(ClusterId(1), vec![]).into());
        let about = SnapshotAbout::new(&state, EntryId::default(), PEER_PROTOCOL_LEVEL, 0, members);
        let mut chunks = ChunkMaker::new(state);
        // A load skips the two copies of the head.
        let mut file = vec![0; 2 * BLOCK_BYTES as usize];
        while !chunks.is_complete() {
            file.extend(chunks.next(&about));
        }
        let disk = MemoryDisk::new().attach();
        disk.create("file").unwrap().write_at(0, &file[..file.len() - missing_bytes]).unwrap();
        Loading::begin(&*disk, "file".into(), EntryId::default()).unwrap()
    }

    #[test]
    fn the_caller_gets_the_whole_state_wherever_the_thread_stops() {
        let stopped = load_until(begin(0), || true);
        let complete = load_until(begin(0), || false);
        assert!(matches!((&stopped, &complete), (Some(Ok(LoadingStep::More(_))), Some(Ok(LoadingStep::Done(..))))));
        for step in [stopped, complete, load_during(Some(begin(0)), || ()).0] {
            let state = match step.unwrap().unwrap() {
                LoadingStep::More(loading) => loading.finish(&mut |_| ()).unwrap().0,
                LoadingStep::Done(state, _) => *state,
            };
            assert_eq!(state.store.view().len(), 1000);
        }
    }

    #[test]
    fn a_damaged_snapshot_leaves_no_load_to_continue() {
        assert!(load_until(begin(512 * 1024), || false).is_none());
    }
}
