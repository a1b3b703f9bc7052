//! The quota, compaction, and the limits of requests.

use super::Setup;
use super::flags::Flags;

pub fn apply(flags: &Flags, _setup: &mut Setup) -> Result<(), String> {
    super::refuse(flags, &["quota-backend-bytes", "max-txn-ops", "max-request-bytes"])?;
    super::refuse(flags, &["auto-compaction-retention", "watch-progress-notify-interval"])
}
