//! etcd's members, and the keys of its v2 API. Both follow from a file `*.snap` and the committed entries after it.
//!
//! The database has a bucket of members, too. Before etcd 3.6, that bucket can be outdated, for example after a restore.
//!
//! Only Raft's own configuration says reliably which members vote. Before 3.5.31 and 3.6.12, `member update` makes both lists call
//! a learner a voter. It still has no vote, and etcd then refuses its promotion.
//!
//! ```text
//! /0/members/ID/raftAttributes   {"peerURLs": [...], "isLearner": true}
//! /0/members/ID/attributes       {"name": "...", "clientURLs": [...]}
//! /0/removed_members/ID
//! /1/...                         the keys of the v2 API
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use crc32c::crc32c;
use prost::Message;
use raftkv_base::guard::{Guard, mutant};
use serde_json::Value;

use super::records::invalid;
use super::requests::{ConfChange, RequestEffect, V2Request};
use crate::report::EtcdMember;

const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;
/// The expiry of a key without a TTL begins with this year.
const NEVER: &str = "0001-";

#[derive(Message)]
struct SnapFile {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    content: Bytes,
}

#[derive(Message)]
struct SnapContent {
    #[prost(bytes = "bytes", tag = "1")]
    store_json: Bytes,
    #[prost(message, required, tag = "2")]
    metadata: SnapMetadata,
}

#[derive(Message)]
struct SnapMetadata {
    #[prost(message, required, tag = "1")]
    configuration: RaftConfiguration,
}

#[derive(Clone, Message)]
pub(super) struct RaftConfiguration {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
}

impl RaftConfiguration {
    /// From version 3.5 on, the database holds the configuration in this form.
    pub fn from_json(json: &[u8]) -> io::Result<RaftConfiguration> {
        let json = parse(json)?;
        let ids = |name: &str| json[name].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
        Ok(RaftConfiguration { voters: ids("voters"), learners: ids("learners") })
    }
}

impl V2Request {
    pub fn is_for_keys(&self) -> bool {
        self.path.starts_with(b"/1")
    }
}

#[derive(Clone, Default)]
pub(super) struct V2Store {
    pub members: BTreeMap<u64, EtcdMember>,
    removed: BTreeSet<u64>,
    /// The learners that etcd's list may call voters.
    updated_learners: BTreeSet<u64>,
    /// The members that Raft's stored configuration names as voters.
    known_voters: BTreeSet<u64>,
    /// The keys without a TTL that may exist.
    pub keys: BTreeSet<String>,
}

impl V2Store {
    pub fn from_snapshot(file: Bytes) -> io::Result<V2Store> {
        let SnapFile { crc, content } = SnapFile::decode(file)?;
        if crc != crc32c(&content) {
            return Err(invalid("it fails its checksum"));
        }
        V2Store::from_snapshot_content(content)
    }

    pub fn from_snapshot_content(content: Bytes) -> io::Result<V2Store> {
        let SnapContent { store_json, metadata } = SnapContent::decode(content)?;
        let json = parse(&store_json)?;
        let top = &json["Root"]["Children"];
        let mut store = V2Store::default();
        for (id, node) in children(&top["0"]["Children"]["members"]) {
            let part = |name: &str| parse(node["Children"][name]["Value"].as_str().unwrap_or("{}").as_bytes());
            let id = parse_id(id.as_bytes())?;
            store.members.insert(id, member_of(id, &part("raftAttributes")?, &part("attributes")?));
        }
        for (id, _) in children(&top["0"]["Children"]["removed_members"]) {
            store.removed.insert(parse_id(id.as_bytes())?);
        }
        store.add_keys_below(&top["1"]);
        store.take_roles_from(&metadata.configuration);
        Ok(store)
    }

    pub fn from_buckets(
        members: &BTreeMap<Vec<u8>, Vec<u8>>,
        removed: &BTreeMap<Vec<u8>, Vec<u8>>,
    ) -> io::Result<V2Store> {
        let removed = removed.keys().map(|id| parse_id(id)).collect::<io::Result<_>>()?;
        let mut store = V2Store { removed, ..V2Store::default() };
        for (id, json) in members {
            let id = parse_id(id)?;
            let json = parse(json)?;
            store.members.insert(id, member_of(id, &json, &json));
        }
        Ok(store)
    }

    /// A member that `configuration` lacks keeps its listed role: after a restore, the database has that of the old cluster.
    pub fn take_roles_from(&mut self, configuration: &RaftConfiguration) {
        if mutant(Guard::EtcdLearnerKept) {
            return;
        }
        for id in &configuration.voters {
            if let Some(member) = self.members.get_mut(id) {
                member.is_learner = false;
                self.known_voters.insert(*id);
            }
        }
        for id in &configuration.learners {
            if let Some(member) = self.members.get_mut(id).filter(|member| !member.is_learner) {
                member.is_learner = true;
                self.updated_learners.insert(*id);
            }
        }
    }

    /// Whether the database shows that etcd accepts the promotion of a `learner` whose peer URLs it has updated.
    fn allows_promotion_of(&self, learner: &EtcdMember) -> bool {
        let has_survived_update = |stored: &EtcdMember| {
            stored.is_learner && stored.peer_urls == learner.peer_urls && !self.updated_learners.contains(&learner.id)
        };
        self.known_voters.contains(&learner.id) || self.members.get(&learner.id).is_some_and(has_survived_update)
    }

    /// The parser of JSON bounds the depth.
    fn add_keys_below(&mut self, folder: &Value) {
        for (_, node) in children(folder) {
            if node["Children"].is_object() {
                self.add_keys_below(node);
            } else if node["ExpireTime"].as_str().is_none_or(|time| time.starts_with(NEVER)) {
                self.keys.insert(text(&node["Path"]));
            }
        }
    }

    /// After a restore, only the first entries of the log name the members. These members have data, although they never ran.
    pub fn add_names_of_founders(&mut self, effects: &[(u64, RequestEffect)]) -> io::Result<()> {
        for (_, effect) in effects {
            if let RequestEffect::Members(change) = effect
                && change.kind == ADD_VOTER
                && let Some(member) = self.members.get_mut(&change.member)
                && member.name.is_empty()
            {
                member.name = text(&parse(&change.member_json)?["name"]);
            }
        }
        Ok(())
    }

    /// `buckets` are the members according to the database.
    pub fn apply(&mut self, effect: &RequestEffect, buckets: &V2Store) -> io::Result<()> {
        match effect {
            RequestEffect::Members(change) => self.change_members(change, buckets)?,
            RequestEffect::Attributes(change) => {
                self.set_attributes(
                    change.member,
                    change.attributes.name.clone(),
                    change.attributes.client_urls.clone(),
                );
            }
            RequestEffect::V2Store(request) if request.is_for_keys() => self.change_keys(request),
            RequestEffect::V2Store(request) => {
                let id = request.path.strip_circumfix(b"/0/members/", b"/attributes");
                if let Some(id) = id {
                    let json = parse(&request.value)?;
                    self.set_attributes(parse_id(id)?, text(&json["name"]), texts(&json["clientURLs"]));
                }
            }
            RequestEffect::Database(_) => {}
        }
        Ok(())
    }

    fn set_attributes(&mut self, id: u64, name: String, client_urls: Vec<String>) {
        if let Some(member) = self.members.get_mut(&id) {
            member.name = name;
            member.client_urls = client_urls;
        }
    }

    /// etcd checks a change only when it applies the entry. So the log also holds refused changes.
    fn change_members(&mut self, change: &ConfChange, buckets: &V2Store) -> io::Result<()> {
        let id = change.member;
        if change.kind == REMOVE {
            if self.members.remove(&id).is_some() {
                self.removed.insert(id);
            }
            return Ok(());
        }
        let json = parse(&change.member_json)?;
        let new = EtcdMember { is_learner: change.kind == ADD_LEARNER, ..member_of(id, &json, &json) };
        let others = || self.members.values().filter(|member| member.id != id);
        let has_own_urls = others().flat_map(|member| &member.peer_urls).all(|url| !new.peer_urls.contains(url))
            || mutant(Guard::EtcdRefusedChangeIgnored);
        // A flag sets the limit of learners, so only the database tells whether etcd has taken a further one.
        let is_further_learner = new.is_learner && others().any(|member| member.is_learner);
        let is_within_limit = !is_further_learner || buckets.members.contains_key(&id) || buckets.removed.contains(&id);
        let is_promotion = json["isPromote"] == true;
        match (change.kind, self.members.get_mut(&id)) {
            (ADD_VOTER, Some(member)) if is_promotion => {
                if !self.updated_learners.contains(&id) || buckets.allows_promotion_of(member) {
                    member.is_learner = false;
                }
            }
            (ADD_VOTER | ADD_LEARNER, None)
                if !is_promotion && has_own_urls && is_within_limit && !self.removed.contains(&id) =>
            {
                self.members.insert(id, new);
            }
            (UPDATE, Some(member)) if has_own_urls => {
                member.peer_urls = new.peer_urls;
                member.is_learner &= !mutant(Guard::EtcdLearnerKept);
                if member.is_learner {
                    self.updated_learners.insert(id);
                }
            }
            (ADD_VOTER | ADD_LEARNER | UPDATE, _) => {}
            (other, _) => return Err(invalid(format!("a change of members has the unknown type {other}"))),
        }
        Ok(())
    }

    /// Conditions are not evaluated: a put counts as done, and a delete as failed.
    fn change_keys(&mut self, request: &V2Request) {
        let path = String::from_utf8_lossy(&request.path).into_owned();
        if request.method != "DELETE" {
            if request.expiration == 0 && !request.is_folder {
                self.keys.insert(path);
            }
        } else if request.previous_value.is_empty() && request.previous_index == 0 {
            self.keys.remove(&path);
            if request.is_recursive {
                let folder = path + "/";
                self.keys.retain(|key| !key.starts_with(&folder));
            }
        }
    }
}

fn member_of(id: u64, raft_attributes: &Value, attributes: &Value) -> EtcdMember {
    let mut peer_urls = texts(&raft_attributes["peerURLs"]);
    peer_urls.sort();
    EtcdMember {
        id,
        name: text(&attributes["name"]),
        peer_urls,
        client_urls: texts(&attributes["clientURLs"]),
        is_learner: raft_attributes["isLearner"] == true,
    }
}

fn parse(json: &[u8]) -> io::Result<Value> {
    serde_json::from_slice(json).map_err(|error| invalid(format!("its JSON is malformed: {error}")))
}

fn parse_id(hex: &[u8]) -> io::Result<u64> {
    u64::from_str_radix(&String::from_utf8_lossy(hex), 16).map_err(|_| invalid("the id of a member is malformed"))
}

fn children(node: &Value) -> impl Iterator<Item = (&String, &Value)> {
    node["Children"].as_object().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_string()
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_members_that_etcd_refuses_have_no_effect() {
        let mut store = V2Store::default();
        for (kind, member, json, expected) in [
            (ADD_VOTER, 1, r#"{"peerURLs":["a"]}"#, "a"),
            (ADD_VOTER, 2, r#"{"peerURLs":["a"]}"#, "a"),
            (ADD_LEARNER, 3, r#"{"peerURLs":["b"],"isLearner":true}"#, "a b?"),
            (ADD_LEARNER, 4, r#"{"peerURLs":["c"],"isLearner":true}"#, "a b?"),
            (ADD_VOTER, 4, r#"{"isPromote":true}"#, "a b?"),
            (ADD_VOTER, 3, r#"{"isPromote":true}"#, "a b"),
            (UPDATE, 3, r#"{"peerURLs":["a"]}"#, "a b"),
            (UPDATE, 3, r#"{"peerURLs":["d"]}"#, "a d"),
            (REMOVE, 1, "", "d"),
            (ADD_VOTER, 1, r#"{"peerURLs":["a"]}"#, "d"),
        ] {
            store.change_members(&ConfChange { kind, member, member_json: json.into() }, &V2Store::default()).unwrap();
            let shown = |member: &EtcdMember| member.peer_urls.concat() + if member.is_learner { "?" } else { "" };
            assert_eq!(Vec::from_iter(store.members.values().map(shown)).join(" "), expected, "{kind} {member} {json}");
        }
    }

    fn change(store: &mut V2Store, kind: i32, json: &'static str, buckets: &V2Store) {
        store.change_members(&ConfChange { kind, member: 2, member_json: json.into() }, buckets).unwrap();
    }

    fn database(listed: &str, configuration: &str) -> V2Store {
        let mut store = V2Store::from_buckets(&[(b"2".to_vec(), listed.into())].into(), &BTreeMap::new()).unwrap();
        store.take_roles_from(&RaftConfiguration::from_json(configuration.as_bytes()).unwrap());
        store
    }

    #[test]
    fn an_updated_learner_votes_only_after_a_promotion_that_etcd_has_accepted() {
        let (as_voter, as_learner) = (r#"{"peerURLs":["b"]}"#, r#"{"peerURLs":["b"],"isLearner":true}"#);
        for (listed, configuration, stays_learner) in [
            (as_voter, "{}", true),
            (as_voter, r#"{"learners":[2]}"#, true),
            (r#"{"peerURLs":["a"],"isLearner":true}"#, r#"{"learners":[2]}"#, true),
            (as_voter, r#"{"voters":[2]}"#, false),
            (as_learner, r#"{"learners":[2]}"#, false),
        ] {
            let (mut store, buckets) = (V2Store::default(), database(listed, configuration));
            change(&mut store, ADD_LEARNER, r#"{"peerURLs":["a"],"isLearner":true}"#, &buckets);
            change(&mut store, UPDATE, as_voter, &buckets);
            assert!(store.members[&2].is_learner);
            change(&mut store, ADD_VOTER, r#"{"isPromote":true}"#, &buckets);
            assert_eq!(store.members[&2].is_learner, stays_learner, "{listed} {configuration}");
        }
    }

    #[test]
    fn the_configuration_of_raft_overrules_both_lists() {
        assert!(database("{}", r#"{"learners":[2]}"#).members[&2].is_learner);
        assert!(!database(r#"{"isLearner":true}"#, r#"{"voters":[2]}"#).members[&2].is_learner);
        assert!(database(r#"{"isLearner":true}"#, r#"{"voters":[7]}"#).members[&2].is_learner);

        let store_json = r#"{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"1":{},"2":{}}}}}}}}"#.into();
        let metadata = SnapMetadata { configuration: RaftConfiguration { voters: vec![1], learners: vec![2] } };
        let store =
            V2Store::from_snapshot_content(SnapContent { store_json, metadata }.encode_to_vec().into()).unwrap();
        assert_eq!(Vec::from_iter(store.members.values().map(|member| member.is_learner)), [false, true]);
    }
}
