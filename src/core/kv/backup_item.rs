//! Decodes the items of a backup's auxiliary state, for crates that translate a backup. `auxiliary` has the format. Pure.

use raftkv_auth::Access;

use crate::auxiliary::AuxiliaryItem;
use crate::expiry::tables::{KeyExpiry, LeaseHead, LeaseState};

#[derive(Debug)]
pub enum BackupItem<'a> {
    Lease(LeaseHead),
    Expiring(KeyExpiry, &'a [u8]),
    /// [`Access::restore`] reads it.
    Access,
}

impl BackupItem<'_> {
    /// `None`: the item is malformed, or no backup holds an item of its kind.
    pub fn unpack(item: &[u8]) -> Option<BackupItem<'_>> {
        match AuxiliaryItem::unpack(item)? {
            AuxiliaryItem::Lease(head) if head.state == LeaseState::Plain => Some(BackupItem::Lease(head)),
            AuxiliaryItem::Expiring(expiry, key) => Some(BackupItem::Expiring(expiry, key)),
            AuxiliaryItem::Access if Access::has_backup_tag_of(item) => Some(BackupItem::Access),
            _ => None,
        }
    }
}
