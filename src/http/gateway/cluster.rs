//! `/version`, `cluster/member/list` and `maintenance/status`. As in etcd, they work without a leader.

use std::collections::BTreeMap;

use raftkv_base::api::{Outcome, Request};
use raftkv_base::{Member, Revision};

use super::super::response::HttpResponse;
use super::super::routes::Site;
use super::error::GatewayError;
use super::object::{JsonObject, quoted};
use super::{GatewayStep, ask};

/// The version of etcd whose answers the gateway gives. Clients choose their paths by it.
const ETCD_VERSION: &str = "3.4.23";

pub fn version() -> HttpResponse {
    HttpResponse::json(200, &serde_json::json!({ "etcdserver": ETCD_VERSION, "etcdcluster": "3.4.0" }))
}

pub fn members(site: &Site) -> GatewayStep {
    let roster = site.roster.get();
    let member = |Member { id, address, .. }: &Member| {
        let object = JsonObject::default()
            .number("ID", id.get())
            .text("name", &format!("node{id}"))
            .list("peerURLs", [quoted(&format!("raftkv://{address}"))])
            .list("clientURLs", roster.http_urls.get(id).filter(|url| !url.is_empty()).map(|url| quoted(url)))
            .flag("isLearner", !roster.known.members.is_voter(*id));
        (*id, object)
    };
    // While the voters change, some members are listed twice.
    let members: BTreeMap<_, _> = roster.known.members.all().map(member).collect();
    JsonObject::answer(site, Revision::ZERO).list("members", members.values()).respond()
}

pub fn status() -> GatewayStep {
    ask(Request::Storage, |stored, _| {
        let data_bytes = if let Ok(Outcome::Storage(stored)) = stored { stored.data_bytes } else { 0 };
        ask(Request::Status, move |status, site| {
            let Outcome::Status(status) = status? else { return Err(GatewayError::unexpected()) };
            let leaderless = status.leader.is_none().then_some("etcdserver: no leader");
            // etcd's database is never empty, so its clients rely on these fields.
            let size = data_bytes.max(1);
            JsonObject::answer(site, status.revision)
                .text("version", ETCD_VERSION)
                .number("dbSize", size)
                .number("leader", status.leader.as_ref().map_or(0, |leader| leader.id.get()))
                .number("raftIndex", status.commit.0)
                .number("raftTerm", status.term.0)
                .number("raftAppliedIndex", status.applied.0)
                .list("errors", leaderless.into_iter().chain(status.problems.iter().map(String::as_str)).map(quoted))
                .number("dbSizeInUse", size)
                .flag("isLearner", !site.roster.get().known.members.is_voter(status.id))
                .respond()
        })
    })
}
