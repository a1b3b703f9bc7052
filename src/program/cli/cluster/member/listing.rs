//! The members of the cluster as the leader sees them, with the version that each node reports itself.

use raftkv_api::{Leader, MemberList, MemberRole, MemberStatus, Status};
use raftkv_base::profile::url_texts;
use raftkv_base::{LogIndex, NodeId};
use raftkv_client::{Client, Error};
use serde_json::{Value, json};

use crate::output::table::{aligned, or_dash};

const HEADINGS: [&str; 7] = ["ID", "NAME", "ADDRESS", "ROLE", "LAG", "VERSION", "PROBLEM"];

pub struct Listing {
    list: MemberList,
    leader: Option<Leader>,
    /// The status that each member has sent itself, in the order of the members. An error says why there is none.
    statuses: Vec<Result<Status, String>>,
}

impl Listing {
    /// Asks the leader, and then each member.
    pub fn ask(client: &mut Client) -> Result<Listing, Error> {
        let list = client.members()?;
        Ok(Listing::new(client, list))
    }

    /// Asks each member of `list` for its status, all at the same time.
    pub fn new(client: &Client, list: MemberList) -> Listing {
        let statuses = std::thread::scope(|scope| {
            let ask = |member: &MemberStatus| {
                let address = member.address.to_string();
                scope.spawn(move || client.status(&address))
            };
            let asked: Vec<_> = list.members.iter().map(|member| (member, ask(member))).collect();
            let answered = asked.into_iter().map(|(member, thread)| {
                match thread.join().expect("asking for a status does not panic") {
                    Ok(status) if status.id == member.id => Ok(status),
                    Ok(other) => Err(format!("node {} answers there", other.id)),
                    Err(error) => Err(error.why()),
                }
            });
            answered.collect()
        });
        Listing { leader: client.leader().cloned(), list, statuses }
    }

    fn rows(&self) -> impl Iterator<Item = (&MemberStatus, &Result<Status, String>)> {
        self.list.members.iter().zip(&self.statuses)
    }

    fn leads(&self, member: &MemberStatus) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.id == member.id)
    }

    /// The entries that are committed, but not on the member's disk. `None`: neither the leader nor the member tells.
    fn lag(&self, member: &MemberStatus, status: &Result<Status, String>) -> Option<u64> {
        // A leader starts each member at zero. Only a joining member is known to have begun with an empty log.
        let is_known_to_leader = member.matched > LogIndex::ZERO || member.role == MemberRole::Joining;
        let last = if is_known_to_leader { member.matched } else { status.as_ref().ok()?.last };
        Some(self.list.commit.0.saturating_sub(last.0))
    }

    fn role(&self, member: &MemberStatus) -> String {
        let role = member.role.as_str();
        match member.replaces {
            Some(replaced) => format!("{role} (replaces {replaced})"),
            None if self.leads(member) => format!("{role} (leads)"),
            None => role.to_string(),
        }
    }

    /// A table with a row for each member. It has the column of names only if any member can have one.
    pub fn text(&self) -> String {
        let mut rows = vec![HEADINGS.map(String::from)];
        rows.extend(self.rows().map(|(member, status)| {
            [
                member.id.to_string(),
                or_dash(member.profile.as_ref().map(|profile| &profile.name).filter(|name| !name.is_empty())),
                member.address.to_string(),
                self.role(member),
                or_dash(self.lag(member, status)),
                or_dash(status.as_ref().ok().map(|status| &status.version)),
                problem(member, status).unwrap_or_default(),
            ]
        }));
        let changing = if self.list.is_changing { "a change of the members is not complete yet\n" } else { "" };
        if self.list.members.iter().any(|member| member.profile.is_some()) {
            return aligned(&rows) + changing;
        }
        let without_name =
            |[id, _, address, role, lag, version, problem]: [String; 7]| [id, address, role, lag, version, problem];
        aligned(&rows.into_iter().map(without_name).collect::<Vec<_>>()) + changing
    }

    pub fn json(&self) -> Value {
        let member = |(member, status): (&MemberStatus, &Result<Status, String>)| {
            let mut object = json!({
                "id": member.id.get(),
                "address": &*member.address,
                "role": member.role.as_str(),
                "leads": self.leads(member),
                "replaces": member.replaces.map(NodeId::get),
                "lag": self.lag(member, status),
                "version": status.as_ref().ok().map(|status| &status.version),
                "problem": problem(member, status),
            });
            if let Some(profile) = &member.profile {
                object["name"] = json!(profile.name);
                object["peer_urls"] = json!(url_texts(&profile.peer_urls));
                object["client_urls"] = json!(url_texts(&profile.client_urls));
            }
            object
        };
        json!({
            "members": self.rows().map(member).collect::<Vec<_>>(),
            "leader": self.leader.as_ref().map(|leader| json!({ "id": leader.id.get(), "address": &*leader.address })),
            "changing": self.list.is_changing,
            "commit": self.list.commit.0,
        })
    }
}

/// The leader's view comes first, because the leader decides about the members.
fn problem(member: &MemberStatus, status: &Result<Status, String>) -> Option<String> {
    match status {
        _ if !member.problem.is_empty() => Some(member.problem.clone()),
        Ok(status) if status.problems.is_empty() => None,
        Ok(status) => Some(status.problems.join("; ")),
        Err(why) => Some(format!("it does not answer this command: {why}")),
    }
}

/// The role of a node that is no voter. `None`: it is one.
pub fn special_role(list: &MemberList, id: NodeId) -> Option<&'static str> {
    match list.members.iter().find(|member| member.id == id) {
        None => Some("no member"),
        Some(member) if member.role == MemberRole::Voter => None,
        Some(member) => Some(member.role.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::status::tests::status;

    fn member(id: u32, role: MemberRole, matched: u64) -> MemberStatus {
        let id = NodeId::new(id).unwrap();
        {
            let mut status = MemberStatus::new(id, format!("h:{id}").into(), role);
            status.matched = LogIndex(matched);
            status
        }
    }

    fn listing() -> Listing {
        let silent = {
            let mut status = member(2, MemberRole::Voter, 90);
            status.problem = "silent for 2.0 s".to_string();
            status
        };
        let joining = {
            let mut status = member(4, MemberRole::Joining, 0);
            status.replaces = NodeId::new(2);
            status
        };
        let members = vec![member(1, MemberRole::Voter, 101), silent, joining];
        let list = {
            let mut list = MemberList::default();
            list.members = members;
            list.is_changing = true;
            list.commit = LogIndex(100);
            list
        };
        let leader = Some(Leader { id: NodeId::new(1).unwrap(), address: "h:1".into() });
        let statuses = vec![Ok(status(1)), Err("no answer".to_string()), Err("connection refused".to_string())];
        Listing { list, leader, statuses }
    }

    #[test]
    fn the_table_shows_the_leader_the_lag_and_the_problems_of_members() {
        assert_eq!(
            listing().text(),
            "\
ID  ADDRESS  ROLE                  LAG  VERSION  PROBLEM
1   h:1      voter (leads)         0    1
2   h:2      voter                 10   -        silent for 2.0 s
4   h:4      joining (replaces 2)  100  -        it does not answer this command: connection refused
a change of the members is not complete yet
"
        );
    }

    #[test]
    fn the_lag_of_a_member_that_has_not_answered_the_leader_comes_from_its_status_or_is_unknown() {
        for role in [MemberRole::Voter, MemberRole::Learner, MemberRole::Leaving] {
            let mut listing = listing();
            listing.list.members[1] = member(2, role, 0);
            assert_eq!(listing.json()["members"][1]["lag"], Value::Null);
            listing.statuses[1] = Ok(Status { last: LogIndex(98), ..status(2) });
            assert_eq!(listing.json()["members"][1]["lag"], 2);
        }
    }

    #[test]
    fn the_json_has_the_same_facts() {
        let json = listing().json();
        let first = json!({
            "id": 1, "address": "h:1", "role": "voter", "leads": true, "replaces": null, "lag": 0, "version": "1",
            "problem": null,
        });
        assert_eq!(json["members"][0], first);
        assert_eq!((&json["members"][2]["role"], &json["members"][2]["replaces"]), (&json!("joining"), &json!(2)));
        assert_eq!((&json["leader"]["id"], &json["changing"], &json["commit"]), (&json!(1), &json!(true), &json!(100)));
    }
}
