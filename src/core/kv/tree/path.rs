//! The way from the root of a tree to an item, in one word. Each later write may make a path wrong, so it is only a hint.

use crate::keys::KEYS_MAX;

const _: () = assert!(KEYS_MAX + 1 < u8::MAX as usize);

/// One byte for each level, the root's in the lowest: the position in that node plus 1. The default leads nowhere.
#[derive(Clone, Copy, Debug, Default)]
pub struct Path(u64);

impl Path {
    /// A path holds eight levels. In a higher tree, it leads nowhere.
    #[inline]
    pub(super) fn with(self, level: u32, at: usize) -> Path {
        Path(self.0 | (at as u64 + 1).checked_shl(u8::BITS * level).unwrap_or(0))
    }

    /// The position in the next node.
    #[inline]
    pub(super) fn take_step(&mut self) -> Option<usize> {
        let step = usize::from(self.0 as u8).checked_sub(1);
        self.0 >>= u8::BITS;
        step
    }
}
