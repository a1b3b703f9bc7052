//! The part of etcd's gRPC that the load needs: `Range`, `Put` and `Txn` of `etcdserverpb.KV`, `Status` of
//! `etcdserverpb.Maintenance`, and `etcdserverpb.Watch`.
//!
//! The messages are written by hand with the field numbers of etcd's rpc.proto, so that the build needs no protoc. They
//! declare only the fields that are used here. Protobuf skips the others.

use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::{self, StreamExt};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    /// Reads the member's own state without asking a majority, which is not linearizable.
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

/// `Compare.CompareResult.LESS`.
const RESULT_LESS: i32 = 2;
/// `Compare.CompareTarget.MOD`.
const TARGET_MOD_REVISION: i32 = 2;
/// No run reaches this revision. An absent key has revision 0.
const DISTANT_REVISION: i64 = 1 << 40;

#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "1")]
    result: i32,
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "vec", tag = "3")]
    key: Vec<u8>,
    #[prost(int64, tag = "6")]
    mod_revision: i64,
}

/// Exactly one field is set.
#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<RequestOp>,
}

impl TxnRequest {
    /// Puts `value` at all `keys`, under a condition that reads the record of the first key and always holds.
    pub fn conditional(keys: Vec<Vec<u8>>, value: &[u8]) -> TxnRequest {
        let key = keys[0].clone();
        let compare = Compare { result: RESULT_LESS, target: TARGET_MOD_REVISION, key, mod_revision: DISTANT_REVISION };
        let put = |key| RequestOp { range: None, put: Some(PutRequest { key, value: value.to_vec() }) };
        TxnRequest { compare: vec![compare], success: keys.into_iter().map(put).collect(), failure: Vec::new() }
    }

    /// Reads the key of the condition in the else branch.
    pub fn otherwise_get(mut self) -> TxnRequest {
        let range = RangeRequest { key: self.compare[0].key.clone(), serializable: false };
        self.failure.push(RequestOp { range: Some(range), put: None });
        self
    }
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct WatchCreateRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

impl WatchResponse {
    pub fn revisions(self) -> impl Iterator<Item = i64> {
        self.events.into_iter().filter_map(|event| Some(event.kv?.mod_revision))
    }
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

/// One HTTP/2 connection to one member.
#[derive(Clone)]
pub struct Etcd(Grpc<Channel>);

impl Etcd {
    /// `endpoint` is `HOST:PORT`.
    pub async fn connect(endpoint: &str) -> Result<Etcd, String> {
        let named = Endpoint::from_shared(format!("http://{endpoint}")).map_err(|error| error.to_string())?;
        let channel = named.tcp_nodelay(true).connect().await.map_err(|error| format!("{endpoint}: {error:?}"))?;
        Ok(Etcd(Grpc::new(channel)))
    }

    /// Returns the revision of the write.
    pub async fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<i64, Status> {
        let response: PutResponse = self.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Returns after the watch has begun.
    pub async fn watch(&mut self, key: Vec<u8>) -> Result<Streaming<WatchResponse>, Status> {
        // A lagging member would deliver earlier writes. The linearizable read makes the member catch up first.
        self.get(key.clone(), false).await?;
        self.0.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let create = WatchRequest { create: Some(WatchCreateRequest { key }) };
        let requests = Request::new(tokio_stream::once(create).chain(tokio_stream::pending()));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let mut responses = self.0.streaming(requests, path, ProstCodec::default()).await?.into_inner();
        match responses.message().await? {
            Some(WatchResponse { created: true, .. }) => Ok(responses),
            _ => Err(Status::unknown("etcd did not create the watch")),
        }
    }

    pub async fn get(&mut self, key: Vec<u8>, serializable: bool) -> Result<Option<Vec<u8>>, Status> {
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", RangeRequest { key, serializable }).await?;
        Ok(response.kvs.into_iter().next().map(|kv| kv.value))
    }

    /// Returns whether the condition held.
    pub async fn transact(&mut self, request: TxnRequest) -> Result<bool, Status> {
        self.call("/etcdserverpb.KV/Txn", request).await.map(|response: TxnResponse| response.succeeded)
    }

    /// Whether this member leads.
    pub async fn leads(&mut self) -> Result<bool, Status> {
        let response: StatusResponse = self.call("/etcdserverpb.Maintenance/Status", StatusRequest {}).await?;
        Ok(response.header.is_some_and(|header| header.member_id == response.leader && response.leader != 0))
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let ready = self.0.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        let codec: ProstCodec<Q, A> = ProstCodec::default();
        self.0
            .unary(Request::new(request), PathAndQuery::from_static(path), codec)
            .await
            .map(tonic::Response::into_inner)
    }
}
