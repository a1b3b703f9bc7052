//! etcd's services in gRPC, on real nodes. This file has the requests that several tests use.

pub mod client;
mod connections;
mod coordination;
mod event_order;
mod frames;
mod inflater;
mod keys;
mod metrics;
mod operation;
mod port_memory;
mod transport;
mod users;
mod watches;

use bytes::Bytes;
use client::GrpcClient;
use raftkv_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use raftkv_etcd::messages::etcdserverpb::*;

use crate::common::site::Site;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

const UNAVAILABLE: u32 = 14;

/// A node alone never loses its leadership. The long timeout lets it answer on a loaded machine.
pub const LONG_TIMEOUT: &[&str] = &["--request-timeout-ms", "60000"];

fn single_node() -> (Site, GrpcClient) {
    let site = Site::prepare(1).start(LONG_TIMEOUT);
    let client = GrpcClient::to(&site.http(1));
    (site, client)
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn revision(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().expect("the answer has a header").revision
}

fn put_of(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..Default::default() }
}

fn range_of(key: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), ..Default::default() }
}

/// The keys that begin with `folder` and a slash.
fn range_below(folder: &str) -> RangeRequest {
    RangeRequest { range_end: bytes(&format!("{folder}0")), ..range_of(&format!("{folder}/")) }
}

fn operation(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn watch_of(range: RangeRequest) -> WatchCreateRequest {
    WatchCreateRequest { key: range.key, range_end: range.range_end, ..Default::default() }
}

fn create(watch: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) }
}

fn numbered_key(folder: &str, number: usize) -> String {
    format!("{folder}/{number:05}")
}

/// Each write returns its revision.
impl GrpcClient {
    fn put(&mut self, key: &str, value: &str) -> i64 {
        revision(&self.call::<PutResponse>(PUT, &put_of(key, value)).header)
    }

    /// Puts `count` numbered keys, 128 at each revision.
    fn fill(&mut self, folder: &str, count: usize, value: &str) -> i64 {
        let put = |number| operation(request_op::Request::RequestPut(put_of(&numbered_key(folder, number), value)));
        let puts: Vec<RequestOp> = (0..count).map(put).collect();
        let mut last = 0;
        for success in puts.chunks(128) {
            let txn = TxnRequest { success: success.to_vec(), ..Default::default() };
            last = revision(&self.call::<TxnResponse>(TXN, &txn).header);
        }
        last
    }

    fn delete(&mut self, range: RangeRequest) -> DeleteRangeResponse {
        let request = DeleteRangeRequest { key: range.key, range_end: range.range_end, prev_kv: false };
        self.call("/etcdserverpb.KV/DeleteRange", &request)
    }

    fn compact(&mut self, revision: i64) {
        self.call::<()>("/etcdserverpb.KV/Compact", &CompactionRequest { revision, physical: true });
    }

    fn range(&mut self, range: RangeRequest) -> RangeResponse {
        self.call(RANGE, &range)
    }

    fn grant(&mut self, id: i64) {
        self.call::<()>("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id, ttl: 3600 });
    }

    /// Opens a stream with one watch.
    fn watch(&mut self, watch: WatchCreateRequest) -> u32 {
        let stream = self.open(WATCH);
        self.send(stream, &create(watch));
        let answer: WatchResponse = self.receive(stream);
        assert!(answer.created && !answer.canceled && answer.events.is_empty(), "{answer:?}");
        stream
    }
}
