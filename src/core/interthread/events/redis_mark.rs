//! Tells consensus that a request comes from a client of Redis, and which prefix its keys have.
//!
//! A connection adds the prefix that its node has applied. A node that lags may not know of a change that the cluster has already
//! acknowledged. Two rules keep its clients from the keys under the old prefix:
//!
//! - The leader compares the mark with its own prefix, and refuses a mismatch. A new leader first applies the log of earlier terms.
//! - A node answers a read only after it has caught up. If the prefix changes meanwhile, the connection closes without a reply.
//!
//! A home needs no mark, because a change of the home ends the user's credentials.

/// What a request says about Redis. It has the size of two bytes, because each layer copies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RedisMark(pub u16);

impl RedisMark {
    /// The client speaks another protocol.
    pub const NONE: RedisMark = RedisMark(0);
    /// The client speaks Redis's protocol, but the request does not depend on the prefix.
    pub const ANY_PREFIX: RedisMark = RedisMark(1);
    /// No other prefix has this mark, so a client that has just been confined never reaches the whole store.
    pub const EMPTY_PREFIX: RedisMark = RedisMark(2);

    /// The mark for keys under `prefix`. It is a checksum, so one in 65,000 pairs of other prefixes has the same mark.
    pub fn from_prefix(prefix: &[u8]) -> RedisMark {
        if prefix.is_empty() {
            return RedisMark::EMPTY_PREFIX;
        }
        RedisMark((crc32fast::hash(prefix) as u16).max(RedisMark::EMPTY_PREFIX.0 + 1))
    }

    #[inline]
    pub fn is_from_redis(self) -> bool {
        self != RedisMark::NONE
    }

    #[inline]
    pub fn depends_on_prefix(self) -> bool {
        self > RedisMark::ANY_PREFIX
    }

    /// Whether the request's keys have another prefix than the one of `current`.
    #[inline]
    pub fn is_outdated_by(self, current: RedisMark) -> bool {
        self.depends_on_prefix() && self != current
    }
}
