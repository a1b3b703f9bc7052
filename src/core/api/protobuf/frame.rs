//! Frames: where a message on a connection begins and ends.
//!
//! ```text
//! +-------------------------+---------------------------+
//! | length: u32, big-endian | message: `length` bytes   |   1 <= length <= the limit of the connection
//! +-------------------------+---------------------------+
//! ```

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::FRAME_BYTES_MAX;

use super::generated::PeerFrame;

/// Bytes of a frame's length.
pub const FRAME_HEADER_BYTES: usize = 4;

/// Frames up to this size are copied out of the connection's buffer. Larger frames share its memory. A shared frame
/// keeps the connection from reusing its buffer, which costs more than a small copy.
pub const SMALL_FRAME_BYTES: usize = 4 * 1024;

/// Why bytes from outside are not a message. The caller closes the connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("bad frame: {0}")]
pub struct BadFrame(pub String);

impl BadFrame {
    pub fn new(why: impl Into<String>) -> BadFrame {
        BadFrame(why.into())
    }
}

impl From<prost::DecodeError> for BadFrame {
    fn from(error: prost::DecodeError) -> BadFrame {
        BadFrame(error.to_string())
    }
}

/// Returns the length of the first frame in `buffer` if all of the frame has arrived.
fn complete_frame(buffer: &[u8], bytes_max: usize) -> Result<Option<usize>, BadFrame> {
    let Some((header, arrived)) = buffer.split_first_chunk::<FRAME_HEADER_BYTES>() else {
        return Ok(None);
    };
    let announced = u32::from_be_bytes(*header) as usize;
    if announced == 0 {
        return Err(BadFrame::new("a frame announces 0 bytes; a frame has at least one"));
    }
    if announced > bytes_max && !mutant(Guard::FrameLengthChecked) {
        if header == b"HTTP" {
            return Err(BadFrame::new(
                "this is an HTTP port; name the address of --listen, or of etcd's --listen-peer-urls",
            ));
        }
        let why = format!("a frame announces {announced} bytes, the limit is {bytes_max}; ask for less at once");
        return Err(BadFrame(why));
    }
    Ok((arrived.len() >= announced).then_some(announced))
}

/// Takes the first frame off `buffer`, and removes its length. `None`: the frame has not arrived in full. An announced
/// frame reserves no memory. `bytes_max` does not count the length itself.
pub fn take_frame(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Bytes>, BadFrame> {
    Ok(complete_frame(buffer, bytes_max)?.map(|length| split_frame(buffer, length)))
}

fn split_frame(buffer: &mut BytesMut, length: usize) -> Bytes {
    buffer.advance(FRAME_HEADER_BYTES);
    if length > SMALL_FRAME_BYTES {
        return buffer.split_to(length).freeze();
    }
    let frame = Bytes::copy_from_slice(&buffer[..length]);
    buffer.advance(length);
    frame
}

/// Takes the first frame off `buffer`, and decodes it. `fast` gets a small frame where it lies in the buffer. If `fast`
/// returns `None`, and for a large frame, `general` decodes.
pub(super) fn take_decoded<T>(
    buffer: &mut BytesMut,
    fast: impl FnOnce(&[u8]) -> Option<T>,
    general: impl FnOnce(Bytes) -> Result<T, BadFrame>,
) -> Result<Option<T>, BadFrame> {
    let Some(length) = complete_frame(buffer, FRAME_BYTES_MAX)? else { return Ok(None) };
    let end = FRAME_HEADER_BYTES + length;
    if length <= SMALL_FRAME_BYTES
        && let Some(decoded) = fast(&buffer[FRAME_HEADER_BYTES..end])
    {
        buffer.advance(end);
        return Ok(Some(decoded));
    }
    general(split_frame(buffer, length)).map(Some)
}

/// Appends `message` as a frame.
pub fn put_frame(message: &impl Message, out: &mut BytesMut) {
    put_frame_of(message.encoded_len(), message, out);
}

/// Appends a peer's message as a frame.
///
/// prost's codecs are generic, so each calling crate compiles its own copy. A peer's message can hold every request and answer.
/// This function and [`decode_peer_frame`] share the copies that this crate has for clients.
pub fn put_peer_frame(message: &PeerFrame, out: &mut BytesMut) {
    put_frame(message, out);
}

/// The caller must first limit the repeated fields, because prost allocates memory for each element.
pub fn decode_peer_frame(frame: Bytes) -> Result<PeerFrame, prost::DecodeError> {
    PeerFrame::decode(frame)
}

/// Appends `message`, which has `length` bytes, as a frame.
pub(super) fn put_frame_of(length: usize, message: &impl Message, out: &mut BytesMut) {
    begin_frame(length, out);
    message.encode(out).expect("a BytesMut grows as needed");
}

/// Appends the header of a frame of `length` bytes, and reserves memory for these bytes.
#[inline]
pub(super) fn begin_frame(length: usize, out: &mut BytesMut) {
    out.reserve(FRAME_HEADER_BYTES + length);
    let length = u32::try_from(length).expect("callers check FRAME_BYTES_MAX for messages that can be large");
    out.extend_from_slice(&length.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(bytes: &[u8]) -> BytesMut {
        BytesMut::from(bytes)
    }

    #[test]
    fn frames_come_off_one_by_one_and_the_rest_stays() {
        let mut buffer = buffer(b"\0\0\0\x02ab\0\0\0\x01c\0\0");
        assert_eq!(take_frame(&mut buffer, 16).unwrap().unwrap(), "ab");
        assert_eq!(take_frame(&mut buffer, 16).unwrap().unwrap(), "c");
        assert_eq!(take_frame(&mut buffer, 16), Ok(None));
        assert_eq!(&buffer[..], b"\0\0");
    }

    #[test]
    fn a_partial_frame_of_any_length_waits() {
        let whole = b"\0\0\0\x05hello";
        for length in 0..whole.len() {
            let mut half = buffer(&whole[..length]);
            let capacity = half.capacity();
            assert_eq!(take_frame(&mut half, 16), Ok(None), "{length} bytes");
            assert_eq!((&half[..], half.capacity()), (&whole[..length], capacity), "{length} bytes");
        }
    }

    #[test]
    fn an_announcement_reserves_nothing() {
        let mut announced = buffer(b"\x01\0\0\0x");
        assert_eq!(take_frame(&mut announced, 16 * 1024 * 1024), Ok(None));
        assert!(announced.capacity() < 1024);
    }

    #[test]
    fn lengths_that_no_frame_has_are_refused_before_their_bytes_arrive() {
        let max = 16 * 1024 * 1024;
        let refused = |header: u32| take_frame(&mut buffer(&header.to_be_bytes()), max).unwrap_err().to_string();
        assert!(refused(0).contains("announces 0 bytes"));
        for announced in [max as u32 + 1, 1 << 31, (1 << 31) - 1, u32::MAX, u32::MAX - 3] {
            assert!(refused(announced).contains(&format!("announces {announced} bytes, the limit is {max}")));
        }
        assert_eq!(take_frame(&mut buffer(&(max as u32).to_be_bytes()), max), Ok(None), "the limit itself is allowed");
    }
}
