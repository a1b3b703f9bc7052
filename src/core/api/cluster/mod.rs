//! The members of a cluster, and the releases that they run.
//!
//! | file | content |
//! |---|---|
//! | `members`, `fitness` | the members, and their fitness to lead |
//! | `change_refusal` | the reasons for which a leader refuses a change of the members |
//! | `release` | the releases with their feature levels, and the hold of an upgrade |

pub(crate) mod change_refusal;
pub mod fitness;
pub(crate) mod members;
pub mod release;
