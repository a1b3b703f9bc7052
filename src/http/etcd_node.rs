//! The node, as one call of etcd's services sees it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use raftkv_base::access::{Caller, Need, Permission, Right};
use raftkv_base::api::Request;
use raftkv_base::{Members, Moment, NodeId, Revision};
use raftkv_etcd::messages::etcdserverpb::ResponseHeader;
use raftkv_etcd::{Answer, CallHost};
use raftkv_kv::View;
use raftkv_server::net::{Tag, Visit};

use super::port::{Site, has_memory};

pub struct EtcdNode<'a, 'v> {
    pub site: &'a Site,
    pub visit: &'a mut Visit<'v>,
    /// The number of the call in its session.
    pub call: u32,
}

impl CallHost for EtcdNode<'_, '_> {
    fn now(&self) -> Moment {
        self.visit.port.now
    }

    fn unix_ms(&self) -> u64 {
        raftkv_clock::unix_ms(SystemTime::now())
    }

    fn header(&self) -> ResponseHeader {
        let roster = self.site.roster.get();
        ResponseHeader {
            cluster_id: roster.known.members.cluster.0 as u64,
            member_id: roster.own.map_or(0, NodeId::get).into(),
            revision: 0,
            raft_term: self.visit.served().term().0,
        }
    }

    fn members(&self) -> Arc<Members> {
        Arc::clone(&self.site.roster.get().known.members)
    }

    fn url_of(&self, member: NodeId) -> Option<String> {
        self.site.roster.get().http_urls.get(&member).cloned()
    }

    fn leaderless_since(&self) -> Option<Moment> {
        self.visit.served().leaderless_since()
    }

    fn answers_within(&self) -> Duration {
        self.site.node_timeout
    }

    fn known_revision(&self) -> Revision {
        Revision(self.site.known_revision.load(Relaxed))
    }

    fn note_revision(&self, revision: Revision) {
        self.site.known_revision.fetch_max(revision.0, Relaxed);
    }

    fn has_memory(&self) -> bool {
        has_memory(&self.visit.port)
    }

    fn read(&self, read: &mut dyn FnMut(View<'_>)) {
        let all_keys = Need { operation: "read", right: Right::Prefix(Permission::Read, &[]) };
        let _ = self.visit.served().read_sound(Caller::ANONYMOUS, &all_keys, read);
    }

    fn ask(&mut self, part: u16, request: Request) -> Option<Answer> {
        self.visit.ask(Tag { call: self.call, part }, Caller::ANONYMOUS, request)
    }

    fn end_wait(&mut self) {
        self.visit.end_wait(self.call);
    }
}
