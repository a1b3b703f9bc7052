//! Runs a routine that only reads, and whose comparisons exceed the limits of a transaction. It needs no log entry, and the node
//! applies writes between its slices.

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
    /// All slices compare the revision that the first one has found.
    revision: Option<Revision>,
    result: Option<Result<RoutineResult, RoutineError>>,
}

impl ComparingRead {
    pub fn new(routine: Arc<Routine>, needs: ReadNeeds) -> ComparingRead {
        ComparingRead { needs, comparisons: SlicedComparisons::of(routine), revision: None, result: None }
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
        // The rest of the routine reads no key. The caller reads the ranges afterwards, at the revision of this result.
        let result = view.read_routine(&decided, 0, None);
        self.result = Some(result.map(|result| RoutineResult { began: revision, revision, ..result }));
        Ok(true)
    }
}
