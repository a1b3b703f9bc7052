//! Tells the peers this node's limit on the data, once that limit has changed. Each peer may be the next leader. Pure.
//!
//! A handshake names the limit too. But a link may last for months.

use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_base::Moment;
use raftkv_interthread::events::ToNet;

use crate::effects::Effects;

/// A note can be lost with its link, or overtake a handshake that names the old limit. So the node repeats it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct LimitAnnouncer {
    /// The limit, and the time of the next note. `None`: the limit has never changed.
    /// The limit is the one in the budget.
    next: Option<(u64, Moment)>,
}

impl LimitAnnouncer {
    pub fn on_changed(&mut self, data_bytes_max: u64) {
        self.next = Some((data_bytes_max, Moment::ZERO));
    }

    pub fn on_link_up(&mut self) {
        if let Some((_, due_at)) = &mut self.next {
            *due_at = Moment::ZERO;
        }
    }

    pub fn tick(&mut self, now: Moment, effects: &mut Effects) {
        if let Some((bytes, due_at)) = self.next.as_mut().filter(|(_, due_at)| *due_at <= now) {
            *due_at = now + REPEAT_INTERVAL;
            effects.net.push(ToNet::Tell { to: None, note: PeerNote::DataLimit { sent: now, bytes: *bytes } });
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext, own_limit: Option<u64>) {
        if let Some((bytes, due_at)) = self.next {
            assert_eq!(Some(bytes), own_limit, "this node announces another limit than it has");
            if due_at > Moment::ZERO {
                turn.check_deadline("the note about the limit", due_at, REPEAT_INTERVAL);
            }
        }
    }
}
