//! Makes the chunks of one image, in raftkv's format or in etcd's. Runs on the background thread.

use std::io;

use bytes::Bytes;
use raftkv_api::OperationProgress;
use raftkv_bbolt::SnapshotWriter;
use raftkv_disk::{ChunkMaker, ImageHead, SnapshotAbout};
use raftkv_kv::Frozen;
use raftkv_replica::jobs::ImageFormat;

#[derive(Debug)]
pub(super) enum ImageEncoder {
    Chunks(Box<ChunkMaker>),
    /// It reads the records in the order of their revisions, so it frees none before its end.
    Etcd(Box<SnapshotWriter<Frozen>>),
}

impl ImageEncoder {
    pub fn new(format: ImageFormat, about: &SnapshotAbout, state: Frozen) -> ImageEncoder {
        match format {
            ImageFormat::Chunks { prefix } => ImageEncoder::Chunks(Box::new(ChunkMaker::with_prefix(state, prefix))),
            ImageFormat::Export { prefix } => ImageEncoder::Chunks(Box::new(ChunkMaker::for_export(state, prefix))),
            ImageFormat::Etcd { taken_ms, cluster_name } => {
                ImageEncoder::Etcd(Box::new(SnapshotWriter::new(&ImageHead { taken_ms, cluster_name }, about, state)))
            }
        }
    }

    /// Only a damaged state causes an error.
    pub fn next(&mut self, about: &SnapshotAbout) -> io::Result<Bytes> {
        match self {
            ImageEncoder::Chunks(maker) => Ok(maker.next(about).into()),
            ImageEncoder::Etcd(writer) => writer.step(),
        }
    }

    pub fn is_complete(&self) -> bool {
        match self {
            ImageEncoder::Chunks(maker) => maker.is_complete(),
            ImageEncoder::Etcd(writer) => writer.is_complete(),
        }
    }

    /// The size of all chunks, if the format knows it before its first byte.
    pub fn total_bytes(&self) -> Option<u64> {
        match self {
            ImageEncoder::Chunks(_) => None,
            ImageEncoder::Etcd(writer) => Some(writer.total_bytes()),
        }
    }

    pub fn percent(&self, about: &SnapshotAbout) -> u32 {
        match self {
            ImageEncoder::Chunks(maker) => OperationProgress::percent(maker.records(), about.records),
            ImageEncoder::Etcd(writer) => OperationProgress::percent(writer.written_bytes(), writer.total_bytes()),
        }
    }

    /// Returns the state, which the caller frees in steps.
    pub fn into_state(self) -> Frozen {
        match self {
            ImageEncoder::Chunks(maker) => maker.into_state(),
            ImageEncoder::Etcd(writer) => writer.into_source(),
        }
    }
}
