//! The requests of Kubernetes' API server. The field numbers are those of `proto/etcd/rpc.proto`.

use loadgen::grpc::RANGE_PATH;
use raftkv_api::protobuf::fields::{Append, Fields, fields};
use raftkv_api::{Operation, Request};

use crate::grpc::Method;

pub const OBJECTS: u64 = 1024;
const OBJECT: &[u8] = &[b'o'; 5 * 1024];
/// The default of `kubectl get`.
const PAGE_OBJECTS: u64 = 500;

pub const UPDATE: Method = Method { path: "/etcdserverpb.KV/Txn", request: update, is_expected: has_succeeded };
pub const LIST: Method = Method { path: RANGE_PATH, request: list, is_expected: is_full_page };

fn key(number: u64) -> String {
    format!("/registry/pods/default/pod-{:05}", number * 7919 % OBJECTS)
}

/// On an empty store, the write with the number `n` makes the revision `n + 1`.
pub fn create(number: u64) -> Request {
    Request::Write(Operation::Put { key: key(number).into(), value: OBJECT.into() })
}

fn message(write: impl FnOnce(&mut Append<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut Append(&mut bytes));
    bytes
}

/// If the key's `mod_revision` is the known one, then put; else get. The updates follow the creation of all objects, in the same
/// order.
fn update(number: u64) -> Vec<u8> {
    const TARGET_MOD: u64 = 2;
    let key = key(number).into_bytes();
    let compare = message(|out| {
        out.number(2, TARGET_MOD);
        out.bytes(3, &key);
        out.number(6, number + 1);
    });
    let get = message(|out| out.bytes(1, &key));
    let put = message(|out| {
        out.bytes(1, &key);
        out.bytes(2, OBJECT);
    });
    message(|out| {
        out.bytes(1, &compare);
        out.bytes(2, &message(|operation| operation.bytes(2, &put)));
        out.bytes(3, &message(|operation| operation.bytes(1, &get)));
    })
}

fn has_succeeded(response: &[u8]) -> bool {
    fields(response).any(|field| field.number == 2)
}

fn list(_: u64) -> Vec<u8> {
    message(|out| {
        out.bytes(1, b"/registry/pods/");
        out.bytes(2, b"/registry/pods0");
        out.number(3, PAGE_OBJECTS);
    })
}

fn is_full_page(response: &[u8]) -> bool {
    let pairs = fields(response).filter(|field| field.content.is_some_and(|pair| pair.ends_with(OBJECT)));
    pairs.count() as u64 == PAGE_OBJECTS
}
