//! The owner of a data directory: the file `identity`, a few lines that an operator can read.
//!
//! ```text
//! raftkv data directory
//! format: 2
//! node: 2
//! instance: 4f0c...   (32 hex digits, chosen at random when the directory is created)
//! cluster name: demo
//! cluster: 91ab...    (32 hex digits, chosen by the first leader; - while the id is unknown)
//! checksum: 5d1e9a07  (crc32 of all before)
//! ```
//!
//! The file is replaced as a whole (`replace_small`), so that either the old or the new one exists at any moment. It is
//! damaged if its content does not encode to exactly the same bytes.
//!
//! # When the format rises
//!
//! Older versions can't read log entries of kind `Level`. They read this file first, and refuse a directory of a newer
//! format. So the format is 2 until the first such entry or the first snapshot of another node, and an older version can still
//! open the directory. The wal makes the format of their level durable before it writes either ([`IdentityFile::raise_format`]).
//! From then on, the line also tells the operator which version to use, because older versions print it in their refusal:
//!
//! ```text
//! format: 8 (use a raftkv whose --version shows data format 8)
//! ```
//!
//! Two threads change this file: the wal raises the format, and the background thread records the cluster id. Both do it
//! through the same [`IdentityFile`], whose lock covers the change in memory and the write. So neither can undo the
//! other's change. The wal may have to wait for one small write, once for each format.

use std::fmt::Write;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use raftkv_base::limits::{CLUSTER_NAME_BYTES_MAX, DATA_FORMAT_VERSION, DATA_FORMAT_VERSION_MIN, data_format_of};
use raftkv_base::{ClusterId, InstanceId, NodeId};

use crate::disk::{Disk, is_full, read_small, replace_small};
use crate::error::{Damage, OpenError};
use crate::limits::IDENTITY_BYTES_MAX;
use crate::wal::segment::WAL_DIR;
use crate::wal::slots::TERM_FILE;

pub(super) const IDENTITY_FILE: &str = "identity";

/// The identity that the node is told to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub node: NodeId,
    /// At most 64 bytes, no control characters.
    pub cluster_name: String,
}

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The format of the directory, from `DATA_FORMAT_VERSION_MIN` to `DATA_FORMAT_VERSION`.
    pub format: u32,
    pub node: NodeId,
    pub instance: InstanceId,
    pub cluster_name: String,
    pub cluster: Option<ClusterId>,
}

/// The identity of an opened directory, shared by the threads that change it.
pub(crate) struct IdentityFile {
    disk: Arc<dyn Disk>,
    identity: Mutex<Identity>,
}

impl IdentityFile {
    pub fn new(disk: Arc<dyn Disk>, identity: Identity) -> IdentityFile {
        IdentityFile { disk, identity: Mutex::new(identity) }
    }

    pub fn get(&self) -> MutexGuard<'_, Identity> {
        self.identity.lock()
    }

    /// Makes the change durable, and keeps it in memory only if that succeeds.
    pub fn change(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        let mut identity = self.identity.lock();
        let mut changed = identity.clone();
        change(&mut changed);
        if changed != *identity {
            changed.write(&*self.disk)?;
            *identity = changed;
        }
        Ok(())
    }

    /// Gives the directory at least the format for this feature level. It is durable when this returns.
    pub fn raise_format(&self, level: u32) -> io::Result<()> {
        let raise = |identity: &mut Identity| identity.format = identity.format.max(data_format_of(level));
        self.change(raise).map_err(|error| match is_full(&error) {
            // Each attempt writes a new file. So the next one may follow even if the full disk made the fsync fail,
            // and the error must not name the operation: see `may_write_again`.
            true => io::Error::new(error.kind(), format!("the data directory can't get its new format: {error}")),
            false => error,
        })
    }
}

impl Identity {
    /// Reads the identity and compares it with `wanted`. In a directory that never held a log, it writes a new identity
    /// with the instance id `fresh`.
    pub fn open(disk: &dyn Disk, wanted: &Wanted, fresh: InstanceId) -> Result<Identity, OpenError> {
        check_name(&wanted.cluster_name)?;
        if let Some(identity) = Identity::find(disk)? {
            identity.check(wanted)?;
            // The name may exist only in the cache. The bytes were synced before the file got the name.
            disk.sync_dir("")?;
            return Ok(identity);
        }
        let Wanted { node, cluster_name } = wanted.clone();
        let format = DATA_FORMAT_VERSION_MIN;
        let identity = Identity { format, node, instance: fresh, cluster_name, cluster: None };
        identity.write(disk)?;
        Ok(identity)
    }

    /// Reads the identity. `None`: the directory never held a log.
    pub(crate) fn find(disk: &dyn Disk) -> Result<Option<Identity>, OpenError> {
        let names = disk.list("")?;
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if has(IDENTITY_FILE) {
            return Identity::read(disk).map(Some);
        }
        if let Some(name) = [WAL_DIR, TERM_FILE].into_iter().find(|name| has(name)) {
            let what = format!("it is missing although there is {name}, so it is not known whose data these are");
            return Err(Damage::new(IDENTITY_FILE, what).into());
        }
        Ok(None)
    }

    fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        replace_small(disk, IDENTITY_FILE, self.encode().as_bytes())
    }

    fn read(disk: &dyn Disk) -> Result<Identity, OpenError> {
        let damaged = |what: &str| Damage::new(IDENTITY_FILE, what);
        let bytes = match read_small(disk, IDENTITY_FILE, IDENTITY_BYTES_MAX) {
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                return Err(damaged(&error.to_string()).into());
            }
            other => other?,
        };
        let text = str::from_utf8(&bytes).map_err(|_| damaged("it is not text"))?;
        // The checksum comes first, because the version counts only if it is intact.
        let body = text.rfind("checksum: ").map(|at| &text[..at]).ok_or_else(|| damaged("it has no checksum"))?;
        if text != sealed(body) {
            return Err(damaged("it fails its checksum").into());
        }
        let version = field(body, "format").ok_or_else(|| damaged("it names no format version"))?;
        let Some(format) = (DATA_FORMAT_VERSION_MIN..=DATA_FORMAT_VERSION).find(|known| shown(*known) == version)
        else {
            return Err(OpenError::Configuration(format!(
                "the data directory has format version {version}, and this program knows {DATA_FORMAT_VERSION_MIN} to \
                 {DATA_FORMAT_VERSION}; start the version of raftkv that used it last"
            )));
        };
        let identity = Identity::decode(format, body).ok_or_else(|| damaged("a line is not as raftkv writes it"))?;
        if identity.encode() != text {
            return Err(damaged("its lines are not as raftkv writes them").into());
        }
        Ok(identity)
    }

    fn check(&self, wanted: &Wanted) -> Result<(), OpenError> {
        if self.node != wanted.node {
            return Err(OpenError::Configuration(format!(
                "the data directory belongs to node {}, and this node is told to be node {}; give node {} a directory \
                 of its own, or start it as node {}",
                self.node, wanted.node, wanted.node, self.node
            )));
        }
        if self.cluster_name != wanted.cluster_name {
            return Err(OpenError::Configuration(format!(
                "the data directory belongs to cluster '{}', and this node is told to join '{}'; give it another \
                 directory, or the name '{}'",
                self.cluster_name, wanted.cluster_name, self.cluster_name
            )));
        }
        Ok(())
    }

    fn encode(&self) -> String {
        let mut body = String::from("raftkv data directory\n");
        let cluster = self.cluster.map_or("-".to_string(), |cluster| cluster.to_string());
        let lines = [
            ("format", shown(self.format)),
            ("node", self.node.to_string()),
            ("instance", self.instance.to_string()),
            ("cluster name", self.cluster_name.clone()),
            ("cluster", cluster),
        ];
        for (name, value) in lines {
            writeln!(body, "{name}: {value}").expect("a String takes everything");
        }
        sealed(&body)
    }

    fn decode(format: u32, body: &str) -> Option<Identity> {
        let hex = |name| u128::from_str_radix(field(body, name)?, 16).ok();
        Some(Identity {
            format,
            node: NodeId::new(field(body, "node")?.parse().ok()?)?,
            instance: InstanceId(hex("instance")?),
            cluster_name: field(body, "cluster name")?.to_string(),
            cluster: if field(body, "cluster")? == "-" { None } else { Some(ClusterId(hex("cluster")?)) },
        })
    }
}

/// The text after `format: `. Versions that don't know the format print it.
fn shown(format: u32) -> String {
    match format {
        DATA_FORMAT_VERSION_MIN => format.to_string(),
        _ => format!("{format} (use a raftkv whose --version shows data format {format})"),
    }
}

/// Returns the body, followed by a line with its checksum.
pub(crate) fn sealed(body: &str) -> String {
    format!("{body}checksum: {:08x}\n", crc32fast::hash(body.as_bytes()))
}

/// The value of the first line `name: value`.
pub(crate) fn field<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn check_name(name: &str) -> Result<(), OpenError> {
    if name.is_empty() || name.len() > CLUSTER_NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(OpenError::Configuration(format!(
            "the cluster name {name:?} has {} bytes; it must have 1 to {CLUSTER_NAME_BYTES_MAX}, and no control \
             characters",
            name.len()
        )));
    }
    Ok(())
}
