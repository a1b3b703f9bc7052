//! Evaluates the comparisons of a read-only etcd transaction, if they cover too many keys for one request to the store.
//! Runs on an event loop of the HTTP port.
//!
//! The comparisons run on the node's own state, and need no log entry. They run in short *slices*, and the node applies
//! writes between the slices. To see one consistent state, all slices read the history at the same revision.

use std::sync::Arc;

use raftkv_api::{Routine, RoutineResult};
use raftkv_base::Revision;
use raftkv_interthread::reads::routine_error;
use raftkv_kv::{RoutineError, SlicedComparisons, View};

use crate::access::ReadNeeds;
use crate::state::SlicedRead;
use crate::status::CallError;

pub(super) struct ComparingRead {
    needs: ReadNeeds,
    comparisons: SlicedComparisons,
    /// The store's revision at the first slice.
    revision: Option<Revision>,
    result: Option<Result<RoutineResult, RoutineError>>,
}

impl ComparingRead {
    pub fn new(routine: Arc<Routine>, needs: ReadNeeds) -> ComparingRead {
        ComparingRead { needs, comparisons: SlicedComparisons::new(routine), revision: None, result: None }
    }

    pub fn into_result(self) -> Result<RoutineResult, CallError> {
        self.result.expect("the read is complete").map_err(|error| routine_error(error).into())
    }
}

impl SlicedRead for ComparingRead {
    fn needs(&self) -> ReadNeeds {
        self.needs.clone()
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        let revision = *self.revision.get_or_insert(view.revision());
        let Some(decided) = self.comparisons.advance(view, revision, visits).map_err(routine_error)? else {
            return Ok(false);
        };
        // `decided` is the transaction's program, with the comparisons already evaluated. This program reads no key, so
        // it may run on the current state. Its result must still name the revision at which the comparisons ran. The
        // call reads the ranges at that revision afterwards.
        let result = view.read_routine(&decided, 0, None);
        self.result = Some(result.map(|result| RoutineResult { began: revision, revision, ..result }));
        Ok(true)
    }
}
