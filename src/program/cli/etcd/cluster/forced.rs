//! `--force-new-cluster`, by the steps of `raftkv recover`. The flag often stays in a manifest. So it does nothing in a cluster
//! of one, and stops the start while another voter runs.

use std::path::Path;
use std::time::SystemTime;

use raftkv_api::restored_revision::RevisionFloor;
use raftkv_backup::RestoreError;
use raftkv_base::url::Url;
use raftkv_base::{Member, Members, NodeId, Revision};
use raftkv_disk::{DirectoryOwner, ReplacedDirectory};
use raftkv_net::{MemberQuery, QueryError};
use raftkv_server::node::start::named_member::MemberSettings;
use raftkv_tls::Certificates;
use raftkv_workers::recovered_state::{LostEntries, RecoveredState};

use crate::data_dir::recover::{address_of, explain, half_done, make_new};
use crate::etcd::node_options::word;
use crate::input::interrupt::Interrupt;

pub fn keep_only_this_member(
    path: &Path,
    settings: &MemberSettings,
    certificates: Option<&Certificates>,
) -> Result<(), String> {
    if DirectoryOwner::is_being_replaced(path) {
        return ReplacedDirectory::open(path).map_err(explain)?.finish().map_err(|error| half_done(&error));
    }
    let DirectoryOwner::Member(old) = DirectoryOwner::read(path).map_err(explain)? else { return Ok(()) };
    let directory = ReplacedDirectory::open(path).map_err(explain)?;
    let cluster = directory.cluster(&old).map_err(explain)?;
    let cluster = cluster.ok_or("this member has not finished its first start; start it without the flag")?;
    let disk = directory.disk().map_err(explain)?;
    let survivor = RecoveredState::load(&disk, cluster, LostEntries::Refuse, &mut |_| {}).map_err(explain)?;
    let members = &survivor.about.members.1;
    if members.all().all(|member| member.id == old.node) {
        log::warn!("--force-new-cluster changes nothing in a cluster of one; remove it before you add members");
        return Ok(());
    }
    let query = MemberQuery {
        id: old.node,
        address: address_of(members, old.node).into(),
        certificates: certificates.cloned(),
    };
    check_voters_are_gone(&query, members, &urls_of_other_voters(members, old.node, settings))?;
    directory.check_movable(&old).map_err(explain)?;
    let floor = RevisionFloor { now_ms: raftkv_clock::unix_ms(SystemTime::now()), above: Revision::ZERO };
    // A signal ends the process, and the next start repeats or finishes the work.
    make_new(&directory, survivor, &old, floor, &Interrupt::default())
        .map_err(|error| format!("nothing has changed: {}", why_not_made(error)))?;
    directory.publish().map_err(|error| half_done(&error))?;
    log::warn!(
        "this member is now a new cluster, with higher revisions and without history; its old files are in {}. Remove \
         --force-new-cluster before you add members",
        directory.old_files(&old).display()
    );
    Ok(())
}

fn why_not_made(error: RestoreError) -> String {
    match error {
        RestoreError::Directory(error) => word(error),
        other => other.to_string(),
    }
}

fn urls_of_other_voters(members: &Members, own: NodeId, settings: &MemberSettings) -> Vec<Url> {
    let urls = |voter: &Member| match members.peer_urls(voter.id) {
        [] => vec![Url { scheme: settings.peer_scheme, address: voter.address.to_string() }],
        listed => listed.to_vec(),
    };
    members.voting().filter(|voter| voter.id != own).flat_map(urls).collect()
}

/// A process that does not name its cluster counts as the member with its URL.
fn check_voters_are_gone(query: &MemberQuery, members: &Members, urls: &[Url]) -> Result<(), String> {
    for (url, answer) in urls.iter().zip(query.ask_all(urls)) {
        let runs = match answer {
            Ok(answer) => answer.report.members.is_some_and(|theirs| theirs.cluster == members.cluster),
            Err(QueryError::NoReply(_)) => true,
            Err(QueryError::Unreachable(_)) => false,
        };
        if runs {
            return Err(format!(
                "nothing has changed, because the member at {url} still runs; start without the flag, or stop all other members"
            ));
        }
    }
    Ok(())
}
