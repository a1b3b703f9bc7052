//! This member's id, and the other members.
//!
//! | the directory has | `--initial-cluster-state` | the id comes from |
//! |---|---|---|
//! | log entries | any | the directory |
//! | none | `new` | a hash of the peer URLs and the token |
//! | none | `existing` | the member with these peer URLs in the running cluster |
//!
//! A member that has lost its data is refused, as in etcd. With `RAFTKV_NODE_AUTO_REJOIN`, it takes its old id instead, in both states.
//!
//! | file | content |
//! |---|---|
//! | `initial` | reads and checks `--initial-cluster` |
//! | `running` | asks a running cluster about a member without data |
//! | `forced` | `--force-new-cluster` |

mod forced;
mod initial;
mod running;

use std::time::Duration;

use initial::InitialCluster;
use raftkv_base::url::Scheme;
use raftkv_base::{LogIndex, MemberProfile, NodeId};
use raftkv_disk::{DirectoryOwner, Wanted};
use raftkv_interthread::events::KnownMembers;
use raftkv_interthread::status::NodeCondition;
use raftkv_net::{LocalAccess, MemberQuery};
use raftkv_server::node::start::named_member::{MemberSettings, MemberStart, NamedMember};
use raftkv_server::node::{Node, Settings};
use raftkv_tls::Certificates;
use running::{EmptyDirectory, RunningCluster};

use super::Setup;
use super::flags::Flags;
use super::node_options::word;
use super::tls::EtcdTls;

const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(500);

fn own_profile(flags: &Flags) -> MemberProfile {
    MemberProfile {
        name: flags.text("name").to_string(),
        peer_urls: flags.urls("initial-advertise-peer-urls"),
        client_urls: flags.urls("advertise-client-urls"),
    }
}

/// Checks the flags that count with any data directory.
pub fn check(flags: &Flags) -> Result<(), String> {
    if flags.text("name").is_empty() {
        return Err("--name is empty, and only a member that has never started has no name".to_string());
    }
    own_profile(flags).check()
}

fn member_settings(flags: &Flags) -> MemberSettings {
    let mut profile = own_profile(flags);
    if !flags.is_given("initial-advertise-peer-urls") {
        profile.peer_urls.clear();
    }
    MemberSettings {
        profile,
        peer_scheme: flags.urls("listen-peer-urls").first().map_or(Scheme::Http, |url| url.scheme),
        learners_max: usize::try_from(flags.number("max-learners")).unwrap_or(0),
        protects_quorum: flags.is_on("strict-reconfig-check"),
    }
}

pub fn apply(flags: &Flags, tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    let Setup { settings, more, .. } = setup;
    let certificates = tls.peers.as_ref().map(|tls| tls.certificates.clone());
    let member = member_settings(flags);
    if flags.is_on("force-new-cluster") {
        forced::keep_only_this_member(&settings.data_dir, &member, certificates.as_ref())
            .map_err(|why| format!("--force-new-cluster: {why}; see also raftkv recover --help"))?;
    }
    settings.advertise = own_profile(flags).address().to_string();
    let may_rejoin = more.auto_rejoin;
    let start = match DirectoryOwner::read(&settings.data_dir).map_err(word)? {
        DirectoryOwner::Member(identity) => {
            settings.id = identity.node;
            settings.cluster_name = identity.cluster_name;
            MemberStart::Resume
        }
        DirectoryOwner::Provisional(identity) => first_start(
            flags,
            EmptyDirectory { instance: Some(identity.instance), may_rejoin },
            certificates.clone(),
            settings,
        )?,
        DirectoryOwner::Nobody => {
            first_start(flags, EmptyDirectory { instance: None, may_rejoin }, certificates.clone(), settings)?
        }
    };
    // With data, even a faulty value stops no start.
    let other_urls = InitialCluster::parse(flags).map(|initial| initial.other_urls()).unwrap_or_default();
    more.named_member = Some(NamedMember { settings: member, start, other_urls, certificates });
    Ok(())
}

/// Chooses the id of a member without data.
fn first_start(
    flags: &Flags,
    directory: EmptyDirectory,
    certificates: Option<Certificates>,
    settings: &mut Settings,
) -> Result<MemberStart, String> {
    let initial = InitialCluster::parse(flags)?;
    let query =
        MemberQuery { id: initial.own_id(), address: initial.own_urls()[0].address.as_str().into(), certificates };
    let start = if flags.text("initial-cluster-state") == "existing" {
        let (id, running) = running::find_added_member(&query, &initial, directory)?;
        join(id, running, settings)
    } else {
        let founders = initial.founders(&own_profile(flags))?;
        let running = RunningCluster::ask(&query, &initial.other_urls()).ok();
        let former_id = running.as_ref().map_or(Ok(None), |running| running.check_founder(&initial, directory))?;
        match former_id.zip(running) {
            Some((id, running)) => join(id, running, settings),
            None => {
                settings.id = initial.own_id();
                MemberStart::Form(founders)
            }
        }
    };
    let wanted = Wanted { node: settings.id, cluster_name: settings.cluster_name.clone() };
    DirectoryOwner::reassign(&settings.data_dir, &wanted).map_err(word)?;
    Ok(start)
}

fn join(id: NodeId, running: RunningCluster, settings: &mut Settings) -> MemberStart {
    settings.id = id;
    settings.cluster_name = running.name;
    MemberStart::Join(running.members.profiles.clone())
}

/// Whether the list of members has this member's name and client URLs.
pub fn is_published(flags: &Flags, access: &LocalAccess) -> bool {
    let roster = access.roster.get();
    let KnownMembers { members, index, committed } = &roster.known;
    let Some(own) = access.roster.own().and_then(|id| members.get(id)) else { return false };
    let is_shown = members.profiles.get(&own.id).is_some_and(|listed| listed.shows(&own_profile(flags)));
    is_shown && *index > LogIndex::ZERO && index == committed
}

/// Starts the thread `removal`, which stops the node like a signal does. So the node first answers its open calls.
pub fn stop_when_removed(node: &Node) -> Result<(), String> {
    let (shared, stopper) = (node.access.shared.clone(), node.stopper());
    let watch = move || {
        while !shared.status.conditions.has(NodeCondition::RemovalConfirmed) {
            std::thread::sleep(REMOVAL_POLL_INTERVAL);
        }
        // Tools wait for the first half of this line.
        log::warn!(
            "the member has been permanently removed from the cluster; to add it again, empty its data directory"
        );
        stopper.stop();
    };
    let thread = std::thread::Builder::new().name("removal".into()).spawn(watch);
    thread.map(drop).map_err(|error| format!("a thread can't be started: {error}"))
}
