//! Judges the watches of a stream: each at its creation, and all again after each change of the users.

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_base::Revision;
use raftkv_kv::View;

use super::delivery::Writer;
use super::{WatchStream, watched_by};
use crate::access::{ReadNeeds, need_to_read, needs_verdict};
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::{WatchRequest, WatchResponse};
use crate::status::CallError;
use crate::step::{Context, decode};

/// The place and the keys of the first new watch that consensus must see, among the first `count` messages of the client.
pub(super) fn first_for_verdict(count: usize, cx: &Context<'_>) -> Option<(usize, KeyRange)> {
    let range_of = |message: &Bytes| match decode::<WatchRequest>(message.clone()).ok()?.request_union? {
        RequestUnion::CreateRequest(asked) => Some(watched_by(&asked, cx.home())),
        RequestUnion::CancelRequest(_) | RequestUnion::ProgressRequest(_) => None,
    };
    let messages = cx.call.inbox.iter().take(if cx.has_users() { count } else { 0 });
    messages.enumerate().find_map(|(at, message)| {
        Some((at, range_of(message).filter(|range| needs_verdict(|| ReadNeeds::Range(range.clone()), cx))?))
    })
}

impl WatchStream {
    /// Cancels each watch that the rules of `view` refuse.
    pub(super) fn judge_again(&mut self, view: View<'_>, writer: &mut Writer<'_>) -> Result<(), CallError> {
        let authorizer = view.authorizer(self.caller);
        let verdict = |range: &KeyRange| authorizer.enforce(&need_to_read(range)).map_err(CallError::from);
        // No cancel fits into a message that is partly written. So only the end of the stream can stop that message.
        if let Some(delivery) = self.deliveries.front().filter(|delivery| delivery.has_begun()) {
            return verdict(&self.set.watches()[&delivery.id].range);
        }
        let refused: Vec<_> =
            self.set.watches().iter().filter_map(|(id, watch)| Some((*id, verdict(&watch.range).err()?))).collect();
        for (id, refusal) in refused {
            self.remove(id);
            let cancel_reason = refusal.as_cancel_reason();
            writer.send(&WatchResponse { canceled: true, cancel_reason, ..writer.head(id, Revision::ZERO) }, &[]);
        }
        self.judged_changes = view.access().changes();
        Ok(())
    }
}
