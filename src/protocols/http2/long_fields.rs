//! Filters a connection's input, and truncates the header fields that are too long for libnghttp2. Pure.
//!
//! If a name or a value exceeds [`FIELD_BYTES_MAX`], the library closes the whole connection, and no option changes
//! that. One bad request would then end all other calls of its client. So this filter cuts the string to that length
//! before the library sees it, and the server refuses only that request. The full string and the cut string are both
//! too large for HPACK's dynamic table. So the client's table and the server's table stay equal.
//!
//! Such a string is longer than one frame. So the filter rewrites only header blocks of several frames, and passes all
//! other frames on without a copy.
//!
//! ```text
//! frame    | length u24 | kind u8 | flags u8 | stream u32 | payload |
//! HEADERS  | padding length u8, if PADDED | 5 bytes, if PRIORITY | fragment of the block | padding |
//! field    | kind and index: integer | name: string, if the index is 0 | value: string, if the kind is literal |
//! string   | Huffman bit and length: integer | bytes |
//! integer  | the low bits of one byte | if these are all set: 7 further bits in each byte, until its high bit is clear |
//! ```

/// A name or value that arrives with this length may have been truncated, so the application must refuse its request.
pub const FIELD_BYTES_MAX: usize = 64 * 1024;
/// [`FIELD_BYTES_MAX`] in HPACK's encoding for the length of a string, without Huffman coding.
const TRUNCATED_LENGTH: [u8; 4] = [0x7f, 0x81, 0xff, 0x03];
/// The library refuses a longer integer, so the filter need not decode one.
const INTEGER_BYTES_MAX: usize = 6;
/// The library refuses a frame with a longer payload, so the filter need not rewrite one.
const PAYLOAD_BYTES_MAX: usize = 16 * 1024;

pub const HEAD_BYTES: usize = 9;
pub const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
pub const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

type FrameHead = [u8; HEAD_BYTES];

#[derive(Debug)]
pub struct LongFieldFilter {
    /// This many further bytes pass unchanged. They are the rest of the preface, or of a frame that needs no rewrite.
    passing_bytes: usize,
    /// Collects the head of a frame that has arrived in parts, or a whole frame that needs a rewrite.
    frame: Vec<u8>,
    block: BlockRewriter,
}

fn payload_bytes(head: &FrameHead) -> usize {
    u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize
}

/// Whether the frame belongs to a header block of several frames.
fn needs_rewrite(head: &FrameHead) -> bool {
    let is_fragment = head[3] == CONTINUATION || (head[3] == HEADERS && head[4] & END_HEADERS == 0);
    is_fragment && payload_bytes(head) <= PAYLOAD_BYTES_MAX
}

impl LongFieldFilter {
    /// Makes a filter for a connection whose frames begin after the preface.
    pub fn after(preface_bytes: usize) -> LongFieldFilter {
        LongFieldFilter { passing_bytes: preface_bytes, frame: Vec::new(), block: BlockRewriter::default() }
    }

    /// Calls `pass` with the filtered input.
    pub fn filter<E>(&mut self, mut input: &[u8], mut pass: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        while !input.is_empty() {
            let unchanged = if self.frame.is_empty() { self.take_unchanged(&mut input) } else { &[] };
            // Never pass empty input. Within a header block, the library would count it against its limit of
            // CONTINUATION frames.
            if !unchanged.is_empty() {
                pass(unchanged)?;
            }
            if !input.is_empty()
                && let Some(frames) = self.gather(&mut input)
            {
                pass(&frames)?;
            }
        }
        Ok(())
    }

    /// Takes the bytes from the start of `input` that can pass unchanged.
    fn take_unchanged<'a>(&mut self, input: &mut &'a [u8]) -> &'a [u8] {
        let mut end = self.passing_bytes;
        while let Some(head) = input.get(end..).and_then(<[u8]>::first_chunk).filter(|head| !needs_rewrite(head)) {
            end += HEAD_BYTES + payload_bytes(head);
        }
        self.passing_bytes = end.saturating_sub(input.len());
        take_up_to(input, end)
    }

    /// Collects a frame's head, and also its payload if it needs a rewrite. Returns the bytes for the library once they
    /// are complete.
    #[cold]
    fn gather(&mut self, input: &mut &[u8]) -> Option<Vec<u8>> {
        self.frame.extend_from_slice(take_up_to(input, HEAD_BYTES.saturating_sub(self.frame.len())));
        let head = *self.frame.first_chunk()?;
        if !needs_rewrite(&head) {
            self.passing_bytes = payload_bytes(&head);
            return Some(std::mem::take(&mut self.frame));
        }
        let frame_bytes = HEAD_BYTES + payload_bytes(&head);
        self.frame.extend_from_slice(take_up_to(input, frame_bytes - self.frame.len()));
        if self.frame.len() < frame_bytes {
            return None;
        }
        let frame = std::mem::take(&mut self.frame);
        Some(self.rewrite(head, &frame[HEAD_BYTES..]).unwrap_or(frame))
    }

    /// Rebuilds a frame without its padding, and with truncated strings. Returns `None` for a malformed frame, which
    /// then passes unchanged so that the library reports it.
    fn rewrite(&mut self, head: FrameHead, mut fragment: &[u8]) -> Option<Vec<u8>> {
        let [_, _, _, kind, flags, stream @ ..] = head;
        let mut payload = Vec::new();
        if kind == HEADERS {
            self.block = BlockRewriter::default();
            if flags & PADDED != 0 {
                let (padding_bytes, rest) = fragment.split_first()?;
                fragment = &rest[..rest.len().checked_sub(usize::from(*padding_bytes))?];
            }
            if flags & PRIORITY != 0 {
                payload.extend_from_slice(fragment.split_off(..5)?);
            }
        }
        self.block.rewrite(fragment, &mut payload);
        let stream = u32::from_be_bytes(stream);
        if payload.len() <= PAYLOAD_BYTES_MAX {
            return Some(frame(kind, flags & !PADDED, stream, &payload));
        }
        // The rewriter holds a string's length back until it is complete. A length that began in the previous frame
        // thus moves into this one, and can make it too long. So split it.
        let (first, rest) = payload.split_at(PAYLOAD_BYTES_MAX);
        Some([frame(kind, 0, stream, first), frame(kind, flags, stream, rest)].concat())
    }
}

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&frame_head(payload.len(), kind, flags, stream), payload].concat()
}

pub fn frame_head(payload_bytes: usize, kind: u8, flags: u8, stream: u32) -> FrameHead {
    let mut head = [0, 0, 0, kind, flags, 0, 0, 0, 0];
    head[..3].copy_from_slice(&(payload_bytes as u32).to_be_bytes()[1..]);
    head[5..].copy_from_slice(&stream.to_be_bytes());
    head
}

fn take_up_to<'a>(input: &mut &'a [u8], bytes: usize) -> &'a [u8] {
    let (taken, rest) = input.split_at(bytes.min(input.len()));
    *input = rest;
    taken
}

/// Parses the fields of one header block just enough to find their strings (RFC 7541, section 6), and truncates the
/// long ones.
#[derive(Debug, Default)]
struct BlockRewriter {
    /// The bytes of the incomplete integer.
    integer: Vec<u8>,
    /// The number of strings in the current field that have not begun yet.
    awaited_strings: u8,
    /// The rest of the current string consists of this many bytes to copy, and then `dropped_bytes` to leave out.
    kept_bytes: usize,
    dropped_bytes: usize,
}

impl BlockRewriter {
    fn rewrite(&mut self, mut fragment: &[u8], out: &mut Vec<u8>) {
        loop {
            let kept = take_up_to(&mut fragment, self.kept_bytes);
            out.extend_from_slice(kept);
            self.kept_bytes -= kept.len();
            self.dropped_bytes -= take_up_to(&mut fragment, self.dropped_bytes).len();
            let Some(byte) = fragment.split_off_first() else { return };
            self.integer.push(*byte);
            if self.awaited_strings == 0 {
                out.push(*byte);
                self.begin_field();
            } else {
                self.begin_string(out);
            }
        }
    }

    fn begin_field(&mut self) {
        // The high bits give the field's kind: indexed, literal with indexing, table size update, or literal without
        // indexing.
        let (mask, is_literal) = match self.integer[0] {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let Some(index) = self.decode_integer(mask) else { return };
        self.integer.clear();
        if is_literal {
            self.awaited_strings = if index == 0 { 2 } else { 1 };
        }
    }

    fn begin_string(&mut self, out: &mut Vec<u8>) {
        let Some(bytes) = self.decode_integer(0x7f) else { return };
        out.extend_from_slice(if bytes > FIELD_BYTES_MAX { &TRUNCATED_LENGTH } else { &self.integer });
        self.integer.clear();
        self.awaited_strings -= 1;
        self.kept_bytes = bytes.min(FIELD_BYTES_MAX);
        self.dropped_bytes = bytes - self.kept_bytes;
    }

    /// Returns `None` while the integer is incomplete. `mask` selects the integer's bits in its first byte.
    fn decode_integer(&self, mask: u8) -> Option<usize> {
        let (first, further) = self.integer.split_first()?;
        if first & mask < mask {
            return Some(usize::from(first & mask));
        }
        let is_complete = further.last()? & 0x80 == 0 || self.integer.len() == INTEGER_BYTES_MAX;
        let excess = further.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
        is_complete.then(|| usize::try_from(excess + u64::from(mask)).unwrap_or(usize::MAX))
    }
}
