//! The state that the threads of a node share for Redis's clients.
//!
//! Only the loops of clients change the subscriptions. Each change publishes their summary for consensus.
//! The worker of scripts counts the receivers of a message. The loop of the peers exchanges the numbers of subscribers.

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use raftkv_base::lowered;
use raftkv_interthread::subscribers::SubscriberInterest;

use crate::host::FlushPolicy;
use crate::pubsub::channels::Channels;

const PERIOD_MS: i64 = 20;
const PERIOD_WORK_BYTES_MAX: usize = 512 * 1024;

#[derive(Debug, Default)]
pub struct SharedRedis {
    channels: RwLock<Channels>,
    /// The present period of [`PERIOD_MS`], and the bytes that [`SharedRedis::receivers`] has compared in it.
    counting: Mutex<(i64, usize)>,
    flush_policy: FlushPolicy,
}

impl SharedRedis {
    pub fn new(flush_policy: FlushPolicy) -> SharedRedis {
        SharedRedis { flush_policy, ..SharedRedis::default() }
    }

    pub fn flush_policy(&self) -> FlushPolicy {
        self.flush_policy
    }

    pub fn channels(&self) -> RwLockReadGuard<'_, Channels> {
        self.channels.read()
    }

    /// The answer to `PUBLISH`. One transaction can have thousands, so the patterns count only within a budget.
    pub fn receivers(&self, channel: &[u8], unix_ms: i64) -> usize {
        let (channels, mut counting) = (self.channels(), self.counting.lock());
        if counting.0 != unix_ms / PERIOD_MS {
            *counting = (unix_ms / PERIOD_MS, 0);
        }
        counting.1 += channels.counting_bytes(channel);
        if counting.1 <= lowered!(PERIOD_WORK_BYTES_MAX) {
            channels.receivers(channel)
        } else {
            channels.receivers_by_name(channel)
        }
    }

    pub fn change_channels(&self, summary: &SubscriberInterest, change: impl FnOnce(&mut Channels)) {
        let mut channels = self.channels.write();
        change(&mut channels);
        summary.publish(channels.interest());
    }
}
