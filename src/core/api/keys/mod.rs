//! Stored keys, their lifetimes, and the ways to list them.
//!
//! | file | content |
//! |---|---|
//! | `record/` | a stored key with its value |
//! | `range`, `paged_scan` | ranges of keys, and their scans |
//! | `survey` | the largest and the busiest groups of keys |
//! | `expiry`, `lease_list` | lifetimes and leases; the pages of the list of leases |

pub mod expiry;
pub mod lease_list;
pub(crate) mod paged_scan;
pub mod range;
pub mod record;
pub mod survey;
