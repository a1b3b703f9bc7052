//! The commands that show and operate a running cluster.
//!
//! | file | content |
//! |---|---|
//! | `status` | `raftkv status`: the nodes, what they store, and the time of each stage |
//! | `member`, `transfer` | shows and changes the members; lets another node lead |
//! | `ready`, `scrub`, `slow`, `snapshot`, `support` | the commands with these names |

pub(crate) mod member;
pub(crate) mod ready;
pub(crate) mod scrub;
pub(crate) mod slow;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod support;
pub(crate) mod transfer;
