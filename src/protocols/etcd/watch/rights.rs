//! Checks the rights for a stream of etcd's service Watch. The stream's user must have the right to read all watched
//! keys. Runs on an event loop of the HTTP port.
//!
//! Each watch is checked when it is created. A watch may then live for days. So after each change of users or roles,
//! the stream checks all its watches again before it sends a further event.

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_base::Revision;
use raftkv_kv::View;

use super::WatchStream;
use super::subscription::watched_range;
use super::writer::Writer;
use crate::access::{ReadNeeds, need_to_read, needs_consensus_check};
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::{WatchRequest, WatchResponse};
use crate::status::CallError;
use crate::step::{Context, decode};

/// Finds the first new watch that consensus must authorize. Searches only the client's next `count` messages. Returns
/// the position of the watch's message, and the watch's range.
pub(super) fn first_watch_for_consensus(count: usize, cx: &Context<'_>) -> Option<(usize, KeyRange)> {
    if !cx.has_users() {
        return None;
    }
    let range_of = |message: &Bytes| match decode::<WatchRequest>(message.clone()).ok()?.request_union? {
        RequestUnion::CreateRequest(request) => Some(watched_range(&request, cx.home())),
        RequestUnion::CancelRequest(_) | RequestUnion::ProgressRequest(_) => None,
    };
    cx.call.inbox.iter().take(count).enumerate().find_map(|(position, message)| {
        let range = range_of(message)?;
        needs_consensus_check(|| ReadNeeds::Range(range.clone()), cx).then_some((position, range))
    })
}

impl WatchStream {
    /// Cancels each watch that the access rules in `view` refuse.
    pub(super) fn recheck_rights(&mut self, view: View<'_>, writer: &mut Writer<'_>) -> Result<(), CallError> {
        let authorizer = view.authorizer(self.caller);
        let check = |range: &KeyRange| authorizer.enforce(&need_to_read(range)).map_err(CallError::from);
        // The stream can't send a cancellation while the events of a revision are only partly sent. So check only the
        // watch that is receiving these events, and end the whole stream if the user may no longer read its keys. The
        // other watches are checked when the revision is complete.
        if let Some(delivery) = self.deliveries.front().filter(|delivery| delivery.is_within_revision()) {
            return check(&self.set.watches()[&delivery.watch_id].range);
        }
        let refused: Vec<_> =
            self.set.watches().iter().filter_map(|(id, watch)| Some((*id, check(&watch.range).err()?))).collect();
        for (id, refusal) in refused {
            self.remove(id);
            let cancel_reason = refusal.as_cancel_reason();
            writer.send(&WatchResponse { canceled: true, cancel_reason, ..writer.head(id, Revision::ZERO) }, &[]);
        }
        self.checked_access_changes = view.access().changes();
        Ok(())
    }
}
