//! The commands that work on the data directory of a stopped node.
//!
//! | file | content |
//! |---|---|
//! | `inspect` | `raftkv inspect`: shows the content of the directory, and its damage |
//! | `recover` | `raftkv recover`: makes a new cluster of one surviving node |

pub(crate) mod inspect;
pub(crate) mod recover;
