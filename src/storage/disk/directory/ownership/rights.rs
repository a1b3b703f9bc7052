//! Chooses the user as whom root works in a data directory. The first row that fits counts.
//!
//! | the directory | the user |
//! |---|---|
//! | does not exist yet | that of the nearest directory above it |
//! | is writable for its group, and the node's files belong to a user | that of the files |
//! | belongs to a user | this user |
//! | is root's and empty, in a directory of a user | that user, who also gets the directory |
//! | is root's | root |
//!
//! Root stays root if it can't become that user, as in a rootless container in which the user has no id.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use raftkv_base::counted;
use rustix::process::{Gid, Uid, geteuid, getuid};
use rustix::thread::CapabilitySet;

use super::accounts::{describe_user, primary_group};
use super::credentials::{Switch, ThreadCredentials};
use super::denial::shell_word;
use super::entries::{Entries, give, has_other_names};
use super::location::{Inode, Location, Target};
use super::trial::{check_may_give, check_switch};
use crate::directory::identity::IDENTITY_FILE;
use crate::error::OpenError;

/// In a directory with this bit, such as `/tmp`, users can't replace the names of others.
const STICKY: u32 = 0o1000;

/// While this value lives, root's thread has the rights of the user to whom a path belongs. Threads that it starts meanwhile
/// keep them. For another user than root, the value has no effect.
#[must_use]
#[derive(Default)]
pub struct OwnerRights {
    _switch: Option<Switch>,
    notes: Vec<String>,
}

impl OwnerRights {
    /// Takes the rights of the user of a data directory, which may not exist yet, for a command that writes it.
    pub fn assume(data_dir: &Path) -> Result<OwnerRights, OpenError> {
        OwnerRights::assume_for_command(data_dir, None)
    }

    /// Like [`OwnerRights::assume`]. A takeover also writes to etcd's `--wal-dir`.
    pub(super) fn assume_for_command(data_dir: &Path, wal_dir: Option<&Path>) -> Result<OwnerRights, OpenError> {
        if !is_root() {
            return Ok(OwnerRights::default());
        }
        let location = Location::find(data_dir)?;
        let log_location = wal_dir.map(Location::find).transpose()?;
        let log_folder = log_location.as_ref().filter(|log| matches!(log.target, Target::Directory));
        let mut entries = vec![Entries::for_node(&location)?];
        let has_node = entries.iter().any(|entries| !entries.is_empty());
        let mut has_log_of_root = false;
        if let Some(Location { nearest: folder, .. }) = log_folder {
            let log = Entries::for_etcd_log(folder)?;
            has_log_of_root = !log.is_empty() && folder.belongs_to_root() && !folder.is_shared();
            entries.push(log);
        }
        entries.iter().try_for_each(Entries::check_links)?;
        // Only root can fence the log of an etcd that has run as root.
        match choose_owner(&location, has_node)?.filter(|_| !has_log_of_root) {
            Some(mut ids) => {
                let own_folders = folders_of_etcd(&location);
                let folders = own_folders.iter().chain(log_folder.map(|log| &log.nearest));
                ids.further_groups = folders.filter_map(|folder| group_used_by(ids.user, folder)).collect();
                become_owner(data_dir, &location, &ids, &entries)
            }
            None => Ok(OwnerRights::for_root(warning_for_root(data_dir, &location, has_node))),
        }
    }

    /// Takes the rights of the user in whose directory a file lies, such as a log. That user gets an existing file of root.
    pub fn assume_for_file(path: &Path) -> io::Result<OwnerRights> {
        if !is_root() {
            return Ok(OwnerRights::default());
        }
        let location = Location::find(path)?;
        let file_of_root = match &location.target {
            Target::Directory => return Ok(OwnerRights::default()),
            Target::File(file) => Some(file).filter(|file| file.belongs_to_root()),
            Target::Missing => None,
        };
        let ids = UserAndGroup::from_inode(&location.nearest);
        let owner = credentials_for(&location, &ids);
        // A pipe or a device of root stays root's.
        let is_special = file_of_root.is_some_and(|file| !file.about.is_file());
        if owner.user.is_root() || is_special || check_switch(&owner, &ids.owned).is_err() {
            return Ok(OwnerRights::default());
        }
        if let Some(file) = file_of_root {
            give(file, &owner)?;
        }
        OwnerRights::for_user(&owner, Vec::new())
    }

    /// Sentences for the operator.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    pub(super) fn for_user(owner: &ThreadCredentials, notes: Vec<String>) -> io::Result<OwnerRights> {
        Ok(OwnerRights { _switch: Some(owner.switch_to()?), notes })
    }

    pub(super) fn for_root(warning: Option<String>) -> OwnerRights {
        OwnerRights { _switch: None, notes: Vec::from_iter(warning) }
    }
}

pub(super) fn is_root() -> bool {
    getuid().is_root() && geteuid().is_root()
}

/// The ids that new files get.
pub(super) struct UserAndGroup {
    pub user: u32,
    group: u32,
    /// The groups through which the user writes etcd's folders.
    further_groups: Vec<u32>,
    /// The file or directory whose owner has given the ids.
    pub owned: PathBuf,
}

impl UserAndGroup {
    /// `chown USER` leaves root's group on a directory. The user does not have the rights of that group, and must not get them
    /// through a link. In containers, users without an account do run with this group.
    pub fn from_inode(inode: &Inode) -> UserAndGroup {
        let user = inode.about.uid();
        let group = match inode.about.gid() {
            0 => primary_group(user).unwrap_or(0),
            group => group,
        };
        UserAndGroup { user, group, further_groups: Vec::new(), owned: inode.path.clone() }
    }
}

/// The folders in the data directory that a takeover changes.
fn folders_of_etcd(location: &Location) -> Vec<Inode> {
    let exists = matches!(location.target, Target::Directory);
    let Some(member) = location.nearest.child("member").ok().filter(|_| exists) else { return Vec::new() };
    let mut folders = Vec::from_iter(["snap", "wal"].into_iter().filter_map(|name| member.child(name).ok()));
    folders.push(member);
    folders
}

/// The group through which `user` writes another user's `folder`. A file of `user` in it shows that the user has this group.
/// Root's group never counts.
fn group_used_by(user: u32, folder: &Inode) -> Option<u32> {
    let about = &folder.about;
    if !about.is_dir() || about.uid() == user || about.gid() == 0 || about.mode() & 0o022 != 0o020 {
        return None;
    }
    let is_of_user = |name| folder.child(name).is_ok_and(|entry| entry.about.uid() == user);
    folder.names().ok()?.iter().any(is_of_user).then_some(about.gid())
}

/// Applies the table at the top. `None`: root stays root.
pub(super) fn choose_owner(location: &Location, has_node: bool) -> Result<Option<UserAndGroup>, OpenError> {
    let directory = &location.nearest;
    let exists = matches!(location.target, Target::Directory);
    if exists && directory.is_shared() {
        let mut files = [IDENTITY_FILE, "member"].into_iter().filter_map(|name| directory.child(name).ok());
        // With a hard link, the directory's user could choose any other user.
        let names_user =
            |file: &Inode| !file.belongs_to_root() && (directory.belongs_to_root() || !has_other_names(file));
        if let Some(file) = files.find(names_user) {
            return Ok(Some(UserAndGroup::from_inode(&file)));
        }
    }
    if !directory.belongs_to_root() {
        return Ok(Some(UserAndGroup::from_inode(directory)));
    }
    let Some(parent) = location.passed.last().filter(|parent| !parent.belongs_to_root()) else { return Ok(None) };
    if !exists || has_node || directory.is_shared() {
        return Ok(None);
    }
    // The parent's user can give this name to any directory of root beside it, and so could make root stay root.
    match directory.names()?.first() {
        None => Ok(Some(UserAndGroup::from_inode(parent))),
        Some(other) => Err(OpenError::Configuration(format!(
            "{} is not a raftkv data directory, and not empty (it holds {other:?}); give a new or an empty one",
            directory.path.display()
        ))),
    }
}

pub(super) fn credentials_for(location: &Location, ids: &UserAndGroup) -> ThreadCredentials {
    let directory = &location.nearest.about;
    let needs_group = directory.uid() != ids.user && directory.mode() & 0o022 == 0o020;
    let mut capabilities = CapabilitySet::NET_BIND_SERVICE;
    // A container's volume lies below a closed directory of the host, and an operator's copy often lies in `/root`.
    let is_closed = |Inode { about, .. }: &Inode| {
        let search_bit = if about.gid() == ids.group { 0o010 } else { 0o001 };
        about.uid() != ids.user && about.mode() & search_bit == 0
    };
    if location.passed.iter().any(is_closed) {
        capabilities |= CapabilitySet::DAC_READ_SEARCH;
    }
    let further_groups = ids.further_groups.iter().copied().chain(needs_group.then_some(directory.gid()));
    ThreadCredentials {
        user: Uid::from_raw(ids.user),
        group: Gid::from_raw(ids.group),
        further_groups: further_groups.map(Gid::from_raw).collect(),
        capabilities,
    }
}

/// Whether the chosen user also gets the directory itself.
pub(super) fn gets_directory(location: &Location) -> bool {
    location.nearest.belongs_to_root() && !location.nearest.is_shared()
}

pub(super) fn has_files_to_give(location: &Location, entries: &[Entries<'_>]) -> Result<bool, OpenError> {
    for entries in entries {
        if entries.has_files_to_give()? {
            return Ok(true);
        }
    }
    Ok(gets_directory(location))
}

pub(super) fn become_owner(
    data_dir: &Path,
    location: &Location,
    ids: &UserAndGroup,
    entries: &[Entries<'_>],
) -> Result<OwnerRights, OpenError> {
    let (owner, user) = (credentials_for(location, ids), describe_user(ids.user));
    let shown = data_dir.display();
    // This trial comes before each change.
    let mut trial = check_switch(&owner, &ids.owned);
    if trial.is_ok() && has_files_to_give(location, entries)? {
        trial = check_may_give();
    }
    if let Err(error) = trial {
        return Ok(OwnerRights::for_root(Some(format!(
            "root can't work as {user} in {shown} ({error}), so new files there are root's"
        ))));
    }
    let mut given = 0;
    if gets_directory(location) {
        give(&location.nearest, &owner)?;
        given += 1;
    }
    for entries in entries {
        given += entries.give_to(&owner)?;
    }
    let mut note = format!("root works as {user} in {shown}, so that this user can run the node");
    if given > 0 {
        note += &format!("; root has given {} to this user", counted(given, "file or folder", "files and folders"));
    }
    if owner.capabilities.contains(CapabilitySet::DAC_READ_SEARCH) {
        note += "; but a directory above is closed to this user, so open that directory, or move or mount the data";
    }
    Ok(OwnerRights::for_user(&owner, vec![note])?)
}

/// A warning if the directory seems to be meant for another user.
pub(super) fn warning_for_root(data_dir: &Path, location: &Location, has_node: bool) -> Option<String> {
    let directory = &location.nearest;
    let repair = format!("run: chown -R USER: {}/", shell_word(data_dir));
    if let Some(above) = location.passed.iter().chain([directory]).rfind(|above| !above.belongs_to_root()) {
        return Some(format!(
            "the files in {} are root's, but {} can replace everything in {}; if the node is to run as a user, {repair}",
            data_dir.display(),
            describe_user(above.about.uid()),
            above.path.display()
        ));
    }
    let is_volume_of_group = directory.is_shared() && directory.about.mode() & STICKY == 0;
    (is_volume_of_group && !has_node).then(|| {
        format!(
            "{} is shared, and names no user, so the new files are root's; if the node is to run as a user, {repair}",
            directory.path.display()
        )
    })
}
