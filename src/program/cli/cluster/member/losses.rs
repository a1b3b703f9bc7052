//! Finds the settings that a change of the members has dropped, although its command does not name them.

use raftkv_api::{MemberChange, MemberList, MemberRole, MemberStatus};
use raftkv_base::NodeId;
use raftkv_base::profile::url_texts;

/// The warning about `change`, which has turned the members `before` into those `after`.
pub fn warning(change: &MemberChange, before: &MemberList, after: &MemberList) -> Option<String> {
    match *change {
        MemberChange::Add { id, .. } | MemberChange::Demote { id } | MemberChange::Replace { new: id, .. } => {
            lost_replacement(id, before, after)
        }
        MemberChange::Move { id, .. } => lost_urls(find(before, id)?, find(after, id)?),
        _ => None,
    }
}

fn find(list: &MemberList, id: NodeId) -> Option<&MemberStatus> {
    list.members.iter().find(|member| member.id == id)
}

fn lost_replacement(id: NodeId, before: &MemberList, after: &MemberList) -> Option<String> {
    let old = find(before, id)?.replaces?;
    let is_lost = find(after, id)?.replaces != Some(old) && find(after, old)?.role == MemberRole::Voter;
    is_lost.then(|| {
        format!(
            "warning: node {id} no longer replaces node {old}, which stays a voter; to replace it after all, run raftkv \
             member replace {old} {id}"
        )
    })
}

fn lost_urls(before: &MemberStatus, after: &MemberStatus) -> Option<String> {
    let (old, new) = (&before.profile.as_ref()?.peer_urls, &after.profile.as_ref()?.peer_urls);
    (new.len() < old.len()).then(|| {
        format!(
            "warning: the new address replaces all peer URLs of node {}, which were {}; etcdctl member update sets several",
            before.id,
            url_texts(old).join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use raftkv_base::profile::MemberProfile;

    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// The voter 2, and node 4 as `adjust` leaves it.
    fn members(adjust: impl FnOnce(&mut MemberStatus)) -> MemberList {
        let mut four = MemberStatus::new(node(4), "four:1".into(), MemberRole::Joining);
        adjust(&mut four);
        let mut list = MemberList::default();
        list.members = vec![MemberStatus::new(node(2), "two:1".into(), MemberRole::Voter), four];
        list
    }

    #[test]
    fn a_cancelled_replacement_is_named_and_a_completed_one_is_not() {
        let add = MemberChange::Add { id: node(4), address: "four:1".into() };
        let (replacing, mut plain) = (members(|four| four.replaces = Some(node(2))), members(|_| {}));
        assert!(warning(&add, &replacing, &plain).unwrap().ends_with("raftkv member replace 2 4"));
        assert_eq!(warning(&add, &replacing, &replacing), None);
        plain.members.remove(0);
        assert_eq!(warning(&add, &replacing, &plain), None);
    }

    #[test]
    fn a_move_names_the_peer_urls_only_if_there_were_several() {
        let with = |urls: &[&str]| {
            let peer_urls = urls.iter().map(|url| url.parse().unwrap()).collect();
            members(|four| four.profile = Some(MemberProfile { peer_urls, ..MemberProfile::default() }))
        };
        let (change, moved) = (MemberChange::Move { id: node(4), address: "c:1".into() }, with(&["http://c:1"]));
        assert!(warning(&change, &with(&["http://a:1", "http://b:1"]), &moved).unwrap().contains("http://b:1"));
        assert_eq!(warning(&change, &with(&["http://a:1"]), &moved), None);
    }
}
