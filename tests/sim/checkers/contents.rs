//! A store has exactly the contents of the model: keys, lifetimes, leases, users, the use of quotas, and the history.
//!
//! Equal digests only show that the nodes agree. This comparison also finds a mistake that all nodes make, and that no client reads.

use std::fmt::Debug;

use raftkv_api::access::{AccessMode, AccessQuery, AccessReport, QuotaInfo, RoleInfo, UserInfo};
use raftkv_kv::View;

use crate::model::lifetimes::CountdownState;
use crate::model::users::{CredentialKind, User};
use crate::prelude::*;

pub struct Contents<'a> {
    pub property: &'static str,
    /// Names the store in a violation.
    pub name: &'a str,
    pub store: View<'a>,
    pub model: &'a Model,
    pub state: &'a State,
}

/// Leaves out the value that a fault may have changed in the memory of a node. `checkers::state` judges that value.
pub fn comparable(key: &Bytes, found: Found) -> (Bytes, Found) {
    (key.clone(), if key == UNREAD { Found { value: Bytes::new().into(), ..found } } else { found })
}

impl Contents<'_> {
    pub fn compare_all(&self) -> Verdict {
        self.compare_current()?;
        self.compare_history()
    }

    /// The parts that a restored backup has too.
    pub fn compare_current(&self) -> Verdict {
        self.compare_keys()?;
        self.compare_leases()?;
        self.compare_users()?;
        self.equal("size of the data", [self.store.bytes()], [self.model.sizes.data_bytes(self.state)])
    }

    fn equal<T: PartialEq + Debug>(
        &self,
        part: &str,
        stored: impl IntoIterator<Item = T>,
        modelled: impl IntoIterator<Item = T>,
    ) -> Verdict {
        let (stored, modelled) = (Vec::from_iter(stored), Vec::from_iter(modelled));
        ensure(self.property, stored == modelled, || {
            let same = stored.iter().zip(&modelled).take_while(|(one, other)| one == other).count();
            format!("{part}: {} has {:?}, and the model has {:?}", self.name, stored.get(same), modelled.get(same))
        })
    }

    fn compare_pairs(&self, part: &str, stored: impl Iterator<Item = (Bytes, Found)>, revision: Revision) -> Verdict {
        let all = KeyRange::default();
        self.equal(part, stored, self.model.pairs(&all, revision).map(|(key, found)| comparable(key, found.clone())))
    }

    fn compare_keys(&self) -> Verdict {
        let (store, lifetimes) = (self.store, &self.state.lifetimes);
        let keys = store.list(b"", None, 0, usize::MAX).keys;
        let pairs = keys.iter().filter_map(|key| Some(comparable(key, store.get(key)?.found())));
        self.compare_pairs("keys", pairs, self.state.revision)?;
        self.equal("number of keys", [store.len()], [keys.len()])?;

        let stored = keys
            .iter()
            .filter_map(|key| store.key_time_left(key, 0).map(|left| (key, left.lease, left.time.as_millis() as u64)));
        let modelled =
            keys.iter().filter_map(|key| Some((key, lifetimes.lease_of(key), lifetimes.of_key(key)?.1.last_ms())));
        self.equal("key, lease and end", stored, modelled)
    }

    fn compare_leases(&self) -> Verdict {
        let (store, lifetimes) = (self.store, &self.state.lifetimes);
        let mut ids = Vec::new();
        store.list_leases(None, LeaseId(0), &mut ids, &mut 0);
        let stored = ids.into_iter().filter_map(|id| {
            let (lease, left) = (store.live_lease(id).ok()?, store.lease_time_left(id, 0)?);
            Some((id, lease.ttl_ms, left.time.as_millis() as u64, lease.is_marked(), lease.owner, left.keys))
        });
        let modelled = lifetimes.live_leases().map(|(id, lease)| {
            let (is_marked, keys) = (lease.state == CountdownState::Marked, lifetimes.keys_of(id).len() as u64);
            (id, lease.ttl.as_millis() as u64, lease.last_ms(), is_marked, lease.user, keys)
        });
        self.equal("lease, TTL, end, mark, owner and keys", stored, modelled)?;
        self.equal("number of leases", [store.lease_count()], [lifetimes.leases().count()])
    }

    fn compare_users(&self) -> Verdict {
        let (access, users) = (self.store.access(), &self.state.users);
        self.equal("authentication", [access.mode() == AccessMode::On], [users.is_on])?;

        let roles = users.roles.iter().map(|(name, rules)| RoleInfo { name: name.clone(), rules: rules.clone() });
        let quotas = users.quotas.iter().map(|(prefix, quota)| QuotaInfo {
            prefix: prefix.clone(),
            quota: *quota,
            used: self.model.use_of(prefix, self.state.revision),
        });
        let modelled = [
            AccessReport::Users(users.users.values().map(describe).collect()),
            AccessReport::Roles(roles.collect()),
            AccessReport::Quotas(quotas.collect()),
        ];
        let stored = [AccessQuery::Users, AccessQuery::Roles, AccessQuery::Quotas].map(|query| access.describe(&query));
        self.equal("access", stored, modelled)
    }

    /// `past` judges where a node's own history may begin.
    fn compare_history(&self) -> Verdict {
        let (store, state) = (self.store, self.state);
        self.equal(
            "revision, trim and compaction",
            [(store.revision(), store.trimmed_revision(), store.compacted())],
            [(state.revision, state.trimmed.unwrap_or(state.revision), state.compacted)],
        )?;
        let oldest = store.oldest_revision();
        for revision in [oldest, Revision(oldest.0.midpoint(state.revision.0))] {
            let past = |key: &Bytes| match store.get_at(key, Some(revision)) {
                // A past value can be a delta on the value that a fault has changed. The node then refuses the read.
                Err(_) if key == UNREAD => Some(comparable(key, self.model.get(key, revision)?.clone())),
                found => Some(comparable(key, found.ok()??.found())),
            };
            self.compare_pairs("past keys", self.model.all_keys().filter_map(past), revision)?;
        }
        Ok(())
    }
}

fn describe(user: &User) -> UserInfo {
    let label =
        |kind: &CredentialKind| if let CredentialKind::Token(label) = kind { Some(label.clone()) } else { None };
    UserInfo {
        name: user.name.clone(),
        has_password: user.credentials[&CredentialKind::Password].secret.is_some(),
        home: user.home.clone(),
        requests_per_second: user.requests_per_second,
        roles: user.roles.iter().cloned().collect(),
        tokens: user.credentials.keys().filter_map(label).collect(),
    }
}
