//! Encodes the frequent parts of etcd's responses by hand: headers and key-value pairs. prost's generated structs own
//! their bytes, so they would cost an extra copy of each key and value. These encoders borrow the store's records
//! instead. The field numbers are those of the files in `proto/etcd`. Runs on an event loop of the HTTP port.
//!
//! Each message of gRPC has a prefix of five bytes:
//!
//! ```text
//! | is compressed u8 | length u32, big-endian | the message in protobuf |
//! ```

use bytes::BytesMut;
use prost::encoding::{WireType, encoded_len_varint, key_len};
use raftkv_api::RecordParts;
use raftkv_api::protobuf::fields::{Fields, Measured, Message, write_over};
use raftkv_base::LeaseId;

use crate::messages::etcdserverpb::ResponseHeader;

pub const PREFIX_BYTES: usize = 5;
/// For a message up to this size, it is quicker to grow the buffer once and overwrite it than to append each field.
const SHORT_MESSAGE_BYTES_MAX: usize = 1024;

/// Appends fields to the output of a call.
pub(crate) struct Output<'a>(pub &'a mut BytesMut);

impl Fields for Output<'_> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

/// Writes the prefix for a message of length `bytes`. The caller will append `ready_bytes` of the message at once, so
/// this function also reserves capacity for them.
pub(crate) fn put_prefix(bytes: usize, ready_bytes: usize, out: &mut BytesMut) {
    if out.capacity() == 0 {
        *out = BytesMut::with_capacity(PREFIX_BYTES + ready_bytes);
    }
    out.reserve(PREFIX_BYTES + ready_bytes);
    let mut prefix = [0; PREFIX_BYTES];
    prefix[1..].copy_from_slice(&u32::try_from(bytes).expect("the caller has checked the length").to_be_bytes());
    out.extend_from_slice(&prefix);
}

/// The encoded length of a length-delimited field whose content has the length `bytes`.
pub(crate) fn nested_bytes(field: u32, bytes: usize) -> usize {
    key_len(field) + encoded_len_varint(bytes as u64) + bytes
}

/// Writes the tag and the length of a length-delimited field. The caller appends the content.
pub(crate) fn put_nested(field: u32, bytes: usize, out: &mut impl Fields) {
    out.varint(u64::from(field << 3 | WireType::LengthDelimited as u32));
    out.varint(bytes as u64);
}

impl Message for ResponseHeader {
    #[inline]
    fn write(&self, out: &mut impl Fields) {
        out.number(1, self.cluster_id);
        out.number(2, self.member_id);
        out.number(3, self.revision.cast_unsigned());
        out.number(4, self.raft_term);
    }
}

/// A `KeyValue` that borrows its key and value.
#[derive(Clone, Copy)]
pub(crate) struct PairView<'a> {
    pub parts: RecordParts<'a>,
    pub lease: LeaseId,
}

impl PairView<'_> {
    /// The encoded length of the pair as a field. The result is correct for all field numbers below 16, whose tags take
    /// one byte.
    pub fn field_bytes(&self) -> usize {
        nested_bytes(1, self.length())
    }

    /// Like [`PairView::field_bytes`], for a pair whose value is still missing. The value's length `value_bytes` must
    /// not be 0.
    pub fn field_bytes_with_value(&self, value_bytes: usize) -> usize {
        nested_bytes(1, self.length() + nested_bytes(5, value_bytes))
    }
}

impl Message for PairView<'_> {
    #[inline]
    fn write(&self, out: &mut impl Fields) {
        out.bytes(1, self.parts.key);
        out.number(2, self.parts.create_revision.0);
        out.number(3, self.parts.mod_revision.0);
        out.number(4, self.parts.version);
        out.bytes(5, self.parts.value);
        out.number(6, self.lease.0);
    }
}

/// The `RangeResponse` for one key. Without a pair, the response has only a header, and so also serves as a
/// `PutResponse`.
pub(crate) struct KeyResponse<'a> {
    header: Measured<ResponseHeader>,
    pair: Option<Measured<PairView<'a>>>,
}

impl<'a> KeyResponse<'a> {
    #[inline]
    pub fn new(header: ResponseHeader, pair: Option<PairView<'a>>) -> KeyResponse<'a> {
        KeyResponse { header: Measured::new(header), pair: pair.map(Measured::new) }
    }

    /// Appends the response to `out`, with its prefix.
    pub fn put(&self, out: &mut BytesMut) {
        let bytes = self.length();
        put_prefix(bytes, bytes, out);
        if bytes > SHORT_MESSAGE_BYTES_MAX {
            return self.write(&mut Output(out));
        }
        let start = out.len();
        out.resize(start + bytes, 0);
        write_over(&mut out[start..], self);
    }
}

impl Message for KeyResponse<'_> {
    #[inline]
    fn write(&self, out: &mut impl Fields) {
        out.message(1, &self.header);
        if let Some(pair) = &self.pair {
            // The fields `kvs` and `count`.
            out.message(2, pair);
            out.number(4, 1);
        }
    }
}
