//! Decodes the items of a backup's auxiliary state, for crates that translate a backup. `auxiliary` has the format. Pure.

use raftkv_auth::Access;

use crate::auxiliary::{AuxiliaryItem, item_digest, with_expiring_item};
use crate::digest::Digest;
use crate::expiry::tables::{KeyExpiry, LeaseHead, LeaseState};

#[derive(Debug)]
pub enum BackupItem<'a> {
    Lease(LeaseHead),
    Expiring(KeyExpiry, &'a [u8]),
    /// [`Access::restore`] reads it.
    Access,
    /// No backup gets this item today, because 0.3.5 would refuse it. The commit of format 20 has written it.
    RedisOnly,
}

impl BackupItem<'_> {
    /// `None`: the item is malformed, or no backup holds an item of its kind.
    pub fn unpack(item: &[u8]) -> Option<BackupItem<'_>> {
        match AuxiliaryItem::unpack(item)? {
            AuxiliaryItem::Lease(head) if head.state == LeaseState::Plain => Some(BackupItem::Lease(head)),
            AuxiliaryItem::Expiring(expiry, key) => Some(BackupItem::Expiring(expiry, key)),
            AuxiliaryItem::Access if Access::has_backup_tag_of(item) => Some(BackupItem::Access),
            AuxiliaryItem::RedisOnly => Some(BackupItem::RedisOnly),
            _ => None,
        }
    }

    /// Returns `item` as it is `elapsed_ms` later, and corrects the `digest` of its state. Only the TTL of a key gets shorter. A lease
    /// keeps its time, because its holder may have renewed it after the backup, and still rely on it.
    pub fn aged(item: &[u8], elapsed_ms: u64, digest: &mut Digest) -> Vec<u8> {
        let Some(BackupItem::Expiring(KeyExpiry::DeadlineMs(deadline_ms), key)) = BackupItem::unpack(item) else {
            return item.to_vec();
        };
        // The least timestamp is 1.
        let expiry = KeyExpiry::DeadlineMs(deadline_ms.saturating_sub(elapsed_ms).max(1));
        let aged = with_expiring_item(expiry, key, <[u8]>::to_vec);
        *digest = digest.minus(item_digest(item)).plus(item_digest(&aged));
        aged
    }
}
