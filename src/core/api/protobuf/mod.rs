//! The messages of `proto/raftkv.proto`: frames of clients, and the data of log entries. The frames of peers need
//! the types of consensus, so `src/protocols/wire/hello.rs` and `src/protocols/wire/peer.rs` convert them.
//!
//! | message | file | fast path | encode | decode |
//! |---|---|---|---|---|
//! | a client's request | `client.rs` | simple transactions, writes in sessions; encodes PUT, DELETE and GET too | [`encode_request`] | [`take_request`] |
//! | the answer to a request | `client.rs` | PUT, DELETE, GET, simple transactions | [`encode_reply`] | [`take_reply`] |
//! | a text command of the original program | `legacy.rs` | | | [`take_request`] |
//! | the answer to a text command | `legacy.rs` | | [`encode_reply`] | |
//! | the data of a log entry | `envelope.rs` | writes without ranges | [`encode_envelope_with`] | [`read_envelope`] |
//! | a simple request or command, without a copy | `fast/simple.rs` | all | [`append_simple`] | [`simple_request`] |
//! | a small transaction or write in a session, without a copy | `fast/compound.rs` | puts and deletes | [`BorrowedWrite::append_to`] | [`compound_request`] |
//! | a write group or its results, within a frame | `write_groups.rs` | | | |
//! | a routine or its result, within these | `routines.rs` | | | |
//!
//! `frame.rs` puts a length before each message on a connection. A `take` function reads directly from the connection's
//! buffer. A `decode` function gets the bytes of one message.
//!
//! Decoded keys and values share the memory of a large frame or of the entry. A frame of up to [`SMALL_FRAME_BYTES`] is
//! copied once, so that a small value does not keep the connection's buffer alive.
//!
//! # Two paths through the codec
//!
//! ```text
//! all messages        bytes <-> generated.rs (prost's structs) <-> convert.rs and others    <-> the program's types
//! frequent messages   bytes <------------- fast/mod.rs, with the fields in fields.rs -------------> the program's types
//! ```
//!
//! The fast path avoids prost's structs, because filling and converting them is a large part of the work for a pipelined
//! read. A connection tries [`simple_request`] first.
//! Each other function in the table chooses the path by itself.
//!
//! prost defines the format. The fast path writes the same bytes, and leaves every message in another form to prost.
//! `fast/tests.rs` and the fuzz targets compare the two paths.
//!
//! # How to add a field or a message
//!
//! 1. Add it to `proto/raftkv.proto`, and run `RAFTKV_REGENERATE=1 cargo test --test repository generated_code`.
//! 2. Convert it in the file that the table names. For requests and answers, this is `convert.rs`, `transactions.rs`,
//!    `leases.rs`, `watches.rs`, `members.rs` or `reports.rs`.
//! 3. Limit each repeated field before prost allocates memory for it. The functions that call `check_counts` hold these
//!    limits, and `tests/fuzz/decoder_memory.rs` tests them.
//! 4. Add random values of it to `src/core/api/testing/`, or to `src/protocols/wire/testing.rs` for a message of peers. The tests of
//!    the codec and the fuzz targets use these values.
//! 5. Add a field of a frequent message to `fast/mod.rs` or `fast/`, too. The comparison with prost fails until then.
//! 6. Give a new request its row in `src/core/api/requests/description.rs`, and a new variant its view
//! (`src/core/api/requests/views.rs`).
//!
//! The previous release may run in the same cluster, and as a client:
//!
//! - It skips a new field. So a request or message without the field must keep its old meaning.
//! - A node closes the link to a peer that sends an unknown kind of message, or forwards an unknown request. So raise
//!   `PEER_PROTOCOL_LEVEL`, and send the new kind only to peers of that level (`Link::has_level` in
//!   `src/node/net/peers/links/link.rs`). `Description::level` names the level of a forwarded request.
//! - A new kind of entry or file reaches members that are down, too. So use it only once the applied feature level allows
//!   it (`src/node/replica/cluster/levels.rs`).
//! - Every change to the data of log entries needs a new version in `Command::version`. A node that skipped the new part would
//!   have another state than the others.

pub mod client;
pub mod convert;
mod envelope;
mod fast;
pub mod fields;
pub mod frame;
#[rustfmt::skip]
#[allow(clippy::all)]
pub mod generated;
mod fitness;
mod leases;
mod legacy;
mod load;
pub mod log;
mod members;
mod reports;
pub mod routines;
pub mod slow;
mod transactions;
mod watches;
mod write_groups;

pub use client::{ClientRequest, Style, encode_reply, encode_request, take_reply, take_request};
pub use envelope::{
    LARGE_WRITE_BYTES_MIN, LoggedCommand, LoggedEnvelope, append_command, decode_envelope, encode_envelope,
    encode_envelope_with, encoded_bytes_max, encoded_commands, read_commands, read_envelope, trim_of_envelope,
    try_each_command, version_of_envelope,
};
pub use fast::compound::{CompoundRequest, CompoundWrite, NumberedOperation, compound_request};
pub use fast::simple::{BorrowedWrite, append_simple, encode_simple_read, simple_get, simple_request};
pub use frame::{BadFrame, FRAME_HEADER_BYTES, SMALL_FRAME_BYTES, take_frame};

/// The decoders without the fast path. Tests and benchmarks compare them with the others.
#[doc(hidden)]
pub mod by_prost {
    pub use super::client::{decode_reply, decode_request};
    pub use super::envelope::decode_by_prost as decode_envelope;
}
