//! Warns if a purge of Debian's package etcd-server would delete the node's data.

use std::path::Path;

/// dpkg runs this script at a purge. It keeps the script until then, also after `apt remove`.
const PURGE_SCRIPT: &str = "/var/lib/dpkg/info/etcd-server.postrm";

/// The scripts of Debian 12 and 13 delete this folder without a question.
const PURGED_FOLDER: &str = "/var/lib/etcd";

pub fn warn_about_purge(data_dir: &Path) {
    // The purge deletes a link to the directory too, and the next start would then find no data.
    let mut paths = [std::path::absolute(data_dir), data_dir.canonicalize()].into_iter().flatten();
    if paths.any(|path| path.starts_with(PURGED_FOLDER))
        && std::fs::read_to_string(PURGE_SCRIPT).is_ok_and(|script| script.contains(PURGED_FOLDER))
    {
        log::warn!(
            "apt purge etcd-server would delete this node's data, because {PURGED_FOLDER} belongs to that package; first \
             follow raftkv manual etcd-operations#move-to-raftkvs-own-service"
        );
    }
}
