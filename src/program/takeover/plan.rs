//! Describes the new cluster. This file is pure, so all members get the same plan from the same reports.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Context, SHA256};
use prost::Message;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::CLUSTER_MEMBERS_MAX;
use raftkv_base::profile::parse_urls;
use raftkv_base::{ClusterId, InstanceId, Joining, Member, MemberProfile, Members, NodeId};

use crate::decision::choose_source;
use crate::refusal::PlanRefusal;
use crate::report::{EtcdMember, MemberReport};

pub(crate) struct ClusterPlan<'a> {
    /// The member whose database all nodes get.
    pub source: &'a MemberReport,
    pub members: Members,
    /// The node id for each of etcd's member ids.
    pub node_ids: BTreeMap<u64, NodeId>,
}

impl<'a> ClusterPlan<'a> {
    /// `reports` come from all started members, and agree about the members.
    pub fn from_reports(mut reports: Vec<&'a MemberReport>) -> Result<ClusterPlan<'a>, PlanRefusal> {
        reports.sort_by_key(|report| report.member);
        let source = choose_source(&reports)?;
        let node_ids = node_ids(&source.members);
        let mut members = Members::new(cluster_id(&reports), Vec::new());
        let mut ordered = Vec::from_iter(&source.members);
        ordered.sort_by_key(|old| node_ids[&old.id]);
        for old in ordered {
            let id = node_ids[&old.id];
            let profile = profile_of(old)?;
            let report = reports.iter().find(|report| report.member == old.id);
            let instance = report.map(|report| InstanceId(report.instance.get()));
            let member = Member { id, instance, address: profile.address().into() };
            members.profiles.insert(id, profile);
            if votes_at_once(old) {
                members.voters.push(member);
                continue;
            }
            members.learners.push(member);
            if !old.is_learner {
                members.joining.push(Joining { id, replaces: None });
            }
        }
        Ok(ClusterPlan { source, members, node_ids })
    }
}

/// Checks that the sender of `report` and its members can be part of a plan.
pub(crate) fn check_members(report: &MemberReport) -> Result<(), PlanRefusal> {
    if !report.sender().is_some_and(EtcdMember::has_started) && !mutant(Guard::TakeoverByMembersOnly) {
        return Err(PlanRefusal::NoMember { member: report.member });
    }
    check_limits(&report.members)
}

/// Checks that a cluster of raftkv can have these members.
pub(crate) fn check_limits(members: &[EtcdMember]) -> Result<(), PlanRefusal> {
    let voters = members.iter().filter(|member| votes_at_once(member)).count();
    let others = members.len() - voters;
    if !(1..=CLUSTER_MEMBERS_MAX).contains(&voters) || others > CLUSTER_MEMBERS_MAX {
        return Err(PlanRefusal::MemberCount { voters, others });
    }
    members.iter().try_for_each(|member| profile_of(member).map(|_| ()))
}

fn votes_at_once(member: &EtcdMember) -> bool {
    member.has_started() && !member.is_learner
}

fn profile_of(member: &EtcdMember) -> Result<MemberProfile, PlanRefusal> {
    let unsuitable = |why| PlanRefusal::UnsuitableMember { member: member.to_string(), why };
    let profile = MemberProfile {
        name: member.name.clone(),
        peer_urls: parse_urls(&member.peer_urls).map_err(unsuitable)?,
        // The member publishes them again at its start.
        client_urls: parse_urls(&member.client_urls).unwrap_or_default(),
    };
    profile.check().map_err(unsuitable)?;
    Ok(profile)
}

/// A node id is the upper half of etcd's id, so that operators recognize it. After a collision, it is the next free number.
fn node_ids(members: &[EtcdMember]) -> BTreeMap<u64, NodeId> {
    let mut ids = BTreeMap::new();
    for member in members {
        let mut candidates = ((member.id >> 32) as u32..=u32::MAX).chain(1..).filter_map(NodeId::new);
        let free = candidates.find(|id| ids.values().all(|taken| taken != id));
        ids.insert(member.id, free.expect("a cluster has a few members"));
    }
    ids
}

/// The instance ids in the reports make the result random.
fn cluster_id(reports: &[&MemberReport]) -> ClusterId {
    let mut hash = Context::new(&SHA256);
    for report in reports.iter().filter(|_| !mutant(Guard::TakeoverPlanNamesReports)) {
        hash.update(&report.encode_length_delimited_to_vec());
    }
    ClusterId(u128::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("a SHA-256 has 32 bytes")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::WideId;

    fn member(id: u64) -> EtcdMember {
        EtcdMember { id, name: "m".into(), peer_urls: vec![format!("http://host{id}:2380")], ..EtcdMember::default() }
    }

    #[test]
    fn node_ids_are_distinct_and_never_0() {
        let ids = node_ids(&[5, 7 << 32, u64::MAX - 1, u64::MAX].map(member));
        assert_eq!(Vec::from_iter(ids.values().map(|id| id.get())), [1, 7, u32::MAX, 2]);
    }

    #[test]
    fn the_cluster_id_depends_on_each_report_and_not_on_their_order() {
        let [one, two] = [1, 2].map(|id| MemberReport {
            member: id,
            members: vec![member(1), member(2)],
            ..MemberReport::default()
        });
        let id = |first, second| ClusterPlan::from_reports(vec![first, second]).unwrap().members.cluster;
        let other_directory = MemberReport { instance: WideId::new(9), ..two.clone() };
        let mut longer_log = two.clone();
        longer_log.log.committed += 1;
        assert_eq!(id(&one, &two), id(&two, &one));
        assert_ne!(id(&one, &two), id(&one, &other_directory));
        assert_ne!(id(&one, &two), id(&one, &longer_log));
    }

    #[test]
    fn a_removed_member_and_too_many_voters_are_refused() {
        let check = |id, count| {
            check_members(&MemberReport {
                member: id,
                members: (1..=count).map(member).collect(),
                ..MemberReport::default()
            })
        };
        assert_eq!(check(1, 7), Ok(()));
        assert!(check(1, 8).is_err());
        assert!(check(4, 3).is_err());
    }
}
