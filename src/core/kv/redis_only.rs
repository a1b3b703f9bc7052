//! Records whether only Redis's clients have written the keys of the store. A flush of Redis deletes database 0 only then. Pure.
//!
//! One flag covers the whole store, because a flag in each record would cost all users memory. The flag errs to one side: it is off
//! unless the log proves it. So it is off for the keys of an older version, and after an import. It is off after a restore too,
//! because the previous release would refuse a backup with this flag.
//!
//! | flag | event | next |
//! |---|---|---|
//! | off | an entry from Redis begins, and database 0 has no key | on |
//! | on | a command in any other entry may put a key | off |

use raftkv_api::Record;
use raftkv_api::redis::MARKER_KEY;

use super::auxiliary::{self, REDIS_ONLY_ITEM};
use super::digest::Digest;
use super::tree::Tree;

#[derive(Debug, Default)]
pub(crate) struct RedisOnly {
    is_on: bool,
}

impl RedisOnly {
    /// Whether the keys of database 0 in `records` are all known to come from Redis's clients.
    pub fn covers(&self, records: &Tree<Record>) -> bool {
        self.is_on || records.at(0).is_none_or(|first| first.key() == MARKER_KEY)
    }

    pub fn on_entry_from_redis(&mut self, records: &Tree<Record>) {
        self.is_on = self.covers(records);
    }

    /// Commands of other protocols follow. A store that other protocols use already does not call `may_put`.
    #[inline]
    pub fn on_other_commands(&mut self, may_put: impl FnOnce() -> bool) {
        self.is_on = self.is_on && !may_put();
    }

    /// The flag as an item of the auxiliary state.
    pub fn item(&self) -> Option<&'static [u8]> {
        self.is_on.then_some(REDIS_ONLY_ITEM)
    }

    pub fn restore(&mut self) {
        self.is_on = true;
    }

    pub fn digest(&self) -> Digest {
        self.item().map(auxiliary::item_digest).unwrap_or_default()
    }
}
