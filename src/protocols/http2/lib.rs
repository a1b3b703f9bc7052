//! The server's side of an HTTP/2 connection, by libnghttp2. It does no input or output: bytes go in, and bytes come out.
//!
//! This crate holds all unsafe code for that library. Its soundness rests on three facts:
//!
//! - The library calls back only from within [`Connection::receive`] and [`Connection::send`]. These two set the session's user
//!   data to a reference on their own stack, and clear it before they return.
//! - A callback gets only the [`Streams`] and the output, never the [`Connection`]. So safe code can't enter the library twice.
//! - The library copies all headers but the static ones, and keeps no other pointer into Rust's memory.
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
mod trailers;

use std::cell::RefCell;
use std::ffi::{CStr, c_int};
use std::ptr::{self, NonNull};
use std::slice;

use bytes::BytesMut;
use callbacks::{
    CallbackState, Output, on_close, on_data, on_frame_received, on_frame_sent, on_header, read_body, write_data_head,
};
use libnghttp2_sys as sys;
pub use long_fields::FIELD_BYTES_MAX;
use long_fields::LongFieldFilter;
use trailers::TrailerPolicy;

/// Most further frames of one header block. They hold 16 MiB, which is the limit of etcd. Reached: the connection ends.
pub const CONTINUATIONS_MAX: usize = 1024;

/// The first bytes of each connection of a client.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub type StreamId = i32;

/// A name in lower case, and a value.
pub type Header<'a> = (&'a str, &'a str);

/// The headers or the trailers of a response.
#[derive(Clone, Copy)]
pub enum HeaderBlock<'a> {
    /// The library need not copy them.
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

/// The owner of the streams.
pub trait Streams {
    /// One header of a request that is not open yet. The headers of two requests never mix. Nobody has checked it.
    fn on_header(&mut self, stream: StreamId, name: &[u8], value: &[u8]);
    /// The request has all its headers.
    fn on_open(&mut self, stream: StreamId);
    /// The client may send more only after [`Connection::consume`].
    fn on_data(&mut self, stream: StreamId, data: &[u8]);
    fn on_input_end(&mut self, stream: StreamId);
    /// Either side has reset the stream, or both have ended it. It may never have been open.
    fn on_close(&mut self, stream: StreamId);
    /// Calls `take` with the unsent part of a response's body, which removes what it sends. Then calls `end` with the trailers
    /// if the response is complete; they may be empty. A stream that sends nothing waits for [`Connection::resume`].
    /// Returns false for an unknown stream.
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
    /// The bytes that a client may send on a new stream, and on all streams together, before the server takes them.
    pub stream_window_bytes: u32,
    pub connection_window_bytes: u32,
    /// How many streams a client may reset at once, and in each further second. The same holds for useless frames.
    pub resets_burst: u64,
    pub resets_per_second: u64,
}

/// Why a connection can't go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken(c_int);

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // SAFETY: the library returns a static string for any number.
        f.write_str(&unsafe { CStr::from_ptr(sys::nghttp2_strerror(self.0)) }.to_string_lossy())
    }
}

/// A call for a stream that is closed has no effect.
#[derive(Debug)]
pub struct Connection {
    session: NonNull<sys::nghttp2_session>,
    long_fields: LongFieldFilter,
    trailer_policy: TrailerPolicy,
    /// The last stream in the first GOAWAY. A later GOAWAY must not name a higher one.
    last_accepted: Option<StreamId>,
    is_broken: bool,
}

// SAFETY: a session has no ties to a thread, and `&mut self` guards each use.
unsafe impl Send for Connection {}

impl Connection {
    pub fn new(settings: Http2Settings) -> Connection {
        let (mut callbacks, mut option, mut session) = (ptr::null_mut(), ptr::null_mut(), ptr::null_mut());
        let entry = |id: u32, value| sys::nghttp2_settings_entry { settings_id: id.cast_signed(), value };
        let entries = [
            entry(sys::NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, settings.streams_max),
            entry(sys::NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, settings.stream_window_bytes),
        ];
        let mut allocator = allocator::functions();
        let allocator = allocator.as_mut().map_or(ptr::null_mut(), ptr::from_mut);
        // SAFETY: each object is used only after its constructor has succeeded. The session copies all its arguments.
        unsafe {
            assert_eq!(sys::nghttp2_session_callbacks_new(&mut callbacks), 0, "out of memory");
            sys::nghttp2_session_callbacks_set_on_header_callback(callbacks, Some(on_header));
            sys::nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, Some(on_frame_received));
            sys::nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, Some(on_data));
            sys::nghttp2_session_callbacks_set_on_frame_send_callback(callbacks, Some(on_frame_sent));
            sys::nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, Some(on_close));
            sys::nghttp2_session_callbacks_set_send_data_callback(callbacks, Some(write_data_head));
            assert_eq!(sys::nghttp2_option_new(&mut option), 0, "out of memory");
            sys::nghttp2_option_set_no_auto_window_update(option, 1);
            sys::nghttp2_option_set_max_continuations(option, CONTINUATIONS_MAX);
            // Some versions of etcd's client send an `:authority` that HTTP does not allow.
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
        let mut connection = Connection {
            session: NonNull::new(session).expect("the constructor has succeeded"),
            long_fields: LongFieldFilter::after(PREFACE.len()),
            trailer_policy: TrailerPolicy::default(),
            last_accepted: None,
            is_broken: false,
        };
        connection.set_window(0, settings.connection_window_bytes);
        connection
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

    /// Takes all of `input`. After an error, only close the connection.
    pub fn receive(&mut self, input: &[u8], streams: &mut dyn Streams) -> Result<(), Broken> {
        let mut unused = BytesMut::new();
        let output = Output { frames: &mut unused, bytes_max: 0 };
        let state = RefCell::new(CallbackState { streams, output, trailer_policy: self.trailer_policy, trailer: None });
        self.with_state(&state, |session, long_fields| {
            long_fields.filter(input, |input| {
                // SAFETY: the library reads `input` only during this call, and `state` is not borrowed.
                let taken = unsafe { sys::nghttp2_session_mem_recv2(session, input.as_ptr(), input.len()) };
                if taken < 0 { Err(Broken(taken as c_int)) } else { Ok(()) }
            })
        })
    }

    /// Appends frames to `out` until it has `bytes_max`, or until no frame may go. After an error, only close the connection.
    pub fn send(&mut self, out: &mut BytesMut, bytes_max: usize, streams: &mut dyn Streams) -> Result<(), Broken> {
        let output = Output { frames: out, bytes_max };
        let state = RefCell::new(CallbackState { streams, output, trailer_policy: self.trailer_policy, trailer: None });
        self.with_state(&state, |session, _| {
            while state.borrow().output.has_room() {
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

    /// Whether the client's window for the whole connection has room for data.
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

    /// The body of a response has grown, or is complete.
    pub fn resume(&mut self, stream: StreamId) {
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_resume_data(self.session.as_ptr(), stream) };
    }

    /// Lets the client send this many further bytes on `stream`.
    pub fn consume(&mut self, stream: StreamId, bytes: usize) {
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_consume_stream(self.session.as_ptr(), stream, bytes) };
    }

    /// Sets how many bytes the client may send on `stream` before the server takes them. 0 stands for the whole connection.
    pub fn set_window(&mut self, stream: StreamId, bytes: u32) {
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_session_set_local_window_size(self.session.as_ptr(), 0, stream, bytes) };
    }

    /// The stream may have written. Clients repeat a request after REFUSED_STREAM, and etcd's client for Go also after CANCEL.
    pub fn reset(&mut self, stream: StreamId) {
        // SAFETY: the session is live.
        unsafe { sys::nghttp2_submit_rst_stream(self.session.as_ptr(), 0, stream, sys::NGHTTP2_INTERNAL_ERROR) };
    }

    /// Takes no further stream. The open ones go on, and the client may repeat the later ones elsewhere.
    pub fn go_away(&mut self) {
        let last = self.fix_last_accepted();
        // SAFETY: the session is live, and the frame has no further data.
        unsafe { sys::nghttp2_submit_goaway(self.session.as_ptr(), 0, last, sys::NGHTTP2_NO_ERROR, ptr::null(), 0) };
    }

    /// Appends the GOAWAY before a close. It bypasses the library's queue, so it also works after an error.
    pub fn write_last_frame(&mut self, out: &mut BytesMut) {
        let code = if self.is_broken { sys::NGHTTP2_PROTOCOL_ERROR } else { sys::NGHTTP2_NO_ERROR };
        let payload = [self.fix_last_accepted().to_be_bytes(), code.to_be_bytes()];
        out.extend_from_slice(&long_fields::frame(sys::NGHTTP2_GOAWAY as u8, 0, 0, payload.as_flattened()));
    }

    /// The client repeats each later stream. So this is the last stream that was opened, whether or not it has its answer.
    fn fix_last_accepted(&mut self) -> StreamId {
        // SAFETY: the session is live, and the call changes nothing.
        *self
            .last_accepted
            .get_or_insert(unsafe { sys::nghttp2_session_get_last_proc_stream_id(self.session.as_ptr()) })
    }

    /// The number of frames without data that wait to be sent.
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
    // A successful call of gRPC needs no allocation.
    match *headers {
        [only] => submit(&[pair(only)]),
        [first, second] => submit(&[pair(first), pair(second)]),
        _ => submit(&headers.iter().copied().map(pair).collect::<Vec<_>>()),
    }
}
