//! The cursors of Redis's `SCAN`. A logged scan depends on their form. Pure.
//!
//! A scan lists the keys in ascending order, so it would never end if new keys kept arriving ahead of it. Redis promises only the
//! keys that exist during the whole scan. So a scan skips the keys that were created after its *horizon*, a revision at or
//! soon after its start. The cursor carries the horizon, because the next `SCAN` may reach any node.
//!
//! ```text
//! without a horizon  | position / 64, 21 bits                                      | hash of the key, 32 bits |
//! with a horizon     | 14 + width, 5 bits | position / 1024 | horizon, the rest of 16 bits | hash of the key, 32 bits |
//! ```
//!
//! The *position* counts the keys of the range before the cursor's key. It takes as few bits as possible: `width` is its bit width,
//! and its highest bit is left out. The horizon is stored modulo 2^24, and rounded up to fit the remaining bits. Both steps can only
//! move the horizon to a later revision, so they cost the scan no key.

use bytes::Bytes;
use raftkv_base::Revision;

const HASH_BITS: u32 = 32;
const POSITION_UNIT: usize = 64;
const COARSE_POSITION_UNIT: usize = 1024;
/// The bits that the position and the horizon share.
const SHARED_BITS: u32 = 16;
/// The first five bits of a cursor with a horizon are at least this number. Other cursors reach it only after 58 million keys.
const WIDTH_BASE: u32 = 14;
const HORIZON_PERIOD_BITS: u32 = 24;

/// Stands for the key with which a `SCAN` goes on. Any node can search for that key near its position. JavaScript holds 53 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(pub u64);

impl Cursor {
    /// The beginning of a scan, and its end.
    pub const ZERO: Cursor = Cursor(0);
    const POSITION_UNITS_MAX: usize = (1 << 21) - 1;

    /// A cursor without a horizon.
    pub fn from_key(key: &[u8], position: usize) -> Cursor {
        let units = (position / POSITION_UNIT).min(Cursor::POSITION_UNITS_MAX);
        Cursor((units as u64) << HASH_BITS | u64::from(hash_of(key)))
    }

    /// `horizon` must not be after the store's next revision.
    pub fn with_horizon(key: &[u8], position: usize, horizon: Revision) -> Cursor {
        let units = ((position / COARSE_POSITION_UNIT) as u64).min((2 << SHARED_BITS) - 1);
        let layout = Layout { width: units.bit_width() };
        let rounded_horizon = horizon.0.div_ceil(layout.horizon_unit()) % layout.horizon_values();
        let shared = (units - layout.highest_bit()) * layout.horizon_values() + rounded_horizon;
        let head = u64::from(WIDTH_BASE + layout.width) << SHARED_BITS | shared;
        Cursor(head << HASH_BITS | u64::from(hash_of(key)))
    }

    /// Whether [`Cursor::with_horizon`] has made it.
    pub fn has_horizon(self) -> bool {
        self.layout().is_some()
    }

    /// The position in a cursor without a horizon, rounded down.
    pub fn position(self) -> usize {
        ((self.0 >> HASH_BITS) as usize).min(Cursor::POSITION_UNITS_MAX) * POSITION_UNIT
    }

    /// The position in a cursor with a horizon. It may be wrong by 512 keys in either direction.
    pub fn coarse_position(self) -> Option<usize> {
        let layout = self.layout()?;
        let units = layout.highest_bit() + self.shared_bits() / layout.horizon_values();
        Some(units as usize * COARSE_POSITION_UNIT + COARSE_POSITION_UNIT / 2)
    }

    /// The latest horizon that fits the cursor, in a store whose next revision is `next`.
    pub fn horizon(self, next: Revision) -> Option<Revision> {
        let layout = self.layout()?;
        let latest = next.0.div_ceil(layout.horizon_unit());
        let age = latest.wrapping_sub(self.shared_bits()) % layout.horizon_values();
        let horizon = latest.checked_sub(age)?.saturating_mul(layout.horizon_unit());
        Some(next.min(Revision(horizon)))
    }

    pub fn may_stand_for(self, key: &[u8]) -> bool {
        self.0 as u32 == hash_of(key)
    }

    fn layout(self) -> Option<Layout> {
        let width = (self.0 >> (HASH_BITS + SHARED_BITS)).checked_sub(WIDTH_BASE.into())?;
        (width <= u64::from(SHARED_BITS + 1)).then_some(Layout { width: width as u32 })
    }

    fn shared_bits(self) -> u64 {
        (self.0 >> HASH_BITS) % (1 << SHARED_BITS)
    }
}

/// Divides the shared bits between a position of this bit width and the horizon.
#[derive(Clone, Copy)]
struct Layout {
    width: u32,
}

impl Layout {
    /// The bit of the position that the cursor leaves out. 0 for the position 0.
    fn highest_bit(self) -> u64 {
        (1 << self.width) / 2
    }

    /// The number of values that the bits of the horizon can take.
    fn horizon_values(self) -> u64 {
        1 << (SHARED_BITS - self.width.saturating_sub(1))
    }

    fn horizon_unit(self) -> u64 {
        (1 << HORIZON_PERIOD_BITS) / self.horizon_values()
    }
}

/// FNV-1a, and never 0.
fn hash_of(key: &[u8]) -> u32 {
    key.iter().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)).max(1)
}

/// Where a `SCAN` goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resume {
    /// This node has given out the cursor, and knows its key. The cursor has no horizon.
    Key(Bytes),
    /// The same for a cursor with a horizon. It needs `FINITE_SCANS_LEVEL`.
    KeyOfCursor(Bytes, Cursor),
    /// If no key near its position fits the cursor, the scan begins again, and keeps its horizon. Redis's clients expect duplicates.
    Cursor(Cursor),
}

impl Resume {
    /// `known_key` is the key of the cursor, if this node remembers it.
    pub fn new(cursor: Cursor, known_key: Option<Bytes>) -> Resume {
        match known_key {
            Some(key) if cursor.has_horizon() => Resume::KeyOfCursor(key, cursor),
            Some(key) => Resume::Key(key),
            None => Resume::Cursor(cursor),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    #[test]
    fn a_cursor_fits_53_bits_and_never_moves_its_horizon_back() {
        let mut random = Random::new(1);
        for _ in 0..10_000 {
            let mut number = |bits_max: u64| {
                let bits = random.below(bits_max + 1);
                random.below(1 << bits)
            };
            let position = number(27) as usize;
            let start = Revision(1 + number(50));
            let next = Revision(start.0 + number(26));
            let cursor = Cursor::with_horizon(b"key", position, start);
            assert!(cursor.0 < 1 << 53 && cursor.may_stand_for(b"key"));
            assert!(cursor.coarse_position().unwrap().abs_diff(position) <= 512);
            let horizon = cursor.horizon(next).unwrap();
            assert!((start..=next).contains(&horizon), "{position} {start} {next}: {horizon}");
            if position < 1 << 20 && next.0 - start.0 < 1 << 23 {
                assert!(horizon.0 - start.0 < position.max(1024) as u64 / 4, "{position} {start} {next}: {horizon}");
            }
        }
    }

    #[test]
    fn a_cursor_of_an_older_version_has_no_horizon() {
        for position in [0, 64, 1_000_000, 58_000_000] {
            assert_eq!(Cursor::from_key(b"key", position).horizon(Revision(1 << 30)), None);
        }
    }

    #[test]
    fn a_cursor_with_a_horizon_keeps_its_number() {
        assert_eq!(Cursor::with_horizon(b"a", 3 * 1024, Revision(513)), Cursor(0x10_8002_e40c_292c));
    }
}
