//! The rules that decoders must keep for any bytes from outside, with one function for each decoder. Each function
//! depends only on its input. So the seeded mutator (`../main.rs`) and libFuzzer (`../fuzz_targets`) run the same
//! checks.
//!
//! | target | input |
//! |---|---|
//! | `client_frame`, `first_frame`, `client_reply`, `peer_frame` | a frame without its length |
//! | `hello`, `hello_reply` | a frame without its length, and without the magic at its beginning |
//! | `envelope`, `members` | the data of a log entry |
//! | `line` | a line without its end |
//! | `frames` | the size of the pieces in one byte, then the bytes of a connection |
//! | `session` | a seed for the pieces and the order of answers in one byte, then the bytes of a connection |
//! | `identity`, `suspect_mark` | one byte, odd if the target is to correct the checksum, then the file |
//! | `http_request`, `http_transaction`, `config_file` | the bytes of a connection; a body; a file |
//! | `gateway_request`, `resp_session` | a method of etcd, a space and a body; the bytes of a connection to Redis |
//! | `grpc_session` | the size of the pieces in one byte, flags in one byte, then the bytes of a connection |
//! | `http2_connection` | the size of the pieces in one byte, eight bytes that choose calls, then the bytes of a connection |
//! | `term_slots` | flags, then both slots; see the function |
//! | `image_chunk` | the kind of the chunk in one byte, then its payload |
//! | `etcd_snapshot`, `etcd_database_facts` | a database of etcd, without a SHA-256 |
//! | `etcd_log_file`; `etcd_log_records` | the first file of etcd's log; its records as one message, without checksums |
//! | `etcd_snap_file` | a file with etcd's v2 store, or its content without the checksum |
//! | `takeover_answer`, `takeover_request` | a member's status, with or without its head; the bytes of a connection |
//! | `wal_damaged`, `wal_forged` | edits of a data directory; see `edits` |
//!
//! Each function panics if one of these rules is broken:
//! - The code under test never panics.
//! - A decoder holds no more memory than a multiple of the input's length.
//! - An accepted value stays the same when it is encoded and decoded again.
//! - Storage never returns data that was not written.
//!
//! Each function returns whether the input was accepted. So a run can show that it has tested valid inputs, too.

mod edits;
mod etcd;
mod grpc;
mod http2;
mod lines;
pub mod memory;
mod operation;
mod port;
mod resp;
mod session;
mod storage;
mod takeover;
mod wal;
mod wire;

pub use edits::EDIT_BYTES;
pub use etcd::etcd_snapshot;
pub use grpc::{grpc_session, sent_frames};
pub use http2::http2_connection;
pub use lines::line;
pub use memory::peak_bytes;
pub use operation::{config_file, gateway_request, http_request, http_transaction};
pub use port::PurePort;
pub use resp::resp_session;
pub use session::session;
pub use storage::{identity, image_chunk, suspect_mark, term_slots};
pub use takeover::{
    etcd_database_facts, etcd_log_file, etcd_log_records, etcd_snap_file, takeover_answer, takeover_request,
};
pub use wal::{wal_damaged, wal_forged};
pub use wire::{
    FROM, INSTANCE, MAGIC, TO, client_frame, client_reply, envelope, first_frame, frames, hello, hello_reply, members,
    peer_frame,
};

/// Runs `decode` on `bytes`, and checks that it holds no more memory than a multiple of their length.
///
/// The most expensive element decides this multiple. It takes two bytes on the wire and about a hundred in memory. It
/// exists twice during its conversion, in a vector that doubles its capacity. Other limits bound the number of
/// elements.
fn within_memory<T>(bytes: &[u8], decode: impl FnOnce() -> T) -> T {
    const EACH_BYTE: usize = 256;
    const ANYWAY: usize = 16 * 1024;
    let (decoded, peak) = peak_bytes(decode);
    let most = ANYWAY + EACH_BYTE * bytes.len();
    assert!(peak <= most, "for {} bytes, the decoder held {peak}, but the limit is {most}", bytes.len());
    decoded
}
