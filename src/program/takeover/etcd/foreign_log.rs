//! Notices a log that was written for another database. This file is pure.
//!
//! `etcdutl snapshot restore` writes its log into `member/wal`, so the folder in `--wal-dir` keeps the log from before. That log
//! can have the same member id and cluster id. The restored database counts its entries from the beginning again, so etcd would
//! apply the old writes a second time. Such a log must get a refusal of its own, because others advise to start etcd.

use super::database::DatabaseFacts;
use super::v2_store::V2Store;
use super::wal::EtcdLog;
use crate::report::{FIRST_TERM, LogPosition};

/// The sign that a log does not belong to the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ForeignLogSign {
    #[error("the database comes from a restore, and the log does not continue that restore")]
    OtherOrigin,
    /// The log may come from an earlier restore. It looks the same if etcd was killed right after the first write.
    #[error("the database is unchanged since its restore, but the log has later writes")]
    WritesAfterRestore,
    #[error("the log was written by member {0:x}, which the database does not know")]
    UnknownMember(u64),
}

/// The position at which a restore has left the database, if no write has followed. `has_snap_file` looks beside the database.
pub(super) fn restore_position(
    facts: &DatabaseFacts,
    log: &EtcdLog,
    has_snap_file: impl FnOnce(LogPosition) -> bool,
) -> Option<LogPosition> {
    let position = LogPosition { index: facts.applied, term: FIRST_TERM };
    // etcd 3.7 needs no such file. A new cluster has the same database as a restore, but only until its first election.
    let has_only_founders = facts.term == Some(FIRST_TERM) && facts.applied == facts.members.members.len() as u64;
    (has_snap_file(position) || (has_only_founders && log.commit > facts.applied)).then_some(position)
}

/// A restore records its position as the only snapshot in its log.
pub(super) fn check_origin(log: &EtcdLog, restored_at: LogPosition) -> Result<(), ForeignLogSign> {
    if log.usable_snapshots().first() == Some(&restored_at) { Ok(()) } else { Err(ForeignLogSign::OtherOrigin) }
}

/// `committed` has the members according to the log. etcd stores a member in the database when the member publishes its URLs.
pub(super) fn check_owner(owner: u64, committed: &V2Store, facts: &DatabaseFacts) -> Result<(), ForeignLogSign> {
    let has_published = committed.members.get(&owner).is_some_and(|member| !member.client_urls.is_empty());
    let stored = &facts.members.members;
    if has_published && !stored.is_empty() && !stored.contains_key(&owner) {
        return Err(ForeignLogSign::UnknownMember(owner));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::EtcdMember;

    fn store(ids: &[u64]) -> V2Store {
        let mut store = V2Store::default();
        for &id in ids {
            store
                .members
                .insert(id, EtcdMember { id, client_urls: vec!["http://a:1".into()], ..EtcdMember::default() });
        }
        store
    }

    #[test]
    fn a_restore_is_known_by_its_snap_file_or_by_the_term_of_the_database() {
        for (term, applied, commit, has_file, is_restored) in [
            (None, 2, 2, true, true),
            (Some(1), 2, 9, false, true),
            (Some(1), 2, 2, false, false),
            (Some(1), 7, 9, false, false),
            (Some(2), 2, 9, false, false),
        ] {
            let facts = DatabaseFacts { term, applied, members: store(&[1, 2]), ..DatabaseFacts::default() };
            let mut log = EtcdLog::new(applied);
            log.commit = commit;
            assert_eq!(
                restore_position(&facts, &log, |_| has_file).is_some(),
                is_restored,
                "{term:?} {applied} {commit}"
            );
        }
    }

    #[test]
    fn the_log_of_a_member_that_the_database_lacks_is_foreign() {
        let check =
            |stored| check_owner(1, &store(&[1]), &DatabaseFacts { members: store(stored), ..Default::default() });
        assert_eq!(check(&[1, 2]), Ok(()));
        assert_eq!(check(&[]), Ok(()));
        assert_eq!(check(&[2]), Err(ForeignLogSign::UnknownMember(1)));
    }
}
