//! Calls without a quorum, during an election and after a pause.
