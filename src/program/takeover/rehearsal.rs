//! Runs the takeover's checks of the data and the members on a file of `etcdctl snapshot save`. Changes no file.
//!
//! A snapshot has no log and no v2 store. So it shows neither unapplied writes, nor keys of the v2 API, nor differing databases.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use raftkv_backup::check_etcd_snapshot;
use raftkv_base::url::Url;
use raftkv_bbolt::EtcdDatabase;
use raftkv_bbolt::schema::bucket;
use raftkv_disk::TakeoverDirectory;

use crate::Requirements;
use crate::error::TakeoverError;
use crate::etcd::{has_etcd_data, members_of_snapshot};
use crate::image::{ConvertedDatabase, TemporaryFiles};
use crate::plan::check_limits;
use crate::report::EtcdMember;
use crate::steps::{absent_founder_advice, check_disk_space, needed_disk_bytes, requirements};

const MIB: f64 = 1024.0 * 1024.0;
/// The parts of the pause, fitted to runs of `tools/benchmarks/takeover-pause` with one member.
/// `tools/benchmarks/README.md` has the figures.
const PAUSE_BASE_S: f64 = 0.2;
const PAUSE_PER_DATABASE_MIB_S: f64 = 0.003;
const PAUSE_PER_IMAGE_MIB_S: f64 = 0.004;
const PAUSE_PER_KEY_S: f64 = 0.000_005;
/// The memory of a node without data.
const MEMORY_BASE_BYTES: u64 = 32 * 1024 * 1024;

pub struct RehearsalSettings<'a> {
    pub snapshot: &'a Path,
    /// Holds files without names, as large as the keys and values, until the rehearsal ends.
    pub temporary_folder: &'a Path,
    /// The name and the advertised peer URLs in the flags. They tell which of the snapshot's members is this one.
    pub name: &'a str,
    pub peer_urls: &'a [Url],
    pub segment_bytes: u64,
}

/// The result of a takeover of the snapshot's data. The caller must still check the `requirements`.
#[non_exhaustive]
pub struct Rehearsal {
    pub requirements: Requirements,
    /// Empty for a snapshot that raftkv has written.
    pub members: Vec<EtcdMember>,
    /// etcd's id of this member. `None`: the snapshot has no member with its peer URL or its name.
    pub own_member: Option<u64>,
    /// The names of the founders that may never have started. The takeover waits for them.
    pub absent_founders: Vec<String>,
    pub revision: u64,
    pub keys: u64,
    pub leases: u64,
    pub user_names: Vec<Vec<u8>>,
    /// One sentence for each rule, role or password that the takeover drops, and for each other difference.
    pub warnings: Vec<String>,
    /// The usable space that the takeover demands in the data directory.
    pub disk_bytes: u64,
    /// An estimate of the node's memory right after the takeover, without history and clients.
    pub memory_bytes: u64,
    /// An estimate of the time from the start of the last member to the first write, without the election timeout.
    pub pause: Duration,
}

/// An error says why the real takeover would refuse these data.
pub fn rehearse(settings: &RehearsalSettings<'_>) -> Result<Rehearsal, TakeoverError> {
    let file = File::open(settings.snapshot).map_err(|error| TakeoverError::file(settings.snapshot, error))?;
    let (bytes, no_hash) = check_etcd_snapshot(&file, &mut TemporaryFiles(settings.temporary_folder))?;
    let mut database = EtcdDatabase::open(&file, bytes)?;
    let members = members_of_snapshot(&mut database)?;
    if !members.is_empty() {
        check_limits(&members)?;
    }
    let user_names = database.read_bucket(bucket::USERS)?.into_keys().collect();
    let converted = ConvertedDatabase::new(&file, bytes, settings.temporary_folder)?;
    let summary = converted.summary();
    let ConvertedDatabase { content, leases, mut warnings, .. } = converted;
    warnings.extend(no_hash);

    let own_member = find_own_member(&members, settings).map(|member| member.id);
    if own_member.is_none() {
        warnings.push(
            "it lists no member with this name or peer URL; the takeover reads the member from --data-dir".to_string(),
        );
    }
    let unstarted = members.iter().filter(|member| !member.has_started());
    warnings.extend(
        unstarted.map(|member| format!("{member} is not awaited; it can join afterwards, with an empty directory")),
    );
    let is_absent = |member: &&EtcdMember| member.is_founder_without_client_urls() && Some(member.id) != own_member;
    let absent = Vec::from_iter(members.iter().filter(is_absent));
    warnings.extend(absent.iter().map(|founder| format!("{founder} {}", absent_founder_advice(founder))));
    Ok(Rehearsal {
        requirements: requirements(&summary, &members, own_member),
        absent_founders: absent.iter().map(|founder| founder.name.clone()).collect(),
        members,
        own_member,
        revision: summary.revision,
        keys: content.keys,
        leases,
        user_names,
        warnings,
        disk_bytes: needed_disk_bytes(&summary, settings.segment_bytes),
        memory_bytes: MEMORY_BASE_BYTES + summary.data_bytes + summary.data_bytes / 4,
        pause: expected_pause(bytes, summary.image.bytes, content.keys),
    })
}

/// The data that a start would find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryContent {
    EtcdData,
    Node,
    Nothing,
}

/// Runs the takeover's checks of the folders, while etcd may use them. An error says why the real takeover would refuse them.
pub fn rehearse_directory(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    data: &Rehearsal,
) -> Result<DirectoryContent, TakeoverError> {
    // A directory that this user can't read must not look empty.
    if let Err(error) = data_dir.read_dir()
        && error.kind() != ErrorKind::NotFound
    {
        return Err(TakeoverError::file(data_dir, error));
    }
    let directory = TakeoverDirectory::examine(data_dir, wal_dir)?;
    if directory.has_node() {
        return Ok(DirectoryContent::Node);
    }
    directory.check_movable()?;
    if !has_etcd_data(&directory)? {
        return Ok(DirectoryContent::Nothing);
    }
    check_disk_space(&directory, data.disk_bytes, 0)?;
    Ok(DirectoryContent::EtcdData)
}

/// etcd ignores both flags once it has data, so they can be wrong. The only member of a cluster is this one anyway.
fn find_own_member<'a>(members: &'a [EtcdMember], settings: &RehearsalSettings<'_>) -> Option<&'a EtcdMember> {
    let by_url = members.iter().find(|member| member.urls().iter().any(|url| settings.peer_urls.contains(url)));
    let by_name = members.iter().find(|member| member.name == settings.name);
    by_url.or(by_name).or(members.first().filter(|_| members.len() == 1))
}

fn expected_pause(database_bytes: u64, image_bytes: u64, keys: u64) -> Duration {
    let reading_s = PAUSE_PER_DATABASE_MIB_S * database_bytes as f64 / MIB;
    let writing_s = PAUSE_PER_IMAGE_MIB_S * image_bytes as f64 / MIB + PAUSE_PER_KEY_S * keys as f64;
    Duration::from_secs_f64(PAUSE_BASE_S + reading_s + writing_s)
}
