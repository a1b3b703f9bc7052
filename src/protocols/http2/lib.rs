//! A safe interface to the C library libnghttp2, for the server's side of an HTTP/2 connection. It uses no socket:
//! bytes go in, and bytes come out. The crate `http` uses it on the event loops of the HTTP port.
//!
//! This crate holds all unsafe code for that library. Its soundness rests on three facts:
//!
//! - The library calls back only from within [`Connection::receive`] and [`Connection::send`]. These two point the
//!   session's user data to a value on their own stack, and clear the pointer before they return.
//! - A callback gets only the [`Streams`] and the output, never the [`Connection`]. So safe code can't re-enter the
//!   library.
//! - The library copies all headers except static ones, and keeps no other pointer into Rust's memory.
//!
//! A panic in a callback ends the process.
//!
//! | file | content |
//! |---|---|
//! | `callbacks` | the functions that the library calls |
//! | `allocator` | the memory of the library |
//! | `long_fields` | truncates the header fields that would make the library end the connection |
//! | `trailers` | encodes a constant trailer without the library |

#![allow(unsafe_code)]

mod allocator;
mod callbacks;
mod long_fields;
#[cfg(test)]
mod tests;
mod trailers;

use std::cell::RefCell;
use std::ffi::{CStr, c_int};
use std::ptr::{self, NonNull};
use std::slice;

use bytes::BytesMut;
use callbacks::{
    CallbackState, Output, on_close, on_data, on_frame_begun, on_frame_received, on_frame_sent, on_header, read_body,
    write_data_head,
};
use libnghttp2_sys as sys;
pub use long_fields::FIELD_BYTES_MAX;
use long_fields::LongFieldFilter;
use trailers::TrailerPolicy;

/// The most CONTINUATION frames in one header block. Together they hold 16 MiB, as etcd allows. A longer block ends the
/// connection.
pub const CONTINUATIONS_MAX: usize = 1024;

/// Every client of HTTP/2 begins its connection with these bytes.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The initial window of each stream until the client has got the first SETTINGS.
const DEFAULT_WINDOW_BYTES: u32 = 65_535;

pub type StreamId = i32;

/// A name in lower case, and a value.
pub type Header<'a> = (&'a str, &'a str);

/// The headers or the trailers of a response.
#[derive(Clone, Copy)]
pub enum HeaderBlock<'a> {
    /// The library uses these headers without copying them.
    Static(&'static [Header<'static>]),
    Borrowed(&'a [Header<'a>]),
}

impl<'a> HeaderBlock<'a> {
    pub fn headers(self) -> &'a [Header<'a>] {
        match self {
            HeaderBlock::Static(headers) => headers,
            HeaderBlock::Borrowed(headers) => headers,
        }
    }
}

/// The application's side of the streams. The library calls these methods while it receives or sends.
pub trait Streams {
    /// One header of a new request has arrived. The library has not validated it. The headers of two requests never
    /// interleave.
    fn on_header(&mut self, stream: StreamId, name: &[u8], value: &[u8]);
    /// All headers of the request have arrived.
    fn on_open(&mut self, stream: StreamId);
    /// A part of the request's body has arrived. It uses up the stream's flow-control window until
    /// [`Connection::consume`].
    fn on_data(&mut self, stream: StreamId, data: &[u8]);
    /// The client has sent its whole request.
    fn on_input_end(&mut self, stream: StreamId);
    /// The client has acknowledged a change of the settings, such as [`Connection::set_initial_window`].
    fn on_settings_acknowledged(&mut self) {}
    /// One side has reset the stream, or both have ended it. This may also come for a stream without
    /// [`Streams::on_open`].
    fn on_close(&mut self, stream: StreamId);
    /// The library can send a DATA frame. Returns false if the stream is unknown.
    ///
    /// Call `take` with the unsent part of the response's body. It removes the bytes that fit into the frame. If the
    /// response is then complete, call `end` with its trailers, which may be empty. If the stream sends nothing, the
    /// library asks again only after [`Connection::resume`].
    fn send_body(
        &mut self,
        stream: StreamId,
        take: &mut dyn FnMut(&mut BytesMut),
        end: &mut dyn FnMut(HeaderBlock<'_>),
    ) -> bool;
}

#[derive(Clone, Copy, Debug)]
pub struct Http2Settings {
    pub streams_max: u32,
    /// The initial flow-control window of each stream of the client.
    pub stream_window_bytes: u32,
    /// The flow-control window for all streams together.
    pub connection_window_bytes: u32,
    /// A client may reset this many streams at once, and `resets_per_second` further ones in each second. The same
    /// limits hold for useless frames. A client that exceeds them loses its connection.
    pub resets_burst: u64,
    pub resets_per_second: u64,
}

/// The library's error code for a connection that must close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken(c_int);

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // SAFETY: the library returns a static string for any number.
        f.write_str(&unsafe { CStr::from_ptr(sys::nghttp2_strerror(self.0)) }.to_string_lossy())
    }
}

/// One session of the library. A method that names a closed stream has no effect.
#[derive(Debug)]
pub struct Connection {
    session: NonNull<sys::nghttp2_session>,
    long_fields: LongFieldFilter,
    trailer_policy: TrailerPolicy,
    /// The last stream that the first GOAWAY has named. A later GOAWAY must not name a higher one.
    last_accepted: Option<StreamId>,
    initial_window_bytes: u32,
    /// The initial window before it was last narrowed, or 0.
    former_window_bytes: u32,
    is_broken: bool,
}

// SAFETY: a session has no ties to a thread, and `&mut self` guards each use.
unsafe impl Send for Connection {}

impl Connection {
    pub fn new(settings: Http2Settings) -> Connection {
        let (mut callbacks, mut option, mut session) = (ptr::null_mut(), ptr::null_mut(), ptr::null_mut());
        let entries = [
            settings_entry(sys::NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, settings.streams_max),
            settings_entry(sys::NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, settings.stream_window_bytes),
        ];
        let mut allocator = allocator::functions();
        let allocator = allocator.as_mut().map_or(ptr::null_mut(), ptr::from_mut);
        // SAFETY: each object is used only after its constructor has succeeded. The session copies all its arguments.
        unsafe {
            assert_eq!(sys::nghttp2_session_callbacks_new(&mut callbacks), 0, "out of memory");
            sys::nghttp2_session_callbacks_set_on_header_callback(callbacks, Some(on_header));
            sys::nghttp2_session_callbacks_set_on_begin_frame_callback(callbacks, Some(on_frame_begun));
            sys::nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, Some(on_frame_received));
            sys::nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, Some(on_data));
            sys::nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, Some(on_frame_sent));
            sys::nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, Some(on_close));
            sys::nghttp2_session_callbacks_set_send_data_callback(callbacks, Some(write_data_head));
            assert_eq!(sys::nghttp2_option_new(&mut option), 0, "out of memory");
            sys::nghttp2_option_set_no_auto_window_update(option, 1);
            sys::nghttp2_option_set_max_continuations(option, CONTINUATIONS_MAX);
            // Turn off the library's checks of headers, because some versions of etcd's client send an invalid
            // `:authority`.
            sys::nghttp2_option_set_no_http_messaging(option, 1);
            sys::nghttp2_option_set_stream_reset_rate_limit(option, settings.resets_burst, settings.resets_per_second);
            sys::nghttp2_option_set_glitch_rate_limit(option, settings.resets_burst, settings.resets_per_second);
            assert_eq!(
                sys::nghttp2_session_server_new3(&mut session, callbacks, ptr::null_mut(), option, allocator),
                0,
                "out of memory"
            );
            sys::nghttp2_option_del(option);
            sys::nghttp2_session_callbacks_del(callbacks);
            assert_eq!(
                sys::nghttp2_submit_settings(session, 0, entries.as_ptr(), entries.len()),
                0,
                "the settings are valid"
            );
        }
        let narrows_default_window = settings.stream_window_bytes < DEFAULT_WINDOW_BYTES;
        let mut connection = Connection {
            session: NonNull::new(session).expect("the constructor has succeeded"),
            long_fields: LongFieldFilter::after(PREFACE.len()),
            trailer_policy: TrailerPolicy::default(),
            last_accepted: None,
            initial_window_bytes: settings.stream_window_bytes,
            former_window_bytes: if narrows_default_window { DEFAULT_WINDOW_BYTES } else { 0 },
            is_broken: false,
        };
        connection.set_window(0, settings.connection_window_bytes);
        connection
    }

    #[inline]
    fn callback_state<'a>(&self, streams: &'a mut dyn Streams, output: Output<'a>) -> RefCell<CallbackState<'a>> {
        let Connection { trailer_policy, former_window_bytes, .. } = *self;
        RefCell::new(CallbackState { streams, output, trailer_policy, trailer: None, former_window_bytes })
    }

    /// Runs `work` while the callbacks can reach `state`.
    fn with_state(
        &mut self,
        state: &RefCell<CallbackState<'_>>,
        work: impl FnOnce(*mut sys::nghttp2_session, &mut LongFieldFilter) -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        let session = self.session.as_ptr();
        // SAFETY: the session is live, and the pointer is cleared before `state` ends.
        unsafe { sys::nghttp2_session_set_user_data(session, state.as_ptr().cast()) };
        let result = work(session, &mut self.long_fields);
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_set_user_data(session, ptr::null_mut()) };
        self.trailer_policy = state.borrow().trailer_policy;
        self.is_broken |= result.is_err();
        result
    }

    /// Parses all of `input`, and reports its events to `streams`. After an error, the caller must close the
    /// connection.
    pub fn receive(&mut self, input: &[u8], streams: &mut dyn Streams) -> Result<(), Broken> {
        let mut unused = BytesMut::new();
        let output = Output { frames: &mut unused, bytes_max: 0 };
        let state = self.callback_state(streams, output);
        self.with_state(&state, |session, long_fields| {
            long_fields.filter(input, |input| {
                // SAFETY: the library reads `input` only during this call, and `state` is not borrowed.
                let taken = unsafe { sys::nghttp2_session_mem_recv2(session, input.as_ptr(), input.len()) };
                if taken < 0 { Err(Broken(taken as c_int)) } else { Ok(()) }
            })
        })
    }

    /// Appends frames to `out` until it holds `bytes_max`, or until no frame can be sent. After an error, the caller
    /// must close the connection.
    pub fn send(&mut self, out: &mut BytesMut, bytes_max: usize, streams: &mut dyn Streams) -> Result<(), Broken> {
        let output = Output { frames: out, bytes_max };
        let state = self.callback_state(streams, output);
        self.with_state(&state, |session, _| {
            while state.borrow().output.has_capacity() {
                let mut data = ptr::null();
                // SAFETY: the session is live, and `state` is not borrowed.
                let frame = match unsafe { sys::nghttp2_session_mem_send2(session, &mut data) } {
                    0 => break,
                    // SAFETY: `data` has this length until the next call of the library.
                    length @ 1.. => unsafe { slice::from_raw_parts(data, length.unsigned_abs()) },
                    error => return Err(Broken(error as c_int)),
                };
                state.borrow_mut().output.frames.extend_from_slice(frame);
            }
            Ok(())
        })
    }

    /// Whether [`Connection::send`] has a frame.
    pub fn wants_to_send(&self) -> bool {
        // SAFETY: the session is live, and the call changes nothing.
        unsafe { sys::nghttp2_session_want_write(self.session.as_ptr()) != 0 }
    }

    /// Whether the client's flow-control window for the whole connection allows further data.
    pub fn has_window(&self) -> bool {
        // SAFETY: the session is live, and the call changes nothing.
        unsafe { sys::nghttp2_session_get_remote_window_size(self.session.as_ptr()) > 0 }
    }

    /// Whether a GOAWAY has ended the connection, and no stream is left.
    pub fn is_over(&self) -> bool {
        // SAFETY: the session is live, and the call changes nothing.
        !self.wants_to_send() && unsafe { sys::nghttp2_session_want_read(self.session.as_ptr()) == 0 }
    }

    /// Begins a response whose body comes from [`Streams::send_body`].
    #[inline]
    pub fn respond(&mut self, stream: StreamId, headers: HeaderBlock<'_>) {
        let provider =
            sys::nghttp2_data_provider2 { source: sys::nghttp2_data_source { fd: 0 }, read_callback: Some(read_body) };
        // SAFETY: the library copies the provider, and the headers unless they are static.
        with_pairs(headers, |pairs| unsafe {
            sys::nghttp2_submit_response2(self.session.as_ptr(), stream, pairs.as_ptr(), pairs.len(), &provider)
        });
    }

    /// Sends a whole response that has no body.
    pub fn respond_and_end(&mut self, stream: StreamId, headers: &[Header<'_>]) {
        // SAFETY: the library copies the headers.
        with_pairs(HeaderBlock::Borrowed(headers), |pairs| unsafe {
            sys::nghttp2_submit_response2(self.session.as_ptr(), stream, pairs.as_ptr(), pairs.len(), ptr::null())
        });
    }

    /// Sends the interim status 100.
    pub fn send_continue(&mut self, stream: StreamId) {
        let session = self.session.as_ptr();
        // SAFETY: the library copies the headers.
        with_pairs(HeaderBlock::Borrowed(&[(":status", "100")]), |pairs| unsafe {
            sys::nghttp2_submit_headers(session, 0, stream, ptr::null(), pairs.as_ptr(), pairs.len(), ptr::null_mut())
        });
    }

    /// Tells the library that the body of a response has grown, or is complete.
    pub fn resume(&mut self, stream: StreamId) {
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_resume_data(self.session.as_ptr(), stream) };
    }

    /// Lets the client send this many further bytes on `stream`.
    pub fn consume(&mut self, stream: StreamId, bytes: usize) {
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_consume_stream(self.session.as_ptr(), stream, bytes) };
    }

    /// Sets the flow-control window in which the client may send on `stream`. The stream 0 stands for the whole
    /// connection.
    pub fn set_window(&mut self, stream: StreamId, bytes: u32) {
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_set_local_window_size(self.session.as_ptr(), 0, stream, bytes) };
    }

    /// The last initial window that the client has acknowledged.
    pub fn acknowledged_window_bytes(&self) -> usize {
        let setting = sys::NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE;
        // SAFETY: the session is live, and the call changes nothing.
        unsafe { sys::nghttp2_session_get_local_settings(self.session.as_ptr(), setting) as usize }
    }

    /// The bytes that the client may still send on `stream`.
    pub fn unused_window_bytes(&self, stream: StreamId) -> usize {
        // SAFETY: the session is live, and the call changes nothing.
        let bytes = unsafe { sys::nghttp2_session_get_stream_local_window_size(self.session.as_ptr(), stream) };
        bytes.try_into().unwrap_or(0)
    }

    /// Widens the window of `stream`, so that the client may send `bytes` beyond those that have arrived.
    pub fn open_window(&mut self, stream: StreamId, bytes: usize) {
        // SAFETY: the session is live, and the call changes nothing.
        let used = unsafe { sys::nghttp2_session_get_stream_effective_recv_data_length(self.session.as_ptr(), stream) };
        self.set_window(stream, u32::try_from(used).unwrap_or(0).saturating_add(bytes.try_into().unwrap_or(u32::MAX)));
    }

    /// Changes the initial flow-control window. The window of each open stream changes by the same amount, when the client
    /// acknowledges the change.
    pub fn set_initial_window(&mut self, bytes: u32) {
        if bytes == self.initial_window_bytes {
            return;
        }
        if bytes < self.initial_window_bytes {
            self.former_window_bytes = self.initial_window_bytes;
        }
        self.initial_window_bytes = bytes;
        let entry = settings_entry(sys::NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, bytes);
        // SAFETY: the session is live, and the library copies the entry.
        unsafe { sys::nghttp2_submit_settings(self.session.as_ptr(), 0, &entry, 1) };
    }

    /// Resets a stream with INTERNAL_ERROR. The request may already have written, so the client must not repeat it.
    /// Clients would repeat it after REFUSED_STREAM, and etcd's client for Go also after CANCEL.
    pub fn reset(&mut self, stream: StreamId) {
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_submit_rst_stream(self.session.as_ptr(), 0, stream, sys::NGHTTP2_INTERNAL_ERROR) };
    }

    /// Sends GOAWAY. The open streams continue. The client may repeat all later requests at another node.
    pub fn go_away(&mut self) {
        let last = self.last_accepted_stream();
        // SAFETY: the session is live, and the frame has no further data.
        unsafe { sys::nghttp2_submit_goaway(self.session.as_ptr(), 0, last, sys::NGHTTP2_NO_ERROR, ptr::null(), 0) };
    }

    /// Appends a GOAWAY for a connection that is about to close. The frame bypasses the library, so this also works
    /// after an error.
    pub fn write_last_frame(&mut self, out: &mut BytesMut) {
        let code = if self.is_broken { sys::NGHTTP2_PROTOCOL_ERROR } else { sys::NGHTTP2_NO_ERROR };
        let payload = [self.last_accepted_stream().to_be_bytes(), code.to_be_bytes()];
        out.extend_from_slice(&long_fields::frame(sys::NGHTTP2_GOAWAY as u8, 0, 0, payload.as_flattened()));
    }

    /// The stream id for a GOAWAY. The client repeats the requests of all later streams. So the id must cover every
    /// stream that was opened, even one without an answer yet.
    fn last_accepted_stream(&mut self) -> StreamId {
        // SAFETY: the session is live, and the call changes nothing.
        *self
            .last_accepted
            .get_or_insert(unsafe { sys::nghttp2_session_get_last_proc_stream_id(self.session.as_ptr()) })
    }

    /// The number of frames that wait to be sent, not counting DATA frames.
    pub fn queued_frames(&self) -> usize {
        // SAFETY: the session is live, and the call changes nothing.
        unsafe { sys::nghttp2_session_get_outbound_queue_size(self.session.as_ptr()) }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // SAFETY: this is the last use of the session, and the library calls nothing back for it.
        unsafe { sys::nghttp2_session_del(self.session.as_ptr()) };
    }
}

fn settings_entry(id: u32, value: u32) -> sys::nghttp2_settings_entry {
    sys::nghttp2_settings_entry { settings_id: id.cast_signed(), value }
}

/// Calls `submit` with the headers in the library's form. The library only reads through the pointers.
#[inline]
fn with_pairs<T>(block: HeaderBlock<'_>, submit: impl FnOnce(&[sys::nghttp2_nv]) -> T) -> T {
    let headers = block.headers();
    let flags = match block {
        HeaderBlock::Static(_) => sys::NGHTTP2_NV_FLAG_NO_COPY_NAME | sys::NGHTTP2_NV_FLAG_NO_COPY_VALUE,
        HeaderBlock::Borrowed(_) => sys::NGHTTP2_NV_FLAG_NONE,
    };
    let pair = |(name, value): Header<'_>| sys::nghttp2_nv {
        name: name.as_ptr().cast_mut(),
        value: value.as_ptr().cast_mut(),
        namelen: name.len(),
        valuelen: value.len(),
        flags: flags as u8,
    };
    // A successful call of gRPC has two headers and one trailer. These cases need no allocation.
    match *headers {
        [only] => submit(&[pair(only)]),
        [first, second] => submit(&[pair(first), pair(second)]),
        _ => submit(&headers.iter().copied().map(pair).collect::<Vec<_>>()),
    }
}
