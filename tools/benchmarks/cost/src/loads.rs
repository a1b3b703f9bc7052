//! The loads that the tool counts: their requests, and the node that gets them.

use loadgen::grpc::{PUT_PATH, RANGE_PATH};
use raftkv_api::{Action, Condition, Operation, Request, Transaction};

use crate::grpc::Method;
use crate::kubernetes;

pub const KEYS: u64 = 10_000;
/// Requests in flight in a pipeline.
pub const DEPTH: u64 = 256;
/// The value of every put.
pub const VALUE: &str = match str::from_utf8(&[b'v'; 128]) {
    Ok(text) => text,
    Err(_) => panic!("it is ASCII"),
};

pub struct Load {
    pub name: &'static str,
    pub kind: Kind,
    pub setting: Setting,
}

/// The form of a request. Each function gets the request's number.
#[derive(Clone, Copy)]
pub enum Kind {
    /// A line, and the beginning of its answer.
    Line(fn(u64) -> String, &'static str),
    /// A command of Redis, and the beginning of its answer.
    Resp(fn(u64) -> Vec<String>, &'static str),
    Frame(fn(u64) -> Request),
    /// A frame with a number in a session, as the library sends a write.
    InSession(fn(u64) -> Request),
    /// A call of etcd's gRPC, on the HTTP port.
    Grpc(Method),
    /// The event of one watcher on a line. The watchers are spread over the keys, and a batch puts each key once.
    Event {
        key_count: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// A cluster of one node gets a pipeline.
    Pipelined,
    /// The same by TLS.
    Encrypted,
    /// Each request waits for the answer to the last one.
    Single,
    /// The leader of three nodes gets the pipeline, and the tool counts at a follower.
    AtFollower,
    /// A pipeline of a user, with authentication.
    AsUser,
    /// The node holds Kubernetes' objects, and gets this many calls, each after the answer to the last one.
    Kubernetes { calls: u64 },
    /// The same with a long history, so the node compresses one past version for each update.
    LongHistory { calls: u64 },
}

impl Setting {
    /// The number of requests in flight, and the number of batches that are counted.
    pub fn depth_and_batches(self) -> (u64, u64) {
        match self {
            Setting::Single => (1, 2560),
            Setting::Kubernetes { calls } | Setting::LongHistory { calls } => (1, calls),
            _ => (DEPTH, 100),
        }
    }
}

const PUT_LINE: Kind = Kind::Line(|number| format!("PUT {} {VALUE}", key(number)), "OK");
const GET_LINE: Kind = Kind::Line(|number| format!("GET {}", key(number)), VALUE);
const SET: Kind = Kind::Resp(|number| words(&["SET", &key(number), VALUE]), "+OK");
const SET_EX: Kind = Kind::Resp(|number| words(&["SET", &key(number), VALUE, "EX", "3600"]), "+OK");
const GET_RESP: Kind = Kind::Resp(|number| words(&["GET", &key(number)]), "$128");
const INCR: Kind = Kind::Resp(|number| words(&["INCR", &key(number).replace("key", "sum")]), ":");
const PUT_GRPC: Kind = Kind::Grpc(Method { path: PUT_PATH, request: put_request, is_expected: |_| true });
const GET_GRPC: Kind = Kind::Grpc(Method {
    path: RANGE_PATH,
    request: range_request,
    is_expected: |response| String::from_utf8_lossy(response).contains(VALUE),
});

pub const ALL: [Load; 29] = [
    load("PUT in lines", PUT_LINE, Setting::Pipelined),
    load("PUT in frames", Kind::Frame(put), Setting::Pipelined),
    load("GET in lines", GET_LINE, Setting::Pipelined),
    load("GET in frames", Kind::Frame(get), Setting::Pipelined),
    load("SET", SET, Setting::Pipelined),
    load("GET in RESP", GET_RESP, Setting::Pipelined),
    load("SET ... EX", SET_EX, Setting::Pipelined),
    load("INCR", INCR, Setting::Pipelined),
    load("PUT in a session", Kind::InSession(put), Setting::Pipelined),
    load("conditional PUT", Kind::Frame(|number| transaction(number, 1)), Setting::Pipelined),
    load("transaction of 10 PUTs", Kind::Frame(|number| transaction(number, 10)), Setting::Pipelined),
    load("PUT at a follower", Kind::Frame(put), Setting::AtFollower),
    load("PUT by TLS", Kind::Frame(put), Setting::Encrypted),
    load("GET by TLS", Kind::Frame(get), Setting::Encrypted),
    load("single PUT", Kind::Frame(put), Setting::Single),
    load("single GET", Kind::Frame(get), Setting::Single),
    load("PUT in gRPC", PUT_GRPC, Setting::Pipelined),
    load("GET in gRPC", GET_GRPC, Setting::Pipelined),
    load("Kubernetes' update", Kind::Grpc(kubernetes::UPDATE), Setting::Kubernetes { calls: 2560 }),
    load("update with compression", Kind::Grpc(kubernetes::UPDATE), Setting::LongHistory { calls: 4096 }),
    load("Kubernetes' list page", Kind::Grpc(kubernetes::LIST), Setting::Kubernetes { calls: 64 }),
    load("event on a line", Kind::Event { key_count: 1 }, Setting::Pipelined),
    load("PUT and its one event", Kind::Event { key_count: DEPTH }, Setting::Pipelined),
    load("user's PUT in frames", Kind::Frame(put), Setting::AsUser),
    load("user's GET in frames", Kind::Frame(get), Setting::AsUser),
    load("user's SET", SET, Setting::AsUser),
    load("user's GET in RESP", GET_RESP, Setting::AsUser),
    load("user's PUT in gRPC", PUT_GRPC, Setting::AsUser),
    load("user's GET in gRPC", GET_GRPC, Setting::AsUser),
];

const fn load(name: &'static str, kind: Kind, setting: Setting) -> Load {
    Load { name, kind, setting }
}

/// A key of 11 bytes. Any [`KEYS`] consecutive numbers give all keys, in a scattered order.
pub fn key(number: u64) -> String {
    format!("key:{:07}", number * 7919 % KEYS)
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

pub fn put(number: u64) -> Request {
    Request::Write(Operation::Put { key: key(number).into(), value: VALUE.into() })
}

pub fn get(number: u64) -> Request {
    Request::Get { key: key(number).into(), revision: None }
}

/// etcd's `RangeRequest`: field 1 with the 11 bytes of the key.
fn range_request(number: u64) -> Vec<u8> {
    [b"\x0a\x0b", key(number).as_bytes()].concat()
}

/// etcd's `PutRequest`: the same field, and field 2 with the 128 bytes of the value.
fn put_request(number: u64) -> Vec<u8> {
    [&range_request(number)[..], b"\x12\x80\x01", VALUE.as_bytes()].concat()
}

/// The condition holds, because the warm-up has written all keys.
fn transaction(number: u64, puts: u64) -> Request {
    let first = number * puts;
    let mut transaction = Transaction::new().when(Condition::exists(key(first)));
    for number in first..first + puts {
        transaction = transaction.then(Action::put(key(number), VALUE));
    }
    transaction.into()
}
