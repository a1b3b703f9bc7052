//! The format of an image: a file with the state of a whole cluster, which depends on no data directory.
//!
//! ```text
//! | head: one block | About | Records | ... | Records | End |
//! ```
//!
//! The parts after the head are the chunks of a snapshot file (see `snapshot/format.rs`). A node sends them as they are, and a
//! restored node keeps them as its snapshot. So one format covers all three.
//!
//! | file | content |
//! |---|---|
//! | `head` | the first block, and the signatures of other formats |
//! | `chunks` | splits an image into its chunks |
//!
//! The crate `backup` verifies, restores, encrypts and converts images. A node needs only the format.

mod chunks;
mod head;

pub use chunks::{ImageChunks, ImageError, auxiliary_of_image, records_of_chunk};
pub use head::{ImageHead, ImageKind, packed_with};
