//! The members of a cluster, as a log entry stores them.
//!
//! ```text
//! data of a Members entry, big-endian:
//!   u8 version | u128 cluster id | set voters | set outgoing | set learners
//!              | joining, from version 2 | moved, from version 3 | retired, from version 4 | profiles, in version 5
//!   set:     u16 count, then count members ordered by id
//!   member:  u32 node id | u8 known (0 or 1) | u128 instance id | u16 length | address (UTF-8)
//!   joining: u16 count, then count times: u32 node id | u32 id of the replaced voter, or 0
//!   moved:   u16 count, then count times: u32 node id | u64 index of an entry | u16 length | address (UTF-8)
//!   retired: u16 count, then count times: u32 node id
//!   profiles: u16 count, then count times: u32 node id | u16 length | name (UTF-8) | urls for peers | urls for clients
//!   urls:    u16 count, then count times: u16 length | URL (UTF-8)
//! ```
//!
//! Each entry has the lowest version that suffices. Nodes before feature level 5 can read version 1.
//!
//! This codec is written by hand, because consensus reads the entry and may import nothing above this layer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::url::Url;
use super::{ClusterId, InstanceId, LogIndex, MemberProfile, NodeId, is_same_address};

const VERSION: u8 = 1;
const VERSION_WITH_JOINING: u8 = 2;
const VERSION_WITH_MOVED: u8 = 3;
const VERSION_WITH_RETIRED: u8 = 4;
const VERSION_WITH_PROFILES: u8 = 5;

const ENDS_EARLY: &str = "the membership entry ends early";

/// A member: its address, and the data directory with which it started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    /// The data directory whose acknowledgements and votes count. `None` until the cluster has formed.
    pub instance: Option<InstanceId>,
    /// `HOST:PORT`, as given by the operator. It is resolved again for each connection.
    pub address: Arc<str>,
}

/// A configuration (Raft dissertation, section 4.3). While `outgoing` is not empty, the cluster is in joint consensus: a
/// quorum needs a majority of both sets. Learners receive the log but count in no quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    pub cluster: ClusterId,
    pub voters: Vec<Member>,
    pub outgoing: Vec<Member>,
    pub learners: Vec<Member>,
    /// The learners that become voters as soon as they keep up.
    pub joining: Vec<Joining>,
    /// The members whose address has changed.
    pub moved: Vec<Moved>,
    /// The ids of the members that were removed under TLS, oldest first. Their certificates may be valid still, so no node
    /// gets such an id again.
    pub retired: Vec<NodeId>,
    /// The names and URLs of the members that have them. The address of such a member is that of its profile.
    pub profiles: BTreeMap<NodeId, MemberProfile>,
}

/// A member whose address has changed. Its directory may have been copied to the new address, and then the old one lacks
/// what the member has acknowledged since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    pub id: NodeId,
    /// The address before.
    pub from: Arc<str>,
    /// The last Members entry with the old address.
    pub after: LogIndex,
}

/// A learner that becomes a voter as soon as it keeps up with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Joining {
    pub id: NodeId,
    /// The voter that leaves the cluster in the same change.
    pub replaces: Option<NodeId>,
}

impl Members {
    /// A cluster that has only voters.
    pub fn new(cluster: ClusterId, voters: Vec<Member>) -> Members {
        let (outgoing, learners, joining, moved, retired, profiles) = Default::default();
        Members { cluster, voters, outgoing, learners, joining, moved, retired, profiles }
    }

    /// Whether a change of the voters is in progress, which needs majorities of the old and the new ones.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether this joint change is the rejoin of `id`: the voter has another data directory than among the outgoing voters.
    pub fn is_rejoining(&self, id: NodeId) -> bool {
        let directory_in = |set: &[Member]| set.iter().find(|member| member.id == id).map(|member| member.instance);
        directory_in(&self.outgoing).zip(directory_in(&self.voters)).is_some_and(|(old, new)| old != new)
    }

    /// The members that count in a majority.
    pub fn voting(&self) -> impl Iterator<Item = &Member> {
        self.voters.iter().chain(&self.outgoing)
    }

    /// Whether `id` has a vote.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voting().any(|member| member.id == id)
    }

    /// The members of all three sets.
    pub fn all(&self) -> impl Iterator<Item = &Member> {
        [&self.voters, &self.outgoing, &self.learners].into_iter().flatten()
    }

    /// During a rejoin, the result has the new directory.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.all().find(|member| member.id == id)
    }

    /// Takes the missing profiles of outgoing members from `before`, because the links to these members still need their URLs.
    pub fn keep_profiles_of_outgoing(&mut self, before: &Members) {
        for (id, profile) in self.outgoing.iter().filter_map(|member| before.profiles.get_key_value(&member.id)) {
            self.profiles.entry(*id).or_insert_with(|| profile.clone());
        }
    }

    /// The members at the end of a joint change.
    #[must_use]
    pub fn without_outgoing(&self) -> Members {
        let mut last = Members { outgoing: Vec::new(), ..self.clone() };
        last.profiles.retain(|id, _| self.voters.iter().chain(&self.learners).any(|member| member.id == *id));
        last
    }

    /// Empty for a node without a profile.
    pub fn peer_urls(&self, id: NodeId) -> &[Url] {
        self.profiles.get(&id).map_or(&[], |profile| &profile.peer_urls)
    }

    /// Whether `address` is that of `member`, or of one of its peer URLs.
    pub fn lists_at(&self, member: &Member, address: &str) -> bool {
        is_same_address(&member.address, address)
            || self.profiles.get(&member.id).is_some_and(|profile| profile.has_address(address))
    }

    /// Whether etcd's clients see a learner. They take a member that they have added as a voter for one at once.
    pub fn is_listed_as_learner(&self, id: NodeId) -> bool {
        let is_added_as_voter = self.profiles.contains_key(&id) && self.joining.iter().any(|joining| joining.id == id);
        !self.is_voter(id) && !is_added_as_voter
    }

    /// Whether the data of a Members entry have profiles.
    pub fn has_profiles(data: &[u8]) -> bool {
        data.first() == Some(&VERSION_WITH_PROFILES)
    }

    fn version(&self) -> u8 {
        match (self.joining.is_empty(), self.moved.is_empty()) {
            _ if !self.profiles.is_empty() => VERSION_WITH_PROFILES,
            _ if !self.retired.is_empty() => VERSION_WITH_RETIRED,
            (true, true) => VERSION,
            (false, true) => VERSION_WITH_JOINING,
            (_, false) => VERSION_WITH_MOVED,
        }
    }

    pub fn encode(&self) -> Bytes {
        let (mut out, version) = (Vec::new(), self.version());
        let count = |length| u16::try_from(length).expect("a cluster has a few members");
        out.put_u8(version);
        out.put_u128(self.cluster.0);
        for set in [&self.voters, &self.outgoing, &self.learners] {
            out.put_u16(count(set.len()));
            for member in set {
                out.put_u32(member.id.get());
                out.put_u8(u8::from(member.instance.is_some()));
                out.put_u128(member.instance.map_or(0, |instance| instance.0));
                put_text(&mut out, &member.address);
            }
        }
        if version >= VERSION_WITH_JOINING {
            out.put_u16(count(self.joining.len()));
            for joining in &self.joining {
                out.put_u32(joining.id.get());
                out.put_u32(joining.replaces.map_or(0, NodeId::get));
            }
        }
        if version >= VERSION_WITH_MOVED {
            out.put_u16(count(self.moved.len()));
            for moved in &self.moved {
                out.put_u32(moved.id.get());
                out.put_u64(moved.after.0);
                put_text(&mut out, &moved.from);
            }
        }
        if version >= VERSION_WITH_RETIRED {
            out.put_u16(count(self.retired.len()));
            self.retired.iter().for_each(|id| out.put_u32(id.get()));
        }
        if version >= VERSION_WITH_PROFILES {
            out.put_u16(count(self.profiles.len()));
            for (id, profile) in &self.profiles {
                out.put_u32(id.get());
                put_profile(&mut out, profile);
            }
        }
        out.into()
    }

    /// The reverse of [`Members::encode`]. An error says what is wrong with the bytes.
    pub fn decode(mut data: &[u8]) -> Result<Members, String> {
        let short = |_| ENDS_EARLY.to_string();
        let version = data.try_get_u8().map_err(short)?;
        if !(VERSION..=VERSION_WITH_PROFILES).contains(&version) {
            return Err(format!(
                "the membership entry has version {version}, and this program knows only versions up to \
                 {VERSION_WITH_PROFILES}"
            ));
        }
        let cluster = ClusterId(data.try_get_u128().map_err(short)?);
        let mut sets = [Vec::new(), Vec::new(), Vec::new()];
        for set in &mut sets {
            for _ in 0..data.try_get_u16().map_err(short)? {
                let id = node_id(data.try_get_u32().map_err(short)?)?;
                let known = data.try_get_u8().map_err(short)?;
                let instance = InstanceId(data.try_get_u128().map_err(short)?);
                let address = take_text(&mut data)?;
                set.push(Member { id, instance: (known == 1).then_some(instance), address });
            }
        }
        let mut joining = Vec::new();
        if version >= VERSION_WITH_JOINING {
            for _ in 0..data.try_get_u16().map_err(short)? {
                let id = node_id(data.try_get_u32().map_err(short)?)?;
                joining.push(Joining { id, replaces: NodeId::new(data.try_get_u32().map_err(short)?) });
            }
        }
        let mut moved = Vec::new();
        if version >= VERSION_WITH_MOVED {
            for _ in 0..data.try_get_u16().map_err(short)? {
                let id = node_id(data.try_get_u32().map_err(short)?)?;
                let after = LogIndex(data.try_get_u64().map_err(short)?);
                moved.push(Moved { id, from: take_text(&mut data)?, after });
            }
        }
        let mut retired = Vec::new();
        if version >= VERSION_WITH_RETIRED {
            for _ in 0..data.try_get_u16().map_err(short)? {
                retired.push(node_id(data.try_get_u32().map_err(short)?)?);
            }
        }
        let profiles = if version >= VERSION_WITH_PROFILES { take_profiles(&mut data)? } else { BTreeMap::new() };
        if !data.is_empty() {
            return Err(format!("the membership entry has {} bytes too many", data.len()));
        }
        let [voters, outgoing, learners] = sets;
        Ok(Members { cluster, voters, outgoing, learners, joining, moved, retired, profiles })
    }
}

fn put_profile(out: &mut Vec<u8>, profile: &MemberProfile) {
    put_text(out, &profile.name);
    for urls in [&profile.peer_urls, &profile.client_urls] {
        out.put_u16(u16::try_from(urls.len()).expect("profiles are checked when they arrive"));
        urls.iter().for_each(|url| put_text(out, &url.to_string()));
    }
}

fn take_profiles(data: &mut &[u8]) -> Result<BTreeMap<NodeId, MemberProfile>, String> {
    let mut profiles = BTreeMap::new();
    for _ in 0..data.try_get_u16().map_err(|_| ENDS_EARLY)? {
        let id = node_id(data.try_get_u32().map_err(|_| ENDS_EARLY)?)?;
        let name = take_text(data)?.to_string();
        profiles.insert(id, MemberProfile { name, peer_urls: take_urls(data)?, client_urls: take_urls(data)? });
    }
    Ok(profiles)
}

fn take_urls(data: &mut &[u8]) -> Result<Vec<Url>, String> {
    let count = data.try_get_u16().map_err(|_| ENDS_EARLY)?;
    (0..count).map(|_| take_text(data)?.parse()).collect()
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16(u16::try_from(text.len()).expect("addresses and names are checked when they are parsed"));
    out.put_slice(text.as_bytes());
}

fn take_text(data: &mut &[u8]) -> Result<Arc<str>, String> {
    let length = usize::from(data.try_get_u16().map_err(|_| ENDS_EARLY)?);
    let text = data.split_off(..length).ok_or(ENDS_EARLY)?;
    let text = str::from_utf8(text).map_err(|_| "the membership entry has an address or a name that is not UTF-8")?;
    Ok(text.into())
}

fn node_id(id: u32) -> Result<NodeId, String> {
    NodeId::new(id).ok_or_else(|| "the membership entry names a node 0".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Members {
        let member = |id| Member {
            id: NodeId::new(id).unwrap(),
            instance: (id != 3).then_some(InstanceId(u128::from(id) << 100)),
            address: format!("host{id}:500{id}").into(),
        };
        Members {
            cluster: ClusterId(42),
            voters: vec![member(1), member(2), member(3)],
            outgoing: vec![],
            learners: vec![member(9)],
            joining: vec![],
            moved: vec![],
            retired: vec![],
            profiles: BTreeMap::new(),
        }
    }

    fn with_profiles() -> Members {
        let urls = |text: &str| text.split(',').map(|url| url.parse().unwrap()).collect::<Vec<Url>>();
        let started = MemberProfile {
            name: "one".into(),
            peer_urls: urls("https://host1:5001,https://[::1]:5001"),
            client_urls: urls("http://host1:2379,unix://socket"),
        };
        let profiles = [(1, started), (9, MemberProfile::unstarted(urls("http://host9:5009")))];
        Members { profiles: profiles.map(|(id, profile)| (NodeId::new(id).unwrap(), profile)).into(), ..members() }
    }

    fn with_joining() -> Members {
        let joining = |id, replaces| Joining { id: NodeId::new(id).unwrap(), replaces: NodeId::new(replaces) };
        Members { joining: vec![joining(9, 0), joining(10, 2)], ..members() }
    }

    fn with_moved() -> Members {
        Members {
            moved: vec![Moved { id: NodeId::new(2).unwrap(), from: "old:2".into(), after: LogIndex(7) }],
            ..members()
        }
    }

    fn with_retired() -> Members {
        Members { retired: NodeId::new(4).into_iter().collect(), ..members() }
    }

    #[test]
    fn encoded_members_decode_to_the_same_members() {
        for members in [members(), with_joining(), with_moved(), with_retired(), with_profiles()] {
            assert_eq!(Members::decode(&members.encode()), Ok(members));
        }
        assert_eq!(members().encode()[0], VERSION, "older nodes read entries without joining nodes");
    }

    #[test]
    fn every_prefix_and_every_extension_is_refused() {
        for members in [members(), with_joining(), with_moved(), with_retired(), with_profiles()] {
            let data = members.encode();
            for length in 0..data.len() {
                assert!(Members::decode(&data[..length]).is_err(), "a prefix of {length} bytes was accepted");
            }
            assert!(Members::decode(&[&data[..], b"x"].concat()).is_err());
        }
    }
}
