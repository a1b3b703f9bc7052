//! The functions that libnghttp2 calls while it receives or sends. They pass its events on to the [`Streams`]. They run
//! on the thread that calls `Connection::receive` or `Connection::send`.
//!
//! The body of a response goes straight into the connection's output, without a copy in the library's buffer:
//!
//! 1. [`read_body`] appends a gap for the head of a DATA frame, and then the bytes of the body.
//! 2. The library builds that head, and passes it to [`write_data_head`] before it makes any other frame.
//! 3. `write_data_head` fills the gap. After the last frame of a response, it may also append the trailer (see
//!    `trailers`).

#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::slice;

use bytes::{Buf, BytesMut};
use libnghttp2_sys as sys;

use crate::long_fields::HEAD_BYTES;
use crate::trailers::{END_STREAM, LiteralTrailer, TrailerPolicy};
use crate::{HeaderBlock, StreamId, Streams, with_pairs};

/// The offset of the flags in the head of a frame.
const FLAGS_OFFSET: usize = 4;

/// The state that the callbacks reach through the session's user data.
pub struct CallbackState<'a> {
    pub streams: &'a mut dyn Streams,
    pub output: Output<'a>,
    pub trailer_policy: TrailerPolicy,
    /// [`read_body`] leaves the trailer here, and [`write_data_head`] appends it.
    pub trailer: Option<LiteralTrailer>,
    /// See [`on_frame_begun`].
    pub former_window_bytes: u32,
}

pub struct Output<'a> {
    pub frames: &'a mut BytesMut,
    pub bytes_max: usize,
}

impl Output<'_> {
    pub fn has_capacity(&self) -> bool {
        self.frames.len() < self.bytes_max
    }
}

/// # Safety
///
/// `user_data` comes from `Connection::with_state`, which has not returned. The caller drops the result before it
/// returns.
unsafe fn state_of<'a>(user_data: *mut c_void) -> &'a mut CallbackState<'a> {
    // SAFETY: see above.
    unsafe { user_data.cast::<CallbackState<'a>>().as_mut() }.expect("the connection is in use")
}

/// # Safety
///
/// `start` points to `length` bytes that outlive the result, or `length` is 0.
unsafe fn bytes_at<'a>(start: *const u8, length: usize) -> &'a [u8] {
    // SAFETY: see above.
    if length == 0 { &[] } else { unsafe { slice::from_raw_parts(start, length) } }
}

/// The fields of a frame that the callbacks need.
struct Frame {
    stream: StreamId,
    opens_request: bool,
    ends_stream: bool,
    is_padded_data: bool,
    acknowledges_settings: bool,
}

/// # Safety
///
/// `frame` comes from the library, in the current callback.
unsafe fn frame_at(frame: *const sys::nghttp2_frame) -> Frame {
    // SAFETY: each member of the union begins with the head, and the type tells which member is valid.
    unsafe {
        let head = (*frame).hd;
        let (kind, flags) = (u32::from(head.type_), u32::from(head.flags));
        Frame {
            stream: head.stream_id,
            opens_request: kind == sys::NGHTTP2_HEADERS && (*frame).headers.cat == sys::NGHTTP2_HCAT_REQUEST,
            ends_stream: matches!(kind, sys::NGHTTP2_HEADERS | sys::NGHTTP2_DATA)
                && flags & sys::NGHTTP2_FLAG_END_STREAM != 0,
            is_padded_data: kind == sys::NGHTTP2_DATA && flags & sys::NGHTTP2_FLAG_PADDED != 0,
            acknowledges_settings: kind == sys::NGHTTP2_SETTINGS && flags & sys::NGHTTP2_FLAG_ACK != 0,
        }
    }
}

/// The entries of a SETTINGS frame. Other frames have no entries.
///
/// # Safety
///
/// `frame` comes from the library, in the current callback. The caller drops the result before it returns.
unsafe fn settings_at<'a>(frame: *const sys::nghttp2_frame) -> &'a [sys::nghttp2_settings_entry] {
    // SAFETY: the type tells which member of the union is valid, and `iv` points to `niv` entries.
    unsafe {
        if u32::from((*frame).hd.type_) != sys::NGHTTP2_SETTINGS || (*frame).settings.niv == 0 {
            return &[];
        }
        slice::from_raw_parts((*frame).settings.iv, (*frame).settings.niv)
    }
}

pub unsafe extern "C" fn on_header(
    _: *mut sys::nghttp2_session,
    frame: *const sys::nghttp2_frame,
    name: *const u8,
    name_bytes: usize,
    value: *const u8,
    value_bytes: usize,
    _: u8,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: the library passes valid pointers for the time of this call.
    let (frame, name, value, streams) = unsafe {
        (frame_at(frame), bytes_at(name, name_bytes), bytes_at(value, value_bytes), &mut state_of(user_data).streams)
    };
    if frame.opens_request {
        streams.on_header(frame.stream, name, value);
    }
    0
}

/// Accepts data that fit into a former, wider initial window. Go's `net/http` takes the credit for a frame first, and may send
/// that frame after it has acknowledged the narrower window. The library would then end the whole connection.
pub unsafe extern "C" fn on_frame_begun(
    session: *mut sys::nghttp2_session,
    head: *const sys::nghttp2_frame_hd,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: the library passes valid pointers for the time of this call, and allows these calls from a callback.
    unsafe {
        let former_window_bytes = state_of(user_data).former_window_bytes.cast_signed();
        if former_window_bytes == 0 || u32::from((*head).type_) != sys::NGHTTP2_DATA {
            return 0;
        }
        let stream = (*head).stream_id;
        let received_bytes = sys::nghttp2_session_get_stream_effective_recv_data_length(session, stream);
        let needed_bytes = received_bytes.saturating_add((*head).length as i32);
        let window_bytes = sys::nghttp2_session_get_stream_effective_local_window_size(session, stream);
        if window_bytes < needed_bytes && needed_bytes <= former_window_bytes {
            sys::nghttp2_session_set_local_window_size(session, 0, stream, needed_bytes);
        }
    }
    0
}

pub unsafe extern "C" fn on_frame_received(
    _: *mut sys::nghttp2_session,
    frame: *const sys::nghttp2_frame,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: the library passes valid pointers for the time of this call.
    let (frame, settings, state) = unsafe { (frame_at(frame), settings_at(frame), state_of(user_data)) };
    for setting in settings {
        if setting.settings_id.cast_unsigned() == sys::NGHTTP2_SETTINGS_HEADER_TABLE_SIZE {
            state.trailer_policy.on_table_size(setting.value);
        }
    }
    if frame.acknowledges_settings {
        state.streams.on_settings_acknowledged();
    }
    if frame.opens_request {
        state.streams.on_open(frame.stream);
    }
    // Padding uses up the window too, and may arrive after the frame's data.
    if frame.is_padded_data {
        state.streams.on_data(frame.stream, &[]);
    }
    if frame.ends_stream {
        state.streams.on_input_end(frame.stream);
    }
    0
}

pub unsafe extern "C" fn on_data(
    session: *mut sys::nghttp2_session,
    _: u8,
    stream: StreamId,
    data: *const u8,
    length: usize,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: the library passes valid pointers for the time of this call, and allows this call from a callback.
    unsafe {
        state_of(user_data).streams.on_data(stream, bytes_at(data, length));
        // Renew the connection's window at once, so that a waiting stream blocks no other one. Its own window still
        // limits it.
        sys::nghttp2_session_consume_connection(session, length)
    }
}

/// After the last frame of a response, resets the stream if the client has not ended its request. Otherwise the stream
/// would stay open.
pub unsafe extern "C" fn on_frame_sent(
    session: *mut sys::nghttp2_session,
    frame: *const sys::nghttp2_frame,
    _: *mut c_void,
) -> c_int {
    // SAFETY: the library passes valid pointers for the time of this call, and allows these calls from a callback.
    unsafe {
        let frame = frame_at(frame);
        if frame.ends_stream && sys::nghttp2_session_get_stream_remote_close(session, frame.stream) == 0 {
            sys::nghttp2_submit_rst_stream(session, 0, frame.stream, sys::NGHTTP2_NO_ERROR);
        }
    }
    0
}

pub unsafe extern "C" fn on_close(
    _: *mut sys::nghttp2_session,
    stream: StreamId,
    _: u32,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: the library calls this only while it receives or sends.
    unsafe { state_of(user_data) }.streams.on_close(stream);
    0
}

/// The library asks for the payload of a stream's next DATA frame. Returns the length of the payload that this function
/// has appended.
pub unsafe extern "C" fn read_body(
    session: *mut sys::nghttp2_session,
    stream: StreamId,
    _: *mut u8,
    frame_bytes_max: usize,
    flags: *mut u32,
    _: *mut sys::nghttp2_data_source,
    user_data: *mut c_void,
) -> sys::nghttp2_ssize {
    // SAFETY: the library calls this only while it sends.
    let CallbackState { streams, output, trailer_policy, trailer, .. } = unsafe { state_of(user_data) };
    let start = output.frames.len();
    output.frames.extend_from_slice(&[0; HEAD_BYTES]);
    let mut length = 0;
    let mut end_flags = 0;
    let mut take = |body: &mut BytesMut| {
        let bytes = body.len().min(frame_bytes_max - length);
        output.frames.extend_from_slice(&body[..bytes]);
        body.advance(bytes);
        length += bytes;
    };
    let mut literal = None;
    let mut end = |trailers: HeaderBlock<'_>| {
        end_flags = sys::NGHTTP2_DATA_FLAG_EOF;
        literal = trailer_policy.literal_of(trailers);
        if literal.is_some() || trailers.headers().is_empty() {
            return;
        }
        // SAFETY: the library copies the trailers unless they are static, and allows this call from this callback.
        with_pairs(trailers, |pairs| unsafe {
            sys::nghttp2_submit_trailer(session, stream, pairs.as_ptr(), pairs.len())
        });
        end_flags |= sys::NGHTTP2_DATA_FLAG_NO_END_STREAM;
    };
    let is_known = streams.send_body(stream, &mut take, &mut end);
    *trailer = literal;
    // Remove the gap of an empty frame, because the library may skip that frame, and then never fills the gap.
    if length == 0 || !is_known {
        output.frames.truncate(start);
    }
    if !is_known {
        return sys::NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE as isize;
    }
    if length == 0 && end_flags == 0 {
        return sys::NGHTTP2_ERR_DEFERRED as isize;
    }
    // SAFETY: the library passes a valid pointer for the time of this call.
    unsafe { *flags |= end_flags | sys::NGHTTP2_DATA_FLAG_NO_COPY };
    length.cast_signed()
}

/// Completes the DATA frame that [`read_body`] has begun.
pub unsafe extern "C" fn write_data_head(
    _: *mut sys::nghttp2_session,
    frame: *mut sys::nghttp2_frame,
    head: *const u8,
    body_bytes: usize,
    _: *mut sys::nghttp2_data_source,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: the library calls this only while it sends, and passes the whole head of the frame.
    let (frame, head, state) = unsafe { (frame_at(frame), bytes_at(head, HEAD_BYTES), state_of(user_data)) };
    let CallbackState { output, trailer, .. } = state;
    if body_bytes > 0 {
        let body_start = output.frames.len() - body_bytes;
        let gap = &mut output.frames[body_start - HEAD_BYTES..body_start];
        gap.copy_from_slice(head);
        if trailer.is_some() {
            // The trailer's frame ends the stream instead.
            gap[FLAGS_OFFSET] &= !END_STREAM;
        }
    } else if trailer.is_none() {
        output.frames.extend_from_slice(head);
    }
    if let Some(trailer) = trailer.take() {
        trailer.write(frame.stream, output.frames);
    }
    if output.has_capacity() { 0 } else { sys::NGHTTP2_ERR_PAUSE }
}
