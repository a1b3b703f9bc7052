//! The answer to [`crate::Request::Image`] and [`crate::Request::ImageChunk`]: a part of an image.

use bytes::Bytes;
use raftkv_base::{LogIndex, Revision};

/// A part of an image: of a copy of a node's state that does not change while the cluster goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImageChunk {
    /// The image's number, for [`crate::Request::ImageChunk`].
    pub image: u64,
    /// The number of this chunk, from 0.
    pub chunk: u32,
    /// A chunk as in a snapshot file. Empty in the answer to the confirmation.
    pub data: Bytes,
    /// No chunk follows.
    pub is_last: bool,
    /// The last log entry that the state includes.
    pub index: LogIndex,
    /// The revision of the state.
    pub revision: Revision,
    /// The number of keys in the whole state, whatever the prefix of the image.
    pub keys: u64,
    /// An estimate of the size of all chunks, to show progress.
    pub bytes: u64,
}

impl ImageChunk {
    /// In place of the number of a chunk: the client needs the image no longer.
    #[doc(hidden)]
    pub const RELEASE: u32 = u32::MAX;
}
