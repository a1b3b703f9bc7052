//! Finds the owner of a data directory, for a node whose options name no id.
//!
//! A first start writes the identity before any cluster has formed. Its options may have been wrong, so the id in a directory
//! without log entries binds nobody.

use std::path::Path;
use std::sync::Arc;

use raftkv_base::LogIndex;

use crate::directory::data_dir::is_half_recovered;
use crate::directory::etcd_directory::{has_node, node_folder};
use crate::directory::identity::{IDENTITY_FILE, Identity, IdentityFile, Wanted};
use crate::directory::inspect::{Scope, inspect};
use crate::directory::lock::lock;
use crate::disk::Disk;
use crate::disk::read_only::ReadOnlyDisk;
use crate::disk::real::RealDisk;
use crate::error::OpenError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryOwner {
    /// No node has used the directory.
    Nobody,
    /// A node has started here, and has got no log entry.
    Provisional(Identity),
    Member(Identity),
}

impl DirectoryOwner {
    /// Changes nothing.
    pub fn read(path: &Path) -> Result<DirectoryOwner, OpenError> {
        if !has_node(path) {
            return Ok(DirectoryOwner::Nobody);
        }
        let path = &node_folder(path);
        let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::open(path)?);
        let found = Identity::find(&*disk).map_err(|error| error.in_directory(path))?;
        let Some(identity) = found else { return Ok(DirectoryOwner::Nobody) };
        if identity.cluster.is_some() {
            return Ok(DirectoryOwner::Member(identity));
        }
        // The identity records its cluster later than the log does. Damage may hide entries.
        let content = inspect(&disk, Scope::Log, &mut |_, _| {})?;
        let is_empty = content.is_intact() && content.log.is_none_or(|log| log.last.index == LogIndex::ZERO);
        Ok(if is_empty { DirectoryOwner::Provisional(identity) } else { DirectoryOwner::Member(identity) })
    }

    /// Whether a recovery was interrupted while it replaced the files. The identity may then be missing.
    pub fn is_being_replaced(path: &Path) -> bool {
        is_half_recovered(&node_folder(path))
    }

    /// Replaces a provisional owner, and leaves each other directory alone. The instance and the vote stay, because a cluster
    /// may have formed with them, and the node may return to its former id.
    pub fn reassign(path: &Path, wanted: &Wanted) -> Result<(), OpenError> {
        let path = &node_folder(path);
        if !path.join(IDENTITY_FILE).exists() {
            return Ok(());
        }
        let _lock = lock(path)?;
        if let DirectoryOwner::Provisional(identity) = DirectoryOwner::read(path)? {
            IdentityFile::new(Arc::new(RealDisk::open(path)?), identity).change(|identity| {
                identity.node = wanted.node;
                identity.cluster_name.clone_from(&wanted.cluster_name);
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::{PROFILES_LEVEL, data_format_of};
    use raftkv_base::{ClusterId, Entry, EntryKind, HardState, Member, MemberProfile, Members, NodeId, Term};
    use raftkv_raft::Persist;

    use super::*;
    use crate::{DataDir, WalSettings};

    fn wanted(node: u32) -> Wanted {
        Wanted { node: NodeId::new(node).unwrap(), cluster_name: "test".into() }
    }

    fn first_entry(id: NodeId) -> Persist {
        let mut members = Members::new(ClusterId(7), vec![Member { id, instance: None, address: "h:1".into() }]);
        members.profiles.insert(id, MemberProfile::unstarted(vec!["http://h:1".parse().unwrap()]));
        let entry = Entry { index: LogIndex(1), term: Term(1), kind: EntryKind::Members, data: members.encode() };
        Persist {
            hard_state: Some(HardState { term: Term(1), vote: None }),
            entries: vec![entry],
            ..Persist::default()
        }
    }

    #[test]
    fn a_directory_takes_another_id_until_its_first_entry_which_also_raises_the_format() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path();
        let settings = WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() };
        assert_eq!(DirectoryOwner::read(path).unwrap(), DirectoryOwner::Nobody);
        let instance = DataDir::open(path, &wanted(1)).unwrap().instance();
        DirectoryOwner::reassign(path, &wanted(2)).unwrap();
        DataDir::open(path, &wanted(2)).unwrap().open_log(settings.clone(), &mut |_| {}).unwrap();
        DirectoryOwner::reassign(path, &wanted(3)).unwrap();

        let data_dir = DataDir::open(path, &wanted(3)).unwrap();
        data_dir.open_log(settings, &mut |_| {}).unwrap().wal.persist(&[first_entry(data_dir.node())]).unwrap();
        drop(data_dir);
        DirectoryOwner::reassign(path, &wanted(4)).unwrap();
        let DirectoryOwner::Member(owner) = DirectoryOwner::read(path).unwrap() else { panic!("it has an entry") };
        assert_eq!((owner.node.get(), owner.instance, owner.format), (3, instance, data_format_of(PROFILES_LEVEL)));
    }
}
