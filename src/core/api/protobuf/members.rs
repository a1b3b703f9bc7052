//! The members of the cluster, and changes of them.

use bytes::Bytes;
use raftkv_base::profile::{parse_urls, url_texts};
use raftkv_base::{InstanceId, LogIndex, MemberProfile, NodeId};

use super::convert::{node_id, result_to_response};
use super::frame::BadFrame;
use super::generated::change_members::Kind;
use super::generated::{self as proto};
use crate::{
    ChangeRefusal, Error, MemberChange, MemberList, MemberRole, MemberStatus, Outcome, RefusedChange, ReplyResult,
    Request,
};

pub fn refusal_to_proto(RefusedChange { error, reason }: &RefusedChange) -> proto::ClientResponse {
    let change_refusal = Some(reason.map_or(0, |reason| reason as u32));
    proto::ClientResponse { change_refusal, ..result_to_response(&Err(error.clone())) }
}

/// Without the field `change_refusal`, the answer is the plain `error`.
pub fn refusal_from_proto(error: Error, change_refusal: Option<u32>) -> ReplyResult {
    let Some(number) = change_refusal.filter(|_| ChangeRefusal::refines(error.code)) else { return Err(error) };
    Ok(Outcome::ChangeRefused(Box::new(RefusedChange { error, reason: ChangeRefusal::from_number(number) })))
}

pub fn request_from_proto(asked: proto::ChangeMembers) -> Option<Request> {
    let proto::ChangeMembers { force, wants_reason, .. } = asked;
    let change = change_from_proto(asked)?;
    Some(if wants_reason {
        Request::ChangeMembersWithReason { change, force }
    } else {
        Request::ChangeMembers { change, force }
    })
}

pub fn change_to_proto(change: &MemberChange, force: bool) -> proto::ChangeMembers {
    let asked = |kind: Kind, id: &NodeId| proto::ChangeMembers {
        kind: kind.into(),
        id: id.get(),
        force,
        ..proto::ChangeMembers::default()
    };
    match change {
        MemberChange::Add { id, address } => {
            proto::ChangeMembers { address: address.to_string(), ..asked(Kind::Add, id) }
        }
        MemberChange::Join { id, address, instance } => {
            let instance = Bytes::copy_from_slice(&instance.0.to_be_bytes());
            proto::ChangeMembers { address: address.to_string(), instance, ..asked(Kind::Add, id) }
        }
        MemberChange::Remove { id } => asked(Kind::Remove, id),
        MemberChange::Replace { old, new, address } => {
            let address = address.as_ref().map_or_else(String::new, |address| address.to_string());
            proto::ChangeMembers { new_id: new.get(), address, ..asked(Kind::Replace, old) }
        }
        MemberChange::Promote { id } => asked(Kind::Promote, id),
        MemberChange::Demote { id } => asked(Kind::Demote, id),
        MemberChange::Move { id, address } => {
            proto::ChangeMembers { address: address.to_string(), ..asked(Kind::Move, id) }
        }
        MemberChange::AddByUrls { id, peer_urls, stays_learner } => proto::ChangeMembers {
            peer_urls: url_texts(peer_urls),
            stays_learner: *stays_learner,
            ..asked(Kind::AddByUrls, id)
        },
        MemberChange::SetPeerUrls { id, peer_urls } => {
            proto::ChangeMembers { peer_urls: url_texts(peer_urls), ..asked(Kind::SetPeerUrls, id) }
        }
    }
}

/// `None`: this version does not know the change.
fn change_from_proto(asked: proto::ChangeMembers) -> Option<MemberChange> {
    let (id, address) = (NodeId::new(asked.id)?, asked.address);
    Some(match Kind::try_from(asked.kind).ok()? {
        Kind::Unspecified => return None,
        Kind::Add if asked.instance.is_empty() => MemberChange::Add { id, address: address.into() },
        Kind::Add => {
            let instance = InstanceId(u128::from_be_bytes(asked.instance[..].try_into().ok()?));
            MemberChange::Join { id, address: address.into(), instance }
        }
        Kind::Remove => MemberChange::Remove { id },
        Kind::Replace => {
            let address = (!address.is_empty()).then(|| address.into());
            MemberChange::Replace { old: id, new: NodeId::new(asked.new_id)?, address }
        }
        Kind::Promote => MemberChange::Promote { id },
        Kind::Demote => MemberChange::Demote { id },
        Kind::Move => MemberChange::Move { id, address: address.into() },
        Kind::AddByUrls => {
            let peer_urls = parse_urls(&asked.peer_urls).ok()?.into();
            MemberChange::AddByUrls { id, peer_urls, stays_learner: asked.stays_learner }
        }
        Kind::SetPeerUrls => MemberChange::SetPeerUrls { id, peer_urls: parse_urls(&asked.peer_urls).ok()?.into() },
    })
}

pub fn profile_to_proto(profile: &MemberProfile) -> proto::MemberProfile {
    let MemberProfile { name, peer_urls, client_urls } = profile;
    proto::MemberProfile { name: name.clone(), peer_urls: url_texts(peer_urls), client_urls: url_texts(client_urls) }
}

pub fn profile_from_proto(profile: proto::MemberProfile) -> Result<MemberProfile, BadFrame> {
    let profile = MemberProfile {
        name: profile.name,
        peer_urls: parse_urls(&profile.peer_urls).map_err(BadFrame::new)?,
        client_urls: parse_urls(&profile.client_urls).map_err(BadFrame::new)?,
    };
    profile.check().map_err(BadFrame::new)?;
    Ok(profile)
}

pub fn list_to_proto(list: &MemberList) -> proto::MemberList {
    let member = |member: &MemberStatus| proto::MemberStatus {
        id: member.id.get(),
        address: member.address.to_string(),
        role: match member.role {
            MemberRole::Voter => proto::MemberRole::Voter,
            MemberRole::Learner => proto::MemberRole::Learner,
            MemberRole::Joining => proto::MemberRole::Joining,
            MemberRole::Leaving => proto::MemberRole::Leaving,
        }
        .into(),
        replaces: member.replaces.map_or(0, NodeId::get),
        matched: member.matched.0,
        problem: member.problem.clone(),
        problem_code: member.problem_code.clone(),
        waits_to_stop: member.waits_to_stop,
        profile: member.profile.as_ref().map(profile_to_proto),
    };
    let members = list.members.iter().map(member).collect();
    proto::MemberList { members, is_changing: list.is_changing, commit: list.commit.0 }
}

pub fn list_from_proto(list: proto::MemberList) -> Result<MemberList, BadFrame> {
    let member = |member: proto::MemberStatus| {
        let role = match proto::MemberRole::try_from(member.role) {
            Ok(proto::MemberRole::Voter) => MemberRole::Voter,
            Ok(proto::MemberRole::Joining) => MemberRole::Joining,
            Ok(proto::MemberRole::Leaving) => MemberRole::Leaving,
            // Of all roles, a later version most probably adds another one without a vote.
            Ok(proto::MemberRole::Learner | proto::MemberRole::Unspecified) | Err(_) => MemberRole::Learner,
        };
        Ok(MemberStatus {
            id: node_id("a member's id", member.id)?,
            address: member.address.into(),
            role,
            replaces: NodeId::new(member.replaces),
            matched: LogIndex(member.matched),
            problem: member.problem,
            problem_code: member.problem_code,
            waits_to_stop: member.waits_to_stop,
            profile: member.profile.map(profile_from_proto).transpose()?,
        })
    };
    let members = list.members.into_iter().map(member).collect::<Result<_, BadFrame>>()?;
    Ok(MemberList { members, is_changing: list.is_changing, commit: LogIndex(list.commit) })
}
