//! The differences from etcd that concern one member's flags and data. The manual's pages on etcd list all differences.

use raftkv_base::{counted, time_text};
use raftkv_interthread::users::unverified_peers::{TRUST_VARIABLE, UnverifiedPeers};
use raftkv_net::CLIENT_RULES_VARIABLE;
use raftkv_takeover::Rehearsal;

use crate::etcd::Setup;
use crate::etcd::flags::Flags;

pub fn list(flags: &Flags, setup: &Setup, data: &Rehearsal) -> Vec<String> {
    let mut differences = of_data(data);
    if data.requirements.has_authentication {
        differences.extend(of_authentication(setup, data));
    }
    differences.extend(of_flags(flags, setup));
    differences
}

fn of_data(data: &Rehearsal) -> Vec<String> {
    let mut differences = vec![
        "the history before etcd's last revision is compacted, so a watcher that lags must list again".to_string(),
        "the cluster gets a new id, and each member keeps only the first 8 hex digits of its id".to_string(),
    ];
    if data.leases > 0 {
        differences.push(format!("the TTL starts again for {}", counted(data.leases, "lease", "leases")));
    }
    if data.members.iter().filter(|member| member.has_started()).count() > 1 {
        differences
            .push("no member serves until all members run raftkv, so a rolling update never finishes".to_string());
    }
    differences
}

fn of_authentication(setup: &Setup, data: &Rehearsal) -> Vec<String> {
    let mut differences = vec![
        "clients log in again, and permissions are stricter: member list needs a login, compaction needs the role compact, \
         and a lease belongs to its owner (raftkv manual etcd)"
            .to_string(),
    ];
    let unverified = setup.more.split_tls.as_ref().filter(|tls| !tls.certifies_peers());
    let is_remote = data.requirements.own_urls.iter().any(|url| !raftkv_base::address::is_loopback(&url.address));
    if is_remote && unverified.is_some_and(|tls| tls.unverified_peers != UnverifiedPeers::Trusted) {
        differences.push(format!(
            "member add is refused, because authentication is on and peers show no certificates; {TRUST_VARIABLE}=on accepts \
             that risk"
        ));
    }
    differences
}

fn of_flags(flags: &Flags, setup: &Setup) -> Vec<String> {
    let tuning = &setup.settings.tuning;
    let mut differences = Vec::new();
    if !flags.is_given("heartbeat-interval") && !flags.is_given("election-timeout") {
        differences.push(format!(
            "an election begins after {} without a leader, and not after 1s; --election-timeout=1000 keeps etcd's timing",
            time_text(tuning.election_timeout_min)
        ));
    }
    if tuning.leases.is_some() {
        differences.push(
            "reads use a leader lease, which relies on clock rates; with RAFTKV_NODE_LEASE_READS=off, they ask a quorum"
                .to_string(),
        );
    }
    if flags.is_given("peer-trusted-ca-file") && flags.text("peer-trusted-ca-file") != flags.text("trusted-ca-file") {
        differences.push(format!(
            "raftkv's own commands use the peer URL, and need a certificate that passes the rules of both clients and peers; \
             with {CLIENT_RULES_VARIABLE}=on, a client's certificate is enough"
        ));
    }
    let certifies_peers = setup.more.split_tls.as_ref().is_some_and(|tls| tls.certifies_peers());
    if certifies_peers && !flags.is_on("peer-skip-client-san-verification") {
        differences.push(
            "a peer's source address is not compared with its certificate, so a stolen key works from any machine; limit the \
             peer port with a firewall"
                .to_string(),
        );
    }
    if !flags.is_given("cors") {
        differences.push("web pages of other sites can't use the client URLs, unless --cors names them".to_string());
    }
    differences.push("a job that reads member/snap/db fails; use etcdctl snapshot save".to_string());
    differences
}
