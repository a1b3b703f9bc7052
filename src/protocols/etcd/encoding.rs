//! Encodes the frequent parts of answers without prost's structs: headers, and keys straight from the store's records.
//!
//! ```text
//! each message   | is compressed u8 | length u32, big-endian | protobuf |
//! ```

use bytes::BytesMut;
use prost::encoding::{WireType, encoded_len_varint, key_len};
use raftkv_api::RecordParts;
use raftkv_api::protobuf::fields::{Fields, Measured, Message, write_over};
use raftkv_base::LeaseId;

use crate::messages::etcdserverpb::ResponseHeader;

pub const PREFIX_BYTES: usize = 5;
/// Up to this size, it is quicker to write a message over zeroes than to append its fields.
const SHORT_MESSAGE_BYTES_MAX: usize = 1024;

/// Appends fields to the output of a call.
pub(crate) struct Output<'a>(pub &'a mut BytesMut);

impl Fields for Output<'_> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

/// Begins a message of `bytes`, and reserves room for the first `ready_bytes` of them.
pub(crate) fn put_prefix(bytes: usize, ready_bytes: usize, out: &mut BytesMut) {
    if out.capacity() == 0 {
        *out = BytesMut::with_capacity(PREFIX_BYTES + ready_bytes);
    }
    out.reserve(PREFIX_BYTES + ready_bytes);
    let mut prefix = [0; PREFIX_BYTES];
    prefix[1..].copy_from_slice(&u32::try_from(bytes).expect("the caller has checked the length").to_be_bytes());
    out.extend_from_slice(&prefix);
}

/// The length of a field whose content has `bytes`.
pub(crate) fn nested_bytes(field: u32, bytes: usize) -> usize {
    key_len(field) + encoded_len_varint(bytes as u64) + bytes
}

/// Begins a field whose content has `bytes`.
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
    /// Its length as a field with a number below 16.
    pub fn field_bytes(&self) -> usize {
        nested_bytes(1, self.length())
    }

    /// The same once its empty value is replaced by one of `value_bytes`, which is not 0.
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

/// The `RangeResponse` for one key. Without a pair, it is also a `PutResponse`.
pub(crate) struct KeyResponse<'a> {
    header: Measured<ResponseHeader>,
    pair: Option<Measured<PairView<'a>>>,
}

impl<'a> KeyResponse<'a> {
    #[inline]
    pub fn new(header: ResponseHeader, pair: Option<PairView<'a>>) -> KeyResponse<'a> {
        KeyResponse { header: Measured::new(header), pair: pair.map(Measured::new) }
    }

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
            out.message(2, pair);
            out.number(4, 1);
        }
    }
}
