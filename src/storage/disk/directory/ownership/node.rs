//! Chooses the user of a node that root starts. Version 0.3.1 always stayed root, and its setups must keep working. So a node
//! stays root, with a warning, where a command would refuse the directory or fail. The first row that fits counts.
//!
//! | the node | works as |
//! |---|---|
//! | has an identity of root, and so has always run as root | root, and changes no owner |
//! | passes the trial with the user that `rights` chooses | that user |
//! | has a user's link in the place of a file | nobody: root would write to a file that this user has chosen |
//! | is any other one | root |

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::accounts::describe_user;
use super::entries::{Entries, give};
use super::location::{Location, Target};
use super::rights::{
    OwnerRights, UserAndGroup, become_owner, choose_owner, credentials_for, gets_directory, has_files_to_give, is_root,
    warning_for_root,
};
use super::trial::{check_may_give, check_may_write, check_switch, check_usable};
use crate::directory::etcd_directory::{TakeoverDirectory, node_folder};
use crate::directory::identity::IDENTITY_FILE;
use crate::error::OpenError;

enum Choice {
    Root { warning: Option<String> },
    User(UserAndGroup),
}

impl OwnerRights {
    /// Takes the rights of the user of a node's data directory, if the node can run with them.
    pub fn assume_for_node(data_dir: &Path) -> Result<OwnerRights, OpenError> {
        if !is_root() {
            return Ok(OwnerRights::default());
        }
        let location = Location::through_all_links(data_dir)?;
        let entries = Entries::for_node(&location)?;
        match choose(data_dir, &location, &entries)? {
            Choice::Root { warning } => Ok(OwnerRights::for_root(warning)),
            // A file system can refuse a change of owner.
            Choice::User(ids) => become_owner(data_dir, &location, &ids, &[entries])
                .or_else(|why| Ok(OwnerRights::for_root(Some(warning_about(data_dir, &why))))),
        }
    }

    /// For a node that runs as etcd. A takeover has the rules of [`OwnerRights::assume`], and also writes to etcd's `--wal-dir`.
    pub fn assume_with_etcd_log(data_dir: &Path, wal_dir: Option<&Path>) -> Result<OwnerRights, OpenError> {
        if is_root() && awaits_takeover(data_dir) {
            return OwnerRights::assume_for_command(data_dir, wal_dir);
        }
        OwnerRights::assume_for_node(data_dir)
    }

    /// Like [`OwnerRights::assume_for_file`], for a log of the node in `data_dir`. Root stays root if the node does, or if the
    /// user can't write the log.
    pub fn assume_for_log(path: &Path, data_dir: &Path) -> io::Result<OwnerRights> {
        if !is_root() {
            return Ok(OwnerRights::default());
        }
        let directory = Location::through_all_links(data_dir)?;
        let choice = Entries::for_node(&directory).ok().and_then(|entries| choose(data_dir, &directory, &entries).ok());
        let Some(Choice::User(node_user)) = choice else { return Ok(OwnerRights::default()) };
        let location = Location::through_all_links(path)?;
        match location.refused_link.as_ref().filter(|link| link.ends_path) {
            // A user has chosen the file, so root's rights must not reach it.
            Some(link) => assume_log_user(&location, &node_user).map_err(|_| io::Error::other(link.refusal.clone())),
            None => Ok(assume_log_user(&location, &UserAndGroup::from_inode(&location.nearest)).unwrap_or_default()),
        }
    }
}

fn awaits_takeover(data_dir: &Path) -> bool {
    TakeoverDirectory::examine(data_dir, None).is_ok_and(|found| !found.has_node() && found.database_folder().is_some())
}

/// Applies the table at the top, and changes no file.
fn choose(data_dir: &Path, location: &Location, entries: &Entries<'_>) -> Result<Choice, OpenError> {
    if has_identity_of_root(data_dir) {
        return Ok(Choice::Root { warning: warning_for_root(data_dir, location, true) });
    }
    let has_node = !entries.is_empty();
    let warning = match choose_owner(location, has_node) {
        Ok(Some(ids)) => match try_user(location, entries, &ids) {
            Ok(()) => return Ok(Choice::User(ids)),
            Err(why) => Some(warning_about(data_dir, &format!("it can't work as {}: {why}", describe_user(ids.user)))),
        },
        // The node has its own rules for a directory with other files.
        Ok(None) | Err(_) => warning_for_root(data_dir, location, has_node),
    };
    entries.check_links_to_files()?;
    Ok(Choice::Root { warning })
}

/// A symbolic link to a file of root does not count, because each user can make one. A hard link counts: `cp -al` makes such
/// links, and `fs.protected_hardlinks` denies them to users.
fn has_identity_of_root(data_dir: &Path) -> bool {
    node_folder(data_dir).join(IDENTITY_FILE).symlink_metadata().is_ok_and(|about| about.is_file() && about.uid() == 0)
}

/// Checks that the user could run the node, after root has given it root's files.
fn try_user(location: &Location, entries: &Entries<'_>, ids: &UserAndGroup) -> Result<(), OpenError> {
    let owner = credentials_for(location, ids);
    check_switch(&owner, &ids.owned)?;
    if has_files_to_give(location, std::slice::from_ref(entries))? {
        location.check_links()?;
        check_may_give()?;
    }
    if !gets_directory(location) {
        check_usable(&location.nearest.path, &location.nearest.about, &owner)?;
        check_may_write(&location.nearest.path, &owner)?;
    }
    entries.check_usable_by(&owner)
}

/// Takes the rights of a user who can write the log at `location`. That user gets an existing file of root.
fn assume_log_user(location: &Location, ids: &UserAndGroup) -> Result<OwnerRights, OpenError> {
    let owner = credentials_for(location, ids);
    if owner.user.is_root() {
        return Ok(OwnerRights::default());
    }
    check_switch(&owner, &ids.owned)?;
    match &location.target {
        // A pipe or a device of root stays root's.
        Target::File(file) if file.belongs_to_root() && file.about.is_file() => {
            location.check_links()?;
            give(file, &owner)?;
        }
        Target::File(file) => check_usable(&file.path, &file.about, &owner)?,
        Target::Directory | Target::Missing => check_usable(&location.nearest.path, &location.nearest.about, &owner)?,
    }
    Ok(OwnerRights::for_user(&owner, Vec::new())?)
}

fn warning_about(data_dir: &Path, why: &dyn std::fmt::Display) -> String {
    format!("root stays root in {}, so new files there are root's; {why}", data_dir.display())
}
