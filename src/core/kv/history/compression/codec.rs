//! Compresses a value with lz4, with another value as its *base*. An empty base gives a stand-alone value. Pure.
//!
//! lz4 looks back only 64 KiB. So the value is cut into pieces of [`PIECE_BYTES`], and each piece takes up to [`DICTIONARY_BYTES`]
//! of the base as its dictionary. Both are format constants. The choice of the dictionary is free.
//!
//! ```text
//! | start of the dictionary in the base u32 | length u32 | lz4 block |   for each piece
//! ```

use lz4_flex::block::{compress_into_with_dict, decompress_into_with_dict, get_maximum_output_size};
use memchr::memmem;
use raftkv_api::packing::{Pack, Unpacker};

const PIECE_BYTES: usize = 16 * 1024;
const DICTIONARY_BYTES: usize = 24 * 1024;
/// The encoder finds a piece in the base by a sample of this size, at most [`SEARCH_BYTES`] from its expected offset.
const SAMPLE_BYTES: usize = 64;
const SEARCH_BYTES: usize = 64 * 1024;
/// The encoder gives up on a long value if this many bytes have not shrunk.
const TRIAL_BYTES: usize = 4 * PIECE_BYTES;

/// Keeps its buffers for the next value.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    piece: Vec<u8>,
    output: Vec<u8>,
}

impl Encoder {
    /// `None`: the value does not shrink by a quarter.
    pub fn compress(&mut self, value: &[u8], base: &[u8]) -> Option<&[u8]> {
        self.piece.resize(get_maximum_output_size(PIECE_BYTES), 0);
        self.output.clear();
        let mut done_bytes = 0;
        let mut offset = 0;
        for piece in value.chunks(PIECE_BYTES) {
            if base.len() > DICTIONARY_BYTES {
                offset = find_piece(piece, base, offset).unwrap_or(offset);
            }
            let margin = (DICTIONARY_BYTES - PIECE_BYTES) / 2;
            let start = offset.saturating_sub(margin).min(base.len().saturating_sub(DICTIONARY_BYTES));
            let length = compress_into_with_dict(piece, &mut self.piece, dictionary(base, start)?).ok()?;
            self.output.raw(&(start as u32).to_be_bytes()).sized(&self.piece[..length]);
            offset += piece.len();
            done_bytes += piece.len();
            if done_bytes >= TRIAL_BYTES.min(value.len()) && self.output.len() > done_bytes / 4 * 3 {
                return None;
            }
        }
        Some(&self.output)
    }
}

fn dictionary(base: &[u8], start: usize) -> Option<&[u8]> {
    let rest = base.get(start..)?;
    Some(&rest[..rest.len().min(DICTIONARY_BYTES)])
}

/// The offset of `piece` in `base` that is nearest to the `expected` one. An insertion or a removal shifts all later pieces.
fn find_piece(piece: &[u8], base: &[u8], expected: usize) -> Option<usize> {
    let sample = piece.get(..SAMPLE_BYTES)?;
    if base.get(expected..).is_some_and(|rest| rest.starts_with(sample)) {
        return Some(expected);
    }
    let start = expected.saturating_sub(SEARCH_BYTES);
    let near = base.get(start..base.len().min(expected + SEARCH_BYTES))?;
    memmem::find_iter(near, sample).map(|at| start + at).min_by_key(|at| at.abs_diff(expected))
}

/// Fills all of `value`. `None`: the bytes are malformed, or the value has another length.
pub(super) fn decompress(compressed: &[u8], base: &[u8], value: &mut [u8]) -> Option<()> {
    let mut from = Unpacker(compressed);
    for piece in value.chunks_mut(PIECE_BYTES) {
        let dictionary = dictionary(base, u32::from_be_bytes(from.array()?) as usize)?;
        if decompress_into_with_dict(from.sized()?, piece, dictionary).ok()? != piece.len() {
            return None;
        }
    }
    from.end(())
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;
    use crate::tests::noise;

    fn compressed_bytes(value: &[u8], base: &[u8]) -> Option<usize> {
        let compressed = Encoder::default().compress(value, base)?.to_vec();
        let mut restored = vec![1; value.len()];
        decompress(&compressed, base, &mut restored).unwrap();
        assert!(restored == value);
        Some(compressed.len())
    }

    #[test]
    fn values_and_bases_of_any_length_come_back() {
        let text = noise(&mut Random::new(1), 100).repeat(1000);
        for value_bytes in [1024, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 100_000] {
            for base_bytes in [0, 1, 5, 1024, DICTIONARY_BYTES, DICTIONARY_BYTES + 1, 100_000] {
                compressed_bytes(&text[..value_bytes], &text[..base_bytes]).unwrap();
            }
        }
    }

    #[test]
    fn a_delta_stays_small_beyond_the_window_of_lz4_although_the_content_shifts() {
        let random = &mut Random::new(2);
        let value = noise(random, 1_000_000);
        let mut base = value.clone();
        base.splice(700_000..700_000, noise(random, 50_000));
        base.drain(400_000..400_500);
        base.splice(100_000..100_000, noise(random, 30_000));
        let bytes = compressed_bytes(&value, &base).unwrap();
        assert!(bytes < value.len() / 20, "{bytes}");
    }

    #[test]
    fn the_encoder_gives_up_early_on_noise() {
        let (random, mut encoder) = (&mut Random::new(3), Encoder::default());
        for bytes in [1024, 300_000] {
            assert_eq!(encoder.compress(&noise(random, bytes), &noise(random, bytes)), None);
            assert!(encoder.output.len() < TRIAL_BYTES + PIECE_BYTES);
        }
    }

    /// Directories hold these bytes, so each later version of the library must read them.
    #[test]
    fn the_stored_form_is_fixed() {
        let mut value = [0; 13];
        decompress(b"\0\0\0\x02\0\0\0\x09\x04\x08\0\x50tail.", b"..abcdefgh", &mut value).unwrap();
        assert_eq!(&value, b"abcdefghtail.");
    }
}
