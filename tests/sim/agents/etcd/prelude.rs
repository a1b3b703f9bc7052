//! The simulator's prelude, and the vocabulary that the files of etcd's agents share.

pub use raftkv_etcd::Dialect;
pub use raftkv_etcd::messages::mvccpb::KeyValue;

pub use super::calls::EtcdCall;
pub use super::channel::{Received, Status, StreamId};
pub use super::outset::Outset;
pub use super::requests::EtcdRequest;
pub use super::semantics::{KvRequest, KvResponse, signed, unsigned};
pub use super::users::EtcdUser;
pub use crate::prelude::*;
