//! Collects the parts of the store for its digest, and for its frozen copies. Pure.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_auth::Access;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{ETCD_LEVEL, LEAN_STORAGE_LEVEL};

use super::Store;
use crate::auxiliary::{self, AuxiliaryState, Counters, LeaseForm};
use crate::digest::Digest;
use crate::frozen::Frozen;
use crate::history::History;
use crate::history::block::FrozenHistory;
use crate::history::loader::HistoryExtent;

impl Store {
    fn counters(&self) -> Counters {
        let oldest = self.revisions.history().map_or(self.revisions.readable_from(), History::trimmed);
        Counters { trimmed: oldest.0 - self.revisions.readable_from().0, last_session: self.sessions.last_id() }
    }

    /// The part of the digest that covers everything except the current records.
    pub(super) fn auxiliary_digest(&self) -> Digest {
        let history = self.revisions.history().map(History::digest).unwrap_or_default();
        let for_etcd = self.retention.digest().plus(self.urls.digest()).plus(self.expiries.states_digest());
        let others = self.sessions.digest().plus(self.counters().digest()).plus(self.expiries.digest());
        let for_redis = self.staged.digest().plus(self.redis_only.digest());
        history.plus(others).plus(for_etcd).plus(Digest::from_access(self.access.rules())).plus(for_redis)
    }

    /// The last items of the auxiliary state, which need [`ETCD_LEVEL`] or more.
    fn other_items(&self) -> Vec<Bytes> {
        let oldest_keys =
            self.revisions.history().and_then(History::oldest_keys).filter(|_| self.context.level() >= ETCD_LEVEL);
        let for_etcd = self
            .retention
            .item()
            .into_iter()
            .chain(self.urls.items())
            .chain(oldest_keys.map(auxiliary::oldest_keys_item));
        let packed = self.access.rules().items().chain(self.staged.items()).cloned();
        for_etcd.map(Bytes::from).chain(packed).chain(self.redis_only.item().map(Bytes::from_static)).collect()
    }

    /// A copy of the current state that never changes. It costs next to nothing now; each later write copies the tree
    /// nodes that it changes.
    pub fn freeze(&self) -> Frozen {
        Frozen::new(self.view(), self.freeze_auxiliary())
    }

    /// Like [`Store::freeze`], with a blank signing key. Whoever has the real key can act as any user.
    pub fn freeze_for_log(&self) -> Frozen {
        let mut auxiliary = AuxiliaryState { digest: self.auxiliary_digest_for_log(), ..self.freeze_auxiliary() };
        if let Some((real, blank)) = self.access.rules().signing_items() {
            auxiliary.others.iter_mut().filter(|item| *item == real).for_each(|item| *item = blank.clone());
        }
        Frozen::new(self.view(), auxiliary)
    }

    pub(super) fn auxiliary_digest_for_log(&self) -> Digest {
        let digest = self.auxiliary_digest();
        let Some((real, blank)) = self.access.rules().signing_items() else { return digest };
        digest.minus(auxiliary::item_digest(real)).plus(auxiliary::item_digest(&blank))
    }

    fn freeze_auxiliary(&self) -> AuxiliaryState {
        assert!(self.is_settled(), "a part of a revision must not be frozen");
        let metadata = self.revisions.history().map(|history| history.metadata().clone()).unwrap_or_default();
        let write_orders = self.revisions.history().map(|history| history.write_orders().clone()).unwrap_or_default();
        let versions = self.revisions.history().map(History::freeze).unwrap_or_default();
        let (counters, sessions, digest) = (self.counters(), self.sessions.freeze(), self.auxiliary_digest());
        let expiries = self.expiries.freeze();
        let others = self.other_items();
        let in_blocks = self.revisions.history().filter(|_| self.context.level() >= LEAN_STORAGE_LEVEL);
        let extent = in_blocks.map(|history| HistoryExtent {
            oldest: history.oldest(),
            last_replacement: versions
                .last()
                .map_or(history.oldest(), |last| last.replacement().revision.max(history.oldest())),
            total_before: versions.total_before(0),
            total: versions.digest(),
        });
        let blocks = in_blocks.map(|history| {
            FrozenHistory::new(history.freeze(), history.oldest(), self.revisions.current(), Arc::clone(&self.copies))
        });
        let lost_index = in_blocks.map(History::lost_index).unwrap_or_default();
        AuxiliaryState {
            counters,
            extent,
            lost_index,
            extracted_index: Vec::new(),
            blocks,
            versions,
            metadata,
            write_orders,
            sessions,
            expiries,
            lease_form: LeaseForm::WithStates,
            others,
            digest,
        }
    }

    /// Like [`Store::freeze`], without the history and the sessions. A backup has neither. Each marked lease gets its full TTL,
    /// because the state does not know its last keep-alive.
    pub fn freeze_for_backup(&self) -> Frozen {
        self.freeze_for_backup_with(self.access.rules())
    }

    /// Like [`Store::freeze_for_backup`], with the users, roles and quotas of `access` in place of the store's own.
    pub fn freeze_for_backup_with(&self, access: &Access) -> Frozen {
        let lease_form = LeaseForm::ForBackup { time_ms: self.context.time_ms() };
        let mut auxiliary = AuxiliaryState { lease_form, ..AuxiliaryState::default() };
        if !mutant(Guard::ExpiryInBackup) {
            (auxiliary.expiries, auxiliary.digest) = (self.expiries.freeze(), self.expiries.digest());
        }
        auxiliary.others = access.items().filter(|item| Access::has_backup_tag_of(item)).cloned().collect();
        auxiliary.digest =
            auxiliary.others.iter().map(|item| auxiliary::item_digest(item)).fold(auxiliary.digest, Digest::plus);
        Frozen::new(self.view(), auxiliary)
    }
}
