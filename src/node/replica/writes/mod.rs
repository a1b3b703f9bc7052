//! A write on its way from admission to its reply.
//!
//! | file | content |
//! |---|---|
//! | `proposal` | the commands of one request, and their encoding in an entry |
//! | `proposer` | collects the proposals of a turn, and appends them to the log |
//! | `pacing` | lets the writes collect into fewer batches while a limit throttles the quorum |
//! | `budget` | how far the data and the history may grow |
//! | `lease_budget` | how many leases the leader grants |
//! | `copies` | how much the routines in the log may copy |
//! | `range_deletes` | lets a range delete that stands alone remove any number of keys |
//! | `pending` | answers the writes in the log when their entries are applied |
//! | `retries` | lets the retry of a large write wait for the entry of its first attempt |
//! | `revocations` | holds the reply to the revocation of a lease until its keys are gone |

pub(crate) mod budget;
mod copies;
pub(crate) mod lease_budget;
pub(crate) mod pacing;
pub(crate) mod pending;
pub(crate) mod proposal;
pub(crate) mod proposer;
pub(crate) mod range_deletes;
mod retries;
mod revocations;
