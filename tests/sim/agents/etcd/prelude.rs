//! The simulator's prelude, and the vocabulary that the files of etcd's agents share.

pub use prost::Message;
pub use raftkv_etcd::Dialect;
pub use raftkv_etcd::messages::etcdserverpb::compare::CompareTarget;
pub use raftkv_etcd::messages::etcdserverpb::watch_create_request::FilterType;
pub use raftkv_etcd::messages::etcdserverpb::watch_request::RequestUnion;
pub use raftkv_etcd::messages::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, TxnRequest, WatchCreateRequest, WatchResponse,
};
pub use raftkv_etcd::messages::mvccpb::KeyValue;
pub use raftkv_etcd::messages::mvccpb::event::EventType;

pub use super::calls::EtcdCall;
pub use super::channel::{Received, Status, StreamId};
pub use super::outset::Outset;
pub use super::requests::EtcdRequest;
pub use super::semantics::{KvRequest, KvResponse, signed, unsigned};
pub use super::users::EtcdUser;
pub use crate::prelude::*;
