//! The requests of etcd's agents except Watch, and their encoding.

use raftkv_etcd::messages::etcdserverpb::{
    AuthenticateRequest, CompactionRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
};
use raftkv_etcd::messages::v3lockpb::{LockRequest, UnlockRequest};

use super::locks::LOCK_NAME;
use super::prelude::*;
use crate::checkers::rights::Issued;

#[derive(Debug)]
pub enum EtcdRequest {
    Kv(Arc<KvRequest>),
    /// The request is always a `RequestRange`.
    RangeStream(Arc<KvRequest>),
    Compact(i64),
    Grant(LeaseGrantRequest),
    Revoke(i64),
    KeepAlive(Vec<i64>),
    TimeToLive(LeaseTimeToLiveRequest),
    Leases,
    /// With the id of the contender's lease.
    Lock(i64),
    Unlock(Bytes),
    Authenticate(Box<Issued>),
}

impl From<KvRequest> for EtcdRequest {
    fn from(request: KvRequest) -> EtcdRequest {
        EtcdRequest::Kv(Arc::new(request))
    }
}

impl EtcdRequest {
    /// The path of the method, and the messages.
    pub fn encode(&self, user: &EtcdUser) -> (&'static str, Vec<Vec<u8>>) {
        let (path, message) = match *self {
            EtcdRequest::Kv(ref request) => encode_kv(request, user),
            EtcdRequest::RangeStream(ref request) => ("/etcdserverpb.KV/RangeStream", encode_kv(request, user).1),
            EtcdRequest::Compact(revision) => {
                ("/etcdserverpb.KV/Compact", CompactionRequest { revision, physical: false }.encode_to_vec())
            }
            EtcdRequest::Grant(request) => ("/etcdserverpb.Lease/LeaseGrant", request.encode_to_vec()),
            EtcdRequest::Revoke(id) => ("/etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id }.encode_to_vec()),
            EtcdRequest::TimeToLive(request) => ("/etcdserverpb.Lease/LeaseTimeToLive", request.encode_to_vec()),
            EtcdRequest::Leases => ("/etcdserverpb.Lease/LeaseLeases", Vec::new()),
            EtcdRequest::Lock(lease) => {
                ("/v3lockpb.Lock/Lock", LockRequest { name: LOCK_NAME.into(), lease }.encode_to_vec())
            }
            EtcdRequest::Unlock(ref key) => {
                ("/v3lockpb.Lock/Unlock", UnlockRequest { key: key.clone() }.encode_to_vec())
            }
            EtcdRequest::Authenticate(ref issued) => {
                let password = String::from_utf8_lossy(issued.login.secret.expose()).into_owned();
                let request = AuthenticateRequest { name: issued.user.into(), password };
                ("/etcdserverpb.Auth/Authenticate", request.encode_to_vec())
            }
            EtcdRequest::KeepAlive(ref ids) => {
                let messages = ids.iter().map(|&id| LeaseKeepAliveRequest { id }.encode_to_vec());
                return ("/etcdserverpb.Lease/LeaseKeepAlive", messages.collect());
            }
        };
        (path, vec![message])
    }

    pub fn kv(&self) -> Option<&Arc<KvRequest>> {
        if let EtcdRequest::Kv(request) | EtcdRequest::RangeStream(request) = self { Some(request) } else { None }
    }

    pub fn frees_space(&self) -> bool {
        matches!(self, EtcdRequest::Compact(_) | EtcdRequest::Revoke(_) | EtcdRequest::Unlock(_))
            || self.kv().is_some_and(|request| matches!(**request, KvRequest::RequestDeleteRange(_)))
    }
}

fn encode_kv(request: &KvRequest, user: &EtcdUser) -> (&'static str, Vec<u8>) {
    let mut request = request.clone();
    user.shorten_request(&mut request);
    match request {
        KvRequest::RequestRange(range) => ("/etcdserverpb.KV/Range", range.encode_to_vec()),
        KvRequest::RequestPut(put) => ("/etcdserverpb.KV/Put", put.encode_to_vec()),
        KvRequest::RequestDeleteRange(delete) => ("/etcdserverpb.KV/DeleteRange", delete.encode_to_vec()),
        KvRequest::RequestTxn(txn) => ("/etcdserverpb.KV/Txn", txn.encode_to_vec()),
    }
}
