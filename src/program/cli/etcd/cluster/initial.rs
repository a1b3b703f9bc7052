//! Reads and checks `--initial-cluster`.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};

use raftkv_base::limits::CLUSTER_MEMBERS_MAX;
use raftkv_base::profile::{hashed_id, url_texts};
use raftkv_base::url::Url;
use raftkv_base::{MemberProfile, NodeId};

use crate::etcd::flags::{Flags, values};

pub struct InitialCluster<'a> {
    /// By their names. It has `own_name`, and each member has a peer URL.
    members: BTreeMap<&'a str, MemberProfile>,
    own_name: &'a str,
    token: &'a str,
}

impl<'a> InitialCluster<'a> {
    pub fn parse(flags: &'a Flags) -> Result<InitialCluster<'a>, String> {
        let mut members: BTreeMap<&str, MemberProfile> = BTreeMap::new();
        let refusal = |why| format!("--initial-cluster: {}", values::safe_reason(flags.text("initial-cluster"), why));
        for entry in flags.list("initial-cluster") {
            let (name, url) =
                entry.split_once('=').ok_or_else(|| refusal(format!("it has {entry:?}; write NAME=URL")))?;
            let url = values::url(url).map_err(refusal)?;
            let is_duplicate = |member: &MemberProfile| {
                member.peer_urls.contains(&url) || (member.name != name && member.has_address(&url.address))
            };
            if members.values().any(is_duplicate) {
                return Err(format!("--initial-cluster has duplicate url {url}"));
            }
            let member = members.entry(name).or_default();
            member.name = name.to_string();
            member.peer_urls.push(url);
            member.peer_urls.sort_unstable();
            member.check().map_err(|why| format!("--initial-cluster: {why}"))?;
        }
        if members.len() > 2 * CLUSTER_MEMBERS_MAX {
            return Err(too_many(members.len()));
        }
        let own_name = flags.text("name");
        if !members.contains_key(own_name) {
            return Err(format!("couldn't find local name {own_name:?} in the initial cluster configuration"));
        }
        Ok(InitialCluster { members, own_name, token: flags.text("initial-cluster-token") })
    }

    pub fn own_urls(&self) -> &[Url] {
        &self.members[self.own_name].peer_urls
    }

    /// The id of this member in a new cluster.
    pub fn own_id(&self) -> NodeId {
        hashed_id(self.own_urls(), self.token)
    }

    pub fn token(&self) -> &str {
        self.token
    }

    pub fn other_urls(&self) -> Vec<Url> {
        let others = self.members.values().filter(|member| member.name != self.own_name);
        others.flat_map(|member| member.peer_urls.clone()).collect()
    }

    /// The members of a new cluster. `own` is this member according to its other flags.
    pub fn founders(&self, own: &MemberProfile) -> Result<BTreeMap<NodeId, MemberProfile>, String> {
        if !are_same_urls(self.own_urls(), &own.peer_urls) {
            let [listed, advertised] = [self.own_urls(), &own.peer_urls].map(|urls| url_texts(urls).join(","));
            return Err(format!(
                "--initial-cluster has {listed} for {}, but --initial-advertise-peer-urls is {advertised}; make them equal",
                self.own_name
            ));
        }
        if self.members.len() > CLUSTER_MEMBERS_MAX {
            return Err(too_many(self.members.len()));
        }
        let mut founders = BTreeMap::new();
        for (name, member) in &self.members {
            let mut profile = member.clone();
            if *name == self.own_name {
                profile.client_urls.clone_from(&own.client_urls);
            }
            if let Some(other) = founders.insert(hashed_id(&member.peer_urls, self.token), profile) {
                return Err(format!(
                    "the members {} and {name} would get the same id; give all members another --initial-cluster-token",
                    other.name
                ));
            }
        }
        Ok(founders)
    }
}

fn too_many(count: usize) -> String {
    format!("--initial-cluster has {count} members, and a cluster has {CLUSTER_MEMBERS_MAX} voters at most")
}

/// Whether both lists name the same ports. It looks up host names only if the texts differ.
pub fn are_same_urls(left: &[Url], right: &[Url]) -> bool {
    let has = |urls: &[Url], url: &Url| urls.contains(url) || urls.iter().any(|other| resolve_alike(url, other));
    left.iter().all(|url| has(right, url)) && right.iter().all(|url| has(left, url))
}

fn resolve_alike(left: &Url, right: &Url) -> bool {
    if left.scheme != right.scheme || left.address.rsplit(':').next() != right.address.rsplit(':').next() {
        return false;
    }
    let resolve = |url: &Url| url.address.to_socket_addrs().into_iter().flatten().collect::<Vec<SocketAddr>>();
    let known = resolve(left);
    resolve(right).iter().any(|address| known.contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::cluster::own_profile;

    fn founders(cluster: &str) -> Result<BTreeMap<NodeId, MemberProfile>, String> {
        let flags = Flags::from_line(&format!(
            "--name a --initial-advertise-peer-urls http://127.0.0.1:1 --initial-cluster {cluster}"
        ));
        InitialCluster::parse(&flags)?.founders(&own_profile(&flags))
    }

    #[test]
    fn the_order_of_the_entries_changes_no_member() {
        let one = founders("a=http://localhost:1,b=http://b:2,b=http://c:2").unwrap();
        assert_eq!(one, founders("b=http://c:2,a=http://localhost:1,b=http://b:2").unwrap());
        assert_eq!(one.len(), 2);
    }

    #[test]
    fn a_faulty_list_is_refused_with_its_fault() {
        let many: String = (2..9).map(|number| format!(",m{number}=http://b:{number}")).collect();
        for (cluster, fault) in [
            ("b=http://127.0.0.1:1", "couldn't find local name \"a\""),
            ("a=http://127.0.0.1:2", "make them equal"),
            ("a=https://127.0.0.1:1", "make them equal"),
            ("a=http://127.0.0.1:1,b=https://localhost:1", "duplicate url"),
            ("a=http://127.0.0.1:1,b", "write NAME=URL"),
            ("a=127.0.0.1:1", "must begin with"),
            ("a=http://127.0.0.1:1,b=http://h82050:1,c=http://h85013:1", "the same id"),
            (&format!("a=http://127.0.0.1:1{many}"), "8 members"),
        ] {
            let why = founders(cluster).unwrap_err();
            assert!(why.contains(fault), "{cluster}: {why}");
        }
    }
}
