//! The fast path of etcd's method Range, which reads the current version of one key. Most calls of Range ask only for
//! one key, and need no walk, no sorting and no count. Runs on an event loop of the HTTP port.

use bytes::Bytes;
use raftkv_api::{KeyRange, RecordMaker, RecordParts};
use raftkv_base::Revision;
use raftkv_kv::View;

use super::RequestedRead;
use crate::access::ReadNeeds;
use crate::answer::LeasedRecord;
use crate::encoding::{KeyResponse, PairView};
use crate::messages::etcdserverpb::RangeRequest;
use crate::state::SlicedRead;
use crate::status::CallError;
use crate::step::{Context, HandlerStep, StepResult, WakeOn, wait};

pub(super) struct KeyRead {
    /// The key. It begins with the user's key prefix (the *home*).
    key: Bytes,
    /// The revision at which the key was read.
    revision: Revision,
    found: Option<LeasedRecord>,
}

/// Whether the request names one key and has no option that matters. The pattern lists all fields, so that a new option
/// fails to compile instead of being ignored.
pub(super) fn is_plain_get(request: &RangeRequest) -> bool {
    let RangeRequest {
        key,
        range_end,
        limit: _,
        revision: 0,
        sort_order: 0,
        sort_target: 0,
        serializable: _,
        keys_only: false,
        count_only: false,
        min_mod_revision: 0,
        max_mod_revision: 0,
        min_create_revision: 0,
        max_create_revision: 0,
    } = request
    else {
        return false;
    };
    !key.is_empty() && range_end.is_empty()
}

impl KeyRead {
    /// Takes the key out of a plain get. Returns `None` if the request needs a `RangeRead`. Each request of the JSON
    /// gateway needs a `RangeRead`, because the gateway may have to wait for memory before a value is copied.
    pub fn take_from(request: &mut RangeRequest, cx: &Context<'_>) -> Option<KeyRead> {
        if !is_plain_get(request) || cx.is_gateway() {
            return None;
        }
        let mut key = std::mem::take(&mut request.key);
        cx.home().enter_key(&mut key);
        Some(KeyRead { key, revision: Revision::ZERO, found: None })
    }

    /// Reads the key once this node has applied the revision `needed`, and sends the response.
    pub fn read_and_respond(self, needed: Revision, cx: &mut Context<'_>) -> StepResult {
        self.run(needed, cx, move |read, cx| {
            let read = read?;
            if read.found.as_ref().is_some_and(|found| !cx.has_memory_for(found.record.value().len())) {
                return KeyRead { found: None, ..read }.await_memory(needed);
            }
            let pair = read.found.as_ref().map(|found| {
                let parts = found.record.parts();
                PairView { parts: RecordParts { key: &parts.key[cx.home().0.len()..], ..parts }, lease: found.lease }
            });
            KeyResponse::new(cx.header_at(read.revision), pair).put(&mut cx.call.out);
            Ok(HandlerStep::Done)
        })
    }

    /// Reads the key again when there is memory. Keeping the record meanwhile would keep a replaced value alive.
    #[cold]
    fn await_memory(self, needed: Revision) -> StepResult {
        wait(WakeOn::Pause, move |cx| self.read_and_respond(needed, cx))
    }
}

impl RequestedRead for KeyRead {
    fn first_key(&self) -> &[u8] {
        &self.key
    }

    fn to_range(&self) -> KeyRange {
        KeyRange::key(&self.key)
    }
}

impl SlicedRead for KeyRead {
    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Key(self.key.clone())
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        *visits += 1;
        self.revision = view.revision();
        self.found = match view.version_at(&self.key, self.revision, visits) {
            Some(version) => Some(LeasedRecord {
                record: view.plain(version, visits)?.into_record(&mut RecordMaker::default()),
                lease: view.lease_of_version(version),
            }),
            None => None,
        };
        Ok(true)
    }
}
