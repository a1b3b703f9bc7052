//! Finds the notifications for the subscribers of Redis's channels at this node. A node without subscribers takes none of these steps.

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_interthread::events::ToNet;
use raftkv_interthread::subscribers::{LeaderChange, Notification};
use raftkv_kv::View;
use raftkv_kv::apply::AppliedEntry;

use crate::cluster::availability::has_lost_leader;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::state_machine::StateMachine;

/// An entry with more changes, such as a large flush, would stall this thread.
const ENTRY_CHANGES_MAX: usize = 32 * 1024;

fn send(notifications: Vec<Notification>, effects: &mut Effects) {
    if !notifications.is_empty() {
        effects.net.push(ToNet::Notifications(notifications));
    }
}

/// The changes after the revision `before`, from the history that watches read too.
fn changes_of_keys(view: View<'_>, before: Revision, deletion: &'static str) -> Vec<Notification> {
    let changes = || view.changes_from(before.next(), &[]);
    if view.oldest_revision() > before || changes().nth(ENTRY_CHANGES_MAX).is_some() {
        return vec![Notification::GapInKeys];
    }
    let notifications = changes().map(|change| Notification::Key {
        key: Bytes::copy_from_slice(change.key),
        event: if view.is_put(change, &mut 0) { "set" } else { deletion },
    });
    notifications.collect()
}

/// `view` is the state after the entry, and `before` the revision before it.
pub fn notify_of_entry(
    state: &StateMachine,
    view: View<'_>,
    before: Revision,
    applied: &mut AppliedEntry,
    effects: &mut Effects,
) {
    if state.shared().subscribers.wants_keys() && view.revision() > before {
        send(changes_of_keys(view, before, if applied.is_expiry { "expired" } else { "del" }), effects);
    }
    if state.shared().subscribers.wants_messages() || state.shared().subscribers.wants_keys() {
        let messages = applied.messages.drain(..).map(|(channel, message)| Notification::Message { channel, message });
        send(messages.collect(), effects);
    }
}

pub fn notify_of_gap(state: &StateMachine, effects: &mut Effects) {
    if state.shared().subscribers.has_subscribers() {
        send(vec![Notification::Gap], effects);
    }
}

pub fn tick_subscribers(turn: &TurnContext, effects: &mut Effects) {
    if turn.state.shared().subscribers.begin_round(turn.now) {
        effects.net.push(ToNet::ExchangeCounts);
    }
    // A subscriber at a node without a leader would hear nothing, and so would not look for another node.
    if has_lost_leader(turn) {
        notify_of_gap(&turn.state, effects);
    }
}

/// Tells the clients of Redis's Sentinel that the leader has moved from the address `old` to `new`.
pub fn notify_of_leader(state: &StateMachine, cluster_name: &str, old: &str, new: &str, effects: &mut Effects) {
    if state.shared().subscribers.has_subscribers() {
        let change =
            LeaderChange { cluster_name: cluster_name.into(), old_address: old.into(), new_address: new.into() };
        send(vec![Notification::Leader(Box::new(change))], effects);
    }
}
