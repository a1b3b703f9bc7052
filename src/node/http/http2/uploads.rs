//! Decides when a client may send a request that exceeds its stream's flow-control window. Runs on an event loop of the HTTP port.
//!
//! Such an *upload* waits behind its window, and not in the socket, so that the other calls of its connection go on. The node must
//! read all that a window allows. So it *reserves* the memory before it opens the window:
//!
//! | upload | reservation |
//! |---|---|
//! | fits into the free memory. A large one of a client that may be slow needs ample memory | the whole request |
//! | is the only one of its connection | twice the arrived bytes, in *increments*. The event loop grants each one (`net/memory/upload_queue.rs`) |
//! | any other | none; it waits |
//!
//! Two kinds of input need no reservation: an initial window, and the wider window that a stream keeps for its later messages. If such
//! input fills the port's memory, only the oldest waiting upload of each connection stays, and the loop stops reading.

use raftkv_api::{CapacityLimit, Error, ErrorCode};
use raftkv_base::lowered;
use raftkv_http2::{Connection, StreamId};
use raftkv_interthread::memory_shares::MODERATE_BYTES;
use raftkv_net::{PendingInput, RequestContext, UploadClass};

use super::DATA_FRAME_BYTES_MAX;
use crate::limits::GRPC_CONNECTION_BYTES_MAX;

/// A request of which only a part has arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Upload {
    pub bytes: usize,
    pub arrived_bytes: usize,
}

/// The admitted upload of a stream. All sizes are 0 if the stream has none.
#[derive(Clone, Copy, Default)]
pub struct AdmittedUpload {
    upload: Upload,
    pub reserved_bytes: usize,
}

/// The uploads of one connection.
#[derive(Default)]
pub struct Uploads {
    /// The sums of the admitted uploads.
    pub admitted: Upload,
    reserved_bytes: usize,
    /// Tells the loop that the upload which has a place in its queue has ended.
    request_number: u64,
    /// The upload that gets its reservation in increments. All other admitted uploads have their whole reservation.
    incremental: Option<StreamId>,
    /// That upload, while it needs its next increment.
    pub awaiting_increment: Option<StreamId>,
    /// Younger large uploads wait behind this one, so that it can't starve. Its stream is ready or pausing.
    oldest_waiting: Option<StreamId>,
}

/// Some clients send only whole frames, so a smaller window can stop them.
fn frame_bytes() -> usize {
    lowered!("stream_window_bytes", DATA_FRAME_BYTES_MAX)
}

impl AdmittedUpload {
    #[inline]
    pub fn exists(&self) -> bool {
        self.upload.bytes > 0
    }
}

impl Uploads {
    /// Admits the stream's `upload` if it needs a wider window, and opens the window for the reserved bytes. Returns false if
    /// the stream must try again later. After an error, the stream must refuse its request.
    #[inline(never)]
    pub fn advance(
        &mut self,
        id: StreamId,
        upload: Upload,
        own: &mut AdmittedUpload,
        http2: &mut Connection,
        context: &mut RequestContext<'_>,
    ) -> Result<bool, Error> {
        self.oldest_waiting.take_if(|oldest| *oldest == id);
        let open_bytes = upload.arrived_bytes + http2.unused_window_bytes(id);
        if !own.exists() && open_bytes < upload.bytes && !self.try_admit(id, upload, own, context)? {
            return Ok(false);
        }
        if open_bytes < own.reserved_bytes {
            raftkv_base::assert_rule!(own.exists(), "stream {id} gets a wider window without admission");
            // The margin lets a client pad its last frame, or show that its body exceeds the announced length.
            let margin_bytes = if own.reserved_bytes == upload.bytes { frame_bytes() } else { 0 };
            http2.open_window(id, own.reserved_bytes - upload.arrived_bytes + margin_bytes);
        }
        if self.incremental == Some(id) {
            let needed_bytes = (upload.arrived_bytes + frame_bytes()).min(upload.bytes);
            self.awaiting_increment = (open_bytes.max(own.reserved_bytes) < needed_bytes).then_some(id);
        }
        Ok(true)
    }

    /// A large request is also denied if it would only wait for the scheduler after its arrival.
    fn try_admit(
        &mut self,
        id: StreamId,
        upload: Upload,
        own: &mut AdmittedUpload,
        context: &mut RequestContext<'_>,
    ) -> Result<bool, Error> {
        let class =
            UploadClass { is_large: upload.bytes > lowered!(MODERATE_BYTES), is_slow: !context.port.is_quick_sender };
        // Many moderate reservations of a slow client would hold as much memory as a large one.
        let is_large =
            class.is_large || (class.is_slow && upload.bytes + self.unused_bytes() > lowered!(MODERATE_BYTES));
        let has_memory = context.port.memory.may_reserve(UploadClass { is_large, ..class }, upload.bytes);
        let is_oldest = self.oldest_waiting.is_none_or(|oldest| id < oldest);
        let has_turn = is_oldest
            && self.admitted.bytes < lowered!("stream_window_bytes", GRPC_CONNECTION_BYTES_MAX)
            && context.may_receive_large();
        if has_memory && (has_turn || !class.is_large) {
            *own = AdmittedUpload { upload, reserved_bytes: upload.bytes };
            // The loop counts the connection's memory only after all its streams have run.
            context.port.memory.request_bytes += upload.bytes - upload.arrived_bytes;
        } else if has_turn && self.admitted.bytes == 0 {
            *own = AdmittedUpload { upload, reserved_bytes: 0 };
            raftkv_base::assert_rule!(self.incremental.is_none(), "stream {id} is a second incremental upload");
            self.incremental = Some(id);
        } else if !is_oldest && context.port.memory.are_windows_full() {
            context.shared().refusals.count(CapacityLimit::Buffers);
            let why =
                "waiting large requests take the memory of the HTTP port; nothing was done; send fewer of them at once";
            return Err(Error::new(ErrorCode::Busy, why));
        } else {
            self.oldest_waiting = if is_oldest { Some(id) } else { self.oldest_waiting };
            if !has_memory {
                context.note_memory_wait();
            }
            return Ok(false);
        }
        self.reserved_bytes += own.reserved_bytes;
        self.admitted.bytes += upload.bytes;
        self.admitted.arrived_bytes += upload.arrived_bytes;
        Ok(true)
    }

    pub fn reserve_increment(&mut self, own: &mut AdmittedUpload, bytes_min: usize) {
        let bytes =
            (2 * own.upload.arrived_bytes + frame_bytes()).max(bytes_min).clamp(own.reserved_bytes, own.upload.bytes);
        self.reserved_bytes += bytes - std::mem::replace(&mut own.reserved_bytes, bytes);
    }

    /// The reserved memory that the process has not touched yet.
    pub fn unused_bytes(&self) -> usize {
        self.reserved_bytes.saturating_sub(self.admitted.arrived_bytes)
    }

    #[inline(never)]
    pub fn on_data(&mut self, id: StreamId, own: &mut AdmittedUpload, bytes: usize) {
        own.upload.arrived_bytes += bytes;
        self.admitted.arrived_bytes += bytes;
        if own.upload.arrived_bytes >= own.upload.bytes {
            self.end(id, own);
        }
    }

    /// The stream's request is complete or has failed.
    #[inline]
    pub fn end(&mut self, id: StreamId, own: &mut AdmittedUpload) {
        self.oldest_waiting.take_if(|oldest| *oldest == id);
        if own.exists() {
            let AdmittedUpload { upload, reserved_bytes } = std::mem::take(own);
            self.reserved_bytes -= reserved_bytes;
            self.admitted.bytes -= upload.bytes;
            self.admitted.arrived_bytes -= upload.arrived_bytes;
            self.awaiting_increment.take_if(|incremental| *incremental == id);
            self.incremental.take_if(|incremental| *incremental == id);
            self.request_number += u64::from(self.incremental.is_none());
        }
    }

    /// The admitted uploads share one link, so their progress counts together.
    pub fn pending_input(&self, unreserved_bytes: usize) -> PendingInput {
        PendingInput {
            request_number: self.request_number,
            bytes: self.admitted.arrived_bytes.max(unreserved_bytes),
            incomplete_bytes: self.admitted.arrived_bytes,
            missing_bytes: Some(self.admitted.bytes - self.admitted.arrived_bytes),
            unreserved_bytes: Some(unreserved_bytes),
        }
    }
}

#[cfg(feature = "mutants")]
impl Uploads {
    pub fn check_invariants(&self, streams: &super::table::StreamTable<Box<super::streams::Stream>>) {
        let (mut recounted, mut reserved_bytes) = (Upload::default(), 0);
        for (id, stream) in streams.iter() {
            self.check_upload(id, &stream.upload);
            recounted.bytes += stream.upload.upload.bytes;
            recounted.arrived_bytes += stream.upload.upload.arrived_bytes;
            reserved_bytes += stream.upload.reserved_bytes;
        }
        assert_eq!(self.admitted, recounted, "the admitted uploads differ from a recount");
        assert_eq!(self.reserved_bytes, reserved_bytes, "the reservations of the uploads differ from a recount");
        if let Some(id) = self.incremental {
            assert!(
                streams.get(id).is_some_and(|stream| stream.upload.exists()),
                "the incremental upload {id} has ended"
            );
        }
        if let Some(id) = self.awaiting_increment {
            assert_eq!(self.incremental, Some(id), "another upload than the incremental one awaits an increment");
        }
        if let Some(id) = self.oldest_waiting {
            let tries_again = streams.get(id).is_some_and(|stream| !stream.upload.exists() && stream.is_scheduled());
            assert!(tries_again, "uploads wait behind stream {id}, which seeks no admission");
        }
    }

    fn check_upload(&self, id: StreamId, own: &AdmittedUpload) {
        let AdmittedUpload { upload, reserved_bytes } = *own;
        assert!(upload.arrived_bytes < upload.bytes.max(1), "stream {id} keeps the complete {upload:?}");
        assert!(
            reserved_bytes == upload.bytes || (reserved_bytes < upload.bytes && self.incremental == Some(id)),
            "stream {id} reserves {reserved_bytes} bytes for {upload:?}"
        );
    }
}
