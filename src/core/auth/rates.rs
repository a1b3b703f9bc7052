//! The users' limits on requests. Each node counts the requests of its own clients, so this is no replicated state.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::access::UserId;
use raftkv_api::{Error, ErrorCode};
use raftkv_base::Moment;

use crate::rights::Rights;

/// A user who has been idle may send the requests of this time at once.
const BURST: Duration = Duration::from_secs(1);

/// More than the parts of the largest delete.
const LATER_PARTS_MAX: u64 = 64;

/// For each user: the time at which its rate has paid for its requests so far.
#[derive(Debug, Default)]
pub struct Rates(BTreeMap<UserId, Moment>);

impl Rates {
    /// Admits all `requests` or none. A batch may pass the limit, and the user then waits longer.
    pub fn admit(&mut self, now: Moment, rights: &Rights, requests: u32) -> Result<(), Error> {
        self.admit_within(BURST, now, rights, requests)
    }

    /// Admits a part of a command whose first part was admitted. With a low rate, a large delete could otherwise never finish.
    pub fn admit_later_part(&mut self, now: Moment, rights: &Rights) -> Result<(), Error> {
        let credit = Duration::from_secs(LATER_PARTS_MAX.div_ceil(rights.requests_per_second.max(1)));
        self.admit_within(BURST + credit, now, rights, 1)
    }

    fn admit_within(&mut self, burst: Duration, now: Moment, rights: &Rights, requests: u32) -> Result<(), Error> {
        let Rights { user, requests_per_second: rate @ 1.., .. } = rights else { return Ok(()) };
        let paid_at = self.0.entry(rights.id).or_insert(now);
        if paid_at.since(now) >= burst {
            let message = format!(
                "the user {user:?} may send {rate} requests a second to each node; nothing was done; try again in a moment"
            );
            return Err(Error::new(ErrorCode::RateLimited, message));
        }
        *paid_at = now.max(*paid_at) + Duration::from_nanos((u64::from(requests) * 1_000_000_000).div_ceil(*rate));
        Ok(())
    }

    pub fn forget_paid(&mut self, now: Moment) {
        self.0.retain(|_, paid_at| *paid_at > now);
    }
}
