//! The start of a node that has a name and URLs.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_base::profile::url_texts;
use raftkv_base::url::Url;
use raftkv_base::{ClusterId, LogIndex, Member, MemberProfile, Members, NodeId};
use raftkv_net::{Me, MemberQuery};
pub use raftkv_replica::MemberSettings;
use raftkv_tls::Certificates;

use super::peer_check::CheckedPeer;
use crate::node::settings::Settings;

#[derive(Clone, Debug)]
pub struct NamedMember {
    pub settings: MemberSettings,
    pub start: MemberStart,
    /// The peer URLs of the other members in the options. Only the peer check of a cluster of one uses them.
    pub other_urls: Vec<Url>,
    /// The certificates for that check.
    pub certificates: Option<Certificates>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberStart {
    /// These members, including this node, form a new cluster.
    Form(BTreeMap<NodeId, MemberProfile>),
    /// A cluster with these members has added this node, and will dial it.
    Join(BTreeMap<NodeId, MemberProfile>),
    /// The log names the members.
    Resume,
}

impl NamedMember {
    /// The members until the log names any. Only a founder has a vote, so a lost log never makes a new cluster.
    pub(super) fn bootstrap(&self, settings: &Settings, cluster: ClusterId) -> Members {
        let member = |id: NodeId, address: &str| Member { id, instance: None, address: address.into() };
        let waiting =
            Members { learners: vec![member(settings.id, &settings.advertise)], ..Members::new(cluster, Vec::new()) };
        match &self.start {
            MemberStart::Form(profiles) => {
                let voters = profiles.iter().map(|(id, profile)| member(*id, profile.address())).collect();
                Members { profiles: profiles.clone(), ..Members::new(cluster, voters) }
            }
            MemberStart::Join(profiles) => Members { profiles: profiles.clone(), ..waiting },
            MemberStart::Resume => waiting,
        }
    }

    /// A member without a vote is no cluster of its own, and checks nobody.
    pub(super) fn checked_peers(&self, me: &Me) -> Vec<CheckedPeer> {
        if !me.known.members.is_voter(me.id) {
            return Vec::new();
        }
        self.other_urls.iter().map(|url| CheckedPeer::Url(url.clone(), self.query(me))).collect()
    }

    fn query(&self, me: &Me) -> MemberQuery {
        MemberQuery { id: me.id, address: Arc::clone(&me.advertise), certificates: self.certificates.clone() }
    }

    /// A member that was stopped while it joined has only the early part of the log, with the peer URLs of that time.
    fn ask_for_profiles(&self, me: &mut Me) {
        let reports = self.query(me).ask_all(&self.other_urls).into_iter().flatten().map(|answer| answer.report);
        let newer = reports.filter(|report| report.index > me.known.index);
        let listed = newer.filter_map(|report| Some((report.index, report.members?)));
        let own_cluster = listed.filter(|(_, members)| members.cluster == me.known.members.cluster);
        if let Some((_, members)) = own_cluster.max_by_key(|(index, _)| *index) {
            me.prefer_profiles(&members.profiles);
        }
    }

    /// Replaces the address from the options by that in the log, and logs the result.
    pub(super) fn take_listed_address(&self, me: &mut Me) {
        if self.start == MemberStart::Resume && me.is_catching_up() {
            self.ask_for_profiles(me);
        }
        let urls = self.settings.peer_urls_in(&me.known.members, me.id);
        if let Some(url) = urls.first() {
            me.advertise = Arc::from(url.address.as_str());
        }
        let (name, id) = (&self.settings.profile.name, me.id);
        log::info!(
            "this member is {name} at {}; etcdctl shows its id {id} as {:x}",
            url_texts(&urls).join(","),
            id.get()
        );
        if me.known.index == LogIndex::ZERO && me.known.members.voters.len() > 1 {
            log::info!("the cluster forms once all its {} members run", me.known.members.voters.len());
        }
    }
}
