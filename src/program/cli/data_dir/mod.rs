//! The place of a data directory, and the commands that work on the directory of a stopped node.
//!
//! | file | content |
//! |---|---|
//! | `inspect` | `raftkv inspect`: shows the content of the directory, and its damage |
//! | `recover` | `raftkv recover`: makes a new cluster of one surviving node |
//! | `image_workdir` | finds a relative data directory that an earlier image has stored below `/` |

pub(crate) mod image_workdir;
pub(crate) mod inspect;
pub(crate) mod recover;
